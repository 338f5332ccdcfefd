//! Reads from the ledger of a damaged store whether a lost row was the only copy of its last write.

use super::waiting::Waiting;
use crate::base::ids::Key;
use crate::docs::row::Version;
use crate::storage::ledger::Table;
use crate::sync::digest::{Indexed, Member as _};

/// The version of `key`, if no lasting disk of a peer has confirmed it. `record` reads a record of the ledger by its name.
///
/// # Errors
/// Those of `record`.
pub fn unsent_version<E>(
    key: &Key,
    record: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, E>,
) -> Result<Option<Version>, E> {
    let waiting = record(&Table::Waiting.name(key.as_bytes()))?;
    if !waiting.is_some_and(|waiting| Waiting::is_unsent_after_restart(&waiting)) {
        return Ok(None);
    }
    let indexed = record(&Table::Rows.name(key.as_bytes()))?;
    Ok(indexed.and_then(|indexed| Indexed::decode(&indexed)).map(|indexed| indexed.version))
}
