//! Which contents a node knows, has and needs. No I/O.

mod space;

pub(crate) use space::{Eviction, Space};

use crate::description::{Priority, file_key};
use crate::disk::Origin;
use crate::spec::{Id, Spec};
use peat_node_core::event::FileCopy;
use peat_node_core::ids::{ConnId, FILE_COLLECTION, Key, partition_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long content outlasts its last description. A file that is renamed or put again need not travel again.
pub(crate) const ORPHAN_TIME: Duration = Duration::from_secs(3600);

/// How long a node waits after its disk failed, before it fetches that content again.
const DISK_PAUSE: Duration = Duration::from_secs(60);

/// Which files a node fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Those that a caller or a neighbour asks for, and those that name it as a target.
    Wanted,
    /// All. It never drops one that is described.
    All,
}

/// What a description means for this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    /// The content.
    pub spec: Spec,
    /// Its priority.
    pub priority: Priority,
    /// Whether this node is a target.
    pub is_target: bool,
    /// Whether the description is outside of what this node holds.
    pub is_leftover: bool,
    /// Whether even a node that keeps all files fetches it only on demand, such as a layer for another platform.
    pub is_optional: bool,
    /// Whether such a node then does not keep it either.
    pub is_transient: bool,
}

/// How a content stays that needs no description for that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retention {
    /// Until space is short.
    Weak,
    /// Also then.
    Firm,
}

/// How much of a content is on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Held {
    /// Unknown after a start or after damage. Ends with a check.
    Unchecked,
    /// These pieces are missing. When none is left, a check follows.
    Partial(BTreeSet<u32>),
    /// All of it, checked and durable.
    Whole,
}

/// Why a node does not fetch a content that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// Ends when it fits.
    Space,
    /// A write or a check failed. Ends at this time.
    Disk(Duration),
    /// Its chunks are right, and the hash of the whole is not. Never ends.
    Invalid,
}

#[derive(Debug)]
pub(crate) struct Content {
    pub(crate) spec: Spec,
    /// None: nothing on disk, and no space reserved.
    pub(crate) held: Option<Held>,
    pub(crate) origin: Origin,
    /// An earlier content that probably has most of this one.
    pub(crate) base: Option<Id>,
    /// Whether this node must read its whole copy again: a neighbour waits for that, or the scrub has failed.
    pub(crate) must_verify: bool,
    /// Whether this may be the only copy, because it needs a receipt and has none.
    pub(crate) is_unconfirmed: bool,
    /// Set if its space is needed, and a keeper must verify its copy first.
    pub(crate) eviction: Option<Eviction>,
    /// The present connection that has given a receipt.
    pub(crate) confirmed_by: Option<ConnId>,
    /// What is reported to the engine.
    copy: FileCopy,
    /// The number of its descriptions that this node holds no longer.
    pub(crate) leftovers: u32,
    /// A caller or a neighbour has asked for it, and it is not whole yet.
    pub(crate) is_requested: bool,
    /// The leases that ask for it only as long as they last.
    pub(crate) waiters: u32,
    pub(crate) obstacle: Option<Obstacle>,
    /// Running puts, reads and writes. Leased content stays.
    pub(crate) leases: u32,
    /// How often it is retained, by [`Retention`].
    retained: [u32; 2],
    /// When it was last used, or lost a description.
    pub(crate) touched: Duration,
    /// The number of its descriptions by priority, and of those that name this node.
    descriptions: [u32; Priority::ALL.len()],
    targeted: u32,
    /// The number of those that are not optional.
    required: u32,
    /// The number of those that are not transient.
    lasting: u32,
    /// The number of its descriptions by partition.
    partitions: Vec<(Box<str>, u32)>,
}

impl Content {
    /// The highest priority of its descriptions. None if it has none.
    pub(crate) fn priority(&self) -> Option<Priority> {
        Priority::ALL.into_iter().rfind(|priority| self.descriptions[*priority as usize] > 0)
    }

