//! Makes frames of everything that is pending for a neighbour.
//!
//! Small frames that find differences come first, then requests, then content. Urgent documents have a stream of their
//! own. Frames stop when a neighbour's window is full, and continue when the transport has sent some.

use super::Neighbour;
use crate::batch::PendingRows;
use crate::docs::row::Revision;
use crate::event::{NetworkAction, Outputs, Priority};
use crate::ids::Key;
use crate::local::Local;
use crate::sync::digest::{Bucket, FAN_OUT};
use crate::sync::frame::Frame;
use crate::sync::pieces::Assembly;
use crate::timestamp::is_unset;

/// Most buckets in one frame, with sixteen digests each.
pub(super) const MAX_BUCKETS: usize = 128;
/// Most announcements, or collected tombstones, in one frame.
const MAX_ANNOUNCED: usize = 1024;
/// Usual size of one of them.
const ANNOUNCED_BYTES: usize = 40;
/// Most requests in one frame.
pub(super) const MAX_REQUESTS: usize = 256;

impl Neighbour {
    /// Handles the timers, and makes frames of what the peer lacks, as far as the windows allow.
    pub(crate) fn flush(&mut self, local: &mut Local, batch: &mut PendingRows<'_>) {
        if !self.has_work(local.uptime) && !self.must_tell(local.stage) {
            return;
        }
        self.request_overdue(local);
        self.send_pending(local, batch);
        // After the content: acknowledgements and comparisons wait while documents are pending, and with constant
        // writes some are pending before each flush.
        self.handle_ack_timers(local.uptime);
        self.open_comparison(local);
        self.send_pending(local, batch);
    }

    /// Notifies the peer once that the sync of this node is off.
    pub(crate) fn flush_paused(&mut self, outputs: &mut Outputs) {
        if self.take_pause_notice() {
            self.send(Priority::Normal, &Frame::Paused, outputs);
        }
    }

    /// Makes all pending frames that fit into the windows.
    fn send_pending(&mut self, local: &mut Local, batch: &mut PendingRows<'_>) {
        while let Some(frame) = self.urgent_frame(local, batch) {
            self.send(Priority::Urgent, &frame, batch.outputs);
        }
        while let Some(frame) = self.next_frame(local, batch) {
            self.send(Priority::Normal, &frame, batch.outputs);
        }
    }

    fn send(&mut self, priority: Priority, frame: &Frame, outputs: &mut Outputs) {
        let frame = frame.encode();
        self.use_window(priority, frame.len());
        outputs.actions.push(NetworkAction::Send { conn: self.conn, peer: self.peer, priority, frame });
    }

    fn open_comparison(&mut self, local: &mut Local) {
        if local.uptime < self.next_root {
            return;
        }
        let root = self.shared_root(local);
        self.count_paused_comparison(local);
        self.schedule_comparison(local);
        // The peer then repeats its terms.
        self.must_send_known_terms |= self.awaits_terms;
        self.must_send_clock |= is_unset(local.replica.wall());
        // A pending root stays pending, however long the window is full.
        self.must_send_root |= self.is_worth_comparing(root, local.uptime);
        if local.has_disk_failed && (local.disk_state().is_some() || !self.link.is_thin()) {
            self.report_disk(local.disk_state());
        }
        self.ask_about_overdue(local);
        self.advance_audit();
    }

    fn urgent_frame(&mut self, local: &mut Local, batch: &PendingRows<'_>) -> Option<Frame> {
        if !self.has_room(Priority::Urgent) || self.awaits_terms {
            return None;
        }
        self.ack_frame(local, Priority::Urgent, batch).or_else(|| self.content_frame(local, Priority::Urgent, batch))
    }

