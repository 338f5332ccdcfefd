//! Virtual machines, emulated, under a libvirt of their own.

use anyhow::{Context as _, Result};
use futures::StreamExt as _;
use peat_agent::runtime::mesh::MeshSource;
use peat_agent::runtime::vm::{Acceleration, Config, Vm};
use peat_agent::runtime::{LogOptions, Runtime as _};
use peat_agent_core::failure::Cause;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{Instance, InstanceState};
use peat_agent_core::record::{Data, Desired, Intent, Record, Time};
use peat_agent_core::spec::{
    self, CloudInit, Disk, DiskFormat, GuestCheck, Interface, Kernel, Spec, Stability, Volume,
};
use peat_cluster::{apt, wait_for};
use peat_test_kit::daemons::Sandbox;
use peat_test_kit::node::Node;
use serde_json::Value;
use std::fs::{File, Permissions, set_permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Debian 12's packages with the kernel of the guest, and with the DHCP server that libvirt starts for a network.
const UNPACKED: [&str; 2] = ["?reverse-depends(?exact-name(linux-image-cloud-amd64))", "dnsmasq-base"];

/// Starts `libvirtd` with folders of its own in `$1`.
const START: &str = r#"
cd "$1"
for folder in etc lib cache log; do mkdir -p $folder; done
# Guests are emulated on every machine. With a KVM that QEMU's user cannot open, libvirt probes QEMU for each call.
if [ -c /dev/kvm ]; then install -m 600 /dev/null no-kvm; mount --bind no-kvm /dev/kvm; fi
echo 'cgroup_device_acl = ["/dev/null", "/dev/zero", "/dev/random", "/dev/urandom", "/dev/ptmx"]' > etc/qemu.conf
mount --bind etc /etc/libvirt
mount --bind lib /var/lib/libvirt
mount --bind cache /var/cache/libvirt
mount --bind log /var/log/libvirt
printf 'unix_sock_dir = "%s"\nauth_unix_rw = "none"\n' "$1" > conf
[ -e virtlogd.pid ] || virtlogd --daemon --pid-file "$1/virtlogd.pid"
exec libvirtd --config conf --pid-file "$1/libvirtd.pid"
"#;

/// Modules of the guest's kernel, each after those that it needs.
const MODULES: &str = "virtio_ring virtio virtio_pci_modern_dev virtio_pci_legacy_dev virtio_pci virtio_blk cdrom isofs \
    failover net_failover virtio_net button evdev";

/// The guest's first process. It reports to the console, and shuts down when the power button is pressed.
const INIT: &str = r#"#!/bin/busybox sh
busybox mkdir -p /proc /dev /seed
busybox mount -t proc proc /proc
busybox mount -t devtmpfs dev /dev
for module in $(busybox cat /modules); do
    busybox insmod /$module.ko
done
for events in /dev/input/event*; do
    { busybox head -c 1 $events > /dev/null; echo 'guest: power button'; busybox poweroff -f; } &
done
echo "guest: processors=$(busybox grep -c ^processor /proc/cpuinfo)"
echo "guest: disk=$(busybox head -c 4 /dev/vda)"
printf kept > /dev/vda
busybox sync
busybox mount -t iso9660 -o ro /dev/vdb /seed && echo "guest: $(busybox cat /seed/user-data)"
busybox ip link set eth0 up && busybox udhcpc -i eth0 -n -q -s /true
echo 'guest: ready'
while :; do busybox sleep 1000; done
"#;

/// A libvirt daemon, and a folder that QEMU's user can reach.
struct Libvirt {
    sandbox: Sandbox,
    unpacked: PathBuf,
    busybox: PathBuf,
    daemon: Child,
}

impl Libvirt {
    /// None, with a message, if this machine cannot have one.
    async fn start() -> Option<Self> {
        peat_cluster::or_skip(Self::try_start().await)
    }

    async fn try_start() -> Result<Self> {
        let sandbox = Sandbox::new().await?;
        for tool in ["apt-get", "libvirtd", "virsh", "qemu-system-x86_64", "qemu-img", "genisoimage"] {
            apt::tool(tool).await?;
        }
        let unpacked = apt::unpack("virtual-machine", "bookworm", &UNPACKED).await?;
        let busybox = apt::static_busybox().await?;
        set_permissions(sandbox.folder(), Permissions::from_mode(0o711))?;
        let daemon = spawn(&sandbox, &unpacked)?;
        let libvirt = Self { sandbox, unpacked, busybox, daemon };
        libvirt.wait_until_ready().await?;
        Ok(libvirt)
    }

    async fn wait_until_ready(&self) -> Result<()> {
        let log = || std::fs::read_to_string(self.folder().join("libvirtd.log")).unwrap_or_default();
        let vm = self.vm();
        wait_for(Duration::from_secs(60), "libvirtd", async || vm.ping().await).await.with_context(log)
    }

    fn folder(&self) -> &Path {
        self.sandbox.folder()
    }

    fn uri(&self) -> String {
        format!("qemu:///system?socket={}/libvirt-sock", self.folder().display())
    }

    fn vm(&self) -> Vm {
        self.vm_beside(crate::no_mesh())
    }

    fn vm_beside(&self, mesh: MeshSource) -> Vm {
        let (uri, dir) = (self.uri(), self.folder().join("vm"));
        let acceleration = Acceleration::Auto;
        let health_check_period = Duration::from_secs(1);
        Vm::new(Config { uri, node_id: "node".to_owned(), dir, acceleration, mesh: mesh.into(), health_check_period })
            .with_stop_grace(Duration::from_secs(1))
    }

    /// What a person does beside the agent.
    fn virsh(&self, args: &[&str]) -> String {
        let output = Command::new("virsh").args(["--quiet", "-c", &self.uri()]).args(args).output().unwrap();
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn define(&self, kind: &str, name: &str, xml: &str) {
        let path = self.folder().join(name);
        std::fs::write(&path, xml).unwrap();
        self.virsh(&[kind, path.to_str().unwrap()]);
    }

    async fn restart(&mut self) {
        let script = format!("kill $(cat {}/libvirtd.pid)", self.folder().display());
        assert!(self.sandbox.command("sh").args(["-c", &script]).status().unwrap().success());
        self.daemon.wait().unwrap();
        self.daemon = spawn(&self.sandbox, &self.unpacked).unwrap();
        self.wait_until_ready().await.unwrap();
    }

    /// The number of QEMU's process, in the sandbox.
    fn pid(&self, name: &str) -> String {
        let output = self.sandbox.command("cat").arg(format!("/run/libvirt/qemu/{name}.pid")).output().unwrap();
        assert!(output.status.success());
        String::from_utf8(output.stdout).unwrap()
    }
}

fn spawn(sandbox: &Sandbox, unpacked: &Path) -> Result<Child> {
    let log = File::options().create(true).append(true).open(sandbox.folder().join("libvirtd.log"))?;
    let mut command = sandbox.command("sh");
    let path = format!("/usr/sbin:/usr/bin:/sbin:/bin:{}/usr/sbin", unpacked.display());
    command.env("PATH", path).args(["-ec", START, "libvirtd"]).arg(sandbox.folder());
    Ok(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?)
}

fn id() -> WorkloadId {
    WorkloadId::parse("web").unwrap()
}

fn record(desired: Desired, vm: spec::Vm) -> Record {
    let intent = Intent { desired, revision: format!("with {} MB", vm.memory_mb), generation: 1, spec: Spec::Vm(vm) };
    Record::new(id(), intent, Time(0))
}

/// A machine that finds nothing to boot from, and ignores the power button.
fn idle(memory_mb: u64) -> spec::Vm {
    spec::Vm { name: "web".to_owned(), vcpus: 1, memory_mb, ..spec::Vm::default() }
}

fn disk(path: &Path, device: &str, format: DiskFormat, size_gb: u64) -> Disk {
    let path = path.to_str().unwrap().to_owned();
    Disk { path, device: device.to_owned(), format, size_gb, is_cdrom: false, is_boot: true }
}

fn volume(name: &str, delete_with_workload: bool) -> Volume {
    let (name, driver) = (name.to_owned(), "local".to_owned());
    Volume { name, path: String::new(), driver, size_gb: 1, read_only: false, delete_with_workload }
}

async fn observe(vm: &Vm) -> Instance {
    vm.observe(&id()).await.unwrap().unwrap()
}

async fn console(vm: &Vm) -> String {
    let parts: Vec<_> = vm.logs(&id(), LogOptions::default()).await.unwrap().collect().await;
    parts.into_iter().map(|part| String::from_utf8_lossy(&part.unwrap().data).into_owned()).collect()
}

/// Waits until the guest has booted so many times.
async fn boots(vm: &Vm, times: usize) -> String {
    let booted = async || {
        let text = console(vm).await;
        if text.matches("guest: ready").count() == times { Ok(text) } else { Err(text) }
    };
    wait_for(Duration::from_secs(300), "the guest", booted).await.unwrap()
}

/// Makes kernel and initial RAM disk of the guest.
fn guest(libvirt: &Libvirt) -> Kernel {
    let script = r#"
        mkdir -p "$2/guest/bin"
        cd "$2/guest"
        cp "$1"/boot/vmlinuz-* ../kernel
        for module in $3; do find "$1/lib/modules" -name $module.ko -exec cp {} . \;; done
        echo $3 > modules
        cp "$5" bin
        ln -s bin/busybox true
        printf %s "$4" > init
        chmod +x init
        find . | "$5" cpio -o -H newc > ../initrd"#;
    let mut command = Command::new("sh");
    command.args(["-ec", script, "guest"]).args([&libvirt.unpacked, libvirt.folder()]).args([MODULES, INIT]);
    let output = command.arg(&libvirt.busybox).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let path = |name| libvirt.folder().join(name).to_str().unwrap().to_owned();
    Kernel { image: path("kernel"), initrd: path("initrd"), cmdline: "console=ttyS0 quiet".to_owned() }
}

#[tokio::test]
async fn guest_keeps_its_disk_from_the_first_boot_to_the_removal() {
    let Some(mut libvirt) = Libvirt::start().await else { return };
    libvirt.define(
        "net-define",
        "network",
        "<network><name>lab</name><ip address='10.9.8.1' netmask='255.255.255.0'><dhcp>\
         <range start='10.9.8.100' end='10.9.8.200'/></dhcp></ip></network>",
    );
    let vm = libvirt.vm().with_stop_grace(Duration::from_secs(300));
    let path = libvirt.folder().join("disk");
    let interface = Interface {
        network: "lab".to_owned(),
        mac: "52:54:00:00:00:01".to_owned(),
        address: Some("10.9.8.50".parse().unwrap()),
    };
    let spec = spec::Vm {
        disks: vec![disk(&path, "vda", DiskFormat::Raw, 1)],
        networks: vec![interface],
        cloud_init: Some(CloudInit { user_data: "user data".to_owned(), ..CloudInit::default() }),
        kernel: Some(guest(&libvirt)),
        health: Some(GuestCheck { console: "guest: ready".to_owned(), ..GuestCheck::default() }),
        ..idle(192)
    };

    let mut changes = vm.watch().await.unwrap();
    let first = record(Desired::Running, spec.clone());
    vm.prepare(&first, &drop).await.unwrap();
    vm.deploy(&first).await.unwrap();
    assert_eq!(changes.next().await, Some(id()));
    let text = boots(&vm, 1).await;
    assert!(text.contains("guest: processors=1") && text.contains("guest: user data"), "{text}");
    let instance = observe(&vm).await;
    assert_eq!((&instance.state, &instance.hash), (&InstanceState::Running, &Some(first.hash.clone())));
    assert_eq!(instance.details["vm.primary_ip"], "10.9.8.50");
    assert_eq!(instance.details["vm.mac_addresses"], "52:54:00:00:00:01");
    assert!(instance.started_at > 0);

    let pid = libvirt.pid("web");
    libvirt.restart().await;
    while changes.next().await.is_some() {}
    vm.deploy(&first).await.unwrap();
    assert_eq!((libvirt.pid("web"), observe(&vm).await.state), (pid, InstanceState::Running));
    vm.usage().await.unwrap();
    let usage = vm.usage().await.unwrap()[&id()];
    assert!(usage.memory_bytes > 0 && usage.disk_write_bytes > 0 && usage.net_rx_bytes > 0, "{usage:?}");

    let second = record(Desired::Running, spec::Vm { vcpus: 2, ..spec });
    vm.deploy(&second).await.unwrap();
    let text = console(&vm).await;
    assert_eq!(text.matches("guest: ready").count(), 2, "the update waits for the text of its own boot");
    assert!(text.contains("guest: power button"), "{text}");
    assert!(text.contains("guest: processors=2") && text.contains("guest: disk=kept"), "{text}");
    assert_eq!(observe(&vm).await.hash, Some(second.hash));

    vm.stop(&id()).await.unwrap();
    let instance = observe(&vm).await;
    let reason = "shutdown".to_owned();
    assert_eq!(instance.state, InstanceState::Exited { code: 0, reason, restarts: 0 });
    assert_eq!(instance.record.unwrap().intent.desired, Desired::Stopped);
    vm.remove(&id(), Data::ByPolicy).await.unwrap();
    assert_eq!(vm.observe(&id()).await.unwrap(), None);
    assert!(std::fs::read(&path).unwrap().starts_with(b"kept"));
    assert!(!libvirt.folder().join("vm/web").exists());
    assert!(!libvirt.virsh(&["net-dumpxml", "lab"]).contains("<host"));
}

#[tokio::test]
async fn failed_update_and_leftovers_stop_nothing() {
    let Some(libvirt) = Libvirt::start().await else { return };
    let vm = libvirt.vm();
    let first = record(Desired::Running, idle(64));
    vm.deploy(&first).await.unwrap();
    assert_eq!(observe(&vm).await.state, InstanceState::Running);

    let garbage = libvirt.folder().join("garbage");
    std::fs::write(&garbage, "no image").unwrap();
    let broken = spec::Vm { disks: vec![disk(&garbage, "vda", DiskFormat::Qcow2, 0)], ..idle(64) };
    let failure = vm.deploy(&record(Desired::Running, broken)).await.unwrap_err();
    assert!(failure.message.contains("Image is not in qcow2 format") && failure.is_final, "{failure:?}");
    let instance = observe(&vm).await;
    assert_eq!((&instance.state, &instance.hash), (&InstanceState::Running, &Some(first.hash)));

    // An update that ends between the new definition and the restart.
    let next = record(Desired::Running, idle(80));
    let interrupted = libvirt.vm().with_stop_grace(Duration::from_secs(600));
    let is_defined = async || {
        let xml = libvirt.virsh(&["dumpxml", "--inactive", "web"]);
        if xml.contains(&next.hash.0) { Ok(()) } else { Err(xml) }
    };
    tokio::select! {
        result = interrupted.deploy(&next) => panic!("{result:?}"),
        defined = wait_for(Duration::from_secs(60), "the new definition", is_defined) => defined.unwrap(),
    }
    assert_eq!(observe(&vm).await.hash, instance.hash);
    vm.deploy(&next).await.unwrap();
    assert_eq!(observe(&vm).await.hash, Some(next.hash));

    libvirt.virsh(&["suspend", "web"]);
    assert_eq!(observe(&vm).await.state, InstanceState::Paused);
    libvirt.virsh(&["managedsave", "web"]);
    let disks = vec![disk(&libvirt.folder().join("disk"), "vda", DiskFormat::Qcow2, 1)];
    let second = record(Desired::Running, spec::Vm { name: "renamed".to_owned(), disks, ..idle(96) });
    vm.deploy(&second).await.unwrap();
    assert!(libvirt.virsh(&["domstats", "--balloon", "renamed"]).contains("balloon.maximum=98304"));

    vm.stop(&id()).await.unwrap();
    let InstanceState::Exited { reason, .. } = observe(&vm).await.state else { panic!() };
    assert_eq!(reason, "destroyed");
    vm.start(&id()).await.unwrap();
    let instance = observe(&vm).await;
    assert_eq!((instance.state, instance.record), (InstanceState::Running, Some(Box::new(second))));
    libvirt.virsh(&["snapshot-create-as", "renamed", "--name", "a"]);
    libvirt.virsh(&["managedsave", "renamed"]);
    vm.remove(&id(), Data::ByPolicy).await.unwrap();
    assert_eq!(libvirt.virsh(&["list", "--all", "--name"]).trim(), "");
}

#[tokio::test]
async fn update_whose_guest_does_not_boot_is_rolled_back_also_after_an_interruption() {
    let Some(libvirt) = Libvirt::start().await else { return };
    let vm = libvirt.vm();
    let first = record(Desired::Running, idle(64));
    vm.deploy(&first).await.unwrap();
    let stability = Stability { stable_seconds: 1, deadline_seconds: 6 };
    let health = Some(GuestCheck { console: "login:".to_owned(), stability, ..GuestCheck::default() });
    let second = record(Desired::Running, spec::Vm { health, ..idle(80) });
    let is_in_health_check_period = async || {
        Some(observe(&vm).await)
            .filter(|it| !it.details.contains_key("vm.health"))
            .map_or(Ok(()), |it| Err(it.revision))
    };
    tokio::select! {
        result = vm.deploy(&second) => panic!("{result:?}"),
        in_health_check_period = wait_for(Duration::from_secs(120), "the trial", is_in_health_check_period) => in_health_check_period.unwrap(),
    }
    let instance = observe(&vm).await;
    assert!(instance.state != InstanceState::Running && !instance.drift.is_empty(), "{instance:?}");
    let failure = vm.deploy(&second).await.unwrap_err();
    assert!(failure.is_final && failure.message.contains("`console` has not appeared"), "{failure:?}");
    let instance = observe(&vm).await;
    assert_eq!(
        (instance.state, instance.hash, instance.drift),
        (InstanceState::Running, Some(first.hash), String::new())
    );
}

#[tokio::test]
async fn disk_grows_with_its_size_and_only_a_rollback_names_a_smaller_one() {
    let Some(libvirt) = Libvirt::start().await else { return };
    let (vm, path) = (libvirt.vm(), libvirt.folder().join("disk"));
    let deploy = async |size_gb| {
        let spec = spec::Vm { disks: vec![disk(&path, "vda", DiskFormat::Raw, size_gb)], ..idle(64) };
        let deployed = vm.deploy(&record(Desired::Stopped, spec)).await;
        (deployed.err().map(|failure| failure.cause), std::fs::metadata(&path).unwrap().len() >> 30)
    };
    for (size_gb, expected) in [(1, (None, 1)), (3, (None, 3)), (2, (Some(Cause::InvalidSpec), 3)), (1, (None, 3))] {
        assert_eq!(deploy(size_gb).await, expected, "{size_gb}");
    }
}

#[tokio::test]
async fn uefi_firmware_starts_and_its_variables_outlive_a_delete() {
    let Some(_) = peat_cluster::or_skip(apt::tool("/usr/share/OVMF/OVMF_CODE_4M.fd").await) else { return };
    let Some(libvirt) = Libvirt::start().await else { return };
    let vm = libvirt.vm();
    vm.deploy(&record(Desired::Running, spec::Vm { uefi: true, ..idle(256) })).await.unwrap();
    let has_started = async || Some(console(&vm).await).filter(|text| !text.contains("BdsDxe")).map_or(Ok(()), Err);
    wait_for(Duration::from_secs(300), "the firmware", has_started).await.unwrap();
    vm.remove(&id(), Data::ByPolicy).await.unwrap();
    assert!(libvirt.folder().join("lib/qemu/nvram/web_VARS.fd").exists());
}

#[tokio::test]
async fn volumes_stay_once_they_were_retained_or_attached_as_a_disk() {
    let Some(libvirt) = Libvirt::start().await else { return };
    let vm = libvirt.vm();
    let path = |name: &str| libvirt.folder().join(format!("vm/web/{name}.qcow2"));
    for is_deleted in [false, true] {
        let volumes = vec![volume("retained", is_deleted), volume("shared", true), volume("scratch", true)];
        vm.deploy(&record(Desired::Stopped, spec::Vm { volumes, ..idle(64) })).await.unwrap();
    }
    let disks = vec![disk(&path("shared"), "vda", DiskFormat::Qcow2, 0)];
    let other = record(Desired::Stopped, spec::Vm { name: "other".to_owned(), disks, ..idle(64) });
    let other = Record::new(WorkloadId::parse("other").unwrap(), other.intent, Time(0));
    vm.deploy(&other).await.unwrap();
    vm.remove(&other.id, Data::ByPolicy).await.unwrap();
    vm.remove(&id(), Data::ByPolicy).await.unwrap();
    assert_eq!(["retained", "shared", "scratch"].map(|name| path(name).exists()), [true, true, false]);
}

#[tokio::test]
async fn only_files_that_the_agent_made_are_removed() {
    let Some(libvirt) = Libvirt::start().await else { return };
    let vm = libvirt.vm();
    let path = |name: &str| libvirt.folder().join(name);
    std::fs::write(path("cd"), "").unwrap();
    let spec = spec::Vm {
        disks: vec![
            disk(&path("new disk"), "vda", DiskFormat::Qcow2, 1),
            disk(&path("raw <disk>"), "sdb", DiskFormat::Raw, 1),
            Disk { is_cdrom: true, ..disk(&path("cd"), "sda", DiskFormat::Raw, 0) },
        ],
        // As long as it may be.
        cloud_init: Some(CloudInit { user_data: "a".repeat(256 * 1024), ..CloudInit::default() }),
        volumes: vec![volume("kept", false), volume("deleted", true), volume("dropped", true)],
        ..idle(64)
    };
    let first = record(Desired::Stopped, spec.clone());
    vm.deploy(&first).await.unwrap();
    let instance = observe(&vm).await;
    assert!(matches!(instance.state, InstanceState::Exited { code: 0, .. }), "{instance:?}");
    assert_eq!((instance.started_at, instance.record), (0, Some(Box::new(first))));

    // The seed changes, a volume is dropped, and a disk has data that must stay.
    std::fs::write(path("new disk"), "data").unwrap();
    let cloud_init = Some(CloudInit { user_data: "b".to_owned(), ..CloudInit::default() });
    let volumes = vec![volume("kept", false), volume("deleted", true)];
    vm.deploy(&record(Desired::Stopped, spec::Vm { cloud_init, volumes, ..spec })).await.unwrap();
    let names = || {
        let entries = std::fs::read_dir(path("vm/web")).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names.join(" ")
    };
    let files = names();
    assert_eq!(files.matches("seed-").count(), 1, "{files}");
    assert!(files.contains("dropped.qcow2"), "{files}");
    for path in [path("raw <disk>"), path("vm/web/kept.qcow2")] {
        assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o077, 0);
    }

    let xml = libvirt.virsh(&["dumpxml", "web"]);
    let label = xml.split("name=\"peat.record\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    assert!(Record::from_label(label).is_none(), "the metadata has the data of cloud-init");

    let second = observe(&vm).await.record.unwrap();
    vm.remove(&id(), Data::Keep).await.unwrap();
    let files = names();
    assert!(files.contains("deleted.qcow2 ") && !files.contains("seed-") && !files.contains("key"), "{files}");
    vm.deploy(&second).await.unwrap();
    vm.remove(&id(), Data::ByPolicy).await.unwrap();
    assert_eq!(names(), "kept.qcow2 kept.qcow2.persys-managed");
    assert_eq!(std::fs::read(path("new disk")).unwrap(), b"data");
    assert!(path("raw <disk>").exists() && path("cd").exists());
}

#[tokio::test]
async fn what_cannot_be_made_is_refused_with_its_cause() {
    let Some(libvirt) = Libvirt::start().await else { return };
    let vm = libvirt.vm();
    let foreign =
        "<domain type='qemu'><name>taken</name><memory unit='MiB'>64</memory><os><type>hvm</type></os></domain>";
    libvirt.define("define", "foreign", foreign);
    let before = libvirt.virsh(&["dumpxml", "taken"]);
    let interface = |network: &str, address: Option<&str>| Interface {
        network: network.to_owned(),
        mac: "52:54:00:00:00:01".to_owned(),
        address: address.map(|address| address.parse().unwrap()),
    };
    let nowhere = Path::new("/no/such/disk");
    let table = [
        (spec::Vm { name: "taken".to_owned(), ..idle(64) }, Cause::Conflict, "the domain taken"),
        (spec::Vm { vcpus: 4096, ..idle(64) }, Cause::InvalidSpec, "Maximum CPUs"),
        (
            spec::Vm { disks: vec![disk(nowhere, "vda", DiskFormat::Raw, 0)], ..idle(64) },
            Cause::ImageMissing,
            "/no/such/disk",
        ),
        (spec::Vm { networks: vec![interface("nowhere", None)], ..idle(64) }, Cause::Internal, "network nowhere"),
    ];
    for (spec, cause, text) in table {
        let failure = vm.deploy(&record(Desired::Running, spec)).await.unwrap_err();
        assert!(failure.cause == cause && failure.message.contains(text), "{cause}, {text}: {failure:?}");
        vm.remove(&id(), Data::ByPolicy).await.unwrap();
    }
    assert_eq!(libvirt.virsh(&["dumpxml", "taken"]), before);
    assert!(vm.list().await.unwrap().is_empty());

    let uri = format!("qemu:///system?socket={}/nobody", libvirt.folder().display());
    let dir = libvirt.folder().join("vm");
    let unreachable = Vm::new(Config {
        uri,
        node_id: "node".to_owned(),
        dir,
        acceleration: Acceleration::Tcg,
        mesh: crate::no_mesh().into(),
        health_check_period: Duration::from_secs(1),
    });
    assert_eq!(unreachable.observe(&id()).await.unwrap_err().cause, Cause::Unreachable);
    assert!(unreachable.watch().await.is_err_and(|failure| failure.cause == Cause::Unreachable));
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_boots_from_files_that_came_through_the_mesh() {
    let Some(libvirt) = Libvirt::start().await else { return };
    let (node, folder) = (Node::started(&["--files", "wanted"]).await, libvirt.folder());
    guest(&libvirt);
    std::fs::write(folder.join("disk"), "sent").unwrap();
    File::options().write(true).open(folder.join("disk")).unwrap().set_len(64 << 20).unwrap();
    let manifest = "{id: web, vm: {vcpus: 1, memory_mb: 192, disks: [{path: disk, format: raw}], \
                    metadata: {boot.kernel: kernel, boot.initrd: ./initrd, boot.cmdline: console=ttyS0 quiet}}}";
    std::fs::write(folder.join("web.yaml"), manifest).unwrap();
    let mut order = Command::new(env!("CARGO_BIN_EXE_peat-agent"));
    order.args(["order", "--to=*", "--output=json", "--node", &node.api_url(), "-f"]).arg(folder.join("web.yaml"));
    assert!(String::from_utf8_lossy(&order.output().unwrap().stderr).contains("--with-images"));
    let sent: Value = serde_json::from_str(&peat_test_kit::run(order.arg("--with-images"))).unwrap();
    let payload: Value = serde_json::from_str(sent["payload_json"].as_str().unwrap()).unwrap();
    let spec = serde_json::from_value(payload[peat_agent_core::command::STRICT_SPEC].clone()).unwrap();
    let Ok(Spec::Vm(spec)) = Spec::parse(&id(), None, &spec) else { panic!("{payload}") };

    let options = peat_client::Options { api: Some(node.api_url()), ..Default::default() };
    let vm = libvirt.vm_beside(MeshSource { node: Some(options), dir: folder.join("mesh"), ..crate::no_mesh() });
    let record = record(Desired::Running, spec);
    vm.prepare(&record, &drop).await.unwrap();
    vm.deploy(&record).await.unwrap();
    assert!(boots(&vm, 1).await.contains("guest: disk=sent"));
    let copies = std::fs::read_dir(folder.join("mesh/web")).unwrap().map(|entry| entry.unwrap().metadata().unwrap());
    let disk = copies.into_iter().find(|copy| copy.len() == 64 << 20).unwrap();
    assert!(disk.blocks() * 512 < 1 << 20, "zeros take no space");
    vm.remove(&id(), Data::ByPolicy).await.unwrap();
    vm.remove_leftovers(&record).await.unwrap();
    assert!(!folder.join("mesh/web").exists());
}
