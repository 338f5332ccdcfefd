#!/bin/sh
# Pushes the images of a release to a registry, each under one tag for all architectures, and prints their digests.
set -eu
case ${1:--} in -* | *://*)
  cat >&2 <<END
Usage: $0 REGISTRY[/PATH] [FOLDER]
Pushes the images in FOLDER, by default that of this script. Example: $0 registry.example/peat
It uses the credentials of \`docker login\` or \`./crane-$(uname -m) auth login\`.
SSL_CERT_FILE names the registry's certificate authority. PEAT_INSECURE=true allows plain HTTP and any certificate.
END
  exit 64
esac
repository=${1%/}
folder=${2:-$(dirname "$0")}
program=$(dirname "$0")/crane-$(uname -m)
[ -x "$program" ] || program=crane
crane() { command "$program" --insecure="${PEAT_INSECURE:-false}" "$@"; }

layout=$(mktemp -d)
trap 'rm -rf "$layout"' EXIT
for image in peat-operator peat-node peat-agent peat-bridge peat-relay; do
  set --
  for archive in "$folder/image-$image"-*.tar; do
    # image-NAME-VERSION-ARCHITECTURE.tar
    tag=${archive##*/image-"$image"-}
    tag=${tag%.tar}
    # From the layout, so that the manifest keeps its digest.
    rm -rf "${layout:?}"/*
    tar -xf "$archive" -C "$layout"
    pushed=$(crane push "$layout" "$repository/$image:$tag")
    set -- "$@" --manifest "$pushed"
  done
  crane index append "$@" --tag "$repository/$image:${tag%-*}"
done
