//! Node processes with failures of the network, of neighbours, of the disk and of the processes themselves.
//!
//! Environment variables make the tests run longer; CONTRIBUTING.md lists them.

mod bounded;
mod clocks;
pub(crate) mod damaged;
mod fail_points;
mod impaired;
mod killed;
mod packet_filter;
pub(crate) mod pair;
mod parted;
mod paths;
mod proxied;
mod relayed;
mod removed_disks;
mod rerouted;
mod soak;
mod stalled;
mod thin_links;
mod transactions;

/// A number from an environment variable.
pub(crate) fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}
