#!/usr/bin/env bash
# Packages the charts with the names of this release's images, renders plain manifests, and fills in the files for Zarf.

cp -r charts "$WORK"
for chart in "$WORK"/charts/*; do
  sed -i -E "s|^( +repository: )(peat-[a-z]+)$|\1$REPOSITORY/\2|" "$chart/values.yaml"
  cp LICENSE "$chart"
  helm package "$chart" --destination "$OUT" > /dev/null
done

render() {
  helm template peat-operator "$OUT/peat-operator-$VERSION.tgz" --namespace peat-system "$@"
}
{
  printf 'apiVersion: v1\nkind: Namespace\nmetadata:\n  name: peat-system\n'
  render --no-hooks
} > "$OUT/peat-operator.yaml"
render --show-only templates/cleanup.yaml > "$OUT/peat-operator-cleanup.yaml"

for file in packaging/zarf/*.yaml; do
  sed -e "s|@VERSION@|$VERSION|g" -e "s|@REPOSITORY@|$REPOSITORY|g" "$file" > "$OUT/$(basename "$file")"
done
