#!/usr/bin/env bash
# Writes the man pages, completions and licences of each binary to $WORK/share/<program>, as in /usr/share, and its
# crates to $WORK/<program>.lock.

# Takes the program, and the flags of `cargo tree` that select it.
crates() {
  local program=$1 doc=$WORK/share/$1/doc/$1 name version licence
  shift
  mkdir -p "$doc"
  # Crates of this workspace have their path in parentheses, and are left out.
  cargo tree --locked "$@" --edges normal,no-proc-macro --prefix none --no-dedupe --format '{p} {l}' \
    --target x86_64-unknown-linux-gnu --target aarch64-unknown-linux-gnu |
    grep -v -e '^$' -e "(${PWD}[/)]" | sed -e 's/ (\/[^)]*)//' -e 's/ v/ /' | sort -u > "$WORK/$program.crates"
  echo 'version = 4' > "$WORK/$program.lock"
  while read -r name version licence; do
    printf '[[package]]\nname = "%s"\nversion = "%s"\n' "$name" "$version" >> "$WORK/$program.lock"
    printf '\n==== %s %s: %s\n' "$name" "$version" "$licence"
    find "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-$version" -maxdepth 1 -type f \
      \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' \) -print0 | sort -z | xargs -0r cat
  done < "$WORK/$program.crates" | gzip -9n > "$doc/third-party-licences.gz"
}

for program in peat-node peat-operator peat-agent peat-bridge kubectl-peat; do
  crates "$program" --package "$program"
done
# The relay's library is a dependency of the node, so cargo has its source. The program has a lock file of its own.
relay=$(cargo metadata --locked --format-version 1 | jq -r '.packages[] | select(.name == "iroh-relay").manifest_path')
crates iroh-relay --manifest-path "$relay" --features server

bin=$WORK/$HOST_ARCH/bin
for program in peat-node peat-agent; do
  for file in "bash:bash-completion/completions/$program" "zsh:zsh/site-functions/_$program" \
    "fish:fish/vendor_completions.d/$program.fish"; do
    "$bin/$program" completions "${file%:*}" | install -D -m 644 /dev/stdin "$WORK/share/$program/${file#*:}"
  done
done
for program in peat-node peat-agent kubectl-peat; do
  "$bin/$program" man "$WORK/share/$program/man/man1"
  gzip -9n "$WORK/share/$program"/man/man1/*
done