    /// The partitions of its descriptions.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &str> {
        self.partitions.iter().map(|(name, _)| &**name)
    }

    /// The file `name` has got this content (1), or lost it (-1).
    fn count(&mut self, name: &str, described: Described, change: i32) {
        let add = |count: &mut u32, counts: bool| *count = count.saturating_add_signed(change * i32::from(counts));
        add(&mut self.descriptions[described.priority as usize], true);
        add(&mut self.targeted, described.is_target);
        add(&mut self.required, !described.is_optional);
        add(&mut self.lasting, !described.is_transient);
        add(&mut self.leftovers, described.is_leftover);
        let partition = partition_of(FILE_COLLECTION, name);
        match self.partitions.binary_search_by(|(other, _)| (**other).cmp(partition)) {
            Ok(at) if self.partitions[at].1 == 1 && change < 0 => drop(self.partitions.remove(at)),
            Ok(at) => self.partitions[at].1 = self.partitions[at].1.saturating_add_signed(change),
            Err(at) => self.partitions.insert(at, (partition.into(), 1)),
        }
    }

    /// Whether any file has this content.
    pub(crate) fn is_described(&self) -> bool {
        self.priority().is_some()
    }

    fn is_orphan(&self) -> bool {
        !self.is_described() && self.retained == [0; 2]
    }

    /// A put has stored it.
    pub(crate) fn set_put(&mut self) {
        (self.held, self.must_verify) = (Some(Held::Whole), false);
        self.set_origin(Origin::Put);
    }

    /// Earlier receipts do not count for the new origin.
    pub(crate) fn set_origin(&mut self, origin: Origin) {
        self.origin = origin;
        self.is_unconfirmed = origin == Origin::Put;
        self.confirmed_by = None;
        self.eviction = None;
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.held == Some(Held::Whole)
    }

    /// Whether it is whole, or may turn out to be.
    pub(crate) const fn is_stored(&self) -> bool {
        matches!(self.held, Some(Held::Whole | Held::Unchecked))
    }

    /// Whether other nodes count on this copy.
    pub(crate) fn is_relied_on(&self, mode: Mode) -> bool {
        mode == Mode::All || self.origin != Origin::Fetched
    }

    /// The number of pieces from the first on that are on disk.
    pub(crate) fn first_pieces(&self) -> u32 {
        match &self.held {
            None | Some(Held::Unchecked) => 0,
            Some(Held::Partial(missing)) => missing.first().copied().unwrap_or_else(|| self.spec.pieces()),
            Some(Held::Whole) => self.spec.pieces(),
        }
    }

    pub(crate) fn needs_check(&self) -> bool {
        let is_unchecked = |held: &Held| *held == Held::Unchecked || *held == Held::Partial(BTreeSet::new());
        self.must_verify || self.obstacle.is_none() && self.held.as_ref().is_some_and(is_unchecked)
    }

    pub(crate) const fn is_asked_for(&self) -> bool {
        self.is_requested || self.waiters > 0
    }

    pub(crate) fn is_wanted(&self, mode: Mode) -> bool {
        self.is_described() && (mode == Mode::All && self.required > 0 || self.targeted > 0 || self.is_asked_for())
    }

    /// Whether this node keeps all files, but fetches this content only on demand. Its neighbours do not know that.
    pub(crate) fn is_skipped(&self, mode: Mode) -> bool {
        mode == Mode::All && self.required == 0
    }

    fn is_kept(&self, mode: Mode) -> bool {
        self.retained[Retention::Firm as usize] > 0
            || self.is_described()
                && (mode == Mode::All && self.lasting > 0 || self.targeted > 0 || self.is_unconfirmed)
    }

    pub(crate) fn may_give_way(&self, mode: Mode) -> bool {
        self.held.is_some() && self.leases == 0 && !self.is_wanted(mode) && !self.is_kept(mode)
    }
}

/// Figures of all contents that have a description.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Bytes on disk or reserved, also of content without a description.
    pub bytes: u64,
    /// Contents that are whole.
    pub here: u64,
    /// Contents that this node wants and lacks.
    pub missing: u64,
    /// Those among them that do not fit.
    pub without_space: u64,
    /// Whole contents of which no node that keeps all files has reported a copy.
    pub unconfirmed: u64,
}

/// A [`Claim`] without the size and hashes of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Described {
    id: Id,
    priority: Priority,
    is_target: bool,
    is_leftover: bool,
    is_optional: bool,
    is_transient: bool,
}

