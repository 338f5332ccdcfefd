#!/bin/busybox sh
# The first process in the virtual machine of boot.sh. If a step fails, the kernel panics and QEMU exits.
# shellcheck shell=dash disable=SC1091,SC2154 # boot.sh writes /paths
set -e
. /paths
/bin/busybox --install -s /bin
mkdir -p /dev /host /disk /new
mount -t devtmpfs dev /dev
modprobe -a virtio_pci 9pnet_virtio 9p
mount -t 9p -o ro,msize=512000,cache=loose host /host
mount --bind "/host$kernel/lib/modules" /lib/modules
modprobe -a virtio_blk crc32c_generic ext4 overlay
mount -t ext4 /dev/vda /disk
mkdir /disk/upper /disk/work /disk/scratch /disk/cluster
mount -t overlay -o lowerdir=/host,upperdir=/disk/upper,workdir=/disk/work root /new

mount -t proc proc /new/proc
mount -t sysfs sys /new/sys
# With the options of systemd.
mount -t cgroup2 -o nsdelegate,memory_recursiveprot cgroup2 /new/sys/fs/cgroup
# Docker ignores swap limits unless its own cgroup has memory.swap.max, which the root lacks.
echo +memory > /new/sys/fs/cgroup/cgroup.subtree_control
mkdir /new/sys/fs/cgroup/tests
echo $$ > /new/sys/fs/cgroup/tests/cgroup.procs
mount -t devtmpfs dev /new/dev
mkdir -p /new/dev/pts /new/dev/shm /new/lib/modules /new/scratch "/new$tree/target/cluster"
ln -s /proc/self/fd /new/dev/fd
mount -t devpts devpts /new/dev/pts
mount -t tmpfs run /new/run
mount -t 9p -o msize=512000 logs "/new$logs"
# Docker and containerd cannot keep their layers on an overlay.
mount --bind /disk/scratch /new/scratch
mount --bind /disk/cluster "/new$tree/target/cluster"
# The host may have neither modprobe nor poweroff.
mount --bind /lib/modules /new/lib/modules
cp /bin/busybox /new/run/modprobe
cp /bin/busybox /new/run/poweroff
echo /run/modprobe > /new/proc/sys/kernel/modprobe
hostname guest
ip link set lo up

# Not chroot, below which runc cannot change the root of a container. Through cat, so that tests see no terminal.
# shellcheck disable=SC2016 # for the inner shell
exec switch_root /new /bin/sh -c 'bash "$0/command" 2>&1 | cat > /dev/ttyS1; /run/poweroff -f' "$logs"
