//! Which contents a node knows, has and needs. No I/O but that of its [`Scratch`], which keeps it out of the memory.

mod content;
mod names;
mod space;
mod summary;

pub use content::Mode;
pub(crate) use content::{Content, Eviction, Held, Obstacle, Retention, disk_bytes};
pub use names::ContentRef;
pub(crate) use space::Space;

use crate::description::Priority;
use crate::disk::Origin;
use crate::spec::{Hash, Id, Spec};
use names::{Copies, Names};
use peat_node_scratch::{Cursor, Map, Scratch};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;
use summary::{Lists, Sums};

/// How long content outlasts its last description. A file that is renamed or put again need not travel again.
pub(crate) const ORPHAN_TIME: Duration = Duration::from_secs(3600);

/// How long a node waits after its disk failed, before it fetches that content again.
const DISK_PAUSE: Duration = Duration::from_secs(60);

/// Most contents that one sweep changes for each reason. The next sweep continues.
const MAX_SWEPT: usize = 4096;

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
    /// Contents on this disk of which no node that keeps all files has reported a copy.
    pub unconfirmed: u64,
}

#[derive(Debug)]
pub(crate) struct Catalog {
    /// Whether contents on disk, or their descriptions, have yet to come. Nothing gives way before that.
    pub(crate) is_loading: bool,
    /// The same for the references of releases.
    pub(crate) awaits_releases: bool,
    /// Whether damage may have cost descriptions. Content without one then stays until its space is needed.
    may_lack_descriptions: bool,
    /// Whether a neighbour keeps all files, and its receipts count.
    pub(crate) has_keeper: bool,
    /// Contents that were whole, and are being checked, lack pieces or cannot be read now.
    pub(crate) damaged: BTreeSet<Id>,
    pub(crate) mode: Mode,
    pub(crate) scratch: Scratch,
    contents: Map<Content>,
    names: Names,
    sums: Sums,
    lists: Lists,
    pub(crate) copies: Copies,
    /// Bytes that content may take, and that it takes with reservations.
    pub(crate) capacity: u64,
    pub(crate) used: u64,
    /// For the exchange: contents that have changed.
    pub(crate) changed: BTreeSet<Id>,
    /// For the library: contents that have become whole, or are so no longer.
    pub(crate) flipped: BTreeSet<Id>,
    /// For the shell: contents to remove from the disk.
    pub(crate) removed: Vec<Id>,
}

