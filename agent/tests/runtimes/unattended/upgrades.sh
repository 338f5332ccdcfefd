# shellcheck shell=bash
# A Debian with systemd gets the packages, and then only revisions from headquarters.
mkdir -p tree/target/release packages
cp -r "$REPOSITORY"/{packaging,examples,LICENSE} tree
cp "$PROGRAMS"/peat-{agent,node} tree/target/release
for config in packaging/nfpm.yaml packaging/node/nfpm.yaml; do
  echo 'deb: {compression: none}' >>tree/$config
  (cd tree && VERSION=0.1.0 ARCH=$(dpkg --print-architecture) "$NFPM" package --config $config --packager deb --target ../packages)
done
cp -a "$DEBIAN/machine" machine
# The sandbox removes these control groups, and systemd-nspawn creates its own below them.
for group in /sys/fs/cgroup/{.,systemd,unified}/"${HOME##*/}"; do
  test ! -e "${group%/*}/cgroup.procs" || { mkdir -p "$group" && echo 0 >"$group/cgroup.procs"; }
done

aboard() { nsenter --all --target "$(pgrep --parent "$NSPAWN" --exact systemd)" env -i PATH=/usr/bin:/usr/sbin bash -ec "$1"; }
boot() {
  systemd-nspawn --boot --register=no --keep-unit --console=passive -D machine --bind "$HOME:/mnt" >>machine.log 2>&1 &
  NSPAWN=$!
  soon 120 "aboard 'systemctl is-active multi-user.target'"
}
cut_power() {
  kill -9 "$(pgrep --parent "$NSPAWN" --exact systemd)"
  wait "$NSPAWN" || true
  boot
}
system=machine/var/lib/peat-agent/system

# revision NAME FIELDS writes system.yaml.
revision() { echo "{id: peat-system, revision: $1, system: {$2}}" >system.yaml; }

# is_well REVISION checks that the ship follows orders, runs that revision, and has never stopped its workload.
is_well() {
  hq order inspect --to ship --timeout 2m | has "workload peat-system: .*revision \"$1\""
  test "$(docker inspect --format '{{.State.Running}} {{.State.StartedAt}}' web)" = "$workload"
  aboard "tail -c 9 /proc/\$(systemctl show -P MainPID peat-agent)/exe" | has "^$1 agent"
  aboard "tail -c 8 /proc/\$(systemctl show -P MainPID peat-node)/exe" | has "^$1 node"
}

# good NAME writes a revision with both binaries, which end with that name.
good() {
  for program in agent node; do
    { cat "$PROGRAMS/peat-$program" && echo "$1 $program"; } >"peat-$program"
  done
  revision "$1" "agent: peat-agent, node: peat-node, agent_settings: {node-region: '$1 \"\\ \$HOME'}, $2"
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
workload=$(docker inspect --format '{{.State.Running}} {{.State.StartedAt}}' web)

echo '== a good upgrade, and one as a delta with new signers'
good r1
deploy system.yaml
is_well r1
# shellcheck disable=SC2016 # It must have stayed text.
hq fleet -o json | has 'r1 \\"\\\\ \$HOME'
good r2 "signers: ['$(head -1 hq/agent/issuers)', '$(tail -1 hq/agent/issuers)'], mesh_key: '$(cat hq/node/key)'"
deploy system.yaml
is_well r2
test "$(hq order logs peat-system --to ship --key hq/agent/hq-spare.key | grep -c 'from a delta.*bytes=[0-9]\{1,5\}$')" = 2

echo '== revisions that fail before the switch'
revision typo 'node_settings: {log-levle: debug}'
halts system.yaml 'peat-node has no setting log-levle'
revision swapped 'agent: peat-node'
halts system.yaml 'another program'

echo '== a binary that crashes'
# shellcheck disable=SC2016 # The script expands it.
printf '#!/bin/sh\n[ "$1" = --version ] && exec echo peat-agent 9\necho no such instruction; exit 3\n' >crashes
revision crash 'agent: crashes'
halts system.yaml 'peat-agent.service does not stay up'
hq order inspect peat-system --to ship --tail 300 | has 'no such instruction'
is_well r2

echo '== a wrong key of the mesh'
wrong_key="mesh_key: '$(head -c 32 /dev/urandom | base64)', deadline_seconds: 30"
revision key "$wrong_key"
halts system.yaml 'not confirmed within 30 s: the node has no peer'
is_well r2

echo '== a mistyped signer'
revision signer "signers: ['hq $(peat-agent issuer-key other.key | cut -d' ' -f2)'], deadline_seconds: 30"
halts system.yaml 'the answer of headquarters is refused'
is_well r2
(exec 3<>/dev/tcp/127.0.0.1/8000 && printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && cat <&3) >metrics.txt
grep 'peat_agent_rollout_status{deployment="peat-system",status="halted"} 1' metrics.txt

for step in switched reverting; do
  echo "== a power cut at the step $step"
  revision "$step" "$wrong_key, node_settings: {log-level: info}"
  hq deploy -f system.yaml --allow-removal
  timeout 300 sh -c "until [ -e $system/$step ]; do sleep 0.01; done"
  cut_power
  halts_again() { ! hq rollout status peat-system --timeout 3m >halt.txt 2>&1 && has 'halted.*switched back' <halt.txt; }
  halts_again
  is_well r2
done

echo '== a power cut before the switch, which then goes on'
aboard 'systemctl mask --runtime peat-upgrade'
good r3
hq deploy -f system.yaml --allow-removal
soon 300 "test -e $system/requested"
cut_power
hq rollout status peat-system --timeout 5m
is_well r3

echo '== an undo, which waits while headquarters cannot answer'
aboard 'peat-agent drain --wait && peat-agent undrain'
soon 60 "docker inspect --format '{{.State.Running}}' web | grep true"
workload=$(docker inspect --format '{{.State.Running}} {{.State.StartedAt}}' web)
controller=$(pgrep --full 'peat-agent --config hq/')
kill -STOP "$controller"
aboard 'peat-agent rollback peat-system'
soon 120 "aboard 'peat-agent ps' | grep 'waits before it switches: headquarters has not answered'"
test ! -e $system/requested -a ! -e $system/switched
kill -CONT "$controller"
hq rollout undo peat-system --wait --timeout 5m
is_well r2
test "$(find $system -mindepth 1 -type d | wc -l)" = 1
