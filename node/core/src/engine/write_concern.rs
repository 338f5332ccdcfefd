//! Write concerns: callers that wait until neighbours have stored a document.
//!
//! "Sent" is not "stored", so neighbours are asked for an acknowledgement. The request follows the content of its
//! document at the same priority, and contains the local state. A neighbour that has stored at least that state answers
//! at once; any other requests the content, after which the request is repeated. Frames leave only after the rows of
//! their batch are on disk, so an acknowledgement means durable. Unanswered requests are repeated. Writes without a
//! waiting caller cost nothing here.

use super::MeshEngine;
use super::receive::rank;
use crate::batch::PendingRows;
use crate::docs::lifecycle::Lifecycle;
use crate::docs::row::Revision;
use crate::event::{Outputs, Priority, Reply, WriteConcern};
use crate::ids::{Key, PeerId, RequestId};
use crate::replica::ReplicaError;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Interval at which unanswered requests are repeated, on a fast link.
const REPEAT: Duration = Duration::from_secs(1);

/// Most acknowledgements that may wait for one neighbour. It repeats its requests.
const MAX_ACKS: usize = 1 << 14;

/// A caller that waits until neighbours have stored one document.
#[derive(Debug)]
struct Waiter {
    request: RequestId,
    /// An acknowledgement requested under this number, or a later one, covers what this caller wrote.
    number: u64,
    concern: WriteConcern,
    deadline: Duration,
    stored_by: BTreeSet<PeerId>,
}

impl Waiter {
    fn is_satisfied(&self) -> bool {
        self.stored_by.len() >= self.concern.peers && self.concern.required.is_subset(&self.stored_by)
    }

    fn answer(&self, outputs: &mut Outputs) {
        let reply = Reply::Stored { peers: self.stored_by.len(), enough: self.is_satisfied() };
        outputs.answers.push((self.request, Ok(reply)));
    }
}

/// All callers that wait for a write concern.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    by_document: BTreeMap<Key, Vec<Waiter>>,
    /// The last number of a caller or an acknowledgement request.
    number: u64,
    /// When requests are repeated; only valid while a caller waits.
    next_repeat: Duration,
    /// No caller's deadline is earlier; only valid while a caller waits. Saves looking at thousands of them for each
    /// input.
    next_deadline: Duration,
}

impl Waiters {
    /// A new number for acknowledgement requests.
    pub(super) const fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.by_document.keys()
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.by_document.contains_key(key)
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        (!self.by_document.is_empty()).then_some(self.next_deadline.min(self.next_repeat))
    }

    fn push(&mut self, key: Key, waiter: Waiter) {
        self.next_deadline =
            if self.by_document.is_empty() { waiter.deadline } else { self.next_deadline.min(waiter.deadline) };
        self.by_document.entry(key).or_default().push(waiter);
    }

    /// Answers callers whose deadline has passed.
    fn expire(&mut self, uptime: Duration, outputs: &mut Outputs) {
        if self.next_deadline > uptime {
            return;
        }
        self.by_document.retain(|_, waiters| {
            answer_if(waiters, outputs, |waiter| waiter.deadline <= uptime);
            !waiters.is_empty()
        });
        self.next_deadline =
            self.by_document.values().flatten().map(|waiter| waiter.deadline).min().unwrap_or_default();
    }

    /// `peer` acknowledged `key`, as requested under `number`.
    fn acknowledged(&mut self, peer: PeerId, key: &Key, number: u64, outputs: &mut Outputs) {
        let Some(waiters) = self.by_document.get_mut(key) else { return };
        for waiter in waiters.iter_mut().filter(|waiter| waiter.number <= number) {
            waiter.stored_by.insert(peer);
        }
        answer_if(waiters, outputs, Waiter::is_satisfied);
        if waiters.is_empty() {
            self.by_document.remove(key);
        }
    }
}

/// Answers and removes the callers for which `is_done` holds.
fn answer_if(waiters: &mut Vec<Waiter>, outputs: &mut Outputs, is_done: impl Fn(&Waiter) -> bool) {
    waiters.retain(|waiter| {
        let is_done = is_done(waiter);
        if is_done {
            waiter.answer(outputs);
        }
        !is_done
    });
}

