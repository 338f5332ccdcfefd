#!/usr/bin/env bash
# Writes the manifest for krew, with each archive of the plugin that the release has.

exec > "$OUT/krew-peat.yaml"
cat <<END
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: peat
spec:
  version: v$VERSION
  homepage: $URL
  shortDescription: Check Peat meshes and join sites to them
  description: Finds faults, shows meshes and peers, reads and writes documents, and joins clusters and machines.
  platforms:
END
for archive in "$OUT/kubectl-peat-$VERSION"-*.tar.gz; do
  platform=${archive#"$OUT/kubectl-peat-$VERSION-"}
  platform=${platform%.tar.gz}
  program=kubectl-peat
  [ "${platform%-*}" != windows ] || program=kubectl-peat.exe
  cat <<END
    - selector:
        matchLabels: { os: ${platform%-*}, arch: ${platform#*-} }
      uri: $URL/releases/download/v$VERSION/${archive##*/}
      sha256: "$(sha256sum < "$archive" | cut -c-64)"
      bin: $program
      files:
        - { from: bin/$program, to: . }
        - { from: share/doc/kubectl-peat/*, to: . }
END
done
