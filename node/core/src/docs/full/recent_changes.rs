//! Cache of a document's newest changes in encoded form.
//!
//! Neighbours nearly always lack the change that was just written or received, and all of them the same. Automerge
//! would go through the whole document to encode it again for each one.

use automerge::ChangeHash;
use std::collections::VecDeque;

/// Most steps that are cached for one document.
const MAX_STEPS: usize = 8;

/// Most bytes of their changes together: little compared with a loaded document.
const MAX_BYTES: usize = 2 << 10;

/// Changes that were applied together.
struct Step {
    /// The heads before them, ascending.
    from: Vec<ChangeHash>,
    changes: Vec<Vec<u8>>,
    bytes: usize,
}

/// The newest steps, oldest first.
#[derive(Default)]
pub(super) struct RecentChanges {
    steps: VecDeque<Step>,
    bytes: usize,
}

impl RecentChanges {
    /// Records that `changes`, dependencies first, were applied to the document with the heads `from`.
    pub(super) fn record(&mut self, from: Vec<ChangeHash>, changes: Vec<Vec<u8>>) {
        let bytes = changes.iter().map(Vec::len).sum();
        self.bytes += bytes;
        self.steps.push_back(Step { from, changes, bytes });
        while self.steps.len() > MAX_STEPS || self.bytes > MAX_BYTES {
            let Some(oldest) = self.steps.pop_front() else { return };
            self.bytes -= oldest.bytes;
        }
    }

    /// Keeps all `changes` since the heads `from` until the next step, if they are long. Otherwise each neighbour would
    /// have them deflated again.
    pub(super) fn keep_long(&mut self, from: &[ChangeHash], changes: &[Vec<u8>]) {
        let bytes = changes.iter().map(Vec::len).sum();
        if bytes > MAX_BYTES {
            *self = Self { steps: [Step { from: from.to_vec(), changes: changes.to_vec(), bytes }].into(), bytes };
        }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// All changes since the document had these heads, if they are cached. Long ones must fit into `room`, or be one.
    pub(super) fn since(&self, heads: &[ChangeHash], room: usize) -> Option<Vec<Vec<u8>>> {
        let at = self.steps.iter().position(|step| step.from == heads)?;
        let changes = Vec::from_iter(self.steps.range(at..).flat_map(|step| &step.changes));
        let fits = self.bytes <= room.max(MAX_BYTES) || changes.len() == 1;
        fits.then(|| changes.into_iter().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heads(n: u8) -> Vec<ChangeHash> {
        vec![ChangeHash([n; 32])]
    }

    #[test]
    fn changes_since_recent_heads_are_cached_in_order() {
        let mut recent_changes = RecentChanges::default();
        for n in 0..20 {
            recent_changes.record(heads(n), vec![vec![n]]);
        }
        assert_eq!(recent_changes.since(&heads(19), 0), Some(vec![vec![19]]));
        assert_eq!(recent_changes.since(&heads(17), 0), Some(vec![vec![17], vec![18], vec![19]]));
        assert_eq!(recent_changes.since(&heads(11), 0), None, "no longer cached");
        assert_eq!(recent_changes.since(&heads(20), 0), None, "never");
    }

    #[test]
    fn long_changes_are_kept_until_the_next_step_for_those_with_room() {
        let mut recent_changes = RecentChanges::default();
        let long = vec![vec![1; MAX_BYTES], vec![2]];
        recent_changes.keep_long(&heads(1), &long);
        assert_eq!([MAX_BYTES, MAX_BYTES + 1].map(|room| recent_changes.since(&heads(1), room)), [None, Some(long)]);
        recent_changes.record(heads(3), vec![vec![3]]);
        assert_eq!((recent_changes.since(&heads(1), usize::MAX), recent_changes.bytes), (None, 1));
    }

    #[test]
    fn large_change_evicts_all_before_it() {
        let mut recent_changes = RecentChanges::default();
        recent_changes.record(heads(1), vec![vec![1]]);
        recent_changes.record(heads(2), vec![vec![2; MAX_BYTES + 1]]);
        assert!(recent_changes.since(&heads(1), 0).is_none() && recent_changes.since(&heads(2), 0).is_none());
        recent_changes.record(heads(3), vec![vec![3]]);
        assert_eq!((recent_changes.since(&heads(3), 0), recent_changes.bytes), (Some(vec![vec![3]]), 1));
    }
}
