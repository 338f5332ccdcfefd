# The deb and rpm packages of the bridge. `cargo xtask release` builds them, and appends to `contents`, which must stay last.
name: peat-bridge
version: ${VERSION}
arch: ${ARCH}
platform: linux
section: net
maintainer: The Peat authors <peat@localhost>
description: |-
  Carries rows, messages and telemetry through a Peat mesh.
  It connects PostgreSQL, MQTT, NATS, Prometheus and OpenTelemetry to a
  Peat node, so that they work through outages.
license: Apache-2.0
overrides:
  deb:
    depends: [libc6 (>= 2.34), libgcc-s1]
  rpm:
    depends: [glibc >= 2.34, libgcc]
scripts:
  postinstall: packaging/bridge/postinstall.sh
  preremove: packaging/bridge/preremove.sh
  postremove: packaging/postremove.sh
contents:
  - src: target/release/peat-bridge
    dst: /usr/bin/peat-bridge
    file_info: { mode: 0755 }
  - src: packaging/bridge/peat-bridge.service
    dst: /usr/lib/systemd/system/peat-bridge.service
    file_info: { mode: 0644 }
  - dst: /etc/peat-bridge
    type: dir
    file_info: { mode: 0750 }
  - src: LICENSE
    dst: /usr/share/doc/peat-bridge/copyright
    file_info: { mode: 0644 }
