//! The definition of a domain: written from a record, and read back.

use super::disk::Drive;
use super::host::Host;
use super::network::Link;
use super::xml::elements;
pub(super) use crate::runtime::label::{NODE, RECORD, REVISION, SPEC_HASH, WORKLOAD};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::Record;
use peat_agent_core::spec::{Interface, Vm};
use quick_xml::Writer;
use quick_xml::events::BytesText;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use uuid::Uuid;

/// libvirt keeps one element of each namespace in the metadata of a domain.
const NAMESPACE: &str = "https://peat.mesh/agent";

/// The UUID of a workload's domain.
pub(super) fn uuid(node_id: &str, id: &WorkloadId) -> Uuid {
    Uuid::new_v5(&Uuid::NAMESPACE_URL, format!("{NAMESPACE}/{node_id}/{id}").as_bytes())
}

/// What the agent reads of a domain's definition.
#[derive(Debug, Default)]
pub(super) struct Definition {
    pub(super) macs: Vec<String>,
    pub(super) labels: BTreeMap<String, String>,
}

impl Definition {
    /// The workload, if the domain was made by the agent of this node. A clone has another UUID.
    pub(super) fn workload(&self, node_id: &str, domain: Uuid) -> Option<WorkloadId> {
        let id = WorkloadId::parse(self.labels.get(WORKLOAD)?).ok()?;
        (self.labels.get(NODE)? == node_id && uuid(node_id, &id) == domain).then_some(id)
    }

    /// Reads definitions from documents, one after another.
    pub(super) fn read(xml: &str) -> Result<Vec<Self>, Failure> {
        let mut definitions: Vec<Self> = Vec::new();
        for mut element in elements(xml)? {
            if element.path == "/domain" {
                definitions.push(Self::default());
            }
            let Some(definition) = definitions.last_mut() else { continue };
            let mut attribute = |name| element.attributes.remove(name).unwrap_or_default();
            match element.path.as_str() {
                "/domain/devices/interface/mac" => definition.macs.push(attribute("address")),
                "/domain/metadata/peat:labels/peat:label" => {
                    definition.labels.insert(attribute("name"), attribute("value"));
                }
                _ => {}
            }
        }
        Ok(definitions)
    }
}

/// All that a domain is made from.
#[derive(Debug)]
pub(super) struct Machine<'a> {
    pub(super) node_id: &'a str,
    pub(super) record: &'a Record,
    /// The value of [`RECORD`].
    pub(super) label: &'a str,
    pub(super) vm: &'a Vm,
    pub(super) host: &'a Host,
    pub(super) drives: &'a [Drive],
    /// One for each network interface.
    pub(super) links: &'a [Link],
    /// Where the output of the serial console goes.
    pub(super) console: &'a Path,
}

