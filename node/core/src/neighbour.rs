//! The connection to one neighbour: what is pending for it, and what it has acknowledged. The engine passes it frames
//! and changes, and gets [`Event`]s back.
//!
//! Everything pending is a set, keyed by document or bucket. So memory is bounded by what exists, and a slow neighbour
//! gets the latest state when it reads again. Frames are made only while the window of bytes in flight has room.

use crate::access::{Origin, Permissions};
use crate::capability::{Capabilities, Capability};
use crate::docs::row::{Revision, Version};
use crate::event::Priority;
use crate::ids::{ConnId, Key, PeerId};
use crate::link::Link;
use crate::sync::absent::Unfinished;
use crate::sync::ack_requests::AckRequests;
use crate::sync::broadcast::PushState;
use crate::sync::digest::Bucket;
use crate::sync::flow::Flow;
use crate::sync::frame::{VERSION_2, VERSION_3};
use crate::sync::one_way::OneWay;
use crate::sync::pieces::Assembly;
use crate::sync::recent::Recent;
use crate::sync::send_queue::{SendQueue, Since};
use audit::Audit;
use comparison::Comparisons;
use delete_probes::DeleteProbes;
use receipts::Receipts;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

mod ack_frames;
mod acks;
mod audit;
mod collected;
mod compare;
mod comparison;
mod confirm;
mod content;
mod delete_probes;
mod deletes;
mod documents;
mod filter;
mod first_sync;
mod full_disk;
mod lifecycle;
mod parting;
mod probes;
mod receipts;
mod receive;
mod send;
mod terms;

pub(crate) use receive::Event;

/// Most bytes that may wait in the transport for one peer: enough to keep a link of 1 Gbit/s and 20 ms round trip busy
/// between two flushes of the driver, and little enough for a stalled peer. A slower link gets a second's worth.
const WINDOW: usize = 1 << 20;

/// The same for urgent documents, which are few.
const URGENT_WINDOW: usize = 1 << 17;

/// Most content of one frame: large enough to outweigh the header, small enough to interleave.
const FRAME_BYTES: usize = 64 << 10;

/// Documents remembered because their content left gaps. Forgotten ones are requested once more.
const MAX_WITH_GAPS: usize = 1 << 12;

/// Most pending requests for documents. The next comparison finds the others again.
const MAX_REQUESTS: usize = 1 << 16;

/// A connected peer.
#[derive(Debug)]
pub(crate) struct Neighbour {
    peer: PeerId,
    conn: ConnId,
    origin: Origin,
    /// As the transport measured it last.
    link: Link,
    capabilities: Capabilities,
    /// Bytes in flight, by priority.
    in_flight: [usize; 2],
    /// Documents to send.
    queue: SendQueue,
    /// By priority: whether the next frame with content is a piece. Pieces and small documents take turns.
    is_turn_of_piece: [bool; 2],
    /// By priority: the pieces that the peer has sent.
    assemblies: [Assembly; 2],
    recent: Recent,
    /// Documents to request.
    requests: BTreeSet<Key>,
    /// Documents to request once they are sent. The peer then knows all changes here, and sends only its own.
    requests_after_content: BTreeSet<Key>,
    /// Buckets whose digests are to be sent.
    digests: BTreeSet<Bucket>,
    /// Buckets whose keys are to be sent, with the key behind which the list continues.
    key_lists: BTreeMap<Bucket, Option<Key>>,
    /// Tombstones to report as collected: the peer named them, or this node has collected them early.
    collected: BTreeMap<Key, Version>,
    /// How changes are pushed to the peer, and by it.
    push: PushState,
    ack_requests: AckRequests,
    /// By priority: acknowledgements to send to the peer, with the numbers of its requests.
    acks: [BTreeMap<Key, u64>; 2],
    receipts: Receipts,
    deletes: DeleteProbes,
    audit: Audit,
    /// Whether a caller waits until the peer has everything.
    is_awaited: bool,
    /// Whether to tell the peer that this node shuts down.
    must_send_shutdown: bool,
    /// Whether to send this node's time: before any document of the normal stream, since the peer may need it to date its
    /// own. Urgent documents do not wait for it.
    must_send_clock: bool,
    /// See [`VERSION_2`].
    supports_version_2: bool,
    /// Versions whose content left gaps when the peer sent it last.
    with_gaps: BTreeMap<Key, Version>,
    /// See [`VERSION_3`].
    supports_version_3: bool,
    flow: Flow,
    /// Whether the peer holds a part and has not said which. What is pending waits, and is filtered then.
    awaits_terms: bool,
    /// Acknowledgements of documents that flow one way, in either direction.
    one_way: OneWay,
    /// Whether to send [`Flow::ours`].
    must_send_terms: bool,
    /// Whether to send the fingerprint of [`Flow::theirs`].
    must_send_known_terms: bool,
    /// Whether to send the root digest.
    must_send_root: bool,
    /// Uptime at which this node opens the next comparison of roots.
    next_root: Duration,
    comparisons: Comparisons,
    parting: parting::Parting,
    /// Comparisons since one of the two disks became full.
    paused_comparisons: u32,
    /// Whether the roots were equal at some time on this connection.
    was_equal: bool,
    /// Whether the peer has lacked rows that it may have confirmed earlier, and the roots were not equal since.
    pub(crate) has_lost_rows: bool,
    /// Whether the local disk was full or has failed since the roots were last equal.
    may_lack_documents: bool,
    first_sync: first_sync::Progress,
    /// Uptime before which unanswered requests for acknowledgements are not repeated.
    next_ack_repeat: Duration,
}

