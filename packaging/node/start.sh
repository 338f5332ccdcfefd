#!/bin/sh
# Starts the node with those of its credentials that exist. Only root may read the originals, so systemd copies them.
[ ! -e /etc/peat-node/key ] || export PEAT_NODE_SHARED_KEY_FILE="$CREDENTIALS_DIRECTORY/key"
[ ! -e /etc/peat-node/invite ] || export PEAT_NODE_JOIN_FILE="$CREDENTIALS_DIRECTORY/invite"
[ ! -e /etc/peat-node/config.yaml ] || export PEAT_NODE_CONFIG="${PEAT_NODE_CONFIG:-/etc/peat-node/config.yaml}"
# An environment variable overrides the file, so set this default only if the file has no such setting.
grep -qsE '^discovery[-_]?[mM]ode' "${PEAT_NODE_CONFIG:-}" || export PEAT_NODE_DISCOVERY_MODE="${PEAT_NODE_DISCOVERY_MODE:-mdns}"
# The agent installs revisions of Peat here.
current=/var/lib/peat-agent/system/current
[ ! -e $current/key ] || export PEAT_NODE_SHARED_KEY_FILE="$CREDENTIALS_DIRECTORY/deployed-key"
binary=$current/peat-node
[ -e $binary ] || binary=/usr/bin/peat-node
exec $binary --data-dir "$STATE_DIRECTORY"
