#!/usr/bin/env bash
# Writes the checksums of all files, and signs them. The signature verifies without a network.

cd "$OUT" || exit
[ -z "$KEY" ] || cosign public-key --key "$KEY" > cosign.pub
sha256sum -- * > "$WORK/SHA256SUMS"
mv "$WORK/SHA256SUMS" .
if [ -z "$KEY" ]; then
  echo "the release is not signed: make a key with \`cosign generate-key-pair\`, and pass it as --key" >&2
else
  cosign sign-blob --yes --key "$KEY" --use-signing-config=false --tlog-upload=false \
    --bundle SHA256SUMS.sigstore.json SHA256SUMS > /dev/null
fi
