#!/usr/bin/env bash
# Writes one archive with the files of the release, crane, and the scripts that install from them.

folder=$WORK/peat-air-gap
mkdir "$folder"
ln -s "$OUT"/* "$PWD/LICENSE" "$folder"
install packaging/air-gap/*.sh "$folder"
ln -s "$GO_TOOLS/linux_amd64/crane" "$folder/crane-x86_64"
ln -s "$GO_TOOLS/linux_arm64/crane" "$folder/crane-aarch64"
# Nearly all of it is compressed already.
tar -c --dereference --sort=name --owner=0 --group=0 --numeric-owner -f "$OUT/peat-air-gap-$VERSION.tar" -C "$WORK" peat-air-gap
