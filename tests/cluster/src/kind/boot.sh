#!/bin/sh
# The entry point of a node: hides the machine's settings that systemd and the kubelet would change, then starts kind's.
set -eu
cd /proc/sys
for setting in fs/nr_open fs/file-max vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
  kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
  copy=/kind/sysctl-${setting##*/}
  cat $setting > "$copy"
  mount --bind "$copy" $setting
done
cd /
exec /usr/local/bin/entrypoint /sbin/init
