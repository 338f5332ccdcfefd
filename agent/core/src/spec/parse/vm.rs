//! Parses the spec of a virtual machine.

use super::field::{
    At as _, MAX_SIZE, base64_or_text, distinct, each, error, name, number, stability, text, word, wrong,
};
use super::{SpecError, volume};
use crate::id::WorkloadId;
use crate::spec::{CloudInit, Disk, DiskFormat, GuestCheck, Interface, Kernel, MeshFile, Vm, derived_mac};
use peat_proto::agent::persys::agent::v1 as proto;
use std::collections::BTreeMap;

/// Most bytes of a file for cloud-init.
const MAX_CLOUD_INIT: usize = 256 * 1024;

pub(super) fn parse(id: &WorkloadId, spec: &proto::VMSpec) -> Result<Vm, SpecError> {
    let mut metadata: BTreeMap<_, _> = spec.metadata.clone().into_iter().collect();
    for (key, value) in &metadata {
        text(value).at(format_args!("metadata[{key}]"))?;
    }
    let kernel = kernel(&mut metadata).at("metadata")?;
    let volumes = each(&spec.managed_volumes, volume::parse).at("managed_volumes")?;
    distinct(volumes.iter().map(|volume| volume.name.as_str())).at("managed_volumes")?;
    if let Some(index) = spec.disks.iter().position(|disk| spec.uefi && disk.device.starts_with("hd")) {
        return Err(error("a machine with `uefi` has no IDE: write `sda` or `vda`"))
            .at(format_args!("disks[{index}].device"));
    }
    Ok(Vm {
        name: if spec.name.is_empty() { id.to_string() } else { name(&spec.name).at("name")? },
        vcpus: number(spec.vcpus, 1..=4096).at("vcpus")?,
        memory_mb: number(spec.memory_mb, 1..=MAX_SIZE).at("memory_mb")?,
        disks: disks(&spec.disks).at("disks")?,
        networks: interfaces(id, &spec.networks).at("networks")?,
        cloud_init: cloud_init(spec)?,
        kernel,
        volumes,
        metadata,
        uefi: spec.uefi,
        health: health(spec)?,
    })
}

fn health(spec: &proto::VMSpec) -> Result<Option<GuestCheck>, SpecError> {
    let stability = stability(spec.stable_seconds, spec.deadline_seconds)?;
    let Some(check) = spec.health_check.as_option() else {
        let unused = error("it is missing: `stable_seconds` and `deadline_seconds` need it");
        return if stability == Default::default() { Ok(None) } else { Err(unused).at("health_check") };
    };
    let tcp_port = number(check.tcp_port, 0..=u16::MAX.into()).at("health_check.tcp_port")?;
    if tcp_port == 0 && check.console.is_empty() && !check.guest_agent {
        return Err(error("write `tcp_port`, `console` or `guest_agent`")).at("health_check");
    }
    if tcp_port > 0 && spec.networks.is_empty() {
        return Err(error("the guest has no network: write `networks`")).at("health_check.tcp_port");
    }
    if check.console.contains(char::is_control) {
        return Err(wrong(&check.console, "a part of one line")).at("health_check.console");
    }
    Ok(Some(GuestCheck { tcp_port, console: check.console.clone(), guest_agent: check.guest_agent, stability }))
}

fn disks(specs: &[proto::DiskConfig]) -> Result<Vec<Disk>, SpecError> {
    let mut disks = each(specs, disk)?;
    distinct(disks.iter().map(|disk| disk.device.as_str()).filter(|device| !device.is_empty()))?;
    let sent = disks.iter().filter(|disk| !disk.is_cdrom && !disk.path.starts_with('/'));
    distinct(sent.map(|disk| disk.path.as_str()))
        .map_err(|_| error("two disks that are sent have the same content"))?;
    for index in 0..disks.len() {
        if disks[index].device.is_empty() {
            let bus = if disks[index].is_cdrom { "sd" } else { "vd" };
            let mut devices = ('a'..='z').map(|letter| format!("{bus}{letter}"));
            let free = devices.find(|device| disks.iter().all(|disk| disk.device != *device));
            disks[index].device = free.ok_or_else(|| error("there are too many disks: write at most 26"))?;
        }
    }
    Ok(disks)
}

