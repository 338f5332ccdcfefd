//! The contents for which a node sends wants of its own: a bounded number at a time, the most urgent first.

use crate::catalog::{Content, Mode};
use crate::description::Priority;
use crate::spec::Id;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Most needs for which wants are sent at a time.
pub(super) const MAX_ACTIVE: usize = if cfg!(test) { 8 } else { 1024 };

/// How long a node asks only its neighbours. Those that keep all files need a moment to find a new one themselves.
const NEAR_TIME: Duration = Duration::from_secs(1);

/// How long answers may take, before a node says that it finds no source.
const ANSWER_TIME: Duration = Duration::from_secs(4);

/// How long a need without a source keeps its place while others wait.
const TURN: Duration = Duration::from_secs(120);

/// What a node needs for a content. The least comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// Its pieces.
    Content { priority: Reverse<Priority>, is_unasked: bool, size: u64 },
    /// A node that keeps a copy.
    Confirmation,
}

impl Need {
    pub(super) fn of(content: &Content, mode: Mode) -> Option<Self> {
        let priority = Reverse(content.priority()?);
        if content.is_whole() {
            let lacks_receipt = content.is_unconfirmed && content.confirmed_by.is_none();
            return (lacks_receipt || content.eviction.is_some()).then_some(Self::Confirmation);
        }
        let need = Self::Content { priority, is_unasked: !content.is_asked_for(), size: content.spec.size };
        (content.is_wanted(mode) && content.obstacle.is_none()).then_some(need)
    }
}

/// The round in which a need last lost its place (0: never), and the need.
type Rank = (u64, Need, Id);

#[derive(Debug)]
struct Entry {
    rank: Rank,
    /// When it became active, or last had a source.
    since: Duration,
    searches_far: bool,
}

#[derive(Debug, Default)]
pub(super) struct Needs {
    entries: BTreeMap<Id, Entry>,
    active: BTreeSet<Rank>,
    waiting: BTreeSet<Rank>,
    round: u64,
}

impl Needs {
    /// Returns the contents that became active or ceased to be.
    pub(super) fn set(&mut self, id: Id, need: Option<Need>, now: Duration) -> Vec<Id> {
        if self.entries.get(&id).map(|entry| entry.rank.1) == need {
            return Vec::new();
        }
        self.move_to(id, need.map(|need| (0, need, id)), now);
        self.balance(now)
    }

    /// Widens the search for needs without a source, and lets others have their turn. Returns the contents concerned.
    pub(super) fn tick(&mut self, now: Duration, has_source: impl Fn(Id) -> bool) -> Vec<Id> {
        let mut changed = Vec::new();
        self.round += 1;
        for (_, need, id) in self.active.clone() {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            if has_source(id) {
                entry.since = now;
            } else if now >= entry.since + TURN && !self.waiting.is_empty() {
                self.move_to(id, Some((self.round, need, id)), now);
                changed.push(id);
            } else if now >= entry.since + NEAR_TIME && !std::mem::replace(&mut entry.searches_far, true) {
                changed.push(id);
            }
        }
        changed.extend(self.balance(now));
        changed
    }

    /// The need for a content, if it is active.
    pub(super) fn get(&self, id: Id) -> Option<Need> {
        self.entries.get(&id).filter(|entry| self.active.contains(&entry.rank)).map(|entry| entry.rank.1)
    }

    /// Whether it is too early to say that a content has no source.
    pub(super) fn is_fresh(&self, id: Id, now: Duration) -> bool {
        let is_fresh = |entry: &Entry| {
            entry.rank.0 == 0 && (now < entry.since + ANSWER_TIME || self.waiting.contains(&entry.rank))
        };
        self.entries.get(&id).is_some_and(is_fresh)
    }

    pub(super) fn searches_far(&self, id: Id) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.searches_far)
    }

    /// The most urgent first.
    pub(super) fn active(&self) -> impl Iterator<Item = (Id, Need)> {
        self.active.iter().map(|(_, need, id)| (*id, *need))
    }

    fn move_to(&mut self, id: Id, rank: Option<Rank>, now: Duration) {
        if let Some(before) = self.entries.remove(&id) {
            self.active.remove(&before.rank);
            self.waiting.remove(&before.rank);
        }
        if let Some(rank) = rank {
            self.entries.insert(id, Entry { rank, since: now, searches_far: false });
            self.waiting.insert(rank);
        }
    }

    fn balance(&mut self, now: Duration) -> Vec<Id> {
        let mut changed = Vec::new();
        while let Some(next) = self.waiting.first().copied() {
            if self.active.len() >= MAX_ACTIVE {
                let Some(last) = self.active.last().copied().filter(|last| *last > next) else { break };
                self.active.remove(&last);
                self.waiting.insert(last);
                changed.push(last.2);
            }
            self.waiting.remove(&next);
            self.active.insert(next);
            self.entries.entry(next.2).and_modify(|entry| entry.since = now);
            changed.push(next.2);
        }
        changed
    }
}
