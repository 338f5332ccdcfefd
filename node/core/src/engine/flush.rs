//! Makes frames of everything that is pending for neighbours.
//!
//! Small frames that find differences come first, then requests, then content. Urgent documents have a stream of their
//! own. Frames stop when a neighbour's window is full, and continue when the transport has sent some.

use super::MeshEngine;
use crate::batch::PendingRows;
use crate::docs::row::Revision;
use crate::event::{NetworkAction, Outputs, Priority};
use crate::ids::{Key, PeerId};
use crate::rows::Rows;
use crate::sync::digest::{Bucket, FAN_OUT, VersionPrefix, version_prefix};
use crate::sync::frame::{Frame, fingerprint};
use crate::sync::neighbour::Neighbour;
use crate::sync::outbox::Since;
use crate::sync::pieces::Assembly;
use crate::timestamp::{Now, is_unset};

/// Most buckets in one frame, with sixteen digests each.
pub(super) const MAX_BUCKETS: usize = 128;
/// Most announcements, or collected tombstones, in one frame.
const MAX_ANNOUNCED: usize = 1024;
/// Usual size of one of them.
const ANNOUNCED_BYTES: usize = 40;
/// Most requests in one frame.
pub(super) const MAX_REQUESTS: usize = 256;

impl MeshEngine {
    /// Makes frames of what neighbours lack, as far as their windows allow. Call once for each batch, after the last
    /// [`MeshEngine::handle`].
    pub fn flush(&mut self, now: Now, rows: &dyn Rows, outputs: &mut Outputs) {
        let batch = &mut PendingRows { rows, outputs };
        self.uptime = now.uptime;
        self.replica.reset_expiry_limit();
        for key in self.replica.repair_damaged(batch) {
            self.broadcast(&key, Some(Since::Start), None, now.uptime);
        }
        self.drop_leftovers(batch);
        self.apply_priorities(batch);
        self.advance_first_sync(now.uptime);
        self.review_refusals(None);
        if !self.sync_active {
            let untold = self
                .neighbours
                .iter_mut()
                .filter_map(|(peer, neighbour)| neighbour.take_pause_notice().then_some(*peer));
            for peer in untold.collect::<Vec<_>>() {
                self.send(&peer, Priority::Normal, &Frame::Paused, batch.outputs);
            }
            return;
        }
        self.exchange_hub_reports();
        let has_work =
            |neighbour: &Neighbour| neighbour.has_work(now.uptime) || neighbour.must_tell(self.first_sync.stage);
        let with_work = self.neighbours.iter().filter(|(_, neighbour)| has_work(neighbour));
        let peers: Vec<PeerId> = with_work.map(|(peer, _)| *peer).collect();
        for peer in peers {
            self.request_overdue(&peer, now.uptime);
            self.send_pending(&peer, batch);
            // After the content: acknowledgements and comparisons wait while documents are pending, and with constant
            // writes some are pending before each flush.
            if let Some(neighbour) = self.neighbours.get_mut(&peer) {
                neighbour.handle_ack_timers(now.uptime);
            }
            self.open_comparison(&peer, now);
            self.send_pending(&peer, batch);
        }
    }

    /// Sorts pending documents anew if a policy has changed the priority of a collection.
    fn apply_priorities(&mut self, batch: &PendingRows<'_>) {
        let changed = self.replica.take_priorities(batch);
        if !changed.is_empty() {
            changed.into_iter().for_each(|(collection, class)| self.classes.set(collection, class));
            self.neighbours.values_mut().for_each(|neighbour| neighbour.outbox.set_classes(&self.classes));
        }
    }

    /// Makes all pending frames that fit into the windows.
    fn send_pending(&mut self, peer: &PeerId, batch: &mut PendingRows<'_>) {
        while let Some(frame) = self.urgent_frame(peer, batch) {
            self.send(peer, Priority::Urgent, &frame, batch.outputs);
        }
        while let Some(frame) = self.next_frame(peer, batch) {
            self.send(peer, Priority::Normal, &frame, batch.outputs);
        }
    }

    fn send(&mut self, peer: &PeerId, priority: Priority, frame: &Frame, outputs: &mut Outputs) {
        let Some(neighbour) = self.neighbours.get_mut(peer) else { return };
        let frame = frame.encode();
        neighbour.use_window(priority, frame.len());
        outputs.actions.push(NetworkAction::Send { conn: neighbour.conn, peer: *peer, priority, frame });
    }

