#!/bin/sh
# Starts the agent of the revision that headquarters has deployed, or else that of the package.
system=/var/lib/peat-agent/system
# An older package of the node would ignore a revision.
! grep -qs "$system" /usr/libexec/peat-node/start || export PEAT_AGENT_SYSTEM_DIR="$system"
binary=$system/current/peat-agent
[ -e "$binary" ] || binary=/usr/bin/peat-agent
exec "$binary" --config /etc/peat-agent/config.yaml
