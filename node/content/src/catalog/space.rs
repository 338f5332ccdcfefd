//! Which contents give way when space runs out.

use super::{Catalog, Content, Held, Mode, Obstacle, disk_bytes};
use crate::disk::Origin;
use crate::spec::{Id, Spec};
use std::time::Duration;

/// Keepers verify up to this many bytes more than an eviction needs, so that a put does not wait for each chunk.
const VERIFY_AHEAD: u64 = 64 << 20;

/// How long a put must have been unused before it gives way to the files of a later outage.
const IDLE_TIME: Duration = Duration::from_secs(3600);

/// The result of [`Catalog::make_room`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Space {
    Free,
    /// It can be freed once a keeper has verified its copies.
    Pending,
    Lacking,
}

/// How far the eviction of a put has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eviction {
    /// A keeper is expected to verify its copy soon.
    Verifying,
    /// No keeper answers, so nobody should wait for this space.
    Unanswered,
}

impl Content {
    /// Whether only an old receipt says that this is not the last copy.
    fn needs_verified_copy(&self) -> bool {
        self.origin == Origin::Confirmed && self.is_described() && self.is_stored()
    }

    /// Whether it stays because no keeper can verify a copy now.
    fn lacks_keeper(&self, has_keeper: bool) -> bool {
        self.needs_verified_copy() && (!has_keeper || self.eviction == Some(Eviction::Unanswered))
    }

    /// Whether its space can be had now, or soon.
    pub(super) fn is_freeable(&self, mode: Mode, has_keeper: bool) -> bool {
        self.may_give_way(mode) && !self.lacks_keeper(has_keeper)
    }
}

impl Catalog {
    pub(crate) fn set_has_keeper(&mut self, has_keeper: bool) {
        if has_keeper && !self.has_keeper {
            self.freeable = u64::MAX;
        }
        self.has_keeper = has_keeper;
    }

    /// Bytes that are free, or can be freed.
    pub(crate) fn room(&mut self) -> u64 {
        self.freeable = 0;
        self.kept = 0;
        for content in self.contents.values().filter(|content| content.held.is_some()) {
            if content.is_freeable(self.mode, self.has_keeper) {
                self.freeable += disk_bytes(content.spec.size);
            } else if content.is_kept(self.mode) || content.lacks_keeper(self.has_keeper) {
                self.kept += disk_bytes(content.spec.size);
            }
        }
        self.capacity.saturating_add(self.freeable).saturating_sub(self.used)
    }

    /// Whether a content that waits for space gets it without a delete.
    pub(crate) const fn will_fit(&self, spec: &Spec) -> bool {
        self.kept + disk_bytes(spec.size) <= self.capacity
    }

    /// Frees space until `bytes` more fit: first content without a description, then the least recently used copies.
    /// Frees nothing if that is not enough.
    pub(crate) fn make_room(&mut self, bytes: u64) -> Space {
        if self.lacking(bytes) == 0 {
            return Space::Free;
        }
        if self.awaits_releases || self.lacking(bytes) > self.freeable || self.room() < bytes {
            return Space::Lacking;
        }
        self.evict(bytes);
        if self.lacking(bytes) == 0 { Space::Free } else { Space::Pending }
    }

    const fn lacking(&self, bytes: u64) -> u64 {
        (self.used + bytes).saturating_sub(self.capacity)
    }

    /// The contents whose space can be had, in the order in which they give way.
    fn eviction_order(&self) -> Vec<Id> {
        let contents = self.contents.iter().filter(|(_, content)| content.is_freeable(self.mode, self.has_keeper));
        let mut order: Vec<_> = contents.map(|(id, found)| (!found.is_orphan(), found.touched, *id)).collect();
        order.sort_unstable();
        order.into_iter().map(|(.., id)| id).collect()
    }

    /// Frees space until `bytes` more fit, or nothing is left that may give way. A content that was put here goes later,
    /// when a keeper has verified its copy.
    pub(crate) fn evict(&mut self, bytes: u64) {
        let needed = self.lacking(bytes);
        if needed == 0 || self.awaits_releases {
            return;
        }
        let mut chosen = 0;
        for id in self.eviction_order() {
            if chosen >= needed + VERIFY_AHEAD.min(self.capacity / 16) {
                break;
            }
            let Some(content) = self.get(id) else { continue };
            let size = disk_bytes(content.spec.size);
            if content.needs_verified_copy() {
                self.update(id, |content| content.eviction = Some(Eviction::Verifying));
            } else if chosen < needed {
                self.remove(id);
            }
            chosen += size;
        }
    }

    /// Keeps confirmed puts within half of the capacity. They cannot give way during an outage, so a node that began one
    /// full of them would refuse every new file.
    pub(super) fn evict_idle_puts(&mut self, now: Duration) {
        if self.used <= self.capacity / 2 || self.awaits_releases {
            return;
        }
        let mut newer_bytes = 0;
        for id in self.eviction_order().into_iter().rev() {
            let Some(content) = self.get(id).filter(|content| content.needs_verified_copy()) else { continue };
            newer_bytes += disk_bytes(content.spec.size);
            if newer_bytes > self.capacity / 2 && now >= content.touched + IDLE_TIME {
                self.update(id, |content| content.eviction = Some(Eviction::Verifying));
            }
        }
    }

    /// Removes a content now, if it is only a cached copy.
    pub(crate) fn discard(&mut self, id: Id) {
        if self.get(id).is_some_and(|content| content.may_give_way(self.mode) && !content.needs_verified_copy()) {
            self.remove(id);
        }
    }

    /// Bytes on disk or reserved, and those of them that do not give way.
    pub(crate) fn usage(&mut self) -> (u64, u64) {
        self.room();
        (self.used, self.used.saturating_sub(self.freeable))
    }

    /// Reserves the space for a content that is about to arrive.
    pub(crate) fn admit(&mut self, id: Id) -> bool {
        let Some(spec) = self.get(id).filter(|content| content.held.is_none()).map(|content| content.spec) else {
            return true;
        };
        let fits = self.make_room(disk_bytes(spec.size)) == Space::Free;
        self.update(id, |content| {
            content.held = fits.then(|| Held::Partial((0..spec.pieces()).collect()));
            content.obstacle = (!fits).then_some(Obstacle::Space);
        });
        fits
    }
}