    fn open_comparison(&mut self, peer: &PeerId, now: Now) {
        let due = self.neighbours.get(peer).filter(|neighbour| neighbour.next_root <= now.uptime);
        let Some((link, root)) = due.and_then(|due| Some((due.link, self.shared_root(peer)?))) else { return };
        let next = self.next_root(peer, &link, now.uptime);
        let Some(neighbour) = self.neighbours.get_mut(peer) else { return };
        neighbour.next_root = next;
        // The peer then repeats its terms.
        neighbour.must_send_known_terms |= neighbour.awaits_terms;
        neighbour.must_send_clock |= is_unset(self.replica.wall());
        // A pending root stays pending, however long the window is full.
        neighbour.must_send_root |= neighbour.is_worth_comparing(root, now.uptime);
        if self.has_disk_failed && (self.disk_fault.is_some() || !link.is_thin()) {
            neighbour.report_disk(self.disk_fault);
        }
        self.ask_about_overdue(peer);
    }

    fn urgent_frame(&mut self, peer: &PeerId, batch: &PendingRows<'_>) -> Option<Frame> {
        self.neighbours
            .get(peer)
            .filter(|neighbour| neighbour.has_room(Priority::Urgent) && !neighbour.awaits_terms)?;
        self.ack_frame(peer, Priority::Urgent, batch).or_else(|| self.content_frame(peer, Priority::Urgent, batch))
    }

    fn next_frame(&mut self, peer: &PeerId, batch: &PendingRows<'_>) -> Option<Frame> {
        let neighbour = self.neighbours.get_mut(peer).filter(|neighbour| neighbour.has_room(Priority::Normal))?;
        if std::mem::take(&mut neighbour.must_send_shutdown) {
            return Some(Frame::Leave);
        }
        if std::mem::take(&mut neighbour.must_send_clock) {
            return Some(Frame::Clock(u64::try_from(self.replica.wall().as_millis()).unwrap_or(u64::MAX)));
        }
        if let Some(frame) = neighbour.terms_frame() {
            return Some(frame);
        }
        if neighbour.awaits_terms {
            return None;
        }
        if self.replica.deletes.is_empty() && !neighbour.deletes.is_complete() {
            neighbour.deletes.restart(false);
        }
        if let Some(frame) = neighbour.first_sync_frame(self.first_sync.stage).or_else(|| neighbour.receipt_frame()) {
            return Some(frame);
        }
        if let Some(mode) = neighbour.push.mode_request.take() {
            return Some(Frame::SetPushMode(mode));
        }
        if let Some(report) = neighbour.assemblies.iter_mut().find_map(Assembly::take_report) {
            return Some(report);
        }
        let (compares, frame_bytes) = (!neighbour.comparison_waits(), neighbour.frame_bytes());
        if compares && std::mem::take(&mut neighbour.must_send_root) {
            return self.root_frame(peer);
        }
        if !neighbour.collected.is_empty() {
            let most = MAX_ANNOUNCED.min(frame_bytes / ANNOUNCED_BYTES);
            let rows = std::iter::from_fn(|| neighbour.collected.pop_first()).take(most).collect();
            return Some(Frame::Collected(rows));
        }
        if compares && !neighbour.digests.is_empty() {
            let most = MAX_BUCKETS.min(frame_bytes / size_of::<[u64; FAN_OUT]>());
            let buckets = std::iter::from_fn(|| neighbour.digests.pop_first()).take(most);
            let view = self.replica.index.view(neighbour.flow.shared());
            let catch_up = neighbour.first_sync.catch_up.as_ref();
            let digests = |bucket: Bucket| {
                let ours = view.children(bucket);
                (bucket, catch_up.map_or(ours, |catch_up| catch_up.children_to_send(bucket, ours)))
            };
            return Some(Frame::Children(buckets.map(digests).collect()));
        }
        if compares && let Some((bucket, after)) = neighbour.key_lists.pop_first() {
            return Some(self.keys_frame(peer, bucket, after, frame_bytes));
        }
        if !neighbour.requests.is_empty() {
            return self.want_frame(peer, batch);
        }
        if let Some(frame) = neighbour.receipt_request(|| self.custody.next_mark(), self.uptime) {
            return Some(frame);
        }
        if neighbour.take_must_list_all() {
            let view = self.replica.index.view(neighbour.flow.sent());
            let keys: Vec<Key> = view.below(Bucket::ROOT, None).map(|(key, _)| key.clone()).collect();
            keys.iter().for_each(|key| neighbour.ask_about(key));
        }
        self.ack_frame(peer, Priority::Normal, batch)
            .or_else(|| self.one_way_frame(peer))
            .or_else(|| self.content_frame(peer, Priority::Normal, batch))
            .or_else(|| self.announce_frame(peer))
            .or_else(|| self.deletes_frame(peer, batch))
    }

