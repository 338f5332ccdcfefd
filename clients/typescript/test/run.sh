#!/bin/sh
# Packs the package, installs it into a fresh folder, and runs the tests there. The node is PEAT_NODE_BINARY.
# Those in a browser need PEAT_CHROMIUM.
# Takes the folder with the packages of package-lock.json; by default node_modules.
set -eu
packages=$(realpath "${1:-node_modules}")
cd "$(dirname "$0")/.."
PEAT_SOURCE=$(realpath ../..)
export PEAT_SOURCE
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/source"
cp -r package.json tsconfig.json README.md src "$folder/source"
cp -r README.md examples test ../../examples/live-map "$folder"
cd "$folder/source"
ln -s "$packages" node_modules
npm pack --loglevel=error --pack-destination .. > ../packed
cd ..
echo '{ "type": "module" }' > package.json
npm install --loglevel=error --offline ./*.tgz
# Checks the examples with the types of the package, and compiles them.
ln -s "$packages/@types" node_modules/@types
"$packages/.bin/tsc" --strict --target es2023 --module nodenext --types node examples/*.ts live-map/map.ts test/types.ts
# Compares the types of the package with those of earlier releases.
node test/released.js "$PEAT_SOURCE/tests/released" > released.ts
"$packages/.bin/tsc" --strict --target es2023 --module nodenext --types node --noEmit released.ts
# This reporter names the failed tests at the end.
node --test --test-reporter=spec test/*.test.js
