//! The releases that have passed all waves, and what follows from them for rollbacks and for members that wait.

/// One is the present release, and the other the one that a rollback returns to.
const KEPT: usize = 2;

/// The ids of the last releases that have passed all waves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History<Id> {
    /// The newest is last.
    completed: Vec<Id>,
}

impl<Id: PartialEq> History<Id> {
    /// Takes the stored ids, the newest last.
    pub fn new(completed: impl IntoIterator<Item = Id>) -> Self {
        Self { completed: completed.into_iter().collect() }
    }

    /// The ids to store, the newest last.
    pub fn ids(&self) -> &[Id] {
        &self.completed
    }

    /// The release that has completed last.
    pub fn newest(&self) -> Option<&Id> {
        self.completed.last()
    }

    /// Whether a release is one of them.
    pub fn contains(&self, release: &Id) -> bool {
        self.completed.contains(release)
    }

    /// The releases to which a rollback from `present` can return, the best first.
    pub fn rollback_targets<'a>(&'a self, present: Option<&'a Id>) -> impl Iterator<Item = &'a Id> {
        self.completed.iter().rev().filter(move |release| Some(*release) != present)
    }

    /// The release for a member whose wave is not open. `installed` is the one that it has, if any.
    pub fn fallback<'a>(&'a self, installed: Option<&'a Id>) -> Option<&'a Id> {
        match installed {
            // An unfinished rollout has left it there. It stays, because a return to an older release is a change too,
            // which no person has asked for and no wave has tried.
            Some(installed) if !self.contains(installed) => Some(installed),
            _ => self.newest(),
        }
    }

    /// Records that a release has passed all waves.
    pub(crate) fn record(&mut self, release: Id) {
        // A complete rollout is recorded at each step, which must not push out the target of a rollback.
        if self.newest() == Some(&release) {
            return;
        }
        self.completed.push(release);
        let excess = self.completed.len().saturating_sub(KEPT);
        self.completed.drain(..excess);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_two_releases_are_kept() {
        let mut history = History::new([]);
        for (release, expected) in [(1, &[1][..]), (2, &[1, 2]), (2, &[1, 2]), (3, &[2, 3]), (2, &[3, 2])] {
            history.record(release);
            assert_eq!(history.ids(), expected);
        }
    }

    #[test]
    fn rollback_returns_to_the_newest_other_release() {
        let history = History::new([1, 2]);
        let targets = |present: Option<u8>| Vec::from_iter(history.rollback_targets(present.as_ref()).copied());
        assert_eq!(targets(Some(3)), [2, 1]);
        assert_eq!(targets(Some(2)), [1]);
        assert_eq!(targets(None), [2, 1]);
    }

    #[test]
    fn waiting_member_gets_the_newest_release_unless_it_has_an_unfinished_one() {
        let history = History::new([1, 2]);
        assert_eq!(history.fallback(None), Some(&2));
        assert_eq!(history.fallback(Some(&1)), Some(&2));
        assert_eq!(history.fallback(Some(&3)), Some(&3));
        assert_eq!(History::<u8>::new([]).fallback(None), None);
    }
}
