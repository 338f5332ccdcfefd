#!/bin/sh
# Loads the images of this directory into a registry, and installs or upgrades the operator with them.
set -eu
case ${1:--} in -* | *://*)
  cat >&2 <<END
Usage: $0 REGISTRY[/PATH] [FLAGS OF HELM]
Pushes the images, and installs or upgrades the operator in the cluster of your kubeconfig, which must pull from there.
Example: $0 registry.example/peat --set replicas=2
An upgrade keeps your earlier values. \`load.sh --help\` explains credentials and certificates.
END
  exit 64
esac
repository=${1%/}
shift
here=$(dirname "$0")
command -v helm > /dev/null || { echo "$0 needs helm 3.14 or newer: install it, or run load.sh alone" >&2; exit 1; }

"$here/load.sh" "$repository"
helm upgrade --install peat-operator "$here"/peat-operator-*.tgz --namespace peat-system --create-namespace \
  --reset-then-reuse-values --wait --set "image.repository=$repository/peat-operator" \
  --set "sidecar.image.repository=$repository/peat-node" --set "relay.image.repository=$repository/peat-relay" "$@"
