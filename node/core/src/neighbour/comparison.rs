//! The state of comparisons with a neighbour: when the next one is due, what it has yet to send, and what they showed.
//!
//! On a fast link, roots are exchanged every few seconds. On a thin one a root is sent only if it has changed, and only
//! after the documents that were pending: a comparison would find them again, at a higher price than sending them.

use super::connection::PeerConnection;
use super::unqueued::Unqueued;
use super::{MAX_BUCKETS, MAX_LISTED};
use crate::base::ids::Key;
use crate::connection::link::Link;
use crate::neighbour::local::Local;
use crate::sync::catch_up::CatchUp;
use crate::sync::digest::{Bucket, Digest, FAN_OUT, IndexView, VersionPrefix, version_prefix};
use crate::sync::frame::Frame;
use crate::sync::send_queue::SendQueue;
use rand::Rng as _;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Most comparisons that are skipped in a row because content is on its way.
const MAX_SKIPPED: u8 = 6;

/// From so many queued documents on, listing their keys again would delay them even on a fast link.
pub(super) const LONG_BACKLOG: usize = 1 << 12;

/// On a thin link, an unchanged root is repeated after this many intervals.
const UNCHANGED_INTERVALS: u32 = 10;

/// On a fast link, the node with the larger id compares this many times less often.
const LARGER_ID_INTERVALS: u32 = 4;

/// While a disk is full, each comparison finds the same missing documents. So their interval doubles up to this many
/// times.
const MAX_DOUBLINGS: u32 = 6;

/// The comparisons with one neighbour.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// Uptime at which this node opens the next comparison of roots.
    next_root: Duration,
    /// Comparisons skipped since the last one.
    skipped: u8,
    /// Comparisons since one of the two disks became full.
    while_full: u32,
    /// None if a difference was found since.
    last_root: Option<SentRoot>,
    /// Documents to send before the pending comparison begins. None: they have not been counted.
    documents_first: Option<usize>,

    /// Buckets whose children's digests are to be sent.
    digests: BTreeSet<Bucket>,
    /// Buckets whose keys are to be sent, with the key behind which the list continues.
    key_lists: BTreeMap<Bucket, Option<Key>>,
    pub(super) unqueued: Unqueued,

    /// Whether the roots were equal on this connection, and every change since was meant to flow.
    was_equal: bool,
    /// Whether the children of the root were found equal at some time.
    had_equal_children: bool,
    /// Whether the local disk was full or has failed since the roots were last equal.
    may_lack_documents: bool,
}

/// The root that was sent last.
#[derive(Debug)]
struct SentRoot {
    digest: Digest,
    sent_at: Duration,
}

/// When to compare.
impl Comparison {
    /// Uptime at which the next comparison is due.
    #[inline]
    pub(super) const fn deadline(&self) -> Duration {
        self.next_root
    }

    /// Sets the time of the next comparison. The smaller id opens most, so that a pair compares once and not twice. The
    /// other one opens some, because only the receiver of a root learns that both are equal. On a thin link both are
    /// as ready, since each opens one only if its root has changed.
    pub(super) fn schedule(&mut self, connection: &PeerConnection, local: &mut Local) {
        let link = connection.link();
        let intervals = if local.me < connection.peer() || link.is_thin() { 1 } else { LARGER_ID_INTERVALS };
        let interval = link.comparison_interval() * intervals * self.slowdown();
        self.next_root = local.uptime + local.rng.random_range(interval * 4 / 5..=interval * 6 / 5);
    }

    /// Makes a comparison due at once.
    pub(super) const fn schedule_now(&mut self, uptime: Duration) {
        self.next_root = uptime;
    }

    /// The peer is in the middle of a comparison. On a thin link, a second one would repeat its frames.
    pub(super) fn postpone(&mut self, link: &Link, uptime: Duration) {
        if link.is_thin() {
            self.next_root = self.next_root.max(uptime + link.answer_delay() * 2);
        }
    }

