# The deb and rpm packages of the node. `cargo xtask release` builds them, and appends to `contents`, which must stay last.
name: peat-node
version: ${VERSION}
# Another project publishes a package of this name. With a higher epoch, no system upgrade replaces ours by it.
epoch: 1
arch: ${ARCH}
platform: linux
section: database
maintainer: The Peat authors <peat@localhost>
description: |-
  Keeps a copy of shared JSON documents, also offline.
  Peat nodes exchange changes directly, and merge concurrent edits field by
  field.
license: Apache-2.0
overrides:
  deb:
    depends: [libc6 (>= 2.34), libgcc-s1]
  rpm:
    depends: [glibc >= 2.34, libgcc]
scripts:
  postinstall: packaging/node/postinstall.sh
  preremove: packaging/node/preremove.sh
  postremove: packaging/postremove.sh
contents:
  - src: target/release/peat-node
    dst: /usr/bin/peat-node
    file_info: { mode: 0755 }
  - src: examples/peat-node.service
    dst: /usr/lib/systemd/system/peat-node.service
    file_info: { mode: 0644 }
  - src: packaging/node/package.conf
    dst: /usr/lib/systemd/system/peat-node.service.d/package.conf
    file_info: { mode: 0644 }
  - src: packaging/node/start.sh
    dst: /usr/libexec/peat-node/start
    file_info: { mode: 0755 }
  - src: packaging/node/firewalld.xml
    dst: /usr/lib/firewalld/services/peat-node.xml
    file_info: { mode: 0644 }
  - dst: /etc/peat-node
    type: dir
    file_info: { mode: 0755 }
  - src: LICENSE
    dst: /usr/share/doc/peat-node/copyright
    file_info: { mode: 0644 }
