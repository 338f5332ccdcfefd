//! Receipts for all documents that were sent on a connection, for a few bytes however many there are.
//!
//! Sender and receiver each add up the versions of the documents. From time to time the sender asks for the receiver's
//! sum, and both start again. The answer leaves after the commit, and names the documents that the receiver stored in
//! another version. If the sums are equal, the receiver has all the others. If not, a frame or a commit was lost, and
//! the sender asks about each document.

use super::digest::version_prefix;
use crate::base::ids::Key;
use crate::docs::row::Version;
use crate::sync::unsent::Mark;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The sender asks at once when it has sent this many documents.
const MAX_DOCUMENTS: usize = 1 << 12;

/// Most unanswered questions, and most answers that wait to be sent.
const MAX_QUESTIONS: usize = 16;

/// A catch-up with this many documents is worth a question of its own.
const MANY_DOCUMENTS: usize = 128;

/// Most documents that an answer names. With more, its sum is wrong on purpose.
const MAX_DIFFERING: usize = 256;

/// Two documents can have the same version, so the key counts too.
fn summand(key: &Key, version: &Version) -> u64 {
    version_prefix(version) ^ u64::from(key.leaf())
}

/// The documents that were sent between two questions.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) sum: u64,
    /// Each with the mark at which it left.
    pub(crate) documents: Vec<(Key, Mark)>,
    /// Whether nothing else was pending for the peer when the question left.
    pub(crate) is_everything: bool,
}

/// The sender's side.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    open: Batch,
    /// The earliest uptime of the next question.
    next_question: Duration,
    /// Unanswered questions, each with its mark and the uptime at which it counts as lost.
    asked: VecDeque<(Mark, Duration, Batch)>,
}

impl Sent {
    /// All of this version of `key` has left. If it is the first document, the question waits until `not_before`.
    pub(crate) fn add(&mut self, key: &Key, version: &Version, mark: Mark, not_before: Duration) {
        if self.open.documents.is_empty() {
            self.next_question = self.next_question.max(not_before);
        }
        self.open.sum = self.open.sum.wrapping_add(summand(key, version));
        self.open.documents.push((key.clone(), mark));
    }

    /// The peer has caught up. After many documents, a question costs little beside them, and does not wait.
    pub(crate) const fn on_caught_up(&mut self) {
        if self.open.documents.len() >= MANY_DOCUMENTS {
            self.next_question = Duration::ZERO;
        }
    }

    /// Whether every document has had an answer.
    pub(crate) fn is_idle(&self) -> bool {
        self.open.documents.is_empty() && self.asked.is_empty()
    }

    /// The mark of the first document that has had no answer.
    pub(crate) fn oldest_mark(&self) -> Option<Mark> {
        self.asked.front().map_or(&self.open, |(.., batch)| batch).documents.first().map(|(_, mark)| *mark)
    }

    pub(crate) fn is_due(&self, uptime: Duration) -> bool {
        self.may_ask() && (self.open.documents.len() >= MAX_DOCUMENTS || self.next_question <= uptime)
    }

    fn may_ask(&self) -> bool {
        !self.open.documents.is_empty() && self.asked.len() < MAX_QUESTIONS
    }

    /// A question leaves at `mark`. The next one waits until `next`, and this one counts as lost at `timeout`.
    pub(crate) fn ask(&mut self, mark: Mark, is_everything: bool, next: Duration, timeout: Duration) {
        self.next_question = next;
        self.asked.push_back((mark, timeout, Batch { is_everything, ..std::mem::take(&mut self.open) }));
    }

    /// Takes the documents of the question that left at `mark`. The peer answers in order, and may be far behind, so
    /// later questions do not count as lost before `timeout`.
    pub(crate) fn take_answered(&mut self, mark: Mark, timeout: Duration) -> Option<Batch> {
        self.asked.iter_mut().filter(|(asked, ..)| *asked > mark).for_each(|(_, lost, _)| *lost = timeout.max(*lost));
        let position = self.asked.iter().position(|(asked, ..)| *asked == mark)?;
        self.asked.remove(position).map(|(.., batch)| batch)
    }

    /// Takes the documents of a question that has waited too long.
    pub(crate) fn take_lost(&mut self, uptime: Duration) -> Option<Batch> {
        let is_lost = self.asked.front()?.1 <= uptime;
        is_lost.then(|| self.asked.pop_front()).flatten().map(|(.., batch)| batch)
    }

    /// When a question is due, if there `is_room` to send it, or counts as lost.
    pub(crate) fn deadline(&self, is_room: bool) -> Option<Duration> {
        let question = (is_room && self.may_ask()).then_some(self.next_question);
        question.into_iter().chain(self.asked.front().map(|(_, timeout, _)| *timeout)).min()
    }
}

/// The receiver's side.
#[derive(Debug, Default)]
pub(crate) struct Received {
    sum: u64,
    differing: BTreeSet<Key>,
    answers: VecDeque<(Mark, u64, Vec<Key>)>,
}

impl Received {
    /// This version of `key` has arrived. `is_stored`: whether the row has exactly that version now.
    pub(crate) fn add(&mut self, key: &Key, version: &Version, is_stored: bool) {
        self.sum = self.sum.wrapping_add(summand(key, version));
        if !is_stored && self.differing.insert(key.clone()) && self.differing.len() > MAX_DIFFERING {
            self.differing.clear();
            self.sum = self.sum.wrapping_add(1);
        }
    }

    /// Queues the answer to a question, and starts again.
    pub(crate) fn answer(&mut self, mark: Mark) {
        let sum = std::mem::take(&mut self.sum);
        let differing = std::mem::take(&mut self.differing);
        if self.answers.len() < MAX_QUESTIONS {
            self.answers.push_back((mark, sum, differing.into_iter().collect()));
        }
    }

    pub(crate) fn has_answer(&self) -> bool {
        !self.answers.is_empty()
    }

    pub(crate) fn take_answer(&mut self) -> Option<(Mark, u64, Vec<Key>)> {
        self.answers.pop_front()
    }

    /// Documents that were counted may not be stored. The sums that include them become wrong.
    pub(crate) fn invalidate(&mut self) {
        let sums = self.answers.iter_mut().map(|(_, sum, _)| sum).chain([&mut self.sum]);
        sums.for_each(|sum| *sum = sum.wrapping_add(1));
        self.differing.clear();
        self.answers.iter_mut().for_each(|(.., differing)| differing.clear());
    }
}
