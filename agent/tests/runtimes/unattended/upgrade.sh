# shellcheck shell=bash
# A Debian with systemd gets packages with the binaries in $PACKAGED, and then only revisions from headquarters.
# shellcheck source=/dev/null
. "$REPOSITORY/tests/kit/src/machine.sh"
VERSION=0.1.0 build_packages "$PACKAGED" packages
for program in agent node; do
  strip -o new-$program "$PROGRAMS/peat-$program"
done
create_machine "$DEBIAN"

aboard() { nsenter --all --target "$(systemd_pid)" env -i PATH=/usr/bin:/usr/sbin bash -ec "$1"; }
boot() {
  power_on --bind "$HOME:/mnt"
  soon 120 "aboard 'systemctl is-active multi-user.target'"
}

cut_power() {
  kill -9 "$(systemd_pid)"
  wait "$NSPAWN" || true
  boot
}

# revision NAME FIELDS writes system.yaml.
revision() { echo "{id: peat-system, revision: $1, system: {$2}}" >system.yaml; }

# is_well REVISION checks that the ship follows orders, runs that revision, and has never stopped its workload.
is_well() {
  hq order inspect --to ship --timeout 2m | has "workload peat-system: .*revision \"$1\""
  test "$(docker inspect --format '{{.State.Running}} {{.State.StartedAt}}' web)" = "$WORKLOAD"
  aboard "tail -c 9 /proc/\$(systemctl show -P MainPID peat-agent)/exe" | has "^$1 agent"
  aboard "tail -c 8 /proc/\$(systemctl show -P MainPID peat-node)/exe" | has "^$1 node"
}

# binaries NAME writes both binaries, which end with that name.
binaries() {
  for program in agent node; do
    { cat "new-$program" && echo "$1 $program"; } >"peat-$program"
  done
}

# settings NAME prints a field with that name, and with characters that need quotes.
settings() { echo "agent_settings: {node-region: '$1 \"\\ \$HOME'}"; }

# good NAME FIELDS writes a revision with both binaries.
good() {
  binaries "$1"
  revision "$1" "agent: peat-agent, node: peat-node, $(settings "$1"), $2"
}

start_headquarters
boot
aboard "dpkg -i /mnt/packages/*.deb
  printf 'vm-enabled: false\ncompose-enabled: false\ntrial-time: 2s\ndocker-host: unix:///mnt/docker.sock\n' >> /etc/peat-agent/config.yaml
  echo 'discovery-mode: none' > /etc/peat-node/config.yaml
  peat-node init --shared-key-file /mnt/hq/node/key --hold '*:ship,*:all' --peer $PEER
  peat-agent init --name ship --label kind=ship --issuer '$(head -1 hq/agent/issuers)'"
echo "{id: web, container: {image: '$BUSYBOX', command: [sleep, '9999']}}" >web.yaml
deploy web.yaml
WORKLOAD=$(docker inspect --format '{{.State.Running}} {{.State.StartedAt}}' web)

echo '== the upgrade of the guide'
binaries r1
echo "${GUIDE_MANIFEST/2027-01/r1}  $(settings r1)" >peat.yaml
eval "${GUIDE_COMMAND/#peat-agent/hq} --soak 1s --timeout 15m"
is_well r1
# shellcheck disable=SC2016 # It must have stayed text.
hq fleet -o json | has 'r1 \\"\\\\ \$HOME'

echo '== a binary that crashes'
# shellcheck disable=SC2016 # The script expands it.
printf '#!/bin/sh\n[ "$1" = --version ] && exec echo peat-agent 9\necho no such instruction; exit 3\n' >crashes
revision crash 'agent: crashes'
halts system.yaml 'peat-agent.service does not stay up'
hq order inspect peat-system --to ship --tail 300 | has 'no such instruction'
is_well r1
