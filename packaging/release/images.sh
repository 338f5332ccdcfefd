#!/usr/bin/env bash
# Assembles each image from Debian's packages and a binary. It needs no container engine, no root and no emulation.
#
# An archive is an OCI layout that also has Docker's manifest.json, as `docker save` writes it.

keyring=/usr/share/keyrings/debian-archive-keyring.gpg
[ -e $keyring ] || { echo "the images need Debian's keys: apt-get install debian-archive-keyring" >&2; exit 1; }
mkdir -p "$WORK/apt/lists/partial"
cat > "$WORK/apt/sources.list" <<END
deb [signed-by=$keyring] http://deb.debian.org/debian trixie main
deb [signed-by=$keyring] http://deb.debian.org/debian-security trixie-security main
END

# apt-get for a Debian of the architecture $arch on which nothing is installed.
apt_get() {
  apt-get -qq -o Dir::Etc::SourceList="$WORK/apt/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State="$WORK/apt" \
    -o Dir::State::Lists="$WORK/apt/lists" -o Dir::State::Status=/dev/null -o Dir::Cache="$WORK/apt" \
    -o APT::Architecture="$arch" -o APT::Architectures="$arch" -o APT::Sandbox::User="$(id -un)" \
    -o Debug::NoLocking=true -o APT::Get::List-Cleanup=false "$@"
}

# Unpacks the packages in the directory $1 into $2, without their scripts. Scanners find them in status.d.
unpack() {
  mkdir -p "$2/var/lib/dpkg/status.d"
  for package in "$1"/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -x -p --no-same-owner --keep-directory-symlink -C "$2" \
      --exclude=./usr/share/{man,info,locale,lintian} --exclude='./usr/share/doc/*.gz' --exclude='*/gconv'
    dpkg-deb --field "$package" > "$2/var/lib/dpkg/status.d/$(dpkg-deb --field "$package" Package)"
  done
}

# Writes the directory $1 as the layer $1.layer. Equal files give equal bytes. /data belongs to the user of the images,
# because a new volume of Docker has the owner of the directory that it is mounted on.
layer() {
  local flags=(--sort=name --mtime=@0 --numeric-owner -f "$1.tar" -C "$1")
  tar -c "${flags[@]}" --owner=0 --group=0 --exclude=./data .
  [ ! -d "$1/data" ] || tar -r "${flags[@]}" --owner=65532 --group=65532 ./data
  echo "sha256:$(sha256sum < "$1.tar" | cut -c-64)" > "$1.id"
  gzip -n < "$1.tar" > "$1.layer"
  rm "$1.tar"
}

# Stores standard input in $layout, and prints its descriptor with the media type $1.
blob() {
  cat > "$layout/blob"
  local sum
  sum=$(sha256sum < "$layout/blob" | cut -c-64)
  mv "$layout/blob" "$layout/blobs/sha256/$sum"
  jq -cn --arg type "application/vnd.oci.image.$1" --arg sum "$sum" --argjson size "$(stat -c %s "$layout/blobs/sha256/$sum")" \
    '{mediaType: $type, digest: "sha256:\($sum)", size: $size}'
}

