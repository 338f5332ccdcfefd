//! Compares rows with neighbours: by the hash tree for shared collections, by probes for those that flow one way.

use super::MeshEngine;
use crate::access::Permissions;
use crate::batch::PendingRows;
use crate::custody::{Extent, Receipt};
use crate::event::Outputs;
use crate::ids::{Key, PeerId};
use crate::sync::digest::{Bucket, Digest, FAN_OUT, Index, IndexView, VersionPrefix, version_prefix};
use crate::sync::frame::{ProbeOutcome, fingerprint};
use crate::sync::neighbour::Neighbour;
use crate::sync::outbox::Since;
use crate::sync::scope::Scope;
use std::collections::BTreeMap;
use std::time::Duration;

/// Buckets with at most this many rows are listed instead of compared further: another level of digests costs as much.
const MAX_LISTED: usize = 16;

impl MeshEngine {
    /// The rows that are compared with `neighbour`.
    fn shared<'a>(&'a self, neighbour: &'a Neighbour) -> IndexView<'a> {
        self.replica.index.view(neighbour.flow.shared())
    }

    /// The root digest of what is shared with `peer`.
    pub(super) fn shared_root(&self, peer: &PeerId) -> Option<Digest> {
        self.neighbours.get(peer).map(|neighbour| self.shared(neighbour).root())
    }

    /// A digest of all rows. Its sender permits everything, and assumes that this node does.
    pub(super) fn on_root(&mut self, peer: PeerId, theirs: Digest, uptime: Duration, outputs: &mut Outputs) {
        self.on_terms(peer, Permissions::ALL.into(), uptime);
        self.compare_root(peer, fingerprint(&Permissions::ALL.into()), theirs, outputs);
    }

    /// A digest of the shared rows, from a neighbour that knows its permissions here by the fingerprint `known`.
    pub(super) fn on_partial_root(&mut self, peer: PeerId, known: u64, theirs: Digest, outputs: &mut Outputs) {
        if let Some(neighbour) = self.neighbours.get_mut(&peer) {
            neighbour.must_send_known_terms = true;
        }
        self.compare_root(peer, known, theirs, outputs);
    }

    fn compare_root(&mut self, peer: PeerId, known: u64, theirs: Digest, outputs: &mut Outputs) {
        let neighbour = self.neighbours.get_mut(&peer).filter(|neighbour| neighbour.can_compare());
        let Some(neighbour) = neighbour else { return };
        neighbour.check_known_terms(known);
        if neighbour.must_send_terms {
            return;
        }
        let Some(neighbour) = self.neighbours.get(&peer) else { return };
        if self.shared(neighbour).root() != theirs {
            if !(neighbour.link.is_thin() && neighbour.is_comparing()) {
                self.compare_further(peer, [Bucket::ROOT].into_iter());
            }
        } else if let Some(neighbour) = self.neighbours.get_mut(&peer) {
            neighbour.on_equal_roots();
            self.on_equal_roots(peer, outputs);
        }
    }