impl Machine<'_> {
    /// The XML that `virsh define` takes.
    pub(super) fn to_xml(&self) -> Result<String, Failure> {
        let mut writer = Writer::new(Vec::new());
        self.write(&mut writer)
            .and_then(|()| String::from_utf8(writer.into_inner()).map_err(io::Error::other))
            .map_err(|error| Failure::new(Cause::Internal, format!("write the XML of the domain: {error}")))
    }

    fn write(&self, writer: &mut Writer<Vec<u8>>) -> io::Result<()> {
        let Self { vm, host, .. } = self;
        let domain =
            writer.create_element("domain").with_attribute(("type", if host.has_kvm { "kvm" } else { "qemu" }));
        domain.write_inner_content(|writer| {
            text(writer, "name", &vm.name)?;
            text(writer, "uuid", &uuid(self.node_id, &self.record.id).to_string())?;
            writer.create_element("metadata").write_inner_content(|writer| self.write_labels(writer))?;
            let memory = writer.create_element("memory").with_attribute(("unit", "MiB"));
            memory.write_text_content(BytesText::new(&vm.memory_mb.to_string()))?;
            text(writer, "vcpu", &vm.vcpus.to_string())?;
            self.write_os(writer)?;
            // Without it the guest does not see the power button.
            writer.create_element("features").write_inner_content(|writer| empty(writer, "acpi", &[]))?;
            // libvirt's default lacks instructions that distributions require.
            empty(writer, "cpu", &[("mode", if host.has_kvm { "host-passthrough" } else { "maximum" })])?;
            text(writer, "on_poweroff", "destroy")?;
            text(writer, "on_reboot", "restart")?;
            text(writer, "on_crash", "destroy")?;
            writer.create_element("devices").write_inner_content(|writer| self.write_devices(writer))?;
            Ok(())
        })?;
        Ok(())
    }

    fn write_labels(&self, writer: &mut Writer<Vec<u8>>) -> io::Result<()> {
        let record = self.record;
        let labels = [
            (WORKLOAD, record.id.as_str()),
            (NODE, self.node_id),
            (REVISION, &record.intent.revision),
            (SPEC_HASH, &record.hash.0),
            (RECORD, self.label),
            ("persys.managed", "true"),
            ("persys.workload_id", record.id.as_str()),
            ("persys.revision_id", &record.intent.revision),
        ];
        writer.create_element("peat:labels").with_attribute(("xmlns:peat", NAMESPACE)).write_inner_content(
            |writer| {
                labels
                    .iter()
                    .try_for_each(|(name, value)| empty(writer, "peat:label", &[("name", name), ("value", value)]))
            },
        )?;
        Ok(())
    }

    fn write_os(&self, writer: &mut Writer<Vec<u8>>) -> io::Result<()> {
        let os = writer.create_element("os");
        let is_x86_uefi = self.host.is_x86() && self.vm.uefi;
        // Elsewhere there is no BIOS.
        let os = if is_x86_uefi || !self.host.is_x86() { os.with_attribute(("firmware", "efi")) } else { os };
        os.write_inner_content(|writer| {
            if is_x86_uefi {
                // Otherwise libvirt prefers firmware that boots only signed systems.
                let feature = [("enabled", "no"), ("name", "enrolled-keys")];
                writer.create_element("firmware").write_inner_content(|writer| empty(writer, "feature", &feature))?;
            }
            let machine = writer.create_element("type").with_attribute(("arch", self.host.arch.as_str()));
            // RHEL has UEFI firmware only for this chipset.
            let machine = machine.with_attributes(is_x86_uefi.then_some(("machine", "q35")));
            machine.write_text_content(BytesText::new("hvm"))?;
            let Some(kernel) = &self.vm.kernel else { return Ok(()) };
            let values = [("kernel", &kernel.image), ("initrd", &kernel.initrd), ("cmdline", &kernel.cmdline)];
            values
                .into_iter()
                .filter(|(_, value)| !value.is_empty())
                .try_for_each(|(name, value)| text(writer, name, value))
        })?;
        Ok(())
    }

    fn write_devices(&self, writer: &mut Writer<Vec<u8>>) -> io::Result<()> {
        if self.drives.iter().any(|drive| drive.device.starts_with("sd")) {
            // The default is an adapter for which current systems have no driver.
            empty(writer, "controller", &[("type", "scsi"), ("model", "virtio-scsi")])?;
        }
        self.drives.iter().try_for_each(|drive| write_drive(writer, drive))?;
        self.vm
            .networks
            .iter()
            .zip(self.links)
            .try_for_each(|(interface, link)| write_interface(writer, interface, *link))?;
        writer.create_element("serial").with_attribute(("type", "pty")).write_inner_content(|writer| {
            empty(writer, "log", &[("file", &self.console.to_string_lossy()), ("append", "on")])
        })?;
        if self.vm.health.as_ref().is_some_and(|health| health.guest_agent) {
            writer.create_element("channel").with_attribute(("type", "unix")).write_inner_content(|writer| {
                empty(writer, "target", &[("type", "virtio"), ("name", "org.qemu.guest_agent.0")])
            })?;
        }
        if self.host.is_x86() {
            // By it the guest's kernel reports a panic.
            empty(writer, "panic", &[("model", "isa")])?;
        }
        Ok(())
    }
}

fn write_drive(writer: &mut Writer<Vec<u8>>, drive: &Drive) -> io::Result<()> {
    let device = if drive.is_cdrom { "cdrom" } else { "disk" };
    writer.create_element("disk").with_attributes([("type", "file"), ("device", device)]).write_inner_content(
        |writer| {
            empty(writer, "driver", &[("name", "qemu"), ("type", drive.format)])?;
            empty(writer, "source", &[("file", &drive.path.to_string_lossy())])?;
            empty(writer, "target", &[("dev", &drive.device)])?;
            if drive.is_read_only {
                empty(writer, "readonly", &[])?;
            }
            if !drive.serial.is_empty() {
                text(writer, "serial", &drive.serial)?;
            }
            match drive.boot_order {
                Some(order) => empty(writer, "boot", &[("order", &order.to_string())]),
                None => Ok(()),
            }
        },
    )?;
    Ok(())
}

fn write_interface(writer: &mut Writer<Vec<u8>>, interface: &Interface, link: Link) -> io::Result<()> {
    let kind = link.name();
    writer.create_element("interface").with_attribute(("type", kind)).write_inner_content(|writer| {
        empty(writer, "source", &[(kind, &interface.network)])?;
        empty(writer, "mac", &[("address", &interface.mac)])?;
        empty(writer, "model", &[("type", "virtio")])
    })?;
    Ok(())
}

fn text(writer: &mut Writer<Vec<u8>>, name: &str, value: &str) -> io::Result<()> {
    writer.create_element(name).write_text_content(BytesText::new(value)).map(drop)
}

