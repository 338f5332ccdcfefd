//! Deadlines of documents whose writers set a time to live.
//!
//! Each has a record in the ledger, in the order of time, which stays until the document changes. A cursor passes them.
//! A document that cannot expire then is visited again later, together with all others that the cursor has left behind.

use crate::base::ids::Key;
use crate::storage::ledger::{Ledger, Table, behind};
use std::time::Duration;

/// Each document that was left behind delays their next visit by this time, so that visits take little of the CPU.
const PAUSE_PER_DOCUMENT: Duration = Duration::from_millis(1);

/// Documents by the wall time at which they expire.
#[derive(Debug)]
pub(super) struct Deadlines {
    ledger: Ledger,
    /// The name behind the last record that was visited.
    cursor: Vec<u8>,
    /// No record from the cursor on is earlier. None: there is no such record.
    next: Option<Duration>,
    left_behind: Option<LeftBehind>,
    /// Nothing is visited before this time.
    paused_until: Duration,
}

/// The records before the cursor.
#[derive(Debug, Clone, Copy)]
struct LeftBehind {
    /// Their earliest deadline.
    first: Duration,
    /// When one of them may expire.
    due: Duration,
    /// The earliest time of the next visit.
    not_before: Duration,
}

/// That of a record, or a bound before all records of that time.
fn name(deadline: Duration, key: &[u8]) -> Vec<u8> {
    [&(deadline.as_millis() as u64).to_be_bytes(), key].concat()
}

impl Deadlines {
    /// `earliest`: see [`Deadlines::earliest`].
    pub(super) const fn new(ledger: Ledger, earliest: Option<Duration>) -> Self {
        Self { ledger, cursor: Vec::new(), next: earliest, left_behind: None, paused_until: Duration::ZERO }
    }

    /// No record is earlier. None: there is none. The next process begins there, and so skips what was removed.
    pub(super) fn earliest(&self) -> Option<Duration> {
        self.next.into_iter().chain(self.left_behind.map(|behind| behind.first)).min()
    }

    /// The deadline of `key` changes.
    pub(super) fn replace(&mut self, key: &Key, before: Option<Duration>, after: Option<Duration>) {
        if before == after {
            return;
        }
        if let Some(deadline) = before {
            self.ledger.set(Table::Deadlines, &name(deadline, key.as_bytes()), None);
        }
        let Some(deadline) = after else { return };
        let name = name(deadline, key.as_bytes());
        self.ledger.set(Table::Deadlines, &name, Some(&[]));
        if name < self.cursor {
            self.leave_behind(deadline, deadline);
        } else {
            self.next = Some(self.next.map_or(deadline, |next| next.min(deadline)));
        }
    }

    /// A document with this `deadline` waits until `due`, or until the judgement of the clock changes.
    pub(super) fn postpone(&mut self, deadline: Duration, due: Duration, now: Duration) {
        let behind = self.leave_behind(deadline, due);
        behind.not_before = behind.not_before.max(now) + PAUSE_PER_DOCUMENT;
    }

    fn leave_behind(&mut self, deadline: Duration, due: Duration) -> &mut LeftBehind {
        let behind = self.left_behind.get_or_insert(LeftBehind { first: deadline, due, not_before: Duration::ZERO });
        behind.first = behind.first.min(deadline);
        behind.due = behind.due.min(due);
        behind
    }

    /// Makes all postponed documents due for another check.
    pub(super) const fn reconsider_postponed(&mut self) {
        self.paused_until = Duration::ZERO;
        if let Some(behind) = &mut self.left_behind {
            behind.due = Duration::ZERO;
            behind.not_before = Duration::ZERO;
        }
    }

    pub(super) const fn pause_until(&mut self, time: Duration) {
        self.paused_until = time;
    }

    /// When [`Deadlines::take_due`] may have something.
    pub(super) fn next(&self) -> Option<Duration> {
        let next =
            self.next.into_iter().chain(self.left_behind.map(|behind| behind.due.max(behind.not_before))).min()?;
        Some(next.max(self.paused_until))
    }

    /// Visits up to `most` documents whose deadlines have passed. The caller expires or postpones each.
    pub(super) fn take_due(&mut self, now: Duration, most: usize) -> Vec<(Duration, Key)> {
        if self.next().is_none_or(|next| next > now) {
            return Vec::new();
        }
        if self.next.is_none_or(|next| next > now) {
            self.next = self.earliest();
            self.left_behind = None;
            self.cursor.clear();
        }
        let Some(next) = self.next.take() else { return Vec::new() };
        let mut due = Vec::new();
        for record in self.ledger.scan(Table::Deadlines, &name(next, &[]).max(self.cursor.clone()), None) {
            let Some((millis, key)) = self.ledger.decoded(record.name.split_first_chunk()) else { break };
            let deadline = Duration::from_millis(u64::from_be_bytes(*millis));
            if deadline > now || due.len() == most {
                self.next = Some(deadline);
                break;
            }
            due.extend(self.ledger.key(key).map(|key| (deadline, key)));
            self.cursor = behind(&record.name);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::tests::key;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn documents_are_visited_in_order_and_postponed_ones_again() {
        let mut deadlines = Deadlines::new(Ledger::in_memory(), None);
        for (id, seconds) in [("a", 5), ("b", 4), ("c", 3)] {
            deadlines.replace(&key(id), None, Some(at(seconds)));
        }
        deadlines.replace(&key("a"), Some(at(5)), Some(at(2)));
        deadlines.replace(&key("c"), Some(at(3)), None);
        assert_eq!((deadlines.next(), deadlines.take_due(at(1), 9)), (Some(at(2)), vec![]));
        assert_eq!(deadlines.take_due(at(9), 1), [(at(2), key("a"))]);
        deadlines.postpone(at(2), at(20), at(9));
        assert_eq!(deadlines.take_due(at(9), 9), [(at(4), key("b"))]);
        deadlines.replace(&key("b"), Some(at(4)), None);
        assert_eq!((deadlines.next(), deadlines.earliest()), (Some(at(20)), Some(at(2))));

        deadlines.reconsider_postponed();
        assert_eq!(deadlines.take_due(at(10), 9), [(at(2), key("a"))]);
        deadlines.replace(&key("a"), Some(at(2)), None);
        deadlines.replace(&key("late"), None, Some(at(1)));
        assert_eq!(deadlines.take_due(at(10), 9), [(at(1), key("late"))]);
        assert_eq!(deadlines.next(), None);
    }
}
