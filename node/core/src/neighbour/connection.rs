//! What is known about the connection to a neighbour: its handshake, its link, and the [`Terms`] of both sides.

use crate::base::ids::Key;
use crate::base::ids::{ConnId, PeerId};
use crate::connection::allowance::Allowance;
use crate::connection::capability::{Capabilities, Capability};
use crate::connection::link::Link;
use crate::policies::access::{Origin, Permissions, Place};
use crate::replica::Replica;
use crate::replica::batch::PendingRows;
use crate::sync::digest::DeletesView;
use crate::sync::flow::Flow;
use crate::sync::frame::{VERSION_2, VERSION_3};
use crate::sync::scope::Scope;
use crate::sync::terms::Terms;
use crate::sync::unsent::Obstacle;

/// Most content of one frame: large enough to outweigh the header, small enough to interleave.
const FRAME_BYTES: usize = 64 << 10;

/// The facts about a connection on which the other parts of a neighbour base their decisions.
#[derive(Debug)]
pub(crate) struct PeerConnection {
    peer: PeerId,
    conn: ConnId,
    origin: Origin,
    /// The protocol version on this connection.
    version: u16,
    capabilities: Capabilities,
    /// As the transport measured it last.
    link: Link,
    flow: Flow,
    /// Whether the peer holds a part and has not said which. What is pending waits, and is filtered then.
    awaits_terms: bool,
}

impl PeerConnection {
    /// A connection on which everything flows, until one side sets other terms.
    pub(crate) fn new(
        peer: PeerId,
        conn: ConnId,
        origin: Origin,
        version: u16,
        capabilities: Capabilities,
        link: Link,
    ) -> Self {
        let flow = Flow::new(Permissions::ALL.into(), Permissions::ALL.into(), capabilities.has(Capability::Receipts));
        let awaits_terms = capabilities.has(Capability::Partial);
        Self { peer, conn, origin, version, capabilities, link, flow, awaits_terms }
    }

    #[inline]
    pub(super) const fn peer(&self) -> PeerId {
        self.peer
    }

    #[inline]
    pub(super) const fn conn(&self) -> ConnId {
        self.conn
    }

    pub(super) const fn origin(&self) -> &Origin {
        &self.origin
    }

    #[inline]
    pub(super) const fn link(&self) -> &Link {
        &self.link
    }

    #[inline]
    pub(super) const fn flow(&self) -> &Flow {
        &self.flow
    }

    #[inline]
    pub(super) const fn awaits_terms(&self) -> bool {
        self.awaits_terms
    }

    #[inline]
    pub(super) const fn has(&self, capability: Capability) -> bool {
        self.capabilities.has(capability)
    }

    /// Whether the history of `key` has a format that the peer cannot read. After a failed read it is withheld too.
    pub(super) fn withholds(&self, key: &Key, replica: &Replica, batch: &PendingRows<'_>) -> bool {
        !self.has(Capability::Format2) && replica.has_format_2(key, batch).unwrap_or(true)
    }

    /// Whether the peer has [`Capability::Receipts`]. One that does not runs an earlier release.
    #[inline]
    pub(super) const fn has_receipts(&self) -> bool {
        self.has(Capability::Receipts)
    }

    pub(super) const fn allowance(&self) -> Allowance {
        Allowance::of(self.capabilities)
    }

    /// Whether some documents may not cross the link.
    pub(super) const fn is_rationed(&self) -> bool {
        !matches!(self.allowance(), Allowance::All)
    }

    /// The deletes in `scope` that are compared with the peer.
    pub(super) fn deletes_in<'a>(&self, scope: Option<&'a Scope>, replica: &'a Replica) -> DeletesView<'a> {
        replica.deletes.view(scope, self.has_receipts() && !self.has(Capability::PlainExpiries))
    }

    /// See [`VERSION_2`].
    pub(super) const fn supports_version_2(&self) -> bool {
        self.version >= VERSION_2
    }

    /// See [`VERSION_3`].
    pub(super) const fn supports_version_3(&self) -> bool {
        self.version >= VERSION_3
    }

