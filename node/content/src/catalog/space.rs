//! Which contents give way when space runs out.

use super::summary::{Listed, Lists};
use super::{Catalog, Eviction, Held, MAX_SWEPT, Obstacle, disk_bytes};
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

impl Catalog {
    /// Whether every reference is known that could keep a content.
    pub(crate) fn may_evict(&self) -> bool {
        self.is_complete() && !self.awaits_releases
    }

    const fn freeable(&self) -> u64 {
        self.sums.freeable[self.has_keeper as usize]
    }

    pub(super) const fn kept(&self) -> u64 {
        self.sums.kept[self.has_keeper as usize]
    }

    /// Bytes that are free, or can be freed.
    pub(crate) const fn room(&self) -> u64 {
        self.capacity.saturating_add(self.freeable()).saturating_sub(self.used)
    }

    /// Whether a content that waits for space gets it without a delete.
    pub(crate) const fn will_fit(&self, spec: &Spec) -> bool {
        self.kept() + disk_bytes(spec.size) <= self.capacity
    }

    /// Frees space until `bytes` more fit: first content without a description, then the least recently used copies.
    /// Frees nothing if that is not enough.
    pub(crate) fn make_room(&mut self, bytes: u64) -> Space {
        if self.lacking(bytes) == 0 {
            return Space::Free;
        }
        if !self.may_evict() || self.room() < bytes {
            return Space::Lacking;
        }
        self.evict(bytes);
        if self.lacking(bytes) == 0 { Space::Free } else { Space::Pending }
    }

    const fn lacking(&self, bytes: u64) -> u64 {
        (self.used + bytes).saturating_sub(self.capacity)
    }

    /// Frees space until `bytes` more fit, or nothing is left that may give way. A content that was put here goes later,
    /// when a keeper has verified its copy.
    pub(crate) fn evict(&mut self, bytes: u64) {
        let needed = self.lacking(bytes);
        if needed == 0 || self.freeable() == 0 || !self.may_evict() {
            return;
        }
        let enough = self.freeable().min(needed + VERIFY_AHEAD.min(self.capacity / 16));
        let mut chosen = 0;
        let mut order = Lists::eviction_order();
        while chosen < enough
            && let Some(Listed { id, needs_verified_copy }) = self.lists.next(&mut order)
        {
            if needs_verified_copy && !self.has_keeper {
                continue;
            }
            let size = self.disk_bytes_of(id);
            if needs_verified_copy {
                self.update(id, |content| content.eviction = Some(Eviction::Verifying));
            } else if chosen < needed {
                self.remove(id);
            }
            chosen += size;
        }
    }

    fn disk_bytes_of(&self, id: Id) -> u64 {
        self.get(id).map_or(0, |content| disk_bytes(content.spec.size))
    }

    /// Keeps confirmed puts within half of the capacity. They cannot give way during an outage, so a node that began one
    /// full of them would refuse every new file.
    pub(super) fn evict_idle_puts(&mut self, now: Duration) {
        if !self.may_evict() {
            return;
        }
        let Some(limit) = now.checked_sub(IDLE_TIME) else { return };
        // Only puts need a keeper to give way.
        let mut remaining = self.freeable() - self.sums.freeable[0];
        let mut chosen = 0;
        let mut idle = Lists::copies_until(limit);
        while remaining > self.capacity / 2
            && chosen < MAX_SWEPT
            && let Some(Listed { id, needs_verified_copy }) = self.lists.next(&mut idle)
        {
            if needs_verified_copy {
                self.update(id, |content| content.eviction = Some(Eviction::Verifying));
                remaining -= self.disk_bytes_of(id);
                chosen += 1;
            }
        }
    }

    /// Removes a content now, if it is only a cached copy.
    pub(crate) fn discard(&mut self, id: Id) {
        if self.is(id, |content| content.is_freeable(self.mode, false)) {
            self.remove(id);
        }
    }

    /// Bytes on disk or reserved, and those of them that do not give way.
    pub(crate) fn usage(&self) -> (u64, u64) {
        (self.used, self.used.saturating_sub(if self.is_complete() { self.freeable() } else { 0 }))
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
