//! What the engine does when its [memory](crate::memory) runs short.

use super::MeshEngine;
use crate::base::ids::Key;
use crate::base::memory::{MemoryPressure, is_resident};
use crate::event::{Edit, RequestError};

impl MeshEngine {
    /// Whether the batch has so many bytes that further inputs should wait for the next one.
    pub const fn is_batch_full(&self) -> bool {
        self.local.replica.is_batch_full()
    }

    /// Refuses a new resident file if those have used their share. Existing ones can still be changed and deleted.
    pub(super) fn check_memory(&self, key: &Key, edit: &Edit) -> Result<(), RequestError> {
        let memory = self.local.replica.memory();
        if memory.pressure < MemoryPressure::Full
            || matches!(edit, Edit::Delete)
            || !is_resident(key)
            || self.local.replica.index.version(key).is_some()
        {
            return Ok(());
        }
        Err(RequestError::MemoryFull { limit: memory.limit })
    }

    /// Ends a batch. Neighbours are notified if they must pause, or may resume.
    pub(super) fn count_memory(&mut self) {
        let was_exhausted = self.local.is_memory_exhausted();
        self.local.replica.count_memory();
        if self.local.is_memory_exhausted() != was_exhausted {
            self.report_disk();
        }
    }
}
