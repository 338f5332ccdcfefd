# The deb and rpm packages of the workload agent. `cargo xtask release` builds them, and appends to `contents`, which must
# stay last. By hand, in the root of the repository, after `cargo build --release -p peat-agent`:
#   VERSION=1.0.0-rc.1 ARCH=amd64 go run github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0 package -f packaging/nfpm.yaml -p deb -t target/
# and the same with `-p rpm`. ARCH: amd64 or arm64, as the binary, which needs the glibc of the build machine or a newer one.
name: peat-agent
version: ${VERSION}
arch: ${ARCH}
platform: linux
section: admin
maintainer: The Peat authors <peat@localhost>
description: |-
  Runs containers, compose projects and virtual machines, also offline.
  The workload agent of Peat keeps the workloads of one machine as they were
  ordered, through its API or a mesh of Peat nodes.
license: Apache-2.0
overrides:
  deb:
    depends: [libc6 (>= 2.34), libgcc-s1]
    suggests: [docker.io | docker-ce, docker-compose-plugin | docker-compose, libvirt-daemon-system, qemu-utils, genisoimage]
  rpm:
    depends: [glibc >= 2.34, libgcc]
    suggests: [docker-ce, docker-compose-plugin, libvirt-daemon-kvm, qemu-img, genisoimage]
scripts:
  postinstall: packaging/postinstall.sh
  preremove: packaging/preremove.sh
  postremove: packaging/postremove.sh
contents:
  - src: target/release/peat-agent
    dst: /usr/bin/peat-agent
    file_info: { mode: 0755 }
  - src: examples/peat-agent.service
    dst: /usr/lib/systemd/system/peat-agent.service
    file_info: { mode: 0644 }
  - src: packaging/package.conf
    dst: /usr/lib/systemd/system/peat-agent.service.d/package.conf
    file_info: { mode: 0644 }
  - src: packaging/start.sh
    dst: /usr/libexec/peat-agent/start
    file_info: { mode: 0755 }
  - src: packaging/peat-upgrade.service
    dst: /usr/lib/systemd/system/peat-upgrade.service
    file_info: { mode: 0644 }
  - src: packaging/peat-watchdog.service
    dst: /usr/lib/systemd/system/peat-watchdog.service
    file_info: { mode: 0644 }
  # An upgrade keeps the administrator's file.
  - src: packaging/config.yaml
    dst: /etc/peat-agent/config.yaml
    type: config|noreplace
    file_info: { mode: 0644 }
  - dst: /etc/peat-agent/certs
    type: dir
    file_info: { mode: 0700 }
  - src: LICENSE
    dst: /usr/share/doc/peat-agent/copyright
    file_info: { mode: 0644 }