    fn next_frame(&mut self, local: &mut Local, batch: &PendingRows<'_>) -> Option<Frame> {
        if !self.has_room(Priority::Normal) {
            return None;
        }
        if std::mem::take(&mut self.must_send_shutdown) {
            return Some(Frame::Leave);
        }
        if std::mem::take(&mut self.must_send_clock) {
            return Some(Frame::Clock(u64::try_from(local.replica.wall().as_millis()).unwrap_or(u64::MAX)));
        }
        if let Some(frame) = self.terms_frame() {
            return Some(frame);
        }
        if self.awaits_terms {
            return None;
        }
        if local.replica.deletes.is_empty() && !self.deletes.is_complete() {
            self.deletes.restart(false);
        }
        if let Some(frame) = self.first_sync_frame(local.stage).or_else(|| self.receipt_frame()) {
            return Some(frame);
        }
        if let Some(frame) = self.sample_frame(local) {
            return Some(frame);
        }
        if let Some(mode) = self.push.mode_request.take() {
            return Some(Frame::SetPushMode(mode));
        }
        if let Some(report) = self.assemblies.iter_mut().find_map(Assembly::take_report) {
            return Some(report);
        }
        let (compares, frame_bytes) = (!self.comparison_waits(), self.frame_bytes());
        if compares && std::mem::take(&mut self.must_send_root) {
            return Some(self.root_frame(local));
        }
        if !self.collected.is_empty() {
            return Some(self.collected_frame(local, MAX_ANNOUNCED.min(frame_bytes / ANNOUNCED_BYTES), batch));
        }
        if compares && !self.digests.is_empty() {
            let most = MAX_BUCKETS.min(frame_bytes / size_of::<[u64; FAN_OUT]>());
            let buckets = std::iter::from_fn(|| self.digests.pop_first()).take(most);
            let view = local.replica.index.view(self.flow.shared());
            let catch_up = self.first_sync.catch_up.as_ref();
            let digests = |bucket: Bucket| {
                let ours = view.children(bucket);
                (bucket, catch_up.map_or(ours, |catch_up| catch_up.children_to_send(bucket, ours)))
            };
            return Some(Frame::Children(buckets.map(digests).collect()));
        }
        if compares && let Some((bucket, after)) = self.key_lists.pop_first() {
            return Some(self.keys_frame(local, bucket, after, frame_bytes));
        }
        if !self.requests.is_empty() {
            return Some(self.want_frame(local, batch));
        }
        if let Some(frame) = self.receipt_request(|| local.custody.next_mark(), local.uptime) {
            return Some(frame);
        }
        if self.take_must_list_all() {
            let view = local.replica.index.view(self.flow.sent());
            let keys: Vec<Key> = view.below(Bucket::ROOT, None).map(|(key, _)| key.clone()).collect();
            keys.iter().for_each(|key| self.ask_about(key));
        }
        self.ack_frame(local, Priority::Normal, batch)
            .or_else(|| self.one_way_frame(local))
            .or_else(|| self.content_frame(local, Priority::Normal, batch))
            .or_else(|| self.announce_frame(local))
            .or_else(|| self.deletes_frame(local, batch))
    }

    /// Requests documents.
    fn want_frame(&mut self, local: &Local, batch: &PendingRows<'_>) -> Frame {
        let (mut requests, mut size) = (Vec::new(), 0);
        while requests.len() < MAX_REQUESTS
            && size < self.frame_bytes()
            && let Some(key) = self.requests.pop_first()
        {
            // A document whose row cannot be read is requested as a whole, which also repairs it. A peer that may not
            // read the document must not learn its revision.
            let revision = local.replica.revision(&key, batch).ok().flatten().filter(|_| self.flow.may_read(&key));
            size += key.as_bytes().len() + revision.as_ref().map_or(0, heads_size);
            self.recent.record_asked(&key);
            requests.push((key, revision));
        }
        Frame::Want(requests)
    }

    fn announce_frame(&mut self, local: &Local) -> Option<Frame> {
        let most = MAX_ANNOUNCED.min(self.frame_bytes() / ANNOUNCED_BYTES);
        let keys = self.push.take_announced(most, local.uptime);
        let index = &local.replica.index;
        let rows: Vec<_> = keys.into_iter().filter_map(|key| Some((key.clone(), index.version(&key)?))).collect();
        (!rows.is_empty()).then_some(Frame::Announce(rows))
    }
}

/// Size of the heads in bytes: the variable part of a request.
pub(super) fn heads_size(revision: &Revision) -> usize {
    match revision {
        Revision::Full { heads, .. } => size_of_val(heads.as_slice()),
        Revision::Latest { .. } => 0,
    }
}
