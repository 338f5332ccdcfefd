//! Reads from the ledger of a damaged store whether a lost row was the only copy of its last write.

use super::waiting::Waiting;
use crate::docs::row::Version;
use crate::ids::Key;
use crate::ledger::Table;
use crate::sync::digest::{Indexed, Member as _};

/// The version of `key`, if no lasting disk of a peer has confirmed it. `record` reads a record of the ledger by its name.
pub fn unsent_version(key: &Key, record: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Option<Version> {
    if !Waiting::is_unsent_after_restart(&record(&Table::Waiting.name(key.as_bytes()))?) {
        return None;
    }
    Some(Indexed::decode(&record(&Table::Rows.name(key.as_bytes()))?)?.version)
}