/// The name under which releases claim their contents. No file can have it.
const RELEASES: &str = "";

#[derive(Debug)]
pub(crate) struct Catalog {
    /// Whether the claims of releases have yet to come. Nothing gives way before that.
    pub(crate) awaits_releases: bool,
    /// Whether damage may have cost descriptions. Content without one then stays until its space is needed.
    may_lack_descriptions: bool,
    /// Whether a neighbour keeps all files, and its receipts count.
    has_keeper: bool,
    /// Contents that were whole, and are being checked, lack pieces or cannot be read now.
    pub(crate) damaged: BTreeSet<Id>,
    /// Contents that releases claim no longer, and that are not discarded yet.
    released: BTreeSet<Id>,
    pub(crate) mode: Mode,
    contents: BTreeMap<Id, Content>,
    /// A tag or a pin has several contents. Its own comes first.
    names: BTreeMap<Arc<str>, Box<[Described]>>,
    names_by_content: BTreeSet<(Id, Arc<str>)>,
    /// The files whose [`FileCopy`] has changed since the last report.
    unreported: BTreeSet<Arc<str>>,
    /// Bytes that content may take, and that it takes with reservations.
    pub(crate) capacity: u64,
    pub(crate) used: u64,
    /// At most this many bytes can be freed, as the last search found. It saves a search for each content that waits.
    freeable: u64,
    /// Bytes that will not give way when transfers and reads end, as the last search found.
    kept: u64,
    /// For the exchange: contents that have changed.
    pub(crate) changed: BTreeSet<Id>,
    /// For the library: contents that have become whole, or are so no longer.
    pub(crate) flipped: BTreeSet<Id>,
    /// For the shell: contents to remove from the disk.
    pub(crate) removed: Vec<Id>,
}

/// What a content takes on disk: with its chunk list, the tags of encryption, and a block for its header.
pub(crate) const fn disk_bytes(size: u64) -> u64 {
    size + (size >> 12) + 4096
}

impl Catalog {
    pub(crate) fn new(mode: Mode, capacity: u64) -> Self {
        let (contents, names, names_by_content, unreported, changed, flipped, removed) = Default::default();
        let (used, freeable, kept) = (0, u64::MAX, 0);
        Self {
            awaits_releases: false,
            may_lack_descriptions: false,
            has_keeper: false,
            damaged: BTreeSet::new(),
            released: BTreeSet::new(),
            mode,
            contents,
            names,
            names_by_content,
            unreported,
            capacity,
            used,
            freeable,
            kept,
            changed,
            flipped,
            removed,
        }
    }

    pub(crate) fn get(&self, id: Id) -> Option<&Content> {
        self.contents.get(&id)
    }

    /// Changes a content, if it is known.
    pub(crate) fn update(&mut self, id: Id, change: impl FnOnce(&mut Content)) {
        let Some(content) = self.contents.get_mut(&id) else { return };
        let bytes = |content: &Content| if content.held.is_some() { disk_bytes(content.spec.size) } else { 0 };
        let before = bytes(content);
        let was_freeable = content.is_freeable(self.mode, self.has_keeper);
        let was_whole = content.is_whole();
        change(content);
        if was_whole != content.is_whole() {
            self.flipped.insert(id);
        }
        let is_removed = before > 0 && content.held.is_none();
        if content.is_whole() || is_removed {
            self.damaged.remove(&id);
        } else if was_whole {
            self.damaged.insert(id);
        }
        self.used = self.used - before + bytes(content);
        content.must_verify &= content.is_whole();
        if content.is_whole() {
            (content.is_requested, content.obstacle) = (false, None);
        }
        if !was_freeable && content.is_freeable(self.mode, self.has_keeper) {
            self.freeable = u64::MAX;
        }
        if content.held.is_none() && content.leases == 0 && content.is_orphan() {
            self.contents.remove(&id);
        }
        self.changed.insert(id);
    }

