//! Scans of a range of documents, for callers that keep few of those that they read.

use super::{Backend, HandleError, NodeHandle};
use crate::changes::ReadView;
use peat_node_core::docs::row::{RowView, Version};
use peat_node_core::ids::Key;
use peat_store::{Position, StoreError};
use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Most rows of one scan, and about how many bytes: it cannot be cancelled.
const SCAN_ROWS: u64 = 10_000;
const SCAN_BYTES: usize = 32 << 20;

/// A live document in the memory of the store.
#[derive(Debug)]
pub struct ScannedDocument<'a> {
    /// For [`Key::decode`], which takes as long as a simple query.
    pub key: &'a [u8],
    /// Its version.
    pub version: Version,
    /// Canonical JSON, or ciphertext if the document is encrypted with another key.
    pub json: &'a str,
}

/// How far a scan came.
#[derive(Debug)]
pub struct Scan {
    /// Where the next one continues; none at the end of the range.
    pub rest: Option<Position>,
    /// Rows read, with those of deleted documents.
    pub rows: u64,
    /// An error for each row that was skipped.
    pub corrupt: Vec<StoreError>,
}

impl NodeHandle {
    /// Passes the next documents from `position` to `visit`, until it breaks or [`SCAN_ROWS`] are read. The caller checks
    /// [`NodeHandle::shows`]. Blocks: call it on the blocking pool.
    pub fn scan(
        &self,
        position: &Position,
        mut visit: impl FnMut(ScannedDocument<'_>) -> ControlFlow<()>,
    ) -> Result<Scan, HandleError> {
        let backend = self.backend()?;
        let mut rows = 0;
        let mut bytes = 0;
        let mut corrupt = Vec::new();
        let view = Arc::clone(&backend.read_view.borrow());
        let shows_all = backend.hold.is_all() && view.visibility.is_all();
        let rest = backend.store.scan(position, &mut |key, _, row| {
            rows += 1;
            bytes += row.len();
            match RowView::parse(row) {
                Ok(_) if !shows_all && !Key::decode(key).is_ok_and(|key| is_shown(&key, backend, &view)) => {}
                Ok(view) => {
                    let json = match view.envelope() {
                        Some(_) => Key::decode(key).ok().and_then(|key| backend.document_cipher.text(&key, &view)),
                        None => view.text().map(Cow::Borrowed),
                    };
                    if let Some(json) = json {
                        visit(ScannedDocument { key, version: view.version, json: &json })?;
                    }
                }
                Err(source) => {
                    corrupt.extend(Key::decode(key).map(|key| StoreError::Corrupt { key, source: source.into() }))
                }
            }
            if rows < SCAN_ROWS && bytes < SCAN_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(Scan { rest, rows, corrupt })
    }
}

/// Whether readers see the stored row `key`. The store may also have rows that the node no longer holds, or hides.
fn is_shown(key: &Key, backend: &Backend, view: &ReadView) -> bool {
    backend.hold.has(key) && view.visibility.shows(key)
}
