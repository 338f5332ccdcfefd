#!/usr/bin/env bash
# Builds the wheel and the npm package, from copies of their directories.

git ls-files -z clients/python clients/typescript | xargs -0 cp --parents -t "$WORK"
cp LICENSE "$WORK/clients/python"
cp LICENSE "$WORK/clients/typescript"

python3 -m venv "$WORK/venv"
"$WORK/venv/bin/pip" install --quiet --require-hashes -r clients/python/tests/requirements.txt
"$WORK/venv/bin/pip" wheel --quiet --no-index --no-deps --no-build-isolation --wheel-dir "$OUT" "$WORK/clients/python"

cd "$WORK/clients/typescript" || exit
npm ci --no-audit --no-fund --loglevel=error > /dev/null
npm pack --loglevel=error --pack-destination "$OUT" > /dev/null