# Takes the name, program, user and description. The directory $WORK/$arch/<name> has further files, if it exists.
image() {
  local root=$WORK/$arch/$1 layout=$WORK/$arch/layout reference=$REPOSITORY/$1:$VERSION config layers manifest
  mkdir -p "$layout/blobs/sha256"
  install -D "$WORK/$arch/bin/$2" "$root/usr/bin/$2"
  install -D -m 644 -t "$root/usr/share/doc/$2" LICENSE "$WORK/share/$2/doc/$2"/*
  layer "$root"
  layers=$(for folder in "$base" "$root"; do blob layer.v1.tar+gzip < "$folder.layer"; done | jq -cs .)
  config=$(jq -cn --arg arch "$arch" --arg name "$1" --arg program "$2" --arg user "$3" --arg description "$4" \
    --arg revision "$(git rev-parse HEAD)" --args '{
      architecture: $arch, os: "linux", rootfs: {type: "layers", diff_ids: $ARGS.positional},
      config: {
        Entrypoint: ["/usr/bin/\($program)"], User: $user,
        Env: (["PATH=/usr/bin:/usr/sbin", "RUST_BACKTRACE=0"] + if $name == "peat-relay" then ["RUST_LOG=info"] else [] end),
        Labels: {title: $name, $description, version: env.VERSION, $revision, source: env.URL, licenses: "Apache-2.0"}
          | with_entries(.key |= "org.opencontainers.image.\(.)")
      }}' "$(cat "$base.id")" "$(cat "$root.id")" | blob config.v1+json)
  manifest=$(jq -cn --argjson config "$config" --argjson layers "$layers" \
    '{schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", $config, $layers}' | blob manifest.v1+json)
  jq -c --arg name "$reference" --arg arch "$arch" '{schemaVersion: 2, manifests: [. + {
      platform: {architecture: $arch, os: "linux"},
      annotations: {"io.containerd.image.name": $name, "org.opencontainers.image.ref.name": env.VERSION}
    }]}' <<< "$manifest" > "$layout/index.json"
  jq -cn --arg name "$reference" --argjson config "$config" --argjson layers "$layers" \
    'def file: "blobs/" + (.digest | sub(":"; "/")); [{Config: $config | file, RepoTags: [$name], Layers: $layers | map(file)}]' \
    > "$layout/manifest.json"
  echo '{"imageLayoutVersion":"1.0.0"}' > "$layout/oci-layout"
  local file=$OUT/image-$1-$VERSION-$arch
  tar -c --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -f "$file.tar" -C "$layout" \
    blobs index.json manifest.json oci-layout

  # A program does not list its crates, so syft reads them from a lock file.
  cp -a "$base/." "$root"
  cp "$WORK/$2.lock" "$root/Cargo.lock"
  SYFT_CHECK_FOR_APP_UPDATE=false SYFT_FILE_METADATA_SELECTION=none syft scan --quiet "dir:$root" --base-path "$root" \
    --override-default-catalogers dpkg-db-cataloger,rust-cargo-lock-cataloger,go-module-binary-cataloger \
    --source-name "$REPOSITORY/$1" --source-version "$VERSION" --output "spdx-json=$file.spdx.json"
  rm -r "$layout" "$root" "$root.layer"
}

for arch in $ARCHES; do
  apt_get update --error-on=any
  base=$WORK/$arch/base
  mkdir -p "$WORK/$arch"/debs/{base,agent/partial}

  # The C library and the CA certificates: no shell, and no package manager.
  (cd "$WORK/$arch/debs/base" && apt_get download base-files netbase libc6 libgcc-s1 gcc-14-base ca-certificates)
  unpack "$WORK/$arch/debs/base" "$base"
  cat "$base"/usr/share/ca-certificates/mozilla/*.crt | install -D -m 644 /dev/stdin "$base/etc/ssl/certs/ca-certificates.crt"
  rm -r "$base/usr/share/ca-certificates" "$base/usr/sbin/update-ca-certificates"
  printf '%s\n' root:x:0:0::/root:/none peat:x:65532:65532::/:/none > "$base/etc/passwd"
  printf '%s\n' root:x:0: peat:x:65532: > "$base/etc/group"
  echo 'hosts: files dns' > "$base/etc/nsswitch.conf"
  rm -rf "$base/var/run" && ln -s ../run "$base/var/run"
  layer "$base"

  # The programs that the agent starts, with their libraries.
  apt_get -o Dir::Cache::Archives="$WORK/$arch/debs/agent" install --download-only --no-install-recommends \
    docker-cli docker-compose docker-buildx libvirt-clients qemu-utils genisoimage
  for package in "$WORK/$arch"/debs/base/*.deb; do rm -f "$WORK/$arch/debs/agent/$(basename "$package")"; done
  unpack "$WORK/$arch/debs/agent" "$WORK/$arch/peat-agent"
  mkdir -p "$WORK/$arch/peat-node/data/peat-node"
  # For CronJobs that make backups.
  install -D "$WORK/$arch/bin/kubectl-peat" "$WORK/$arch/peat-operator/usr/bin/kubectl-peat"
  install -D -m 644 -t "$WORK/$arch/peat-operator/usr/share/doc/kubectl-peat" "$WORK/share/kubectl-peat/doc/kubectl-peat"/*

  image peat-node peat-node 65532:65532 "A node of a Peat mesh, with a copy of its JSON documents"
  image peat-operator peat-operator 65532:65532 "Injects Peat nodes into pods"
  image peat-bridge peat-bridge 65532:65532 "Carries rows, messages and telemetry through a Peat mesh"
  image peat-relay iroh-relay 65532:65532 "Relays between Peat nodes whose networks block UDP"
  image peat-agent peat-agent 0:0 "Runs containers, compose projects and virtual machines as a Peat mesh orders"
done