    /// Changes a content, which may be new.
    pub(crate) fn upsert(&mut self, spec: Spec, now: Duration, change: impl FnOnce(&mut Content)) -> Id {
        let id = spec.id();
        let content = self.contents.entry(id).or_insert_with(|| Content {
            spec,
            held: None,
            origin: Origin::Fetched,
            base: None,
            must_verify: false,
            is_unconfirmed: false,
            eviction: None,
            confirmed_by: None,
            copy: FileCopy::NotNeeded,
            leftovers: 0,
            is_requested: false,
            waiters: 0,
            obstacle: None,
            leases: 0,
            retained: [0; 2],
            touched: now,
            descriptions: Default::default(),
            targeted: 0,
            required: 0,
            lasting: 0,
            partitions: Vec::new(),
        });
        content.touched = now;
        self.update(id, change);
        id
    }

    /// The file `name` is new, has changed, or is gone.
    pub(crate) fn describe(&mut self, name: &str, claims: impl IntoIterator<Item = Claim>, now: Duration) {
        let describe = |Claim { spec, priority, is_target, is_leftover, is_optional, is_transient }| {
            (spec, Described { id: spec.id(), priority, is_target, is_leftover, is_optional, is_transient })
        };
        let (specs, after): (Vec<_>, Vec<_>) = claims.into_iter().map(describe).unzip();
        if self.names.get(name).map_or(&[][..], |before| before) == after {
            return specs.into_iter().take(1).for_each(|spec| _ = self.upsert(spec, now, |_| ()));
        }
        let was_reported = self.copy_of(name) != FileCopy::NotNeeded;
        let (name, before) = (Arc::<str>::from(name), self.names.remove(name).unwrap_or_default());
        before.iter().for_each(|old| _ = self.names_by_content.remove(&(old.id, Arc::clone(&name))));
        // The new claims come first, so that a content that keeps its name is not forgotten in between.
        for (spec, described) in specs.into_iter().zip(&after) {
            self.upsert(spec, now, |content| content.count(&name, *described, 1));
            self.names_by_content.insert((described.id, Arc::clone(&name)));
        }
        if !after.is_empty() {
            self.names.insert(Arc::clone(&name), after.into());
        }
        for old in before {
            self.update(old.id, |content| {
                content.count(&name, old, -1);
                content.touched = now;
            });
        }
        if was_reported || self.copy_of(&name) != FileCopy::NotNeeded {
            self.unreported.insert(name);
        }
    }

    /// Replaces the claims of releases. `discards`: whether to remove what only earlier ones have kept.
    pub(crate) fn keep_for_releases(&mut self, claims: Vec<Claim>, discards: bool, now: Duration) {
        self.released.extend(self.names.get(RELEASES).into_iter().flatten().map(|old| old.id));
        self.describe(RELEASES, claims, now);
        self.awaits_releases = false;
        for id in if discards { std::mem::take(&mut self.released) } else { BTreeSet::new() } {
            self.discard(id);
        }
    }

    /// A content is retained once more (1), or once less (-1).
    pub(crate) fn retain(&mut self, spec: Spec, retention: Retention, change: i32, now: Duration) {
        self.upsert(spec, now, |content| {
            let count = &mut content.retained[retention as usize];
            *count = count.saturating_add_signed(change);
        });
    }

    pub(crate) fn is_whole(&self, spec: &Spec) -> bool {
        self.get(spec.id()).is_some_and(Content::is_whole)
    }

    /// The content of a file.
    pub(crate) fn spec_of(&self, name: &str) -> Option<Spec> {
        Some(self.get(self.names.get(name)?.first()?.id)?.spec)
    }

    /// The files that have a content.
    pub(crate) fn names_of(&self, id: Id) -> impl Iterator<Item = &str> {
        let names = self.names_by_content.range((id, Arc::default())..).take_while(move |(other, _)| *other == id);
        names.map(|(_, name)| &**name)
    }

    /// The files in which a check has found damaged pieces that have not arrived again.
    pub(crate) fn damaged_names(&self) -> BTreeSet<&str> {
        let checked = self.damaged.iter().filter(|id| self.get(**id).is_some_and(|content| !content.is_stored()));
        checked.flat_map(|id| self.names_of(*id)).filter(|name| *name != RELEASES).collect()
    }

    pub(crate) fn set_may_lack_descriptions(&mut self, may_lack: bool, now: Duration) {
        if std::mem::replace(&mut self.may_lack_descriptions, may_lack) && !may_lack {
            // The descriptions that were repaired last may still be on their way here.
            for id in self.ids(Content::is_orphan) {
                self.update(id, |content| content.touched = now);
            }
        }
    }

