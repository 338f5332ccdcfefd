//! Write concerns: callers that wait for receipts of one document.

use crate::base::ids::{Key, PeerId, RequestId};
use crate::event::{Outputs, Reply, WriteConcern};
use crate::sync::unsent::Mark;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Interval at which unanswered requests are repeated, on a fast link.
const REPEAT: Duration = Duration::from_secs(1);

/// A caller that waits until neighbours have stored one document.
#[derive(Debug)]
struct Waiter {
    request: RequestId,
    /// A receipt as of this mark, or a later one, covers what this caller wrote.
    mark: Mark,
    concern: WriteConcern,
    deadline: Duration,
    stored_by: BTreeSet<PeerId>,
    /// Peers that have stored it, and do not count because they have no volume.
    ignored: BTreeSet<PeerId>,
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
pub(crate) struct Concerns {
    by_document: BTreeMap<Key, Vec<Waiter>>,
    /// When requests are repeated; only valid while a caller waits.
    next_repeat: Duration,
    /// No caller's deadline is earlier; only valid while a caller waits. Saves looking at thousands of them for each
    /// input.
    next_deadline: Duration,
}

impl Waiter {
    fn needs_receipt_of(&self, peer: &PeerId) -> bool {
        !self.stored_by.contains(peer) && !self.ignored.contains(peer)
    }
}

impl Concerns {
    pub(crate) fn has(&self, key: &Key) -> bool {
        self.by_document.contains_key(key)
    }

    /// The documents for which a caller has no receipt from `peer`.
    pub(crate) fn missing_at(&self, peer: &PeerId) -> impl Iterator<Item = &Key> {
        self.by_document
            .iter()
            .filter(move |(_, waiters)| waiters.iter().any(|waiter| waiter.needs_receipt_of(peer)))
            .map(|(key, _)| key)
    }

    pub(crate) fn deadline(&self) -> Option<Duration> {
        (!self.by_document.is_empty()).then_some(self.next_deadline.min(self.next_repeat))
    }

    /// A caller waits for receipts of `key` as of `mark`, from now until `deadline`. Returns whether it needs any.
    pub(super) fn add(
        &mut self,
        request: RequestId,
        (key, mark): (&Key, Mark),
        concern: WriteConcern,
        (uptime, deadline): (Duration, Duration),
        outputs: &mut Outputs,
    ) -> bool {
        let waiter = Waiter { request, mark, concern, deadline, stored_by: BTreeSet::new(), ignored: BTreeSet::new() };
        if waiter.is_satisfied() {
            waiter.answer(outputs);
            return false;
        }
        if self.by_document.is_empty() {
            self.next_repeat = uptime + REPEAT;
            self.next_deadline = deadline;
        }
        self.next_deadline = self.next_deadline.min(deadline);
        self.by_document.entry(key.clone()).or_default().push(waiter);
        true
    }

    /// Answers callers whose deadline has passed. Returns whether it is time to repeat the requests of the others.
    pub(super) fn handle_timers(&mut self, uptime: Duration, outputs: &mut Outputs) -> bool {
        if self.by_document.is_empty() {
            return false;
        }
        if self.next_deadline <= uptime {
            self.by_document.retain(|_, waiters| {
                answer_if(waiters, outputs, |waiter| waiter.deadline <= uptime);
                !waiters.is_empty()
            });
            self.next_deadline =
                self.by_document.values().flatten().map(|waiter| waiter.deadline).min().unwrap_or_default();
        }
        let is_due = self.next_repeat <= uptime;
        if is_due {
            self.next_repeat = uptime + REPEAT;
        }
        is_due
    }

    /// `peer` has stored `key` as it was at the mark `as_of`.
    pub(super) fn acknowledged(
        &mut self,
        peer: PeerId,
        has_volume: bool,
        key: &Key,
        as_of: Mark,
        outputs: &mut Outputs,
    ) {
        let Some(waiters) = self.by_document.get_mut(key) else { return };
        for waiter in waiters.iter_mut().filter(|waiter| waiter.mark <= as_of) {
            if has_volume || !waiter.concern.volumes_only {
                waiter.stored_by.insert(peer);
            } else {
                waiter.ignored.insert(peer);
            }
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
