//! Validates changes from peers before Automerge sees them.
//!
//! Automerge trusts its input. A change that contradicts itself despite a valid checksum makes it panic, sometimes only
//! when the document is sent on or loaded again; then every node that has it is lost. So only changes that a correct
//! node makes are accepted. [`super::validator`] checks what they refer to.

use super::{FullError, catch_panic};
use crate::docs::chunk::MAX_CHANGE_BYTES as MAX_BYTES;
use crate::docs::json::MAX_DEPTH;
use crate::docs::{chunk, columns};
use automerge::{Change, ExpandedChange, ScalarValue};

/// Most operations of a change, and most writes that they overwrite together.
/// This is enough to replace a list that fills a document of the usual largest size by another such list.
const MAX_OPERATIONS: u64 = 1 << 20;

/// Most heads, that is concurrent changes, of a document. A node's own changes follow each other, so a mesh makes at
/// most as many heads as it has nodes that wrote to the document concurrently.
pub const MAX_HEADS: usize = 4096;

/// Why a change is rejected: no correct node makes one like it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Its bytes differ from Automerge's encoding. Once stored, it would get another hash.
    #[error("its encoding differs from that of Automerge")]
    Encoding,
    /// Its numbers do not follow those of its dependencies.
    #[error("its numbers do not follow those of its dependencies")]
    Order,
    /// An operation that neither writes a whole leaf nor inserts or deletes a list element.
    #[error("it contains an operation that no node makes")]
    Operation,
    /// It has too many uncompressed bytes or operations, or their number cannot be determined.
    #[error("it has more than {MAX_BYTES} bytes or {MAX_OPERATIONS} operations, or is cut short")]
    Size,
    /// It writes deeper than documents are read.
    #[error("it writes more than {MAX_DEPTH} levels deep")]
    Depth,
    /// The document would have too many heads for frames and rows.
    #[error("the document would have more than {MAX_HEADS} heads")]
    Heads,
    /// It refers to a place or a write that does not exist.
    #[error("it refers to something that does not exist")]
    Unknown,
}

/// Decodes a change from a peer.
///
/// # Errors
/// [`FullError::Refused`] if it is too large, [`FullError::Decode`] if it is invalid.
pub(in crate::docs) fn decode(bytes: &[u8]) -> Result<Change, FullError> {
    let plain = chunk::inflate(bytes, MAX_BYTES).ok_or(Refusal::Size)?;
    check_size(&plain)?;
    catch_panic(|| decode_stored(&plain))
}

/// Decodes a change of a valid size and verifies its checksum. Automerge checks that only when it loads a document.
///
/// # Errors
/// [`FullError::Decode`].
pub(in crate::docs) fn decode_stored(bytes: &[u8]) -> Result<Change, FullError> {
    let change = Change::try_from(bytes).map_err(|error| FullError::Decode(error.to_string()))?;
    if chunk::checksum(bytes) == Some(&change.hash().0[..4]) {
        Ok(change)
    } else {
        Err(FullError::Decode("its checksum is wrong".to_owned()))
    }
}

/// Checks that other nodes accept the uncompressed `change` by its size.
///
/// # Errors
/// [`Refusal::Size`].
pub(in crate::docs) fn check_size(change: &[u8]) -> Result<(), Refusal> {
    let small = change.len() <= MAX_BYTES
        && columns::count_operations(change, MAX_OPERATIONS).is_some_and(|count| count <= MAX_OPERATIONS);
    if small { Ok(()) } else { Err(Refusal::Size) }
}

/// Decodes the operations of `change`.
///
/// # Errors
/// [`FullError::Refused`] if Automerge would encode it differently. It stores operations, not bytes, and encodes them
/// again for peers and for the store.
pub(in crate::docs) fn decode_operations(change: &Change) -> Result<ExpandedChange, FullError> {
    catch_panic(|| {
        let content = change.decode();
        let is_whole = !content.operations.is_empty() && content.extra_bytes.is_empty();
        let same = is_whole && Change::from(content.clone()).hash() == change.hash();
        if same { Ok(content) } else { Err(Refusal::Encoding.into()) }
    })
}

/// Whether documents of format 1 may contain `value`. `is_leaf`: it is written to the root map, which may contain markers of
/// removed leaves.
pub(in crate::docs) fn is_value(value: &ScalarValue, is_leaf: bool) -> bool {
    match value {
        ScalarValue::Str(_)
        | ScalarValue::Int(_)
        | ScalarValue::Uint(_)
        | ScalarValue::Boolean(_)
        | ScalarValue::Null => true,
        ScalarValue::F64(float) => float.is_finite(),
        ScalarValue::Bytes(bytes) => is_leaf && bytes.is_empty(),
        ScalarValue::Counter(_) | ScalarValue::Timestamp(_) | ScalarValue::Unknown { .. } => false,
    }
}

#[cfg(test)]
mod tests;
