//! Which writes a history has had: a version vector.
//!
//! The writes of one process follow each other, so a history that has one of them has had all earlier ones. That tells an
//! element which the other side has removed from one that it has never had, however long ago that was.

use super::super::author::{self, Author, Process};
use super::super::full::notes::{Notes, keep_greater};
use super::super::full::{from_change_time, is_dated};
use super::Timestamp;
use automerge::Automerge;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

/// Most processes that a snapshot names.
const MAX_WRITERS: usize = 64;

/// Stand for the writers of changes that name none, and for those beyond [`MAX_WRITERS`].
const UNKNOWN: Process = 0;
const OTHERS: Process = 1;

/// The processes that have written to a list or a document.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::docs) struct Writers {
    /// The writer at each time, where a change still names it.
    pub(super) authors: BTreeMap<Timestamp, (Author, Process)>,
    /// When each process last wrote in other changes.
    pub(super) noted: BTreeMap<Process, Timestamp>,
    /// The last write whose process neither its change nor a note names.
    pub(super) untraced: Timestamp,
}

/// Whether one side of a merge has had a write of the other side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::docs) enum Seen {
    Yes,
    No,
    /// Its author is not known, and the side lacks writes of a process that may be the one.
    Maybe,
    /// The side has later writes of unknown processes, such as a snapshot of an earlier release.
    Untraced,
}

impl Writers {
    /// Those of all changes of `doc`, whose notes have the `noted` ones.
    pub(super) fn of(doc: &Automerge, noted: BTreeMap<Process, Timestamp>) -> Self {
        let changes = doc.get_changes_meta(&[]).into_iter();
        let authors = changes
            .filter_map(|change| Some((from_change_time(change.timestamp), author::with_process(&change.actor)?)));
        Self { authors: authors.collect(), noted, untraced: Timestamp::default() }
    }

    /// The last write of `doc` whose process is not known. `in_snapshot`: the last one that its snapshot has.
    pub(super) fn last_untraced(doc: &Automerge, in_snapshot: Timestamp) -> Timestamp {
        let mut traced = HashSet::new();
        let mut last = Timestamp::default();
        // Notes with writers cover all changes before them, and every change comes after its dependencies.
        for change in doc.get_changes_meta(&[]).into_iter().rev() {
            if traced.contains(&change.hash) {
                traced.extend(change.deps);
            } else if let Some(notes) = change.message.as_deref().and_then(Notes::decode)
                && !notes.writers.is_empty()
            {
                last = last.max(notes.traced_later);
                traced.extend(change.deps);
            } else if author::of(&change.actor).is_none() && !is_dated(&change.actor) {
                let of_leaves = if change.deps.is_empty() { in_snapshot } else { Timestamp::default() };
                last = last.max(from_change_time(change.timestamp)).max(of_leaves);
            }
        }
        last
    }

    /// Records that a snapshot without writers has writes up to `time`.
    pub(super) fn forget(&mut self, time: Timestamp) {
        keep_greater(&mut self.noted, [(UNKNOWN, time)]);
    }

    /// The node that wrote at `time`, if a change still names it.
    pub(in crate::docs) fn author_at(&self, time: Timestamp) -> Option<Author> {
        self.authors.get(&time).map(|(author, _)| *author)
    }

    /// When each process last wrote.
    fn all(&self) -> BTreeMap<Process, Timestamp> {
        let mut writers = self.traced();
        if self.untraced > Timestamp::default() {
            keep_greater(&mut writers, [(UNKNOWN, self.untraced)]);
        }
        writers
    }

    fn traced(&self) -> BTreeMap<Process, Timestamp> {
        let mut writers = self.noted.clone();
        keep_greater(&mut writers, self.authors.iter().map(|(time, (_, process))| (*process, *time)));
        writers
    }

    /// Those that a snapshot names.
    pub(super) fn newest(&self) -> BTreeMap<Process, Timestamp> {
        let mut writers = Vec::from_iter(self.all());
        writers.sort_by_key(|(_, last)| Reverse(*last));
        let mut newest = BTreeMap::new();
        for (number, (author, last)) in writers.into_iter().enumerate() {
            keep_greater(&mut newest, [(if number < MAX_WRITERS { author } else { OTHERS }, last)]);
        }
        newest
    }

    /// Those of the writers of `sources` that it lacks. Not empty if it has untraced writes, which the note then covers.
    pub(super) fn missing<'a>(&self, sources: impl Iterator<Item = &'a Self>) -> BTreeMap<Process, Timestamp> {
        let known = self.traced();
        let mut missing = BTreeMap::new();
        keep_greater(&mut missing, sources.flat_map(Self::all));
        missing.retain(|author, last| known.get(author) < Some(last));
        if missing.is_empty() && self.untraced > Timestamp::default() {
            missing.insert(UNKNOWN, Timestamp::default());
        }
        missing
    }

    /// Tells whether this side has had the write that `other` has at a time. `has_time`: whether this side has a write
    /// with that timestamp too.
    pub(in crate::docs) fn has_seen<'a>(
        &self,
        other: &'a Self,
        has_time: impl Fn(Timestamp) -> bool + 'a,
    ) -> impl Fn(Timestamp) -> Seen + 'a {
        let known = self.all();
        move |time| {
            let known_until = |process: &Process| known.get(process).copied().unwrap_or_default();
            match other.authors.get(&time) {
                Some((_, process)) if time <= known_until(process) => Seen::Yes,
                None if has_time(time) => Seen::Yes,
                _ if time <= known_until(&UNKNOWN) => Seen::Untraced,
                Some((_, process)) if !known.contains_key(process) && time <= known_until(&OTHERS) => Seen::Maybe,
                Some(_) => Seen::No,
                None if time <= other.untraced || other.may_have_unseen_write(time, known_until) => Seen::Maybe,
                None => Seen::Yes,
            }
        }
    }

    /// Whether a noted writer may have written at `time`, beyond what another side knows of it. [`OTHERS`] stands for
    /// many writers, so having seen one of its writes proves nothing about another.
    fn may_have_unseen_write(&self, time: Timestamp, known_until: impl Fn(&Process) -> Timestamp) -> bool {
        self.noted.iter().any(|(process, last)| time <= *last && (known_until(process) < time || *process == OTHERS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each process has written once, at the time of its number.
    fn of(processes: std::ops::Range<u64>) -> Writers {
        Writers { authors: processes.map(|it| (Timestamp(it), ([1; 5], it))).collect(), ..Writers::default() }
    }

    fn compacted(writers: &Writers) -> Writers {
        Writers { noted: writers.newest(), ..Writers::default() }
    }

    #[test]
    fn later_process_of_a_node_proves_nothing_about_an_earlier_one() {
        let restored = compacted(&of(20..21));
        assert_eq!(restored.has_seen(&of(10..11), |_| false)(Timestamp(10)), Seen::No);
        assert_eq!(restored.has_seen(&compacted(&of(10..11)), |_| false)(Timestamp(10)), Seen::Maybe);
    }

    #[test]
    fn writer_beyond_the_limit_may_have_been_seen() {
        for (count, seen) in [(MAX_WRITERS, Seen::Yes), (MAX_WRITERS + 1, Seen::Maybe)] {
            let busy = compacted(&of(10..10 + count as u64));
            assert_eq!(busy.has_seen(&of(10..11), |_| false)(Timestamp(10)), seen);
        }
    }
}
