#!/bin/sh
# Loads the new unit, and restarts the bridge if it runs. deb: "configure" and the old version; rpm: 1, or 2 for an upgrade.
set -e
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
systemctl try-restart peat-bridge.service
