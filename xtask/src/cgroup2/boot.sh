#!/usr/bin/env bash
# A runner for cargo: runs a test binary in a virtual machine with cgroup v2.
# The guest has no network. It sees the host's files copy-on-write, and can change only its directory of logs.
# Arguments: an unpacked kernel package, a static busybox, the work tree, the binary and its arguments.
set -euo pipefail
kernel=$1 busybox=$2 tree=$3
shift 3
name=$(basename "$1")
logs=$tree/target/cgroup2-logs/${name%-*}
modules=$(echo "$kernel"/lib/modules/*)

work=$(mktemp -d -p /var/tmp peat-cgroup2-XXXXXX)
trap 'rm -rf "$work"' EXIT
rm -rf "$logs"
mkdir -p "$logs"
truncate -s 16G "$work/disk"
PATH=$PATH:/usr/sbin:/sbin mkfs.ext4 -q -O ^has_journal "$work/disk"

# The initrd has only the modules that mount the host's files. The guest loads the others from there.
initrd=$work/initrd
install -D "$busybox" "$initrd/bin/busybox"
install "$(dirname "$0")/init.sh" "$initrd/init"
[ -s "$modules/modules.dep" ] || "$busybox" depmod -b "$kernel" "${modules##*/}"
for file in modules.dep $(grep -E '/(virtio_pci|9pnet_virtio|9p)\.ko:' "$modules/modules.dep" | tr -d :); do
  install -D "$modules/$file" "$initrd${modules#"$kernel"}/$file"
done
printf 'kernel=%q tree=%q logs=%q\n' "$kernel" "$tree" "$logs" > "$initrd/paths"
{
  export -p | grep -E '^declare -x (HOME|PATH|XDG_CACHE_HOME|KUBEBUILDER_ASSETS|PEAT_KUBERNETES)='
  # With CI=true, a test that lacks a tool fails and is not skipped.
  printf 'cd %q && CI=true TMPDIR=/scratch %s\n' "$PWD" "${*@Q}"
  printf 'cp -r %q/target/cluster/*/log %q 2> /dev/null\n' "$tree" "$logs"
} > "$logs/command"
(cd "$initrd" && find . | "$busybox" cpio -o -H newc > ../initrd.cpio 2> /dev/null)

# Emulated on every machine, so that a run does not depend on KVM. With -icount, the guest's clock counts instructions.
# A slow or busy host then slows that clock too, and the timeouts of Kubernetes and of the tests still hold.
timeout --foreground 60m qemu-system-x86_64 -accel tcg -icount shift=0 -cpu Nehalem -m 4G \
  -nodefaults -display none -no-reboot -serial "file:$logs/kernel.log" -serial stdio \
  -kernel "$kernel"/boot/vmlinuz-* -initrd "$work/initrd.cpio" \
  -append 'console=ttyS0 panic=-1 cgroup_no_v1=all tsc=reliable mitigations=off init_on_alloc=0 apparmor=0' \
  -drive "file=$work/disk,format=raw,if=virtio,cache=unsafe" \
  -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap \
  -virtfs "local,path=$logs,mount_tag=logs,security_model=none" < /dev/null | tee "$logs/test.log"
# A filter that selects no test is a failure too.
grep -q '^test result: ok\. [1-9]' "$logs/test.log" || { echo "Failed. The logs are in $logs." >&2 && exit 1; }