    /// The root digest of what is shared with `peer`.
    fn root_frame(&mut self, peer: &PeerId) -> Option<Frame> {
        let root = self.shared_root(peer)?;
        let neighbour = self.neighbours.get_mut(peer)?;
        neighbour.record_root_sent(root, self.uptime);
        let root = neighbour.first_sync.catch_up.as_ref().map_or(root, |catch_up| catch_up.root_to_send(root));
        let flow = &neighbour.flow;
        Some(if flow.is_all() { Frame::Root(root) } else { Frame::PartialRoot(fingerprint(flow.theirs()), root) })
    }

    /// Requests documents.
    fn want_frame(&mut self, peer: &PeerId, batch: &PendingRows<'_>) -> Option<Frame> {
        let neighbour = self.neighbours.get_mut(peer)?;
        let (mut requests, mut size) = (Vec::new(), 0);
        while requests.len() < MAX_REQUESTS
            && size < neighbour.frame_bytes()
            && let Some(key) = neighbour.requests.pop_first()
        {
            // A document whose row cannot be read is requested as a whole, which also repairs it. A peer that may not
            // read the document must not learn its revision.
            let revision = self.replica.revision(&key, batch).ok().flatten().filter(|_| neighbour.flow.may_read(&key));
            size += key.as_bytes().len() + revision.as_ref().map_or(0, heads_size);
            neighbour.recent.record_asked(&key);
            requests.push((key, revision));
        }
        Some(Frame::Want(requests))
    }

    /// Answers or asks about buckets that flow one way.
    fn one_way_frame(&mut self, peer: &PeerId) -> Option<Frame> {
        let neighbour = self.neighbours.get_mut(peer)?;
        let answers = neighbour.one_way.take_answers(MAX_BUCKETS);
        if !answers.is_empty() {
            return Some(Frame::ProbeResult(answers));
        }
        // While content is on its way, the digests differ for a known reason.
        if neighbour.must_ack_everything() && !neighbour.outbox.is_empty() {
            return None;
        }
        let scope = neighbour.ack_scope().cloned();
        let view = self.replica.index.view(scope.as_ref());
        let probes = neighbour.one_way.take_probes(MAX_BUCKETS, |bucket| view.short_digest(bucket));
        let is_of_all = neighbour.must_ack_everything() && scope.is_some();
        (!probes.is_empty()).then(|| if is_of_all { Frame::ProbeAll(probes) } else { Frame::Probe(probes) })
    }

    fn announce_frame(&mut self, peer: &PeerId) -> Option<Frame> {
        let neighbour = self.neighbours.get_mut(peer)?;
        let most = MAX_ANNOUNCED.min(neighbour.frame_bytes() / ANNOUNCED_BYTES);
        let keys = neighbour.push.take_announced(most, self.uptime);
        let index = &self.replica.index;
        let rows: Vec<_> = keys.into_iter().filter_map(|key| Some((key.clone(), index.version(&key)?))).collect();
        (!rows.is_empty()).then_some(Frame::Announce(rows))
    }

    /// Lists the rows in a bucket behind `after`. If they do not fit into one frame, the rest becomes pending.
    fn keys_frame(&mut self, peer: &PeerId, bucket: Bucket, after: Option<Key>, frame_bytes: usize) -> Frame {
        let mut size = 0;
        let mut listed = Vec::new();
        let mut upto = None;
        let scope = self.neighbours.get(peer).and_then(|neighbour| neighbour.flow.shared());
        for (key, version) in self.replica.index.view(scope).below(bucket, after.as_ref()) {
            if size > frame_bytes {
                upto = listed.last().map(|(key, _): &(Key, VersionPrefix)| key.clone());
                break;
            }
            size += key.as_bytes().len() + size_of::<VersionPrefix>();
            listed.push((key.clone(), version_prefix(version)));
        }
        if let (Some(last), Some(neighbour)) = (&upto, self.neighbours.get_mut(peer)) {
            neighbour.key_lists.insert(bucket, Some(last.clone()));
        }
        Frame::Keys { bucket, after, upto, rows: listed }
    }
}

/// Size of the heads in bytes: the variable part of a request.
pub(super) fn heads_size(revision: &Revision) -> usize {
    match revision {
        Revision::Full { heads, .. } => size_of_val(heads.as_slice()),
        Revision::Latest { .. } => 0,
    }
}
