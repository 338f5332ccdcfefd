//! Frees the disk of the content for files that the node keeps elsewhere on it, such as in an inbox.

use super::Contents;
use crate::catalog::Space;
use crate::disk::Disk;
use crate::spec::Spec;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a file system may take to free the space of removed content, and the time between two measurements.
const FREE_TIME: Duration = Duration::from_secs(10);
pub(super) const FREE_POLL: Duration = Duration::from_millis(20);

impl Contents {
    /// Bytes that new content may take within all limits, if copies give way.
    pub fn room(&self) -> u64 {
        self.step(|exchange, _| exchange.catalog.room())
    }

    /// Bytes that other files may take on the disk, if copies give way.
    ///
    /// # Errors
    /// If the disk cannot be measured.
    pub async fn room_on_disk(&self) -> io::Result<u64> {
        let spare = self.blocking(Disk::spare_bytes).await?;
        let (used, kept) = self.usage();
        Ok(u64::try_from(spare + i128::from(used - kept)).unwrap_or(0))
    }

    /// Evicts copies until another file of `bytes` fits on the disk, beside the reserve for documents. Returns false,
    /// and evicts nothing, if that is not possible. The caller must allocate the space at once.
    ///
    /// # Errors
    /// If the disk cannot be measured.
    pub async fn make_room_on_disk(&self, bytes: u64) -> io::Result<bool> {
        let spare = self.blocking(Disk::spare_bytes).await? - i128::from(bytes);
        let Ok(capacity) = u64::try_from(i128::from(self.used_bytes()) + spare) else { return Ok(false) };
        let fits = loop {
            let space = self.step(|exchange, _| {
                let catalog = &mut exchange.catalog;
                if spare < 0 && catalog.usage().1 > capacity {
                    return Space::Lacking;
                }
                // Until the next measurement, this also keeps new content out of the space.
                catalog.capacity = catalog.capacity.min(capacity);
                catalog.evict(0);
                if spare < 0 && catalog.used > capacity && catalog.may_evict() { Space::Pending } else { Space::Free }
            });
            if space != Space::Pending {
                break space == Space::Free;
            }
            sleep(FREE_POLL).await;
        };
        let end = Instant::now() + FREE_TIME;
        // The catalog rounds sizes up, so a little less may become free than it expects.
        let enough = i128::from(bytes) + spare / 8;
        while fits && spare < 0 && self.blocking(Disk::spare_bytes).await? < enough && Instant::now() < end {
            sleep(FREE_POLL).await;
        }
        Ok(fits)
    }

    /// Removes a content now, if it is only a cached copy.
    pub fn discard(&self, spec: &Spec) {
        self.step(|exchange, _| exchange.catalog.discard(spec.id()));
    }
}
