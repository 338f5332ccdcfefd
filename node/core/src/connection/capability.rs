//! Optional parts of the mesh protocol. Since version 4, each node lists its own in the handshake.
//!
//! A new kind of frame gets a capability instead of a new version, and goes only to peers that list it.

/// Something that a node accepts or asks for. The number stands in the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    /// It accepts [`Frame::Piece`](crate::sync::frame::Frame::Piece) and
    /// [`Frame::PiecesReceived`](crate::sync::frame::Frame::PiecesReceived).
    Pieces = 1,
    /// It accepts frames that a [`Packer`](crate::sync::frame::packing::Packer) has compressed.
    Packing = 2,
    /// It pays by the byte, and asks the peer to be as quiet as it is.
    Metered = 3,
    /// It joins datagrams that were split for a low MTU.
    Splitting = 4,
    /// It accepts [`Frame::FirstSync`](crate::sync::frame::Frame::FirstSync).
    FirstSync = 5,
    /// It can connect its site to a hub.
    Sites = 6,
    /// It exchanges the content of files, on a stream of their own.
    Files = 7,
    /// It accepts [`Frame::Terms`](crate::sync::frame::Frame::Terms) and
    /// [`Frame::ProbeAll`](crate::sync::frame::Frame::ProbeAll).
    Terms = 8,
    /// It holds a [part](crate::hold) of the mesh, and is sent nothing until its terms say which.
    Partial = 9,
    /// It accepts [`Frame::ReceiptRequest`](crate::sync::frame::Frame::ReceiptRequest) and the frames up to 33. It also
    /// confirms documents that this node may only read there.
    Receipts = 10,
    /// Its data directory ends with its pod.
    Ephemeral = 11,
    /// It accepts [`Frame::Newest`](crate::sync::frame::Frame::Newest).
    Newest = 12,
    /// It accepts packed frames whose values are sorted into lanes.
    Lanes = 13,
    /// It accepts [`Frame::ClockReport`](crate::sync::frame::Frame::ClockReport).
    ClockReport = 14,
    /// It sends and accepts [`Frame::DiskHistory`](crate::sync::frame::Frame::DiskHistory) and the frames up to 38.
    Commits = 15,
    /// It accepts memory as the reason in refusals and reports.
    Memory = 16,
    /// It leaves [plain expiries](crate::timestamp::Timestamp::is_plain_expiry) out when it compares deletes with a peer
    /// that does so too.
    PlainExpiries = 17,
    /// It accepts [`Frame::Transactions`](crate::sync::frame::Frame::Transactions) and the frames up to 41.
    Transactions = 18,
    /// It accepts the budget of its site as the reason in reports.
    Budget = 19,
    /// It accepts [`Frame::Discarded`](crate::sync::frame::Frame::Discarded).
    Discarded = 20,
    /// It packs with a [small context](crate::sync::frame::packing::Context) if one of the two nodes is crowded.
    SmallContext = 21,
    /// It has so many connections that it cannot afford a large context for another one.
    Crowded = 22,
    /// As a site, it reports its health to its hub.
    Health = 23,
    /// It asks for [`Allowance::NoBulk`](crate::allowance::Allowance::NoBulk) on this connection.
    NoBulk = 24,
    /// It asks for [`Allowance::UrgentOnly`](crate::allowance::Allowance::UrgentOnly).
    UrgentOnly = 25,
    /// It accepts [`StorageFault::NoDeferred`](crate::event::StorageFault::NoDeferred) in reports.
    Deferral = 26,
    /// It knows [document format](crate::docs::format) 2, even if it then quarantines such documents. It accepts
    /// [`Frame::FormatHeldBack`](crate::sync::frame::Frame::FormatHeldBack).
    Format2 = 27,
}

impl Capability {
    const ALL: [Self; 27] = [
        Self::Pieces,
        Self::Packing,
        Self::Metered,
        Self::Splitting,
        Self::FirstSync,
        Self::Sites,
        Self::Files,
        Self::Terms,
        Self::Partial,
        Self::Receipts,
        Self::Ephemeral,
        Self::Newest,
        Self::Lanes,
        Self::ClockReport,
        Self::Commits,
        Self::Memory,
        Self::PlainExpiries,
        Self::Transactions,
        Self::Budget,
        Self::Discarded,
        Self::SmallContext,
        Self::Crowded,
        Self::Health,
        Self::NoBulk,
        Self::UrgentOnly,
        Self::Deferral,
        Self::Format2,
    ];
}

/// The capabilities of a node, as far as this release knows them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Capabilities(u64);

impl Capabilities {
    /// Those of a node of this release with a volume that holds everything and exchanges no files.
    pub fn own(is_metered: bool) -> Self {
        Self::of(Capability::ALL.into_iter().filter(is_unconditional)).with(Capability::Metered, is_metered)
    }

    /// These and `capability`, if it `is_listed`.
    #[must_use]
    pub const fn with(self, capability: Capability, is_listed: bool) -> Self {
        Self(self.0 | (is_listed as u64) << capability as u8)
    }

    /// Reads a list of numbers. Unknown ones are skipped.
    pub fn from_numbers(numbers: &[u8]) -> Self {
        Self::of(Capability::ALL.into_iter().filter(|capability| numbers.contains(&(*capability as u8))))
    }

    /// The list of numbers.
    pub fn numbers(self) -> Vec<u8> {
        Capability::ALL.into_iter().filter(|capability| self.has(*capability)).map(|known| known as u8).collect()
    }

    /// Whether the node lists `capability`.
    pub const fn has(self, capability: Capability) -> bool {
        self.0 & 1 << capability as u8 != 0
    }

    fn of(capabilities: impl Iterator<Item = Capability>) -> Self {
        Self(capabilities.fold(0, |bits, capability| bits | 1 << capability as u8))
    }
}

/// Whether every node of this release has `capability`. The others depend on its configuration or its state.
fn is_unconditional(capability: &Capability) -> bool {
    !matches!(
        capability,
        Capability::Metered
            | Capability::Files
            | Capability::Partial
            | Capability::Ephemeral
            | Capability::Crowded
            | Capability::NoBulk
            | Capability::UrgentOnly
    )
}
