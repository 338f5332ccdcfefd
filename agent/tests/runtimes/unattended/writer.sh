# shellcheck shell=bash
# A revision takes every byte that becomes free. The kernel counts writes only for a block device.
mkdir ship
truncate -s 1000M ship.img
PATH=$PATH:/usr/sbin:/sbin mkfs.ext4 -q -m 0 ship.img
mount -o loop ship.img ship
mkdir ship/logs
start_headquarters
start_ship --vm-enabled=false

# manifest NAME REVISION SCRIPT
manifest() {
  echo "{id: $1, revision: $2, container: {image: '$BUSYBOX', command: [sh, -c, '$3'], stop_timeout_seconds: 1,
         volumes: [{host_path: $HOME/ship/logs, container_path: /logs}]}}" >"$1.yaml"
}
manifest quiet r1 'sleep 9999' && deploy quiet.yaml
manifest web r1 'sleep 9999' && deploy web.yaml
manifest web r2 'until [ -e /logs/begin ]; do sleep 0.2; done; while true; do dd if=/dev/zero bs=64k count=4 >>/logs/web || sleep 0.05; done'
deploy web.yaml
fallocate -l $(($(df -B1 --output=avail ship | tail -1) - (20 << 20))) ship/other
touch ship/logs/begin

soon 180 'hq fleet kind=ship | grep "web .*keeps filling the disk"'
hq rollout undo web --wait --timeout 2m
ship ps | has '^web .*running +r1 '
ship ps | has '^quiet .*running +r1 '
