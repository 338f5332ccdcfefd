#!/bin/sh
# image-root.sh DIRECTORY BINARY... compiles these binaries, and writes the files of their image.
set -eu
root=$1
shift
# The selected packages decide the features of all dependencies. With those of a release, each image reuses the
# dependencies of the one before.
# shellcheck disable=SC2046 # Each word is an argument.
cargo build --release --locked $(printf ' --package %s' peat-node peat-operator peat-agent peat-bridge kubectl-peat) \
  $(printf ' --bin %s' "$@")
for binary; do
  install -D -t "$root/usr/bin" "target/release/$binary"
  # The shared libraries and the loader, and nothing else that runs: no shell, no package manager.
  ldd "$root/usr/bin/$binary" | grep -o '/[^ ]*' | xargs -I{} cp --parents -L {} "$root"
done
mkdir -p "$root/tmp" "$root/etc"
chmod 1777 "$root/tmp"
echo 'peat:x:65532:65532::/:/none' >"$root/etc/passwd"
