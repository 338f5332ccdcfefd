//! Counters: integers that are the sum of their own leaf and of *shares*, leaves inside it with reserved names.
//!
//! Each process adds only to a share of its own, so the latest write of a share has all its increments. Shares then
//! outlast compaction, absence and restored backups like any leaf.
//!
//! A write sets a counter by its own leaf, the *base*: to the wanted value less the shares that it has seen. If a
//! concurrent write wins, those shares must still not count. So each gets an *offset* that cancels it, and one
//! *balance* cancels all offsets again. Base and balance win or lose together, and of two offsets the one of the later
//! state of its share wins. Both are shares to a reader, so every release reads the same sum.
//!
//! A node that has missed the removal of a counter still adds to its old share. So the write that creates the counter
//! again brings the removed shares back, and sets it.

use super::leaves::Leaves;
use crate::base::timestamp::Timestamp;
use crate::docs::path::{self, SHARE};
use crate::docs::value::Value;
use automerge::ActorId;
use std::collections::BTreeMap;

/// Names the share with a count that was taken from the text of a document, without its history. It counts only until
/// the base or the shares that it stands for arrive from another node.
const RECOVERED: &str = "recovered";

/// Begins the names of shares that were added to a recovered count, and are no part of it.
const LATER: &str = "+";

/// Begins the name of the offset of a share, and names the balance.
const OFFSET: &str = "-";
const BALANCE: &str = "=";

/// The live leaves of a counter.
#[derive(Debug, Default)]
pub(super) struct Counter {
    pub(super) base: Option<i64>,
    /// By the name that follows [`SHARE`].
    shares: BTreeMap<String, i64>,
}

/// The leaves with which a write sets counters.
#[derive(Debug, Default)]
pub(super) struct Reset {
    /// They are written even if their values stay.
    pub(super) together: Vec<String>,
    /// Each is written with the timestamp of its share, which follows it here.
    pub(super) offsets: Vec<(String, String)>,
    /// Each is written with this timestamp.
    pub(super) dated: Vec<(String, Timestamp)>,
}

/// Names `actor` in the shares of a document. If that was `recreated_after` a collected delete, the earlier share of the
/// process is not known here, and may yet return from another node. So the name differs.
pub(super) fn process(actor: &ActorId, recreated_after: Option<Timestamp>) -> String {
    let actor = actor.to_hex_string();
    let life = recreated_after.map(|deleted| format!(".{:x}", deleted.wall().as_millis())).unwrap_or_default();
    // The second half of an actor is random.
    format!("{}{life}", &actor[actor.len() / 2..])
}

/// Whether processes add to the share with this name.
pub(in crate::docs) fn is_counted(name: &str) -> bool {
    ![RECOVERED, BALANCE].contains(&name) && !name.starts_with(OFFSET)
}

/// The leaf that cancels the share `name` of the counter at `path`.
pub(in crate::docs) fn offset_key(path: &str, name: &str) -> String {
    format!("{path}/{SHARE}{OFFSET}{name}")
}

/// The counters that have shares, by path.
pub(super) fn find(leaves: &Leaves) -> BTreeMap<String, Counter> {
    let mut counters = BTreeMap::new();
    for (key, leaf) in leaves {
        let Some(((path, name), count)) = path::share(key).zip(leaf.shown().and_then(Value::as_i64)) else { continue };
        let counter = counters.entry(path.to_owned()).or_insert_with(|| Counter::without_shares(leaves, path));
        counter.shares.insert(name.to_owned(), count);
    }
    counters
}

impl Counter {
    pub(super) fn without_shares(leaves: &Leaves, path: &str) -> Self {
        Self { base: leaves.get(path).and_then(|leaf| leaf.shown()?.as_i64()), shares: BTreeMap::new() }
    }