    /// The link was measured again. If it is faster now, the next comparison does not wait as long as planned.
    pub(super) fn on_link(&mut self, link: &Link, uptime: Duration) {
        let longest = link.comparison_interval() * (LARGER_ID_INTERVALS + 1) * self.slowdown();
        self.next_root = self.next_root.min(uptime + longest);
    }

    /// A comparison is due. Schedules the next one. `must_differ`: a full disk or a budget holds documents back.
    pub(super) fn on_due(&mut self, must_differ: bool, connection: &PeerConnection, local: &mut Local) {
        self.while_full = if must_differ { self.while_full.saturating_add(1) } else { 0 };
        self.schedule(connection, local);
    }

    /// Neither disk is full. If comparisons were slowed down, the next one is due at once.
    pub(super) const fn on_space(&mut self, uptime: Duration) {
        if self.while_full > 0 {
            self.while_full = 0;
            self.schedule_now(uptime);
            self.compare_again();
        }
    }

    /// How many times longer than usual the interval is.
    fn slowdown(&self) -> u32 {
        1 << self.while_full.min(MAX_DOUBLINGS)
    }

    /// Decides whether a due comparison of `root` can find something new. `has_wants`: whether requests wait to be sent.
    pub(super) fn decide_to_open(
        &mut self,
        root: Digest,
        has_wants: bool,
        queue: &SendQueue,
        connection: &PeerConnection,
        uptime: Duration,
    ) -> bool {
        let link = connection.link();
        if link.is_thin()
            && let Some(last) = &self.last_root
            && last.digest == root
            && uptime < last.sent_at + link.comparison_interval() * UNCHANGED_INTERVALS
        {
            return false;
        }
        let is_under_way = has_wants || self.has_frames();
        // While content is on its way, roots differ for a known reason. But a comparison must not wait for it for ever:
        // other documents may be missing for another reason.
        let waits_for_content = !queue.is_empty() && self.skipped < MAX_SKIPPED;
        if !connection.can_compare() || is_under_way || waits_for_content {
            self.skipped = self.skipped.saturating_add(1);
            return false;
        }
        self.skipped = 0;
        true
    }

    pub(super) const fn on_root_sent(&mut self, digest: Digest, uptime: Duration) {
        self.last_root = Some(SentRoot { digest, sent_at: uptime });
    }

    /// The two nodes may differ. The next comparison shows whether that was repaired, even if the root stays the same.
    pub(super) const fn compare_again(&mut self) {
        self.last_root = None;
    }

    /// On a costly link, the first frame of a comparison waits for the documents that were queued before it. Behind
    /// a long backlog, every frame does. Counts them when such a frame is pending, and forgets the count when none is.
    pub(super) fn count_documents_first(&mut self, is_root_pending: bool, queue: &SendQueue, link: &Link) {
        let begins =
            is_root_pending || self.digests.contains(&Bucket::ROOT) || self.key_lists.contains_key(&Bucket::ROOT);
        let is_behind_backlog = self.has_frames() && queue.small_len() >= LONG_BACKLOG;
        let waits = is_behind_backlog || (begins && link.is_costly());
        if !waits {
            self.documents_first = None;
            return;
        }
        let queued = queue.small_len();
        self.documents_first = match self.documents_first {
            None => Some(queued),
            // Later documents do not add to the wait. Some of the counted ones may have been dropped from the queue.
            Some(counted) => Some(counted.min(queued)),
        };
    }

    /// Whether the frames of a comparison wait for documents, as last [counted](Self::count_documents_first).
    pub(super) fn waits_for_documents(&self) -> bool {
        self.documents_first.is_some_and(|documents| documents > 0) || !self.unqueued.is_empty()
    }

    /// A pending comparison also waits for the documents that were queued just now.
    pub(super) const fn compare_after_documents(&mut self) {
        self.documents_first = None;
        self.compare_again();
    }

    /// A document was taken from the send queue.
    pub(super) const fn on_dequeued(&mut self) {
        if let Some(documents) = &mut self.documents_first {
            *documents = documents.saturating_sub(1);
        }
    }
}

/// What a comparison has yet to send.
impl Comparison {
    #[inline]
    pub(super) fn has_digests(&self) -> bool {
        !self.digests.is_empty()
    }