impl MeshEngine {
    /// A caller waits for a write concern until `deadline`.
    pub(super) fn on_await(
        &mut self,
        request: RequestId,
        key: Key,
        concern: WriteConcern,
        deadline: Duration,
        uptime: Duration,
        outputs: &mut Outputs,
    ) {
        let number = self.waiters.next_number();
        let waiter = Waiter { request, number, concern, deadline, stored_by: BTreeSet::new() };
        if waiter.is_satisfied() {
            return waiter.answer(outputs);
        }
        if self.waiters.by_document.is_empty() {
            self.waiters.next_repeat = uptime + REPEAT;
        }
        self.neighbours.values_mut().for_each(|neighbour| neighbour.request_ack(&key));
        self.waiters.push(key, waiter);
    }

    /// Answers callers whose deadline has passed, and repeats requests.
    pub(super) fn handle_waiter_timers(&mut self, uptime: Duration, outputs: &mut Outputs) {
        if self.waiters.by_document.is_empty() {
            return;
        }
        self.waiters.expire(uptime, outputs);
        if self.waiters.next_repeat > uptime {
            return;
        }
        self.waiters.next_repeat = uptime + REPEAT;
        for (peer, neighbour) in self.neighbours.iter_mut().filter(|(_, neighbour)| neighbour.next_ack_repeat <= uptime)
        {
            for (key, waiters) in &self.waiters.by_document {
                if waiters.iter().any(|waiter| !waiter.stored_by.contains(peer)) {
                    neighbour.request_ack(key);
                }
            }
        }
    }

    /// A neighbour asks whether `theirs` is stored here.
    pub(super) fn on_ack_request(
        &mut self,
        peer: PeerId,
        key: Key,
        number: u64,
        theirs: &Revision,
        batch: &PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        let is_covered = self.covers(&key, theirs, batch)?;
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return Ok(()) };
        if self.is_leaving {
            // Before the acknowledgement, because the neighbour relies on that.
            neighbour.announce_shutdown();
        }
        if !is_covered && !neighbour.one_way.is_merged(&key, theirs.version()) {
            // A node that shuts down accepts no documents.
            if !self.is_leaving {
                neighbour.request(&key);
            }
        } else {
            let priority = if self.is_leaving { Priority::Normal } else { neighbour.outbox.priority(&key) };
            let acks = &mut neighbour.acks[priority as usize];
            if acks.len() < MAX_ACKS {
                acks.insert(key, number);
            }
        }
        Ok(())
    }

    /// A neighbour has stored the documents that it was asked about.
    pub(super) fn on_ack(&mut self, peer: PeerId, acks: Vec<(Key, u64)>, outputs: &mut Outputs) {
        for (key, number) in acks {
            if let Some(neighbour) = self.neighbours.get_mut(&peer) {
                neighbour.one_way.acknowledged(&key, number);
                neighbour.last_acks.iter_mut().for_each(|last| last.acknowledged(&key, number));
            }
            self.waiters.acknowledged(peer, &key, number, outputs);
            self.release_leftovers(&peer, [key]);
        }
        self.check_replicated(&peer);
    }

    /// Whether the local row contains everything in `theirs`.
    pub(crate) fn covers(
        &mut self,
        key: &Key,
        theirs: &Revision,
        batch: &PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let Some(ours) = self.replica.revision(key, batch)? else { return Ok(false) };
        if ours == *theirs {
            return Ok(true);
        }
        if self.replica.gives_way(key, &ours, theirs, batch)? {
            return Ok(false);
        }
        // A premature expiry there has no effect here, so there is nothing to wait for.
        let is_premature = self.replica.gives_way(key, theirs, &ours, batch)?;
        Ok(match (&ours, theirs) {
            (Revision::Full { lifecycle, .. }, Revision::Full { heads, lifecycle: theirs }) => {
                let theirs = if is_premature { Lifecycle { tombstone: None, ..*theirs } } else { *theirs };
                let same_history = lifecycle.generation == theirs.generation;
                lifecycle.join(theirs) == *lifecycle
                    && if same_history {
                        self.replica.knows(key, heads, batch)?
                    } else {
                        self.replica.has_merged_older(key, *lifecycle, theirs, heads)
                    }
            }
            (ours, theirs) => is_premature || rank(ours) >= rank(theirs),
        })
    }

    /// A neighbour that has not acknowledged everything that flows to it only, and something of that.
    #[cfg(feature = "sim")]
    pub(crate) fn unacknowledged(&self) -> Option<(PeerId, String)> {
        let pending = |(peer, neighbour): (&PeerId, &crate::sync::neighbour::Neighbour)| {
            Some((*peer, neighbour.one_way.first_pending()?))
        };
        self.neighbours.iter().find_map(pending)
    }
}
