//! Work on many rows, such as a receipt for all of them. It is done a page at a time, so that it needs little memory and
//! holds up no write.
//!
//! Sweeps run in the order in which they began, and the first page runs at once. So with few rows, a sweep is one step.

use super::Custody;
use super::waiting::{Count, Page};
use crate::base::ids::{Key, PeerId};
use crate::replica::Replica;
use crate::sync::scope::Scope;
use crate::sync::unsent::Mark;
use std::time::Duration;

/// The rows that one batch visits.
pub(super) const PAGE_ROWS: usize = 1 << 10;

/// Selects rows. It is called when the sweep reaches a row, so it owns what it knows of the moment of its event.
pub(crate) struct RowFilter(Box<Selects>);

type Selects = dyn Fn(&Key, &Replica) -> bool;

impl RowFilter {
    pub(crate) fn new(selects: impl Fn(&Key, &Replica) -> bool + 'static) -> Self {
        Self(Box::new(selects))
    }

    pub(super) fn all() -> Self {
        Self::new(|_, _| true)
    }

    fn selects(&self, key: &Key, replica: &Replica) -> bool {
        (self.0)(key, replica)
    }
}

impl std::fmt::Debug for RowFilter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RowFilter")
    }
}

/// How a peer has shown that it has many rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    /// It has the same root.
    EqualRoots,
    /// Its own probe has the same root.
    ItsProbe,
    /// It has answered all probes about rows, or about deletes.
    Answers,
    Deletes,
    /// It has the same rows, and receipts of the hub for them. That is no receipt of its own.
    HubReport,
}

/// Proof that a disk has some rows of a scope, as they were at the mark `as_of`.
#[derive(Debug)]
pub(crate) struct Receipt {
    pub(crate) peer: PeerId,
    pub(crate) proof: Proof,
    /// None: all.
    pub(crate) scope: Option<Scope>,
    pub(crate) rows: RowFilter,
    pub(crate) as_of: Mark,
}

/// Rows whose receipts are void. The sweep visits all rows of the replica.
#[derive(Debug)]
pub(super) struct Recount {
    pub(super) count: Count,
    pub(super) rows: RowFilter,
    /// Whether the hub had confirmed them.
    pub(super) is_loss: bool,
    pub(super) since: Duration,
    pub(super) mark: Mark,
}

#[derive(Debug)]
pub(super) enum Work {
    Confirm(Receipt),
    Recount(Recount),
    /// These rows need no receipt of this kind. Later changes do.
    Forget {
        count: Count,
        rows: RowFilter,
        as_of: Mark,
    },
    /// The receipts of pods are void for the rows that have changed after this mark.
    VoidPods(Mark),
    /// The count has become small enough for memory.
    List(Count),
}

#[derive(Debug)]
pub(super) struct Sweep {
    work: Work,
    /// The last key that it has visited, and the number of all of those.
    after: Option<Key>,
    visited: usize,
}

impl Sweep {
    const fn recount(&self) -> Option<&Recount> {
        if let Work::Recount(recount) = &self.work { Some(recount) } else { None }
    }

    const fn receipt(&self) -> Option<&Receipt> {
        if let Work::Confirm(receipt) = &self.work { Some(receipt) } else { None }
    }
}

impl Custody {
    /// Begins a sweep.
    pub(super) fn sweep(&mut self, work: Work, replica: &Replica) {
        if let Work::Confirm(new) = &work {
            // A sweep that is under way goes on, or none might ever end.
            self.sweeps.retain(|sweep| sweep.after.is_some() || !sweep.receipt().is_some_and(|old| replaces(new, old)));
        }
        self.sweeps.push_back(Sweep { work, after: None, visited: 0 });
        if self.sweeps.len() == 1 {
            self.continue_sweep(replica);
        }
        self.estimate_unswept(replica);
    }

    /// Whether [`Custody::advance_sweeps`] has something to do.
    pub(crate) fn has_sweeps(&self) -> bool {
        !self.sweeps.is_empty() && !self.ledger.has_failed() && !self.ledger.is_full()
    }

    /// Visits about a page of rows.
    pub(crate) fn advance_sweeps(&mut self, replica: &Replica) {
        for count in Count::ALL {
            if self.waiting.begin_listing(count) {
                self.sweeps.push_back(Sweep { work: Work::List(count), after: None, visited: 0 });
            }
        }
        let mut visited = 0;
        while visited < self.page_rows && self.has_sweeps() {
            // Even an empty page has cost a search.
            visited += self.continue_sweep(replica).max(self.page_rows.div_ceil(16));
        }
        self.estimate_unswept(replica);
    }

    /// Drops the receipts that are not applied yet, if `is_void`. Their rows then wait for the next one.
    pub(super) fn cancel_receipts(&mut self, is_void: impl Fn(&Receipt) -> bool) {
        self.sweeps.retain(|sweep| !sweep.receipt().is_some_and(&is_void));
    }

    /// The sweeps that have yet to add rows.
    pub(super) fn recounts(&self) -> impl Iterator<Item = &Recount> {
        self.sweeps.iter().filter_map(Sweep::recount)
    }