    #[inline]
    pub(super) fn has_key_lists(&self) -> bool {
        !self.key_lists.is_empty()
    }

    pub(super) fn has_frames(&self) -> bool {
        self.has_digests() || self.has_key_lists()
    }

    /// The peer has another digest of `bucket`. Queues its keys, or the digests of its children.
    pub(super) fn on_difference(&mut self, bucket: Bucket, shared: IndexView<'_>) {
        if shared.is_listable(bucket, MAX_LISTED) {
            self.key_lists.insert(bucket, None);
        } else {
            self.digests.insert(bucket);
        }
        self.compare_again();
    }

    /// Queues the digests of the children of these buckets.
    pub(super) fn queue_digests(&mut self, buckets: BTreeSet<Bucket>) {
        self.digests.extend(buckets);
    }

    pub(super) fn drop_digests(&mut self) {
        self.digests.clear();
    }

    /// Sync was switched off, or other documents are shared now. Nothing that was found holds any more.
    pub(super) fn restart(&mut self) {
        self.digests.clear();
        self.key_lists.clear();
        self.unqueued = Unqueued::default();
        self.compare_again();
        self.was_equal = false;
    }

    /// Takes as many digests as fit into a frame. During the first sync, `catch_up` makes some of them wrong.
    pub(super) fn children_frame(
        &mut self,
        shared: IndexView<'_>,
        catch_up: Option<&CatchUp>,
        frame_bytes: usize,
    ) -> Frame {
        let most = MAX_BUCKETS.min(frame_bytes / size_of::<[u64; FAN_OUT]>());
        let mut buckets = Vec::new();
        while buckets.len() < most {
            let Some(bucket) = self.digests.pop_first() else { break };
            let mut children = shared.children(bucket);
            if let Some(catch_up) = catch_up {
                children = catch_up.children_to_send(bucket, children);
            }
            buckets.push((bucket, children));
        }
        Frame::Children(buckets)
    }

    /// Lists the rows of the next bucket. If they do not fit into one frame, the rest stays pending.
    pub(super) fn keys_frame(&mut self, shared: IndexView<'_>, frame_bytes: usize) -> Option<Frame> {
        let (bucket, after) = self.key_lists.pop_first()?;
        let mut size = 0;
        let mut rows: Vec<(Key, VersionPrefix)> = Vec::new();
        let mut upto = None;
        for (key, indexed) in shared.members(bucket, after.as_ref()) {
            if size > frame_bytes {
                upto = rows.last().map(|(key, _)| key.clone());
                break;
            }
            size += key.as_bytes().len() + size_of::<VersionPrefix>();
            rows.push((key, version_prefix(&indexed.version)));
        }
        if let Some(last) = &upto {
            self.key_lists.insert(bucket, Some(last.clone()));
        }
        Some(Frame::Keys { bucket, after, upto, rows })
    }
}

/// What comparisons have shown.
impl Comparison {
    pub(super) const fn was_equal(&self) -> bool {
        self.was_equal
    }

    pub(super) const fn may_lack_documents(&self) -> bool {
        self.may_lack_documents
    }

    /// The peer has sent the root that this node has, so neither lacks a shared row.
    pub(super) fn on_equal_roots(&mut self) {
        self.unqueued = Unqueued::default();
        self.was_equal = true;
        self.may_lack_documents = false;
    }

    /// All children of the root are equal. Returns whether that is news: neither they nor the roots were equal before.
    pub(super) const fn on_equal_children(&mut self) -> bool {
        let is_news = !self.had_equal_children && !self.was_equal;
        self.had_equal_children = true;
        is_news
    }

    /// The peer misses changes that are not queued for later: its sync is off, or its disk is full.
    pub(super) const fn on_changes_skipped(&mut self) {
        self.was_equal = false;
    }

    /// The peer does not name the documents that it skips, so only equal roots show that none is missing here.
    pub(super) const fn on_local_disk_change(&mut self) {
        self.may_lack_documents = true;
    }
}
