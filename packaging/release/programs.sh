#!/usr/bin/env bash
# Writes an archive of each binary that users start on Linux, and the deb and rpm packages.

for arch in $ARCHES; do
  for program in peat-node peat-agent peat-bridge kubectl-peat; do
    # Unpacks into a prefix such as /usr/local.
    prefix=$WORK/$arch/archive-$program
    install -D -t "$prefix/bin" "$WORK/$arch/bin/$program"
    cp -r "$WORK/share/$program" "$prefix/share"
    install -m 644 LICENSE "$prefix/share/doc/$program"
    [ $program != kubectl-peat ] || install packaging/kubectl_complete-peat.sh "$prefix/bin/kubectl_complete-peat"
    tar -c --sort=name --mtime="@$(git log -1 --format=%ct)" --owner=0 --group=0 --numeric-owner -C "$prefix" bin share |
      gzip -n > "$OUT/$program-$VERSION-linux-$arch.tar.gz"
  done

  # nfpm's files name paths as in a work tree after `cargo build --release`.
  tree=$WORK/$arch/tree
  mkdir -p "$tree/target"
  ln -s "$WORK/$arch/bin" "$tree/target/release"
  cp -r LICENSE examples packaging "$tree"
  for package in peat-agent:packaging/nfpm.yaml peat-node:packaging/node/nfpm.yaml peat-bridge:packaging/bridge/nfpm.yaml; do
    program=${package%:*} config=$tree/${package#*:}
    find "$WORK/share/$program" -type f -printf "  - { src: '%p', dst: '/usr/share/%P' }\n" >> "$config"
    # nfpm's own names have a `~` before a pre-release, which GitHub replaces, so that SHA256SUMS would not match.
    rpm_arch=${arch/amd64/x86_64}
    for file in "${program}_${VERSION}_$arch.deb" "$program-$VERSION.${rpm_arch/arm64/aarch64}.rpm"; do
      (cd "$tree" && ARCH=$arch nfpm package --config "$config" --target "$OUT/$file" > /dev/null)
    done
  done
done