fn empty(writer: &mut Writer<Vec<u8>>, name: &str, attributes: &[(&str, &str)]) -> io::Result<()> {
    writer.create_element(name).with_attributes(attributes.iter().copied()).write_empty().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_agent_core::record::{Desired, Intent, Time};
    use peat_agent_core::spec::{CloudInit, Disk, DiskFormat, Kernel, Spec, Volume};
    use std::process::Command;

    const HOSTILE: &str = "a'b\"c<d>&amp;é";

    fn record() -> Record {
        let disk = |device: &str, is_cdrom| Disk {
            path: format!("/{HOSTILE}/{device}"),
            device: device.to_owned(),
            format: if is_cdrom { DiskFormat::Raw } else { DiskFormat::Qcow2 },
            size_gb: 0,
            is_cdrom,
            is_boot: true,
        };
        let volume = Volume {
            name: "a-name-of-more-than-20-letters".to_owned(),
            path: String::new(),
            driver: "local".to_owned(),
            size_gb: 1,
            read_only: true,
            delete_with_workload: true,
        };
        let interface = |mac: &str| Interface { network: HOSTILE.to_owned(), mac: mac.to_owned(), address: None };
        let vm = Vm {
            name: "web".to_owned(),
            vcpus: 2,
            memory_mb: 64,
            disks: vec![disk("sda", true), disk("vda", false)],
            networks: vec![interface("52:54:00:00:00:01"), interface("52:54:00:00:00:02")],
            cloud_init: Some(CloudInit::default()),
            kernel: Some(Kernel { image: "/kernel".to_owned(), initrd: String::new(), cmdline: HOSTILE.to_owned() }),
            volumes: vec![volume],
            metadata: BTreeMap::new(),
            uefi: false,
            health: None,
        };
        let (desired, revision) = (Desired::Running, HOSTILE.to_owned());
        let intent = Intent { desired, revision, generation: 1, spec: Spec::Vm(vm) };
        Record::new(WorkloadId::parse("web").unwrap(), intent, Time(0))
    }

    fn xml(record: &Record, arch: &str, has_kvm: bool) -> String {
        let Spec::Vm(vm) = &record.intent.spec else { panic!() };
        let machine = Machine {
            node_id: "node",
            record,
            label: &record.to_label(),
            vm,
            host: &Host { arch: arch.to_owned(), has_kvm },
            drives: &super::super::disk::drives(vm, Path::new("/vm"), Some(Path::new("/vm/seed.iso"))).unwrap(),
            links: &[Link::Network, Link::Bridge],
            console: Path::new("/vm/console.log"),
        };
        machine.to_xml().unwrap()
    }

    #[test]
    fn labels_and_addresses_are_read_back() {
        let record = record();
        let documents = format!("<domain/>\n{}\n{}", xml(&record, "x86_64", false), "<domain><name>b</name></domain>");
        let [_, read, other] = <[_; 3]>::try_from(Definition::read(&documents).unwrap()).unwrap();
        assert_eq!(Record::from_label(&read.labels[RECORD]).as_ref(), Some(&record));
        assert_eq!(read.labels[REVISION], HOSTILE);
        assert_eq!(read.macs, ["52:54:00:00:00:01", "52:54:00:00:00:02"]);
        assert!(other.labels.is_empty());
    }

    #[test]
    fn only_the_original_on_its_node_belongs_to_a_workload() {
        let record = record();
        let read = Definition::read(&xml(&record, "x86_64", false)).unwrap().remove(0);
        assert_eq!(read.workload("node", uuid("node", &record.id)), Some(record.id.clone()));
        assert_eq!(read.workload("node", Uuid::from_u128(1)), None);
        assert_eq!(read.workload("other", uuid("other", &record.id)), None);
    }

    /// libvirt's test driver shares its parser, and runs within virsh.
    #[tokio::test]
    async fn libvirt_parses_every_kind_of_domain() {
        let Some(virsh) = peat_cluster::or_skip(peat_cluster::apt::tool("virsh").await) else { return };
        for (arch, has_kvm) in [("x86_64", false), ("x86_64", true), ("aarch64", false)] {
            let xml = xml(&record(), arch, has_kvm);
            let kind = if has_kvm { "type=\"kvm\"" } else { "type=\"qemu\"" };
            let file = tempfile::NamedTempFile::new().unwrap();
            let accepted = xml.replacen(kind, "type=\"test\"", 1).replace(&format!("arch=\"{arch}\""), "arch=\"i686\"");
            std::fs::write(&file, accepted).unwrap();
            let output =
                Command::new(&virsh).args(["-c", "test:///default", "define"]).arg(file.path()).output().unwrap();
            assert!(output.status.success(), "{}\n{xml}", String::from_utf8_lossy(&output.stderr));
        }
    }
}
