//! Writes without a receipt, as custody counts them and as frames report them.

use std::time::Duration;

/// A counter of changes and questions. A question carries the mark at which it left, so its answer covers no later
/// change.
pub(crate) type Mark = u64;

/// Most losses of a hub that the nodes of a site remember.
pub(crate) const MAX_HUB_LOSSES: usize = 8;

/// Why writes have no receipt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Obstacle {
    /// Nothing is wrong: the writes or their receipts are on their way.
    #[default]
    InTransit = 0,
    /// No peer is connected.
    Offline = 1,
    /// Sync is off, on this node or on the peer.
    SyncOff = 2,
    /// An access policy refuses them.
    Policy = 3,
    /// The peer does not hold them.
    NotHeld = 4,
    /// The peer's disk is full.
    DiskFull = 5,
    /// The peer's disk fails for another reason.
    DiskFailed = 6,
    /// They have expired by the peer's clock, but not by the clock of this node.
    Clock = 7,
    /// The peer runs an earlier release, which cannot confirm them, or it does not take their document format.
    EarlierRelease = 8,
    /// The peer lacks the memory for them.
    Memory = 9,
    /// The site is over its budget at the hub.
    Budget = 10,
    /// The monthly budget of a metered link is used up.
    LinkBudget = 11,
}

impl Obstacle {
    /// Reads the number in a frame.
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        use Obstacle::*;
        let all = [
            InTransit,
            Offline,
            SyncOff,
            Policy,
            NotHeld,
            DiskFull,
            DiskFailed,
            Clock,
            EarlierRelease,
            Memory,
            Budget,
            LinkBudget,
        ];
        all.into_iter().find(|obstacle| *obstacle as u8 == number)
    }
}

/// Writes and deletes without a receipt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnsentWrites {
    /// The number of documents.
    pub documents: usize,
    /// Wall time of the oldest such write, since the Unix epoch.
    pub oldest: Option<Duration>,
    /// Why they have no receipt. If they have different reasons, it is one that waiting does not remove.
    pub obstacle: Obstacle,
}
