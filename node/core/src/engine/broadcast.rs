//! Queues each change for the peers that lack it.
//!
//! A *neighbour* is a connected peer. A *receipt* is a peer's confirmation that it has a document on its disk. The
//! *hub* is the cluster that other sites have joined.
//!
//! Changes spread along an epidemic broadcast tree (Plumtree). An *eager* link carries the content of each change. A
//! *lazy* link carries only an *announcement*, which has the key and the version.
//!
//! # A sync, from one node to the next
//! 1. [`Broadcast`] queues the key of a changed document for each neighbour. [`crate::sync::broadcast`] explains how a
//!    link becomes eager or lazy.
//! 2. At the end of the batch, `neighbour/send.rs` turns what is pending into frames, as far as the flow control of the
//!    connection allows. `neighbour/content.rs` reads the changes from the replica only now, so a slow neighbour gets
//!    the latest state.
//! 3. The driver commits the batch, and then sends the frames.
//! 4. On the other node, `engine/receive.rs` passes each frame to `neighbour/receive.rs`, which decodes it.
//! 5. `neighbour/documents.rs` decides whether to take each document, and `replica/merge.rs` merges it.
//! 6. `engine/receive.rs` forwards what was new to the other neighbours, which is step 1 again.
//! 7. The receiver confirms what it has stored. On the sender, `neighbour/confirm.rs` passes that to `Custody`, which
//!    tracks the writes that no peer has confirmed yet.
//!
//! A push can be lost, and a queue can overflow. So neighbours also compare Merkle trees (*hash trees*) of their
//! documents from time to time, in `neighbour/compare.rs`. What differs joins the path at step 2.

use super::neighbours::Neighbours;
use crate::base::ids::{Key, PeerId};
use crate::docs::author::Author;
use crate::docs::row::Version;
use crate::neighbour::Neighbour;
use crate::neighbour::local::Local;
use crate::replica::Changed;
use crate::replica::batch::PendingRows;
use crate::sync::absent::{Absent, Unfinished};
use crate::sync::broadcast::FirstSenders;
use crate::sync::scope::KeyBits;
use crate::sync::send_queue::{Classes, SendQueue, Since};
use crate::sync::terms::Terms;
use std::time::Duration;

/// The maximum number of documents in [`Broadcast::written_alone`]. The comparison of hash trees finds any further
/// documents.
const MAX_WRITTEN_ALONE: usize = 1 << 16;

/// The state of sending that belongs to no single connection.
#[derive(Debug, Default)]
pub(super) struct Broadcast {
    /// Documents written while there was no neighbour. The next peer that connects gets them without asking.
    written_alone: SendQueue,
    /// The queues of peers whose connection has ended.
    absent: Absent,
    /// The priorities of collections. Every neighbour has a copy.
    classes: Classes,
    /// Which neighbour delivered each recent change first.
    first_senders: FirstSenders,
}

/// The neighbour from which a change came.
#[derive(Clone, Copy)]
pub(super) struct Upstream {
    pub(super) peer: PeerId,
    /// The node that wrote the change, if that is known.
    pub(super) author: Option<Author>,
}

/// Changes.
impl Broadcast {
    /// Queues the write of an application.
    pub(super) fn push_write(&mut self, key: &Key, since: &Since, neighbours: &mut Neighbours, uptime: Duration) {
        if neighbours.is_empty() && self.written_alone.len() < MAX_WRITTEN_ALONE {
            self.written_alone.add(key, since.clone());
        }
        self.push(key, since, None, neighbours, uptime);
    }

    /// Queues a repair or a correction that the engine has made by itself.
    pub(super) fn push_repair(&mut self, key: &Key, since: &Since, neighbours: &mut Neighbours, uptime: Duration) {
        self.push(key, since, None, neighbours, uptime);
    }

    /// Queues the result of a merge for every neighbour but the one that sent it.
    pub(super) fn forward(
        &mut self,
        key: &Key,
        changed: Changed,
        upstream: Upstream,
        neighbours: &mut Neighbours,
        uptime: Duration,
    ) {
        // A change stops at a node that had it already. Otherwise it would circle in the mesh.
        if let Some(since) = changed {
            self.push(key, &since, Some(upstream), neighbours, uptime);
        }
    }

    fn push(
        &mut self,
        key: &Key,
        since: &Since,
        upstream: Option<Upstream>,
        neighbours: &mut Neighbours,
        uptime: Duration,
    ) {
        if !neighbours.is_sync_active() {
            // An application has turned sync off through the API. The comparison of hash trees finds the change once
            // sync is on again.
            return;
        }
        self.absent.add(key, since, uptime);

        let is_local = upstream.is_none();
        let bits = KeyBits::of(key);
        let mut receivers: Vec<&mut Neighbour> = Vec::new();
        for (peer, neighbour) in neighbours.iter_mut() {
            if upstream.is_some_and(|upstream| upstream.peer == *peer) {
                continue;
            }
            if neighbour.flow().sends_with(key, bits) {
                receivers.push(neighbour);
            } else if needs_receipt_from(neighbour, is_local) {
                // This node is not permitted to send the document to this neighbour. The document can still get there
                // through another node, so this node asks for a receipt.
                neighbour.ask_about(key);
            }
        }

        // On a lazy link, a neighbour first gets an announcement, and requests the content only after a timeout. If all
        // links are lazy, a local write would exist only on this node for about half a second. So one neighbour gets
        // the content at once.
        if is_local
            && !receivers.iter().any(|neighbour| neighbour.gets_content())
            && let Some(neighbour) = receivers.first_mut()
        {
            neighbour.enqueue(key, since.clone());
        }
        let author = upstream.and_then(|upstream| upstream.author);
        for neighbour in receivers {
            neighbour.push_change(key, since, author, uptime);
        }
    }