fn disk(spec: &proto::DiskConfig) -> Result<Disk, SpecError> {
    let format = word(&spec.format);
    if !matches!(format.as_str(), "" | "qcow2" | "raw" | "iso") {
        return Err(wrong(&spec.format, "`qcow2`, `raw` or `iso`")).at("format");
    }
    let is_cdrom = match word(&spec.r#type).as_str() {
        "" | "disk" => format == "iso",
        "cdrom" => true,
        _ => return Err(wrong(&spec.r#type, "`disk` or `cdrom`")).at("type"),
    };
    let size_gb = number(spec.size_gb, 0..=MAX_SIZE).at("size_gb")?;
    if size_gb > 0 && !is_cdrom && MeshFile::parse(&spec.path).is_some() {
        return Err(error("a disk that is sent keeps its size: leave this out, and use `qemu-img resize`"))
            .at("size_gb");
    }
    Ok(Disk {
        path: path(&spec.path).at("path")?,
        device: device(&spec.device, is_cdrom).at("device")?,
        // Callers send `qcow2` for an ISO image too, if its user wrote no format.
        format: if is_cdrom || format == "raw" { DiskFormat::Raw } else { DiskFormat::Qcow2 },
        // The agent never creates a CD.
        size_gb: if is_cdrom { 0 } else { size_gb },
        is_cdrom,
        is_boot: spec.boot,
    })
}

/// A path of the agent's machine, or a file of the mesh.
fn path(text: &str) -> Result<String, SpecError> {
    match MeshFile::parse(text) {
        Some(file) => Ok(file.to_string()),
        None if text.starts_with('/') || text.is_empty() => super::field::path(text),
        None => Err(wrong(text, "an absolute path without '..', or send the file by `deploy --with-images`")),
    }
}

/// The name of a device, or an empty text. A CD drive cannot be a virtio device.
fn device(device: &str, is_cdrom: bool) -> Result<String, SpecError> {
    let is_valid = match device.as_bytes() {
        [] | [b's' | b'h', b'd', b'a'..=b'z'] => true,
        [b'v', b'd', b'a'..=b'z'] => !is_cdrom,
        _ => false,
    };
    let example = if is_cdrom { "sda" } else { "vda" };
    let right = format_args!("a name such as `{example}`, or leave it out");
    if is_valid { Ok(device.to_owned()) } else { Err(wrong(device, right)) }
}

fn interfaces(id: &WorkloadId, specs: &[proto::NetworkConfig]) -> Result<Vec<Interface>, SpecError> {
    let parse = |(index, spec)| interface(id, index, spec).at(format_args!("[{index}]"));
    let interfaces = specs.iter().enumerate().map(parse).collect::<Result<Vec<_>, _>>()?;
    distinct(interfaces.iter().map(|interface| interface.mac.as_str()))?;
    Ok(interfaces)
}

fn interface(id: &WorkloadId, index: usize, spec: &proto::NetworkConfig) -> Result<Interface, SpecError> {
    let mac = if spec.mac_address.is_empty() {
        derived_mac(id.as_str(), index)
    } else {
        mac(&spec.mac_address).at("mac_address")?
    };
    let address = match spec.ip_address.as_str() {
        "" => None,
        address => Some(address.parse().map_err(|_| wrong(address, "an IP address")).at("ip_address")?),
    };
    Ok(Interface { network: name(&spec.network).at("network")?, mac, address })
}

fn mac(text: &str) -> Result<String, SpecError> {
    let parts: Vec<_> = text.split(':').map(hex::decode).collect();
    let is_valid = parts.len() == 6
        && parts.iter().all(|part| part.as_ref().is_ok_and(|bytes| bytes.len() == 1))
        && parts[0].as_ref().is_ok_and(|bytes| bytes[0] % 2 == 0);
    let right = "a unicast address such as `52:54:00:12:34:56`, or leave it out";
    if is_valid { Ok(text.to_ascii_lowercase()) } else { Err(wrong(text, right)) }
}

/// Where both fields have user data, that of `cloud_init_config` counts.
fn cloud_init(spec: &proto::VMSpec) -> Result<Option<CloudInit>, SpecError> {
    let config = &spec.cloud_init_config;
    let parts = CloudInit {
        user_data: if config.user_data.is_empty() {
            part(&base64_or_text(&spec.cloud_init)).at("cloud_init")?
        } else {
            part(&config.user_data).at("cloud_init_config.user_data")?
        },
        meta_data: part(&config.meta_data).at("cloud_init_config.meta_data")?,
        network_config: part(&config.network_config).at("cloud_init_config.network_config")?,
        vendor_data: part(&config.vendor_data).at("cloud_init_config.vendor_data")?,
    };
    super::field::yaml_limits(&parts.meta_data).at("cloud_init_config.meta_data")?;
    Ok(Some(parts).filter(|parts| *parts != CloudInit::default()))
}

fn part(data: &str) -> Result<String, SpecError> {
    if data.len() > MAX_CLOUD_INIT {
        return Err(error(format!("it has {} bytes: write at most {MAX_CLOUD_INIT}", data.len())));
    }
    text(data)
}

/// Takes what boots a kernel out of the metadata.
fn kernel(metadata: &mut BTreeMap<String, String>) -> Result<Option<Kernel>, SpecError> {
    let [image, initrd, cmdline] =
        ["boot.kernel", "boot.initrd", "boot.cmdline"].map(|key| metadata.remove(key).unwrap_or_default());
    if image.is_empty() && initrd.is_empty() && cmdline.is_empty() {
        return Ok(None);
    }
    Ok(Some(Kernel {
        image: path(&image).at("[boot.kernel]")?,
        initrd: if initrd.is_empty() { initrd } else { path(&initrd).at("[boot.initrd]")? },
        cmdline,
    }))
}
