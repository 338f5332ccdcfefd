#!/bin/sh
# Stops the bridge, but not for an upgrade. deb: "remove" or "upgrade"; rpm: 0, or 1 for an upgrade.
set -e
case "$1" in
  remove | 0) [ ! -d /run/systemd/system ] || systemctl disable --now peat-bridge.service ;;
esac