    /// Whether the peer is the hub of this site.
    pub(super) const fn is_hub(&self) -> bool {
        matches!(self.origin, Origin::Other { place: Place::Hub, .. })
    }

    pub(super) const fn is_restricted_pod(&self) -> bool {
        matches!(self.origin, Origin::RestrictedPod(_))
    }

    /// The name of the peer's site, unless it is in the same place or at the hub.
    pub(super) fn site(&self) -> Option<&str> {
        match &self.origin {
            Origin::Other { place: Place::Site(name), .. } => Some(name),
            Origin::Other { place: Place::Hub, .. } | Origin::OwnSite | Origin::RestrictedPod(_) => None,
        }
    }

    /// Whether the peer is known to hold all that this node holds.
    #[inline]
    pub(super) const fn covers(&self) -> bool {
        !self.awaits_terms && self.flow.covers() && !self.is_restricted_pod()
    }

    /// Whether digests can be compared with the peer. Before version 3, there is only the digest of all rows.
    pub(super) const fn can_compare(&self) -> bool {
        !self.awaits_terms && (self.supports_version_3() || self.flow.is_all())
    }

    /// Whether the peer can be asked about everything by digests. An earlier release is asked about each document.
    pub(super) const fn can_probe_all(&self) -> bool {
        self.supports_version_3() && (self.flow.is_all() || self.has(Capability::Terms))
    }

    /// Approximate content of one frame.
    pub(super) fn frame_bytes(&self) -> usize {
        self.link.documents_per_second().min(FRAME_BYTES)
    }

    /// The nearest reason that the peer knows.
    pub(super) const fn known_obstacle(&self, obstacle: Obstacle) -> Obstacle {
        let (needs, otherwise) = match obstacle {
            Obstacle::Memory => (Capability::Memory, Obstacle::DiskFull),
            Obstacle::Budget => (Capability::Budget, Obstacle::DiskFull),
            Obstacle::LinkBudget => (Capability::Budget, Obstacle::SyncOff),
            Obstacle::InTransit
            | Obstacle::Offline
            | Obstacle::SyncOff
            | Obstacle::Policy
            | Obstacle::NotHeld
            | Obstacle::DiskFull
            | Obstacle::DiskFailed
            | Obstacle::Clock
            | Obstacle::EarlierRelease => return obstacle,
        };
        if self.has(needs) { obstacle } else { otherwise }
    }

    /// Size of one piece.
    pub(super) fn piece_bytes(&self) -> usize {
        self.link.bytes_per_second().min(FRAME_BYTES)
    }

    /// Whether content of this size is sent in pieces.
    pub(super) fn needs_pieces(&self, bytes: usize) -> bool {
        // A frame that is much longer would not fit into a packed record.
        let most = if self.link.is_worth_packing() { self.frame_bytes() } else { self.link.documents_per_second() };
        self.has(Capability::Pieces) && bytes > most
    }

    pub(super) const fn set_link(&mut self, link: Link) {
        self.link = link;
    }

    /// Sets the terms of this node. Returns whether that changes the flow.
    pub(super) fn set_our_terms(&mut self, mut terms: Terms) -> bool {
        if !self.supports_version_3() && terms.permissions != Permissions::ALL {
            // The peer does not support restrictions. It would compare all its rows with those that it may see, again
            // and again.
            terms.permissions = Permissions::NONE;
        } else if !self.has(Capability::Terms) {
            // The peer does not know partitions, so it gets only whole collections.
            terms.permissions = terms.permissions.with_partitions([]);
        }
        if terms == *self.flow.ours() {
            return false;
        }
        self.flow = Flow::new(terms, self.flow.theirs().clone(), self.has_receipts());
        true
    }

    /// Sets the terms of the peer, unless they contradict its handshake. Returns whether that changes the flow.
    pub(super) fn set_their_terms(&mut self, terms: Terms) -> bool {
        let holds_part = !terms.hold.is_all();
        if !self.supports_version_3() || holds_part != self.has(Capability::Partial) {
            return false;
        }
        if terms == *self.flow.theirs() {
            return false;
        }
        self.awaits_terms = false;
        self.flow = Flow::new(self.flow.ours().clone(), terms, self.has_receipts());
        true
    }
}