    /// The shares that the counter at `path` had before its removal, and when that was. `removed` reads both of a
    /// leaf. None if there were no shares.
    pub(super) fn before_removal(
        leaves: &Leaves,
        path: &str,
        removed: impl Fn(&str) -> Option<(i64, Timestamp)>,
    ) -> Option<(Self, Timestamp)> {
        let mut counter = Self::default();
        let mut latest = None;
        for (key, _) in path::inside(leaves, path) {
            let share = path::share(key).filter(|(of, name)| *of == path && is_counted(name));
            if let Some(((_, name), (count, time))) = share.and_then(|share| Some((share, removed(key)?))) {
                counter.shares.insert(name.to_owned(), count);
                latest = latest.max(Some(time));
            }
        }
        Some((counter, latest?))
    }

    pub(super) fn recovered(count: i64) -> Self {
        Self { base: None, shares: [(RECOVERED.to_owned(), count)].into() }
    }

    /// What readers see. Increments of several nodes may add up to more than fits.
    pub(super) fn total(&self) -> i64 {
        let start = if self.is_recovered() { self.shares.get(RECOVERED).copied() } else { self.base };
        let total = i128::from(start.unwrap_or_default()) + self.increments();
        i64::try_from(total).unwrap_or(if total < 0 { i64::MIN } else { i64::MAX })
    }

    /// Adds to the share of a [`process`]; none if that overflows.
    pub(super) fn add(&mut self, process: &str, by: i64) -> Option<()> {
        let share = self.shares.entry(self.name_of(process)).or_default();
        share.checked_add(by).map(|sum| *share = sum)
    }

    /// The name of the share to which a [`process`] adds.
    pub(super) fn name_of(&self, process: &str) -> String {
        format!("{}{process}", if self.is_recovered() { LATER } else { "" })
    }

    /// Overwrites all its increments, so that readers see `total`. None if that overflows.
    pub(super) fn set(&mut self, path: &str, total: i64) -> Option<Reset> {
        let key = |name: &str| format!("{path}/{SHARE}{name}");
        let mut reset = Reset { together: vec![path.to_owned(), key(BALANCE)], ..Reset::default() };
        let changed = self.counted().filter(|(name, count)| self.offset(name).checked_add(*count) != Some(0));
        for (name, count) in Vec::from_iter(changed.map(|(name, count)| (name.to_owned(), count))) {
            let offset = format!("{OFFSET}{name}");
            reset.offsets.push((key(&offset), key(&name)));
            self.shares.insert(offset, count.checked_neg()?);
        }
        let offsets = self.shares.iter().filter(|(name, _)| name.starts_with(OFFSET));
        let balance = -offsets.map(|(_, count)| i128::from(*count)).sum::<i128>();
        self.shares.insert(BALANCE.to_owned(), balance.try_into().ok()?);
        self.base = Some(i64::try_from(i128::from(total) - self.increments()).ok()?);
        Some(reset)
    }

    /// The leaves of the counter at `path`.
    pub(super) fn leaves(&self, path: &str) -> impl Iterator<Item = (String, Value)> {
        let shares = self.shares.iter().map(move |(name, count)| (format!("{path}/{SHARE}{name}"), (*count).into()));
        self.base.map(|base| (path.to_owned(), base.into())).into_iter().chain(shares)
    }

    /// The shares to which processes add.
    fn counted(&self) -> impl Iterator<Item = (&str, i64)> {
        let all = self.shares.iter().map(|(name, count)| (name.as_str(), *count));
        all.filter(|(name, _)| is_counted(name))
    }

    fn offset(&self, name: &str) -> i64 {
        self.shares.get(&format!("{OFFSET}{name}")).copied().unwrap_or_default()
    }

    fn increments(&self) -> i128 {
        self.shares.iter().filter(|(name, _)| *name != RECOVERED).map(|(_, count)| i128::from(*count)).sum()
    }

    fn is_recovered(&self) -> bool {
        self.base.is_none()
            && self.shares.contains_key(RECOVERED)
            && self.shares.keys().all(|name| is_recovered_or_later(name))
    }
}

/// Whether a share is the recovered one, or one that was added after it.
fn is_recovered_or_later(name: &str) -> bool {
    name == RECOVERED || name.starts_with(LATER)
}