    pub(super) fn on_children(&mut self, peer: PeerId, theirs: &[(Bucket, [u64; FAN_OUT])], uptime: Duration) {
        let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|neighbour| neighbour.can_compare()) else {
            return;
        };
        let view = self.replica.index.view(neighbour.flow.shared());
        let mut differing = Vec::new();
        for (bucket, theirs) in theirs {
            let ours = view.children(*bucket);
            let are_equal: [bool; FAN_OUT] = std::array::from_fn(|child| ours[child] == theirs[child]);
            differing
                .extend(bucket.children().zip(are_equal).filter(|(_, is_equal)| !is_equal).map(|(child, _)| child));
            if let Some(catch_up) = &mut neighbour.first_sync.catch_up {
                catch_up.on_children(*bucket, are_equal, uptime);
            }
        }
        self.compare_further(peer, differing.into_iter());
    }

    /// Queues the keys or the children of buckets that differ.
    fn compare_further(&mut self, peer: PeerId, differing: impl Iterator<Item = Bucket>) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        let view = self.replica.index.view(neighbour.flow.shared());
        let mut differs = false;
        for bucket in differing {
            differs = true;
            if view.is_listable(bucket, MAX_LISTED) {
                neighbour.key_lists.insert(bucket, None);
            } else {
                neighbour.digests.insert(bucket);
            }
        }
        if differs {
            neighbour.compare_again();
        }
    }

    /// A neighbour lists its rows in a bucket, from behind `after` up to `upto`.
    pub(super) fn on_keys(
        &mut self,
        peer: PeerId,
        bucket: Bucket,
        after: Option<&Key>,
        upto: Option<&Key>,
        theirs: &[(Key, VersionPrefix)],
        uptime: Duration,
    ) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        let index = &self.replica.index;
        let listed: BTreeMap<&Key, VersionPrefix> = theirs.iter().map(|(key, version)| (key, *version)).collect();
        let last = upto.map(Index::order);
        let shared = neighbour.flow.shared().cloned();
        let ours = index.view(shared.as_ref()).below(bucket, after).map(|(key, _)| key);
        for key in ours.take_while(|key| last.is_none_or(|last| Index::order(key) <= last)) {
            if !listed.contains_key(key) && !neighbour.is_on_its_way(key, index.version(key), None, uptime) {
                neighbour.enqueue(key, Since::Start);
            }
        }
        let differs =
            |(key, theirs): &(&Key, VersionPrefix)| index.version(key).as_ref().map(version_prefix) != Some(*theirs);
        let differing: Vec<&Key> = listed.into_iter().filter(differs).map(|(key, _)| key).collect();
        differing.iter().for_each(|key| neighbour.request(key));
        if let Some(catch_up) = &mut neighbour.first_sync.catch_up {
            catch_up.on_keys(bucket, (after, upto), differing.into_iter(), uptime);
        }
    }

    /// Removes the tombstones from a neighbour's list that are collected here. They are reported to the neighbour, and
    /// not requested from it.
    pub(super) fn report_collected(
        &mut self,
        peer: PeerId,
        mut theirs: Vec<(Key, VersionPrefix)>,
        batch: &PendingRows<'_>,
    ) -> Vec<(Key, VersionPrefix)> {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return theirs };
        let replica = &self.replica;
        theirs.retain(|(key, theirs)| {
            let ours = replica.collected_version(key, batch).filter(|ours| version_prefix(ours) == *theirs);
            ours.is_none_or(|ours| {
                neighbour.report_collected(key, ours);
                false
            })
        });
        theirs
    }

    /// A neighbour asks about buckets that flow from there to here only. If everything is shared, or the probe
    /// `is_of_all`, it asks about all that flows to here.
    pub(super) fn on_probe(
        &mut self,
        peer: PeerId,
        buckets: Vec<(Bucket, u64)>,
        is_of_all: bool,
        outputs: &mut Outputs,
    ) {
        let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|neighbour| !neighbour.awaits_terms) else {
            return;
        };
        let is_of_all = is_of_all || neighbour.flow.is_all();
        let inbound =
            if is_of_all { neighbour.flow.confirmable_here() } else { Some(neighbour.flow.probed_here()) }.cloned();
        // If nothing flows in, the neighbour does not know its permissions yet. It asks again.
        if inbound.as_ref().is_some_and(Scope::is_empty) {
            return;
        }
        if self.is_leaving {
            // Before the answer, because the neighbour relies on that.
            neighbour.announce_shutdown();
        }
        let (view, mut has_equal_rows) = (self.replica.index.view(inbound.as_ref()), false);
        for (bucket, theirs) in buckets {
            let outcome = match view.count(bucket) {
                _ if view.short_digest(bucket) == theirs => ProbeOutcome::Same,
                0 => ProbeOutcome::Empty,
                _ => ProbeOutcome::Differs,
            };
            has_equal_rows |= bucket == Bucket::ROOT && outcome == ProbeOutcome::Same;
            let sends_deletes = is_of_all || neighbour.has_receipts();
            if outcome == ProbeOutcome::Differs && !sends_deletes && view.is_listable(bucket, MAX_LISTED) {
                // The only way to learn of tombstones that an earlier release has collected is to request the
                // documents, as far as it may read them.
                view.below(bucket, None).for_each(|(key, _)| neighbour.request_visible(key));
            }
            neighbour.one_way.queue_answer(bucket, theirs, outcome);
        }
        if has_equal_rows {
            let extent = Extent::Scope(inbound.as_ref(), &|key| !self.replica.is_collected(key));
            self.custody.accept(&Receipt { peer, extent, as_of: self.custody.mark() }, outputs);
        }
    }

    /// A neighbour answers for buckets that it was asked about.
    pub(super) fn on_probe_result(
        &mut self,
        peer: PeerId,
        results: Vec<(Bucket, u64, ProbeOutcome)>,
        outputs: &mut Outputs,
    ) {
        let is_leaving = self.custody.is_leaving(&peer);
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        let scope = neighbour.ack_scope().cloned();
        let (view, mut stored) = (self.replica.index.view(scope.as_ref()), Vec::new());
        for (bucket, digest, outcome) in results {
            if !neighbour.one_way.probe_answered(bucket, digest) {
                continue;
            }
            match outcome {
                ProbeOutcome::Same if self.custody.handoff.count == 0 => {}
                ProbeOutcome::Same => stored.extend(view.below(bucket, None).map(|(key, _)| key.clone())),
                ProbeOutcome::Empty if is_leaving => neighbour.one_way.retry_bucket_later(bucket),
                ProbeOutcome::Empty if !neighbour.must_ack_everything() => {
                    view.below(bucket, None).for_each(|(key, _)| neighbour.enqueue(key, Since::Start));
                }
                // One more probe after all documents costs less than an acknowledgement for each.
                ProbeOutcome::Empty if neighbour.one_way.mark_filled(bucket) => {
                    let keys = view.below(bucket, None).filter(|(key, _)| neighbour.flow.sends(key));
                    keys.for_each(|(key, _)| neighbour.outbox.add(key, Since::Start));
                    neighbour.one_way.probe_bucket(bucket);
                }
                ProbeOutcome::Differs if !view.is_listable(bucket, MAX_LISTED) => {
                    let children = bucket.children().filter(|child| view.count(*child) > 0);
                    children.for_each(|child| neighbour.one_way.probe_bucket(child));
                }
                // A bucket that is empty although everything was sent: the neighbour may know deletes that are
                // forgotten here.
                ProbeOutcome::Empty | ProbeOutcome::Differs => {
                    for (key, _) in view.below(bucket, None) {
                        // An earlier release cannot refuse a leftover that may not flow, so it is asked only once.
                        if neighbour.flow.confirms(key) {
                            neighbour.one_way.require_ack(key);
                        }
                        neighbour.request_ack(key);
                    }
                }
            }
        }
        self.accept_leftovers(peer, stored, outputs);
        self.check_complete(peer, outputs);
    }
}
