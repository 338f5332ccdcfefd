# shellcheck shell=bash
# A Debian guest with cloud-init, under a libvirt of its own. Its processor is emulated, so each boot takes minutes.
for folder in /etc/libvirt /var/{lib,cache,log}/libvirt; do mount -n -t tmpfs -o mode=755 none "$folder"; done
[ ! -c /dev/kvm ] || { install -m 600 /dev/null no-kvm && mount --bind no-kvm /dev/kvm; }
printf 'cgroup_controllers = []\nnamespaces = []\n' >/etc/libvirt/qemu.conf
echo 'auth_unix_rw = "none"' >/etc/libvirt/libvirtd.conf
export LIBVIRT_DEFAULT_URI=qemu:///system
mkdir /var/lib/libvirt/dnsmasq
virtlogd -d && libvirtd -d
echo "<network><name>lan</name><bridge name='lan0'/><dns enable='no'/><ip address='10.9.8.1' prefix='24'/></network>" >lan.xml
virsh net-define lan.xml
cp --sparse=always "$DEBIAN"/{guest.raw,vmlinuz,initrd.img} .
start_headquarters
start_ship --docker-enabled=false

# revision NAME SIZE PORT writes a guest that listens on that port, and whose check asks for port 80.
revision() {
  cat >box.yaml <<END
id: box
revision: $1
vm:
  vcpus: 1
  memory_mb: 512
  disks: [{path: $HOME/guest.raw, format: raw, size_gb: $2}]
  networks: [{network: lan}]
  metadata: {boot.kernel: $HOME/vmlinuz, boot.initrd: $HOME/initrd.img, boot.cmdline: root=/dev/vda rw console=ttyS0 quiet net.ifnames=0}
  health_check: {console: "is up", tcp_port: 80, guest_agent: true}
  deadline_seconds: ${DEADLINE:-600}
  cloud_init_config:
    network_config: "{config: disabled}"
    user_data: |
      #cloud-config
      ssh_genkeytypes: []
      bootcmd:
        - ip address add 10.9.8.2/24 dev eth0 && ip link set eth0 up && busybox ping -c 1 10.9.8.1
        - systemd-run --no-block busybox httpd -f -p $3
        - echo "\$(cat /sys/block/vda/size) sectors of \${machine.name} is up" > /dev/ttyS0
END
}

revision r1 1 80
began=$SECONDS
deploy box.yaml
# The deadline must end before the timeout of `halts`, also after a slow first boot.
DEADLINE=$((2 * (SECONDS - began)))
DEADLINE=$((DEADLINE < 600 ? DEADLINE : 600))
ship logs box | has '2097152 sectors of ship is up'
revision r2 2 80
deploy box.yaml
ship logs box | has '4194304 sectors of ship is up'

revision r3 2 81
halts box.yaml 'did not become healthy before its deadline: port 80'
hq order inspect box --to ship | has 'revision r3 of box failed'
soon "$DEADLINE" "hq fleet | grep 'box *rolled_back *r2'"
test "$(ship logs box | grep -c 'is up')" = 4
hq rollout undo box --to-revision r1 --wait --timeout 15m
