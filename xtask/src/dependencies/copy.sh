#!/bin/sh
# Gives a new target directory the dependencies of the last build of the tests on this machine, such as that of another
# clone. Not in xtask, which has dependencies too.
set -eu
source=${XDG_CACHE_HOME:-${HOME:-}/.cache}/peat/last-build
target=${CARGO_TARGET_DIR:-target}
if [ -e "$target/debug" ] || [ ! -d "$source/deps" ]; then
  exit 0
fi

# Lists what cargo has built, without executables and without the crates of this workspace. Cargo compares the sources
# of those by their time alone, so it could take the build of another clone for that of this one.
dependencies() {
  find .fingerprint build deps -mindepth 1 -maxdepth 1 ! -name '*peat*' ! -name '*xtask*' \( -type d -o -name '*.*' \)
}

echo "Copying the compiled dependencies from $(readlink "$source")." >&2
mkdir -p "$target"
copy=$(mktemp -d "$target/copy.XXXXXX")
trap 'rm -rf "$copy"' EXIT
mkdir "$copy/debug"
destination=$(realpath "$copy/debug")
(
  cd "$source"
  # Cargo holds this lock while it builds.
  flock --shared 9
  dependencies | xargs cp --archive --parents --target-directory="$destination"
) 9<"$source/.cargo-lock"
mv "$copy/debug" "$target"