    /// Whether a sweep will add `key` to the count.
    #[cfg(feature = "sim")]
    pub(super) fn will_count(&self, count: Count, key: &Key, replica: &Replica) -> bool {
        self.sweeps.iter().filter(|sweep| Some(key) > sweep.after.as_ref()).any(|sweep| match &sweep.work {
            Work::Recount(recount) => recount.count == count && recount.rows.selects(key, replica),
            Work::VoidPods(_) => count == Count::Unsent && self.waiting.has(Count::OnlyInPods, key),
            Work::Confirm(_) | Work::Forget { .. } | Work::List(_) => false,
        })
    }

    pub(super) fn estimate_unswept(&mut self, replica: &Replica) {
        for count in [Count::Unsent, Count::NotAtHub] {
            let unswept = self.sweeps.iter().filter_map(|sweep| match &sweep.work {
                Work::Recount(recount) if recount.count == count => {
                    Some(replica.most_rows().saturating_sub(sweep.visited))
                }
                // Few rows have changed since a complete copy, but the count must not be 0 before they are found.
                Work::VoidPods(_) if count == Count::Unsent => Some(1),
                Work::Confirm(_) | Work::Recount(_) | Work::Forget { .. } | Work::VoidPods(_) | Work::List(_) => None,
            });
            let uncounted = replica.most_rows().saturating_sub(self.waiting.len(count));
            self.notes[count as usize].unswept = unswept.max().map_or(0, |unswept| unswept.max(1).min(uncounted));
        }
    }

    /// Visits the next page of the first sweep. Returns the number of its rows.
    fn continue_sweep(&mut self, replica: &Replica) -> usize {
        if !self.has_sweeps() {
            return 0;
        }
        let Some(mut sweep) = self.sweeps.pop_front() else { return 0 };
        let Page { keys, mut last } = self.page_of(&sweep, replica);
        let visited = if last.is_some() { self.page_rows } else { keys.len() };
        if let Work::List(count) = sweep.work {
            if !self.waiting.continue_listing(count, keys) {
                last = None;
            }
        } else {
            for key in &keys {
                self.visit(&sweep.work, key, replica);
            }
        }
        if last.is_some() {
            sweep.after = last;
            sweep.visited += visited;
            self.sweeps.push_front(sweep);
        }
        visited
    }

    fn page_of(&self, sweep: &Sweep, replica: &Replica) -> Page {
        let after = sweep.after.as_ref();
        match &sweep.work {
            Work::Confirm(receipt) => {
                self.waiting.page(self.counts_confirmed_by(receipt), receipt.scope.as_ref(), after, self.page_rows)
            }
            Work::Recount(_) => {
                let keys: Vec<Key> = replica.keys(after).take(self.page_rows).collect();
                Page { last: keys.get(self.page_rows - 1).cloned(), keys }
            }
            Work::Forget { count, .. } | Work::List(count) => self.waiting.page(&[*count], None, after, self.page_rows),
            Work::VoidPods(_) => self.waiting.page(&[Count::OnlyInPods], None, after, self.page_rows),
        }
    }

    fn counts_confirmed_by(&self, receipt: &Receipt) -> &'static [Count] {
        let Some(connection) = self.connected.get(&receipt.peer) else { return &[] };
        match (connection.peer.is_weaker, connection.peer.is_hub) {
            _ if receipt.proof == Proof::HubReport => &[Count::NotAtHub],
            (true, true) => &[Count::Unsent, Count::NotAtHub],
            (true, false) => &[Count::Unsent],
            (false, true) => &Count::ALL,
            (false, false) => &[Count::Unsent, Count::OnlyInPods],
        }
    }

    fn visit(&mut self, work: &Work, key: &Key, replica: &Replica) {
        match work {
            Work::Confirm(receipt) if receipt.rows.selects(key, replica) => {
                if receipt.proof != Proof::HubReport {
                    self.confirm(&receipt.peer, key, receipt.as_of);
                } else if !self.waiting.is_lost(&self.waiting.get(key)) {
                    self.waiting.update(key, |waiting| waiting.confirm(Count::NotAtHub, receipt.as_of));
                }
            }
            Work::Recount(recount) if recount.rows.selects(key, replica) => {
                if recount.is_loss {
                    self.waiting.add_loss(key, recount.since, recount.mark);
                } else {
                    self.waiting.add(recount.count, key, recount.since, recount.mark);
                }
                if recount.count == Count::Unsent {
                    self.void_complete_copy();
                }
            }
            Work::Forget { count, rows, as_of } if rows.selects(key, replica) => {
                self.waiting.update(key, |waiting| waiting.confirm(*count, *as_of));
            }
            Work::VoidPods(as_of) => self.waiting.update(key, |waiting| waiting.void_pods(Some(*as_of))),
            Work::Confirm(_) | Work::Recount(_) | Work::Forget { .. } | Work::List(_) => {}
        }
    }
}

/// Whether `new` makes the sweep for `old` needless: it confirms all that an earlier receipt of its peer and kind does.
fn replaces(new: &Receipt, old: &Receipt) -> bool {
    old.peer == new.peer && old.proof == new.proof
}
