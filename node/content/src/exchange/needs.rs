//! The contents for which a node sends wants of its own: a bounded number at a time, the most urgent first.

use crate::catalog::{Content, Mode};
use crate::description::Priority;
use crate::spec::Id;
use peat_node_scratch::{Cursor, Map, Scratch, Set};
use serde::{Deserialize, Serialize};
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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

/// Bytes that sort as a rank does, and end with its id.
fn sort_key((round, need, id): Rank) -> Vec<u8> {
    let (class, size) = match need {
        Need::Content { priority, is_unasked, size } => ([0, u8::MAX - priority.0 as u8, is_unasked.into()], size),
        Need::Confirmation => ([1, 0, 0], 0),
    };
    [&round.to_be_bytes()[..], &class, &size.to_be_bytes(), &id.0].concat()
}

/// An active need.
#[derive(Debug)]
struct Entry {
    rank: Rank,
    /// When it became active, or last had a source.
    since: Duration,
    searches_far: bool,
}

#[derive(Debug)]
pub(super) struct Needs {
    entries: BTreeMap<Id, Entry>,
    active: BTreeSet<Rank>,
    /// The others by their ids, and in their order.
    waiting: Map<Rank>,
    queue: Set,
    round: u64,
}

impl Needs {
    pub(super) fn new(scratch: &Scratch) -> Self {
        let waiting = Map::new(scratch);
        let queue = Set::new(scratch);
        Self { entries: BTreeMap::new(), active: BTreeSet::new(), waiting, queue, round: 0 }
    }

    /// Returns the contents that became active or ceased to be.
    pub(super) fn set(&mut self, id: Id, need: Option<Need>, now: Duration) -> Vec<Id> {
        if self.get(id).or_else(|| Some(self.waiting.get(&id.0)?.1)) == need {
            return Vec::new();
        }
        self.remove(id);
        need.into_iter().for_each(|need| self.wait((0, need, id)));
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
            } else if now >= entry.since + TURN && !self.queue.is_empty() {
                self.remove(id);
                self.wait((self.round, need, id));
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
        self.entries.get(&id).map(|entry| entry.rank.1)
    }

    /// Whether it is too early to say that a content has no source.
    pub(super) fn is_fresh(&self, id: Id, now: Duration) -> bool {
        match self.entries.get(&id) {
            Some(entry) => entry.rank.0 == 0 && now < entry.since + ANSWER_TIME,
            None => self.waiting.get(&id.0).is_some_and(|rank| rank.0 == 0),
        }
    }

    pub(super) fn searches_far(&self, id: Id) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.searches_far)
    }

    /// The most urgent first.
    pub(super) fn active(&self) -> impl Iterator<Item = (Id, Need)> {
        self.active.iter().map(|(_, need, id)| (*id, *need))
    }

    fn wait(&mut self, rank: Rank) {
        self.waiting.insert(&rank.2.0, rank);
        self.queue.insert(&sort_key(rank));
    }

    fn remove(&mut self, id: Id) {
        if let Some(entry) = self.entries.remove(&id) {
            self.active.remove(&entry.rank);
        } else if let Some(rank) = self.waiting.remove(&id.0) {
            self.queue.remove(&sort_key(rank));
        }
    }

    fn first_waiting(&self) -> Option<Rank> {
        let key = self.queue.next(&mut Cursor::all())?;
        Some(*self.waiting.get(&key[key.len() - size_of::<Id>()..])?)
    }

    fn balance(&mut self, now: Duration) -> Vec<Id> {
        let mut changed = Vec::new();
        while let Some(next) = self.first_waiting() {
            if self.active.len() >= MAX_ACTIVE {
                let Some(last) = self.active.last().copied().filter(|last| *last > next) else { break };
                self.remove(last.2);
                self.wait(last);
                changed.push(last.2);
            }
            self.remove(next.2);
            self.active.insert(next);
            self.entries.insert(next.2, Entry { rank: next, since: now, searches_far: false });
            changed.push(next.2);
        }
        changed
    }
}
