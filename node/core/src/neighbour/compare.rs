//! Compares shared rows with a neighbour, by the hash tree.

use super::{Event, Neighbour};
use crate::batch::PendingRows;
use crate::event::Outputs;
use crate::ids::Key;
use crate::local::Local;
use crate::sync::digest::{Bucket, Digest, FAN_OUT, Index, VersionPrefix, version_prefix};
use crate::sync::frame::{Frame, fingerprint};
use crate::sync::send_queue::Since;
use std::collections::BTreeMap;

/// Buckets with at most this many rows are listed instead of compared further: another level of digests costs as much.
pub(super) const MAX_LISTED: usize = 16;

impl Neighbour {
    /// The root digest of what is shared with the peer.
    pub(crate) fn shared_root(&self, local: &Local) -> Digest {
        local.replica.index.view(self.flow.shared()).root()
    }

    pub(super) fn compare_root(&mut self, local: &mut Local, known: u64, theirs: Digest, outputs: &mut Outputs) {
        if !self.can_compare() {
            return;
        }
        self.check_known_terms(known);
        if self.must_send_terms {
            return;
        }
        if self.shared_root(local) != theirs {
            if self.waits_for_sample(local) {
                self.compare_again();
            } else if !(self.link.is_thin() && self.is_comparing()) {
                self.compare_further(local, [Bucket::ROOT].into_iter());
            }
        } else {
            self.on_equal_roots(local, outputs);
        }
    }

    pub(super) fn on_children(&mut self, local: &Local, theirs: &[(Bucket, [u64; FAN_OUT])]) {
        if !self.can_compare() {
            return;
        }
        let view = local.replica.index.view(self.flow.shared());
        let mut differing = Vec::new();
        for (bucket, theirs) in theirs {
            let ours = view.children(*bucket);
            let are_equal: [bool; FAN_OUT] = std::array::from_fn(|child| ours[child] == theirs[child]);
            differing
                .extend(bucket.children().zip(are_equal).filter(|(_, is_equal)| !is_equal).map(|(child, _)| child));
            if let Some(catch_up) = &mut self.first_sync.catch_up {
                catch_up.on_children(*bucket, are_equal, local.uptime);
            }
        }
        if differing.is_empty() && theirs.iter().any(|(bucket, _)| *bucket == Bucket::ROOT) {
            self.on_equal_children();
        }
        self.compare_further(local, differing.into_iter());
    }

    /// Queues the keys or the children of buckets that differ.
    fn compare_further(&mut self, local: &Local, differing: impl Iterator<Item = Bucket>) {
        let view = local.replica.index.view(self.flow.shared());
        let mut differs = false;
        for bucket in differing {
            differs = true;
            if view.is_listable(bucket, MAX_LISTED) {
                self.key_lists.insert(bucket, None);
            } else {
                self.digests.insert(bucket);
            }
        }
        if differs {
            self.compare_again();
        }
    }

    /// A neighbour lists its rows in a bucket, from behind `after` up to `upto`.
    pub(super) fn on_keys(
        &mut self,
        local: &Local,
        bucket: Bucket,
        after: Option<&Key>,
        upto: Option<&Key>,
        theirs: &[(Key, VersionPrefix)],
    ) -> Option<Event> {
        let index = &local.replica.index;
        let listed: BTreeMap<&Key, VersionPrefix> = theirs.iter().map(|(key, version)| (key, *version)).collect();
        let last = upto.map(Index::order);
        let shared = self.flow.shared().cloned();
        let ours = index.view(shared.as_ref()).below(bucket, after).map(|(key, _)| key);
        let mut missing = Vec::new();
        for key in ours.take_while(|key| last.is_none_or(|last| Index::order(key) <= last)) {
            if !listed.contains_key(key) && !self.is_on_its_way(key, index.version(key), None, local.uptime) {
                self.enqueue(key, Since::Start);
                missing.push(key.clone());
            }
        }
        let differs =
            |(key, theirs): &(&Key, VersionPrefix)| index.version(key).as_ref().map(version_prefix) != Some(*theirs);
        let differing: Vec<&Key> = listed.into_iter().filter(differs).map(|(key, _)| key).collect();
        differing.iter().for_each(|key| self.request(key));
        if let Some(catch_up) = &mut self.first_sync.catch_up {
            catch_up.on_keys(bucket, (after, upto), differing.into_iter(), local.uptime);
        }
        Event::lacks(missing)
    }

    /// Removes the tombstones from a neighbour's list that are collected here. They are reported to the neighbour, and
    /// not requested from it.
    pub(super) fn without_collected(
        &mut self,
        local: &Local,
        mut theirs: Vec<(Key, VersionPrefix)>,
        batch: &PendingRows<'_>,
    ) -> Vec<(Key, VersionPrefix)> {
        let replica = &local.replica;
        theirs.retain(|(key, theirs)| {
            let ours = replica.collected_version(key, batch).filter(|ours| version_prefix(ours) == *theirs);
            ours.is_none_or(|ours| {
                self.report_collected(key, ours);
                false
            })
        });
        theirs
    }

    /// The root digest of what is shared with `peer`.
    pub(super) fn root_frame(&mut self, local: &Local) -> Frame {
        let root = self.shared_root(local);
        self.record_root_sent(root, local.uptime);
        let root = self.first_sync.catch_up.as_ref().map_or(root, |catch_up| catch_up.root_to_send(root));
        let flow = &self.flow;
        if flow.is_all() { Frame::Root(root) } else { Frame::PartialRoot(fingerprint(flow.theirs()), root) }
    }

    /// Lists the rows in a bucket behind `after`. If they do not fit into one frame, the rest becomes pending.
    pub(super) fn keys_frame(
        &mut self,
        local: &Local,
        bucket: Bucket,
        after: Option<Key>,
        frame_bytes: usize,
    ) -> Frame {
        let mut size = 0;
        let mut listed = Vec::new();
        let mut upto = None;
        let scope = self.flow.shared();
        for (key, version) in local.replica.index.view(scope).below(bucket, after.as_ref()) {
            if size > frame_bytes {
                upto = listed.last().map(|(key, _): &(Key, VersionPrefix)| key.clone());
                break;
            }
            size += key.as_bytes().len() + size_of::<VersionPrefix>();
            listed.push((key.clone(), version_prefix(version)));
        }
        if let Some(last) = &upto {
            self.key_lists.insert(bucket, Some(last.clone()));
        }
        Frame::Keys { bucket, after, upto, rows: listed }
    }
}
