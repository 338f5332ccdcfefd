#!/usr/bin/env bash
# Pushes the images and charts of a release to the registry that they name, and signs them there by digest.

archives=("$OUT"/image-peat-node-*.tar)
name=$(tar -xOf "${archives[0]}" manifest.json | jq -r '.[0].RepoTags[0]')
repository=${name%/*}
[ "${name##*:}" = "$VERSION" ] || { echo "$OUT has version ${name##*:}: check out its commit" >&2; exit 1; }
# As crane and cosign do by themselves.
plain=false
case $repository in 127.0.0.1:* | localhost:*) plain=true ;; esac

(cd "$OUT" && sha256sum --check --quiet SHA256SUMS)
pushed=$(sh packaging/air-gap/load.sh "$repository" "$OUT")
for chart in peat-operator peat-node peat-agent peat-bridge; do
  helm push --plain-http=$plain "$OUT/$chart-$VERSION.tgz" "oci://$repository/charts"
  pushed+=" $(crane digest --full-ref "$repository/charts/$chart:$VERSION")"
done

for reference in $pushed; do
  [ -z "$KEY" ] || cosign sign --yes --key "$KEY" --use-signing-config=false --tlog-upload=false "$reference"
  echo "$reference"
done
