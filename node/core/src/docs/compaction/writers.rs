//! Which writes a history has had: a version vector.
//!
//! The writes of one node follow each other, so a history that has one of them has had all earlier ones. That tells an
//! element which the other side has removed from one that it has never had, however long ago that was.

use super::super::author::{self, Author};
use super::super::full::from_change_time;
use super::super::full::notes::keep_greater;
use super::Timestamp;
use automerge::Automerge;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Most nodes that a snapshot names.
const MAX_WRITERS: usize = 256;

/// Stands for the writers that a snapshot does not name. Earlier releases name none.
const UNKNOWN: Author = [0; 5];

/// The nodes that have written to a list or a document.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::docs) struct Writers {
    /// The node that wrote at each time, where a change still names it.
    pub(in crate::docs) authors: BTreeMap<Timestamp, Author>,
    /// When each node last wrote in other changes.
    pub(in crate::docs) noted: BTreeMap<Author, Timestamp>,
}

/// Whether one side of a merge has had a write of the other side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::docs) enum Seen {
    Yes,
    No,
    /// Its author is not known, and the side lacks writes of a node that may be the one.
    Maybe,
    /// The side does not know which nodes had written to it by then.
    Untraced,
}

impl Writers {
    /// Those of all changes of `doc`, whose notes have the `noted` ones.
    pub(super) fn of(doc: &Automerge, noted: BTreeMap<Author, Timestamp>) -> Self {
        let changes = doc.get_changes_meta(&[]).into_iter();
        let authors =
            changes.filter_map(|change| Some((from_change_time(change.timestamp), author::of(&change.actor)?)));
        Self { authors: authors.collect(), noted }
    }

    /// Records that nodes which are not named have written up to `time`.
    pub(super) fn forget(&mut self, time: Timestamp) {
        keep_greater(&mut self.noted, [(UNKNOWN, time)]);
    }

    /// When each node last wrote.
    pub(super) fn all(&self) -> BTreeMap<Author, Timestamp> {
        let mut writers = self.noted.clone();
        keep_greater(&mut writers, self.authors.iter().map(|(time, author)| (*author, *time)));
        writers
    }

    /// Those that a snapshot names.
    pub(super) fn newest(&self) -> BTreeMap<Author, Timestamp> {
        let mut writers = Vec::from_iter(self.all());
        writers.sort_by_key(|(_, last)| Reverse(*last));
        let mut newest = BTreeMap::new();
        for (number, (author, last)) in writers.into_iter().enumerate() {
            keep_greater(&mut newest, [(if number < MAX_WRITERS { author } else { UNKNOWN }, last)]);
        }
        newest
    }

    /// Those of the writers of `sources` that it lacks.
    pub(super) fn missing<'a>(&self, sources: impl Iterator<Item = &'a Self>) -> BTreeMap<Author, Timestamp> {
        let known = self.all();
        let mut missing = BTreeMap::new();
        keep_greater(&mut missing, sources.flat_map(Self::all));
        missing.retain(|author, last| known.get(author) < Some(last));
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
            let known_until = |author: &Author| known.get(author).copied().unwrap_or_default();
            match other.authors.get(&time) {
                Some(author) if time <= known_until(author) => Seen::Yes,
                None if has_time(time) => Seen::Yes,
                _ if time <= known_until(&UNKNOWN) => Seen::Untraced,
                Some(_) => Seen::No,
                None if other.noted.iter().any(|(node, last)| known_until(node) < time && time <= *last) => Seen::Maybe,
                None => Seen::Yes,
            }
        }
    }
}
