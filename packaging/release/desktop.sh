#!/usr/bin/env bash
# Writes an archive of each program for macOS and Windows. They are compiled on those systems, into $DESKTOP/<os>-<arch>.

[ -n "$DESKTOP" ] || exit 0
for folder in "$DESKTOP"/*; do
  platform=${folder##*/}
  case $platform in
    darwin-amd64 | darwin-arm64) files="kubectl-peat peat-node" ;;
    windows-amd64) files=kubectl-peat.exe ;;
    *) echo "--desktop: $folder is none of darwin-amd64, darwin-arm64 and windows-amd64" >&2 && exit 1 ;;
  esac
  for file in $files; do
    program=${file%.exe}
    prefix=$WORK/$platform/archive-$program
    install -D -t "$prefix/bin" "$folder/$file"
    cp -r "$WORK/share/$program" "$prefix/share"
    install -m 644 LICENSE "$prefix/share/doc/$program"
    tar -c --sort=name --mtime="@$(git log -1 --format=%ct)" --owner=0 --group=0 --numeric-owner -C "$prefix" bin share |
      gzip -n > "$OUT/$program-$VERSION-$platform.tar.gz"
  done
done
