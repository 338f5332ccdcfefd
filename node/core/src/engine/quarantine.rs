//! What the driver needs to know about the [quarantine](crate::quarantine).

use super::MeshEngine;
use crate::base::ids::Key;
use crate::storage::quarantine::Cause;

impl MeshEngine {
    /// The documents that are quarantined. Reads the ledger, if there are any.
    pub fn quarantined(&self) -> impl Iterator<Item = (Key, Cause)> {
        self.local.replica.quarantined()
    }

    /// Whether the ledger has [records](crate::quarantine::record_name) of documents that readers lack.
    pub const fn has_quarantine_records(&self) -> bool {
        self.local.replica.has_missing()
    }

    /// Grows with each batch that changes those records.
    pub const fn quarantine_changes(&self) -> u64 {
        self.local.replica.quarantine_changes()
    }
}
