#!/usr/bin/env bash
# Compiles test programs without optimisation, which would take longer than their tests do. The libraries and binaries
# under test keep theirs. A profile cannot say this: cargo gives all targets of a package the same level.
# Not sh, which drops variables such as CARGO_BIN_EXE_peat-node.
for argument; do
  [ "$argument" = --test ] && exec "$@" -C opt-level=0
done
# Unoptimised code has many more relocations than a release, and each start of a node would load all of them into memory.
[ "${CARGO_BIN_NAME:-}" = peat-node ] && [ "$(uname)" = Linux ] && exec "$@" -C relocation-model=static
exec "$@"
