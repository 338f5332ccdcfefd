//! Networks that virtual machines join, and the addresses that libvirt's DHCP servers keep for them.

use super::tool::Virsh;
use super::xml::elements;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::spec::Interface;
use std::net::IpAddr;
use std::path::Path;

/// What the name of a network stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Link {
    /// A network of libvirt.
    Network,
    /// A bridge of the host.
    Bridge,
}

impl Link {
    /// libvirt's word for it.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Bridge => "bridge",
        }
    }
}

/// Looks up the network of each interface, and starts those of libvirt that are inactive, as after a reboot.
pub(super) async fn links(virsh: &Virsh, interfaces: &[Interface]) -> Result<Vec<Link>, Failure> {
    if interfaces.is_empty() {
        return Ok(Vec::new());
    }
    let networks = virsh.query(&["net-list", "--all", "--name"]).await?;
    let inactive = async || virsh.query(&["net-list", "--inactive", "--name"]).await;
    for name in inactive().await?.lines().map(str::trim) {
        if interfaces.iter().any(|interface| interface.network == name)
            && let Err(failure) = virsh.control(&["net-start", "--network", name]).await
            // Another workload may have started it meanwhile.
            && inactive().await?.lines().any(|other| other.trim() == name)
        {
            return Err(failure);
        }
    }
    interfaces.iter().map(|interface| link(interface, &networks)).collect()
}

fn link(interface: &Interface, networks: &str) -> Result<Link, Failure> {
    let name = &interface.network;
    if networks.lines().any(|network| network.trim() == name) {
        return match interface.address {
            Some(IpAddr::V6(address)) => {
                let message = format!("ip_address {address}: libvirt keeps only IPv4 addresses for a machine");
                Err(Failure::new(Cause::InvalidSpec, message))
            }
            _ => Ok(Link::Network),
        };
    }
    if !Path::new("/sys/class/net").join(name).join("bridge").exists() {
        let message = format!("network {name}: there is neither a libvirt network nor a bridge of this name");
        return Err(Failure::new(Cause::Internal, message));
    }
    match interface.address {
        Some(address) => {
            let message = format!(
                "ip_address {address}: {name} is a bridge, where libvirt gives no addresses; write it into the network \
                 configuration of cloud-init"
            );
            Err(Failure::new(Cause::InvalidSpec, message))
        }
        None => Ok(Link::Bridge),
    }
}

/// Makes the DHCP server of a libvirt network give an interface its address.
pub(super) async fn reserve(virsh: &Virsh, interface: &Interface) -> Result<(), Failure> {
    let Some(address) = interface.address else { return Ok(()) };
    let mac = &interface.mac;
    let address = address.to_string();
    let hosts = reservations(virsh, &interface.network).await?;
    if let Some(other) = hosts.iter().find(|host| host.address == address && host.mac != *mac) {
        let message = format!("ip_address {address}: network {} keeps it for {}", interface.network, other.mac);
        return Err(Failure::new(Cause::Conflict, message));
    }
    let command = match hosts.iter().find(|host| host.mac == *mac) {
        Some(host) if host.address == address => return Ok(()),
        Some(_) => "modify",
        None => "add",
    };
    update(virsh, interface, command, &format!("<host mac='{mac}' ip='{address}'/>")).await
}

/// Gives the address of an interface back. The network may be gone too, so errors are ignored.
pub(super) async fn release(virsh: &Virsh, interface: &Interface) {
    if interface.address.is_none() {
        return;
    }
    let host = format!("<host mac='{}'/>", interface.mac);
    if let Err(failure) = update(virsh, interface, "delete", &host).await {
        tracing::warn!(network = interface.network, mac = interface.mac, %failure, "an address stays reserved");
    }
}

struct Reservation {
    mac: String,
    address: String,
}

async fn reservations(virsh: &Virsh, network: &str) -> Result<Vec<Reservation>, Failure> {
    let xml = virsh.query(&["net-dumpxml", "--network", network]).await?;
    let hosts = elements(&xml)?.into_iter().filter(|element| element.path == "/network/ip/dhcp/host");
    let read = hosts.map(|mut host| {
        let mut attribute = |name| host.attributes.remove(name).unwrap_or_default();
        Reservation { mac: attribute("mac").to_ascii_lowercase(), address: attribute("ip") }
    });
    Ok(read.collect())
}

async fn update(virsh: &Virsh, interface: &Interface, command: &str, host: &str) -> Result<(), Failure> {
    let network = interface.network.as_str();
    let line = ["net-update", "--network", network, command, "ip-dhcp-host", host, "--live", "--config"];
    virsh.query(&line).await.map(drop)
}