    /// Records that `peer` was the first to deliver this version.
    pub(super) fn on_new_content(&mut self, key: &Key, version: Version, peer: PeerId) {
        self.first_senders.record(key, version, peer);
    }

    /// `peer` has delivered a version that was here already. If a faster neighbour can take its place, its link becomes
    /// lazy. That is how the eager links become a tree.
    pub(super) fn on_redundant_content(&self, key: &Key, version: Version, peer: PeerId, neighbours: &mut Neighbours) {
        let Some(first) = self.first_senders.first_sender(key, version, peer) else { return };
        let Some(faster) = neighbours.get(&first) else { return };
        let Some(slower) = neighbours.get(&peer) else { return };
        if can_replace(faster, slower)
            && let Some(slower) = neighbours.get_mut(&peer)
        {
            slower.request_lazy_push();
        }
    }

    /// Sorts pending documents again if a policy has changed the priority of a collection.
    pub(super) fn apply_priorities(&mut self, local: &mut Local, neighbours: &mut Neighbours, batch: &PendingRows<'_>) {
        let changed = local.replica.take_priorities(batch);
        if changed.is_empty() {
            return;
        }
        for (collection, class) in changed {
            self.classes.set(collection, class);
        }
        for neighbour in neighbours.values_mut() {
            neighbour.on_new_classes(&self.classes, local);
        }
    }

    /// Restarts the unfinished transfers of `key` to absent peers after its commit has failed. A large document is sent
    /// in pieces, and those may belong to a version that was never stored.
    pub(super) fn on_row_reverted(&mut self, key: &Key) {
        for queue in self.absent.queues() {
            queue.restart_transfer(key);
        }
    }
}

/// Connections.
impl Broadcast {
    /// Begins the exchange with a new `neighbour`, which is not among the `others` yet.
    pub(super) fn open(&mut self, neighbour: &mut Neighbour, terms: Terms, local: &mut Local, others: &Neighbours) {
        let written_alone = others.is_sync_active().then_some(&mut self.written_alone);
        neighbour.set_classes(&self.classes);
        neighbour.open(local, terms, others.are_awaited(), written_alone);
    }

    /// Keeps what the next connection to `peer` can continue.
    pub(super) fn keep_unfinished(&mut self, peer: PeerId, unfinished: Unfinished, uptime: Duration) {
        self.absent.insert(peer, unfinished, uptime);
    }

    /// Removes what was kept for `peer`.
    pub(super) fn take_unfinished(&mut self, peer: &PeerId, uptime: Duration) -> Unfinished {
        self.absent.take(peer, uptime)
    }

    /// The documents that wait for a peer without a connection.
    pub(super) fn queue_of_absent(&self, peer: &PeerId) -> Option<&SendQueue> {
        self.absent.queue(peer)
    }

    /// Drops the queues of absent peers, because they would miss the changes from now on.
    pub(super) fn on_sync_off(&mut self) {
        self.absent = Absent::default();
    }
}

/// Whether this node needs a receipt from `neighbour` for a change that it may not send there.
///
/// This node asks only a neighbour that replicates everything that this node does, and so this document too. A local
/// write needs a receipt, because it counts as unsent until a peer confirms it. A change that came from a peer is on
/// another disk already, so it needs a receipt in only two cases:
/// - The neighbour is the hub, and a site counts the changes that its hub lacks.
/// - A caller waits until the neighbour has acknowledged everything.
fn needs_receipt_from(neighbour: &Neighbour, is_local: bool) -> bool {
    neighbour.covers() && (is_local || neighbour.is_hub() || neighbour.must_ack_everything())
}

/// Whether `faster` pushes the content of every document that `slower` can bring. Only then may the link to `slower`
/// become lazy, or some documents would be left with lazy links alone.
fn can_replace(faster: &Neighbour, slower: &Neighbour) -> bool {
    if !faster.sends_content() {
        return false;
    }
    let hold = &faster.flow().theirs().hold;
    // `faster` qualifies in two cases:
    // - It is known to replicate everything that this node does (`faster.covers()`).
    // - It is a partial replica, and its part (`hold`) includes the part of `slower`.
    // The second case excludes a peer whose `hold` is all documents. If `covers()` is false for such a peer, its
    // permissions limit it or are not known yet, so its `hold` does not show what it can deliver.
    faster.covers() || (!hold.is_all() && hold.covers(&slower.flow().theirs().hold))
}