impl Neighbour {
    /// `version`: the protocol version on this connection. `unfinished`: what is left of an earlier one.
    pub(crate) fn new(
        (peer, conn, origin): (PeerId, ConnId, Origin),
        version: u16,
        capabilities: Capabilities,
        link: Link,
        unfinished: Unfinished,
    ) -> Self {
        let Unfinished { mut queue, mut assemblies, .. } = unfinished;
        if capabilities.has(Capability::Pieces) {
            assemblies.iter_mut().for_each(Assembly::reconnected);
        } else {
            // The peer runs an earlier release now.
            (queue, assemblies) = Default::default();
        }
        Self {
            peer,
            conn,
            origin,
            link,
            capabilities,
            in_flight: [0; 2],
            queue,
            is_turn_of_piece: [false; 2],
            assemblies,
            recent: Recent::default(),
            requests_after_content: BTreeSet::new(),
            requests: BTreeSet::new(),
            digests: BTreeSet::new(),
            key_lists: BTreeMap::new(),
            collected: BTreeMap::new(),
            push: PushState::new(),
            ack_requests: AckRequests::default(),
            acks: Default::default(),
            receipts: Receipts::default(),
            deletes: DeleteProbes::default(),
            audit: Audit::Idle,
            is_awaited: false,
            must_send_shutdown: false,
            must_send_clock: true,
            supports_version_2: version >= VERSION_2,
            with_gaps: BTreeMap::new(),
            supports_version_3: version >= VERSION_3,
            flow: Flow::new(Permissions::ALL.into(), Permissions::ALL.into(), capabilities.has(Capability::Receipts)),
            awaits_terms: capabilities.has(Capability::Partial),
            one_way: OneWay::default(),
            must_send_terms: false,
            must_send_known_terms: false,
            must_send_root: false,
            next_root: Duration::ZERO,
            comparisons: Comparisons::default(),
            parting: parting::Parting::default(),
            paused_comparisons: 0,
            was_equal: false,
            has_lost_rows: false,
            may_lack_documents: false,
            first_sync: first_sync::Progress::default(),
            next_ack_repeat: Duration::ZERO,
        }
    }

    pub(crate) const fn conn(&self) -> ConnId {
        self.conn
    }

    pub(crate) const fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Which documents flow on this connection.
    pub(crate) const fn flow(&self) -> &Flow {
        &self.flow
    }

    /// Approximate content of one frame.
    fn frame_bytes(&self) -> usize {
        self.link.documents_per_second().min(FRAME_BYTES)
    }

    /// Size of one piece.
    fn piece_bytes(&self) -> usize {
        self.link.bytes_per_second().min(FRAME_BYTES)
    }

    /// Whether content of this size is sent in pieces.
    fn needs_pieces(&self, bytes: usize) -> bool {
        self.capabilities.has(Capability::Pieces) && bytes > self.link.documents_per_second()
    }

    /// Takes the next document of this priority from the send queue.
    fn next_document(&mut self, priority: Priority) -> Option<(Key, Since)> {
        let next = self.queue.next(priority)?;
        self.count_for_comparison();
        self.release_ack_request(&next.0);
        Some(next)
    }

    /// Whether a peer that has `theirs` of `key` gets `ours` from what is sent or queued already.
    fn is_on_its_way(&mut self, key: &Key, ours: Option<Version>, theirs: Option<&Revision>, uptime: Duration) -> bool {
        self.queue.is_in_transfer(key)
            || self
                .recent
                .take_sent(key, theirs, uptime)
                .is_some_and(|sent| Some(sent) == ours || self.queue.contains(key))
    }

    /// Whether another frame may be handed to the transport.
    fn has_room(&self, priority: Priority) -> bool {
        let window = match priority {
            Priority::Normal => WINDOW,
            Priority::Urgent => URGENT_WINDOW,
        };
        self.in_flight[priority as usize] < window.min(self.link.documents_per_second())
    }

