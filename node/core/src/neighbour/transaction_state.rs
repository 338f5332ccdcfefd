//! The transactions that were sent on a connection, and when this node asks about missing edits.

use crate::base::ids::Key;
use crate::connection::link::Link;
use crate::event::Priority;
use crate::sync::frame::{EditId, Frame, Transaction};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Edits that are lost for good must not keep a link busy.
const MAX_PAUSE: Duration = Duration::from_secs(3600);

/// Edits by document.
pub(super) type Question = Vec<(Key, Vec<EditId>)>;

#[derive(Debug, Default)]
pub(super) struct TransactionState {
    /// The transactions that were sent on each stream. One stream may overtake the other.
    sent: [BTreeSet<u64>; 2],
    /// Those that go ahead of the next frame.
    queued: Vec<Transaction>,
    /// The documents that leave next on each stream, if they are queued.
    companions: [VecDeque<Key>; 2],
    /// The peer's last question, until it is answered.
    question: Question,
    /// The uptime of this node's last question, and its last edit if there are more.
    asked_at: Option<Duration>,
    asked_until: Option<(Key, EditId)>,
    /// The uptime of the first question, or at which the peer last sent a new transaction or a useful answer.
    news_at: Option<Duration>,
}

impl TransactionState {
    pub(super) fn is_unsent(&self, id: u64, priority: Priority) -> bool {
        !self.sent[priority as usize].contains(&id)
    }

    /// It remembers at `most` so many as sent.
    pub(super) fn queue(&mut self, transaction: Transaction, priority: Priority, most: usize) {
        let sent = &mut self.sent[priority as usize];
        if sent.len() >= most {
            sent.clear();
        }
        sent.insert(transaction.id);
        // The peer may get only one of its documents.
        if !transaction.edits.is_empty() && transaction.all_edits().count() > 1 {
            self.queued.push(transaction);
        }
    }

    pub(super) fn take_queued(&mut self) -> Option<Frame> {
        (!self.queued.is_empty()).then(|| Frame::Transactions(std::mem::take(&mut self.queued)))
    }

    pub(super) fn set_companions(&mut self, keys: VecDeque<Key>, priority: Priority) {
        self.companions[priority as usize] = keys;
    }

    pub(super) fn take_companion(&mut self, priority: Priority) -> Option<Key> {
        self.companions[priority as usize].pop_front()
    }

    /// The peer may lack what was sent.
    pub(super) fn on_frames_dropped(&mut self) {
        self.sent = Default::default();
    }

    pub(super) fn on_question(&mut self, question: Question) {
        self.question = question;
    }

    pub(super) const fn has_question(&self) -> bool {
        !self.question.is_empty()
    }

    pub(super) fn take_question(&mut self) -> Question {
        std::mem::take(&mut self.question)
    }

    /// The uptime of the next question. Edits mostly arrive before the first, and the pauses double while nothing is new.
    pub(super) fn next_question(&self, missing_since: Duration, link: &Link) -> Duration {
        let shortest = link.comparison_interval();
        let Some(asked_at) = self.asked_at else { return missing_since + shortest };
        let without_news = asked_at.saturating_sub(self.news_at.unwrap_or_default());
        asked_at.max(missing_since) + without_news.min(MAX_PAUSE).max(shortest)
    }

    pub(super) const fn asked_until(&self) -> Option<&(Key, EditId)> {
        self.asked_until.as_ref()
    }

    pub(super) fn on_asked(&mut self, until: Option<(Key, EditId)>, uptime: Duration) {
        self.asked_at = Some(uptime);
        self.asked_until = until;
        self.news_at.get_or_insert(uptime);
    }

    pub(super) const fn on_news(&mut self, uptime: Duration) {
        self.news_at = Some(uptime);
    }

    /// The next question follows at once.
    pub(super) const fn on_useful_answer(&mut self, uptime: Duration) {
        self.on_news(uptime);
        self.asked_at = None;
    }
}
