//! The flags that say what the paths of a node cost.

use ipnet::IpNet;
use peat_names::flags;
use peat_node_cli::MeshFlags;
use peat_node_cli::value::{ConfigError, invalid, limit, list, number};
use peat_node_transport::{FreePath, Tariff};
use std::net::IpAddr;
use std::path::PathBuf;

/// Longest name of an interface on Linux.
const MAX_INTERFACE_BYTES: usize = 15;

/// `is_metered`: the value of `--metered`.
pub(super) fn parse(flags: &MeshFlags, is_metered: bool) -> Result<Tariff, ConfigError> {
    let free = list(&flags.unmetered).map(free_path).collect::<Result<Vec<_>, _>>()?;
    let budget = limit(flags::METERED_BUDGET, &flags.metered_budget)?;
    let billing_day = number(flags::BILLING_DAY, &flags.billing_day)?;
    let is_paid = is_metered || budget.is_some() || !free.is_empty();
    Ok(Tariff { is_paid, free, budget, billing_day, data_dir: PathBuf::new() })
}

/// An interface need not exist yet.
fn free_path(text: &str) -> Result<FreePath, ConfigError> {
    if let Ok(network) = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) {
        return Ok(FreePath::Network(network));
    }
    let name = text.strip_suffix('*').unwrap_or(text);
    let is_name = name.len() <= MAX_INTERFACE_BYTES
        && name.contains(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    let reason =
        || format!("`{text}` is neither an interface such as `eth0` or `eth*`, nor a network such as `10.0.0.0/8`");
    is_name.then(|| FreePath::Interface(text.to_owned())).ok_or_else(|| invalid("unmetered", reason()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistyped_network_is_no_interface() {
        for valid in ["eth0", "wl*", "eth0.100", "10.0.0.0/8", "192.0.2.7", "fd00::/8"] {
            assert!(free_path(valid).is_ok(), "{valid}");
        }
        for invalid in ["10.0.0/8", "10.0.0.0/33", "192.168.1.*", "*", "eth0 eth1", "hub.example.org:11204"] {
            assert!(free_path(invalid).is_err(), "{invalid}");
        }
    }
}
