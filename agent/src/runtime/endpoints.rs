//! The networks of a container, with its fixed addresses and aliases in them.

use bollard::models::{ContainerInspectResponse, EndpointIpamConfig, EndpointSettings};
use peat_agent_core::spec::NetworkOptions;
use std::net::IpAddr;

/// The default networks of Docker and Podman, in which a container has neither a fixed address nor a name.
const DEFAULTS: [&str; 4] = ["bridge", "default", "none", "podman"];

/// The options as Docker takes them.
pub(super) fn settings(options: &NetworkOptions) -> EndpointSettings {
    let addresses = EndpointIpamConfig {
        ipv4_address: options.ipv4_address.map(|address| address.to_string()),
        ipv6_address: options.ipv6_address.map(|address| address.to_string()),
        ..Default::default()
    };
    let ipam_config = Some(addresses).filter(|addresses| *addresses != EndpointIpamConfig::default());
    EndpointSettings { ipam_config, aliases: Some(options.aliases.clone()), ..Default::default() }
}

/// Describes each network, fixed address and alias that a container has and its replacement would lack. `wanted` returns
/// the options of the replacement for a network that it joins.
pub(super) fn lost(old: &ContainerInspectResponse, wanted: impl Fn(&str) -> Option<NetworkOptions>) -> Vec<String> {
    let mut lost = Vec::new();
    let networks = old.network_settings.iter().flat_map(|settings| settings.networks.iter().flatten());
    for (name, endpoint) in networks.filter(|(name, _)| !DEFAULTS.contains(&name.as_str())) {
        let new = wanted(name).unwrap_or_else(|| {
            lost.push(format!("the network {name}"));
            NetworkOptions::default()
        });
        let kept = [new.ipv4_address.map(IpAddr::from), new.ipv6_address.map(IpAddr::from)];
        let fixed = endpoint.ipam_config.iter().flat_map(|it| [&it.ipv4_address, &it.ipv6_address]).flatten();
        let fixed = fixed.filter_map(|address| address.parse().ok()).filter(|address| !kept.contains(&Some(*address)));
        lost.extend(fixed.map(|address| format!("the address {address} in {name}")));
        let aliases =
            endpoint.aliases.iter().flatten().filter(|it| !is_automatic_alias(old, it) && !new.aliases.contains(it));
        lost.extend(aliases.map(|alias| format!("the alias {alias} in {name}")));
    }
    lost.sort();
    lost.dedup();
    lost
}

/// Whether Docker has added an alias by itself: the short id, the name or the host name of the container.
fn is_automatic_alias(container: &ContainerInspectResponse, alias: &str) -> bool {
    let short_id = container.id.as_ref().and_then(|id| id.get(..12));
    let name = container.name.as_deref().map(|name| name.trim_start_matches('/'));
    let hostname = container.config.as_ref().and_then(|config| config.hostname.as_deref());
    [short_id, name, hostname].contains(&Some(alias))
}