    const fn use_window(&mut self, priority: Priority, bytes: usize) {
        self.in_flight[priority as usize] += bytes;
    }

    /// Documents that were not sent to the peer, and that it does not have as far as is known.
    pub(crate) fn backlog(&self, uptime: Duration) -> usize {
        self.queue.len() + self.push.unannounced(uptime)
    }

    /// Queues the changes of `key` after `since`. An earlier entry stays, unless the whole document is queued now.
    pub(crate) fn enqueue(&mut self, key: &Key, since: Since) {
        if self.prepare_to_send(key) {
            self.queue.add(key, since);
        }
    }

    /// Queues exactly these changes, whatever was queued before.
    fn enqueue_exactly(&mut self, key: &Key, since: Since) {
        if self.prepare_to_send(key) {
            self.queue.set(key, since);
        }
    }

    /// Queues an announcement of a change.
    fn announce_later(&mut self, key: &Key, uptime: Duration) {
        if self.prepare_to_send(key) {
            self.push.announce_later(key, uptime);
        }
    }

    /// Requests `key`, if its collection flows from the peer.
    fn request(&mut self, key: &Key) {
        if self.requests.len() < MAX_REQUESTS && self.flow.receives(key) {
            self.requests.insert(key.clone());
        }
    }

    /// Requests `key` if the peer may read it: the request reveals its name.
    fn request_visible(&mut self, key: &Key) {
        if self.flow.may_read(key) {
            self.request(key);
        }
    }

    /// Returns whether `key` may be sent to the peer. If the peer does not replicate it back, or a caller waits, notes
    /// that an acknowledgement is required.
    fn prepare_to_send(&mut self, key: &Key) -> bool {
        let sends = self.flow.sends(key);
        if sends && self.needs_ack(key) {
            self.one_way.require_ack(key);
        }
        sends
    }

    /// Queues the announcement of the shutdown, if the peer supports it. Acknowledgements must arrive after it, so all
    /// of them use the same stream from now on.
    pub(crate) fn announce_shutdown(&mut self) {
        self.must_send_shutdown = self.supports_version_3;
        let [normal, urgent] = &mut self.acks;
        normal.append(urgent);
    }

    /// Whether no documents, requests for documents, key lists or digests wait to be sent.
    fn is_settled(&self) -> bool {
        self.queue.is_empty() && !self.is_comparing()
    }

    /// Whether both had the same documents on this connection, and nothing waits to be sent or requested since.
    fn has_sent_everything(&self, uptime: Duration) -> bool {
        self.was_equal
            && self.is_settled()
            && self.backlog(uptime) == 0
            && self.one_way.has_finished_first_pass()
            && self.deletes.is_complete()
    }

    /// Uptime of its next timer.
    pub(crate) fn deadline(&self) -> Duration {
        let timers = [self.push.deadline(), self.one_way.deadline(), self.deletes.deadline(), self.receipt_deadline()];
        timers.into_iter().flatten().fold(self.next_root, Duration::min)
    }

    /// Whether a flush has anything to do for this peer.
    fn has_work(&self, uptime: Duration) -> bool {
        !self.is_settled()
            || self.must_send_root
            || self.parting.must_send()
            || !self.collected.is_empty()
            || !self.ack_requests.is_empty()
            || self.acks.iter().any(|acks| !acks.is_empty())
            || self.has_receipt_work(uptime)
            || self.deletes.has_work(uptime)
            || self.must_send_terms
            || self.must_send_known_terms
            || self.must_send_shutdown
            || self.must_send_clock
            || self.assemblies.iter().any(Assembly::must_report)
            || self.one_way.has_work(uptime)
            || self.next_root <= uptime
            || self.push.has_work(uptime)
    }

    /// Records whether content of this version left gaps. Returns whether it did so before: then the peer has no more
    /// of it, and requesting it again at once would never end.
    fn repeats_gaps(&mut self, key: &Key, version: Version, gaps: bool) -> bool {
        if !gaps {
            self.with_gaps.remove(key);
            return false;
        }
        if self.with_gaps.len() >= MAX_WITH_GAPS {
            self.with_gaps.clear();
        }
        self.with_gaps.insert(key.clone(), version) == Some(version)
    }

    /// Both nodes have the same version of `key`, so nothing of it is pending.
    fn mark_equal(&mut self, key: &Key) {
        self.queue.remove(key);
        self.release_ack_request(key);
        self.requests_after_content.remove(key);
        self.push.forget(key);
        self.first_sync.catch_up.iter_mut().for_each(|catch_up| catch_up.on_document(key));
    }
}