    /// How many contents may have lost their descriptions to damage.
    pub(crate) fn undescribed(&self) -> usize {
        if !self.may_lack_descriptions {
            return 0;
        }
        self.contents.values().filter(|content| content.is_orphan() && content.is_stored()).count()
    }

    /// A file lacks a copy if one of its contents does.
    fn copy_of(&self, name: &str) -> FileCopy {
        let copies = self.names.get(name).into_iter().flatten().map(|described| self.copy(described.id));
        copies
            .max_by_key(|copy| (*copy == FileCopy::Missing, *copy != FileCopy::NotNeeded))
            .unwrap_or(FileCopy::NotNeeded)
    }

    fn copy(&self, id: Id) -> FileCopy {
        self.get(id).map_or(FileCopy::NotNeeded, |content| content.copy)
    }

    pub(crate) fn set_copy(&mut self, id: Id, copy: FileCopy) {
        if let Some(content) = self.contents.get_mut(&id).filter(|content| content.copy != copy) {
            content.copy = copy;
            let names = self.names_by_content.range((id, Arc::default())..).take_while(|(other, _)| *other == id);
            self.unreported.extend(names.map(|(_, name)| Arc::clone(name)));
        }
    }

    pub(crate) fn has_unreported(&self) -> bool {
        !self.unreported.is_empty()
    }

    /// The files whose copy has changed since the last call, by the keys of their descriptions.
    pub(crate) fn take_unreported(&mut self) -> Vec<(Key, FileCopy)> {
        let names = std::mem::take(&mut self.unreported);
        names.iter().filter_map(|name| Some((file_key(name)?, self.copy_of(name)))).collect()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.keys().map(|name| &**name).filter(|name| *name != RELEASES)
    }

    pub(crate) fn pause(&mut self, id: Id, now: Duration) {
        self.update(id, |content| content.obstacle = Some(Obstacle::Disk(now + DISK_PAUSE)));
    }

    pub(crate) fn remove(&mut self, id: Id) {
        self.removed.push(id);
        self.update(id, |content| {
            content.held = None;
            content.set_origin(Origin::Fetched);
        });
    }

    /// Removes old content without a description, and ends the obstacles that are over.
    pub(crate) fn sweep(&mut self, now: Duration) {
        let is_old = |found: &Content| found.is_orphan() && now >= found.touched + ORPHAN_TIME;
        let has_all_claims = !self.awaits_releases && !self.may_lack_descriptions;
        for id in self.ids(|content| is_old(content) && content.leases == 0 && has_all_claims) {
            self.remove(id);
        }
        // Documents may have taken the disk, or the limit is lower than at the last start.
        self.evict(0);
        self.evict_idle_puts(now);
        let room = self.room();
        let is_over = |content: &Content| match content.obstacle {
            Some(Obstacle::Space) => disk_bytes(content.spec.size) <= room,
            Some(Obstacle::Disk(until)) => now >= until,
            Some(Obstacle::Invalid) | None => false,
        };
        for id in self.ids(is_over) {
            self.update(id, |content| content.obstacle = None);
        }
    }

    pub(crate) fn totals(&self) -> Totals {
        let mut totals = Totals { bytes: self.used, ..Totals::default() };
        for content in self.contents.values().filter(|content| content.is_described()) {
            totals.here += u64::from(content.is_whole());
            totals.missing += u64::from(!content.is_whole() && content.is_wanted(self.mode));
            totals.without_space +=
                u64::from(content.obstacle == Some(Obstacle::Space) && !self.will_fit(&content.spec));
            totals.unconfirmed += u64::from(content.is_whole() && content.is_unconfirmed);
        }
        totals
    }

    pub(crate) fn unconfirmed(&self) -> impl Iterator<Item = &Content> {
        self.contents.values().filter(|content| content.is_unconfirmed)
    }

    pub(crate) fn ids(&self, is_in: impl Fn(&Content) -> bool) -> Vec<Id> {
        self.contents.iter().filter(|(_, content)| is_in(content)).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests;