impl Catalog {
    /// One that stays in memory.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn new(mode: Mode, capacity: u64) -> Self {
        Self { capacity, ..Self::in_scratch(mode, Scratch::default()) }
    }

    pub(crate) fn in_scratch(mode: Mode, scratch: Scratch) -> Self {
        Self {
            is_loading: false,
            awaits_releases: false,
            may_lack_descriptions: false,
            has_keeper: false,
            damaged: BTreeSet::new(),
            mode,
            contents: Map::new(&scratch),
            names: Names::new(&scratch),
            sums: Sums::default(),
            lists: Lists::new(&scratch),
            scratch,
            copies: Copies::default(),
            capacity: 0,
            used: 0,
            changed: BTreeSet::new(),
            flipped: BTreeSet::new(),
            removed: Vec::new(),
        }
    }

    /// Whether it has all contents and files. Otherwise nothing follows from the absence of one.
    pub(crate) fn is_complete(&self) -> bool {
        !self.is_loading && self.scratch.failure().is_none()
    }

    pub(crate) fn get(&self, id: Id) -> Option<Cow<'_, Content>> {
        self.contents.get(&id.0)
    }

    /// Whether a content is known, and passes a test.
    pub(crate) fn is(&self, id: Id, test: impl FnOnce(&Content) -> bool) -> bool {
        self.get(id).is_some_and(|content| test(&content))
    }

    pub(crate) fn is_whole(&self, spec: &Spec) -> bool {
        self.is(spec.id(), Content::is_whole)
    }

    /// Changes a content, which may be new.
    pub(crate) fn upsert(&mut self, spec: Spec, now: Duration, change: impl FnOnce(&mut Content)) -> Id {
        let id = spec.id();
        if self.contents.get_mut(&id.0).is_none() {
            // It is in no sum and no list.
            self.contents.insert(&id.0, Content::new(spec, now));
        }
        self.update(id, |content| {
            content.touched = now;
            change(content);
        });
        id
    }

    /// Changes a content, if it is known.
    pub(crate) fn update(&mut self, id: Id, change: impl FnOnce(&mut Content)) {
        let Some(content) = self.contents.get_mut(&id.0) else { return };
        let before = used_bytes(content);
        let was_whole = content.is_whole();
        let entries = Lists::entries(id, content, self.mode);
        self.sums.count(content, self.mode, -1);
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
        self.used = self.used - before + used_bytes(content);
        content.must_verify &= content.is_whole();
        if content.is_whole() {
            content.is_requested = false;
            content.obstacle = None;
        }
        self.changed.insert(id);
        if content.held.is_none() && content.leases == 0 && content.is_orphan() {
            self.lists.replace(entries, [None, None]);
            self.contents.remove(&id.0);
        } else {
            self.lists.replace(entries, Lists::entries(id, content, self.mode));
            self.sums.count(content, self.mode, 1);
        }
    }

    /// A content is retained once more (1), or once less (-1).
    pub(crate) fn retain(&mut self, spec: Spec, retention: Retention, change: i32, now: Duration) {
        self.upsert(spec, now, |content| {
            let count = &mut content.retained[retention as usize];
            *count = count.saturating_add_signed(change);
        });
    }

    /// Marks a known content as the one with the values of an artifact.
    pub(crate) fn mark_values(&mut self, id: Id, artifact: Hash) {
        if self.is(id, |content| !content.values_of.contains(&artifact)) {
            self.update(id, |content| content.values_of.push(artifact));
        }
    }

    pub(crate) fn set_may_lack_descriptions(&mut self, may_lack: bool, now: Duration) {
        if std::mem::replace(&mut self.may_lack_descriptions, may_lack) && !may_lack {
            // The descriptions that were repaired last may still be on their way here.
            for id in Vec::from_iter(self.lists.ids(Lists::orphans_until(now))) {
                self.update(id, |content| content.touched = now);
            }
        }
    }

    /// How many contents may have lost their descriptions to damage.
    pub(crate) const fn undescribed(&self) -> usize {
        if self.may_lack_descriptions { self.sums.stored_orphans as usize } else { 0 }
    }

    /// How many contents with a description are whole, or may be.
    pub(crate) const fn stored(&self) -> usize {
        self.sums.stored as usize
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
        let knows_all_refs = self.may_evict() && !self.may_lack_descriptions;
        if knows_all_refs && let Some(limit) = now.checked_sub(ORPHAN_TIME) {
            for id in Vec::from_iter(self.lists.ids(Lists::orphans_until(limit)).take(MAX_SWEPT)) {
                self.remove(id);
            }
        }
        // Documents may have taken the disk, or the limit is lower than at the last start.
        self.evict(0);
        self.evict_idle_puts(now);
        let priorities = Priority::ALL.into_iter().rev().map(Some).chain([None]);
        let fitting = priorities.flat_map(|priority| self.lists.ids(Lists::without_space(priority, 0, self.room())));
        let paused = self.lists.ids(Lists::paused_until(now));
        for id in Vec::from_iter(fitting.take(MAX_SWEPT).chain(paused.take(MAX_SWEPT))) {
            self.update(id, |content| content.obstacle = None);
        }
    }

    pub(crate) fn totals(&self) -> Totals {
        let least = self.capacity.saturating_sub(self.kept()).saturating_add(1);
        let too_large = |priority| self.lists.count(&Lists::without_space(Some(priority), least, u64::MAX)) as u64;
        let Sums { here, missing, unconfirmed, .. } = self.sums;
        let without_space = Priority::ALL.into_iter().map(too_large).sum();
        Totals { bytes: self.used, here, missing, without_space, unconfirmed }
    }

    /// The next content of a cursor that began with [`Cursor::all`], in the order of their ids.
    pub(crate) fn next(&self, cursor: &mut Cursor) -> Option<(Id, Cow<'_, Content>)> {
        let (id, content) = self.contents.next(cursor)?;
        Some((Id(id.try_into().ok()?), content))
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (Id, Cow<'_, Content>)> {
        let mut cursor = Cursor::all();
        std::iter::from_fn(move || self.next(&mut cursor))
    }

    /// Forgets the receipts of the contents that are selected.
    pub(crate) fn void_receipts(&mut self, is_selected: impl Fn(&Content) -> bool) {
        // Most nodes have none, and so visit nothing.
        let with_receipt = self.all().filter(|(_, content)| content.confirmed_by.is_some());
        let selected = with_receipt.take(self.sums.receipts as usize).filter(|(_, content)| is_selected(content));
        for id in Vec::from_iter(selected.map(|(id, _)| id)) {
            self.update(id, |content| content.confirmed_by = None);
        }
    }
}

/// A partial content has reserved all its space.
fn used_bytes(content: &Content) -> u64 {
    if content.held.is_some() { disk_bytes(content.spec.size) } else { 0 }
}

#[cfg(test)]
mod tests;
