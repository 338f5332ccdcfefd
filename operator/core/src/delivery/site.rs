//! What the hub knows about one site.

use peat_delivery::{Order, Report};

use super::spec::Labels;

/// A cluster that the hub has admitted.
#[derive(Debug, Clone, Copy)]
pub struct Site<'a> {
    /// Its name.
    pub name: &'a str,
    /// Those of its PeatPeer.
    pub labels: &'a Labels,
    /// When it was last connected, in seconds.
    pub last_seen: u64,
    /// Its order for this delivery.
    pub order: Option<&'a Order>,
    /// Its last report on this delivery.
    pub report: Option<&'a Report>,
}
