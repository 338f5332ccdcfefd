//! Searches the committed index for rows of some age. It needs no engine, so another thread can do it.

use crate::base::ids::{Collection, Key};
use crate::storage::ledger::{Table, behind};
use crate::storage::rows::{ReadError, StoredLedger};
use crate::sync::digest::{Indexed, Member as _};
use std::ops::ControlFlow;
use std::time::Duration;

/// Most records that one page reads.
const PAGE_RECORDS: usize = 1 << 13;

/// A row that is no collected tombstone.
#[derive(Debug)]
pub struct Age<'a> {
    key: &'a [u8],
    /// The wall time of its newest timestamp.
    pub written: Duration,
    /// Whether it is deleted or has expired.
    pub is_tombstone: bool,
}

impl Age<'_> {
    /// The name of its collection.
    pub fn collection(&self) -> &str {
        self.key.split(|byte| *byte == 0).next().and_then(|name| str::from_utf8(name).ok()).unwrap_or_default()
    }
}

/// The rest of a search.
#[derive(Debug)]
pub struct Search {
    first: Vec<u8>,
    end: Vec<u8>,
}

impl Search {
    /// A search of one collection, or of all.
    pub fn new(collection: Option<&Collection>) -> Self {
        let first = Table::Rows.name(&collection.map(Key::prefix).unwrap_or_default());
        // UTF-8 has no such byte.
        let end = [&first[..], &[u8::MAX]].concat();
        Self { first, end }
    }

    /// Up to `most` keys of rows that are due, and the search that continues behind them.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn next_page(
        self,
        store: &dyn StoredLedger,
        is_due: &dyn Fn(&Age<'_>) -> bool,
        most: usize,
    ) -> Result<(Vec<Key>, Option<Self>), ReadError> {
        let mut keys = Vec::new();
        let mut visited = 0;
        let mut next = None;
        store.records(&self.first, &self.end, &mut |name, value| {
            let key = &name[1..];
            if let Some(Indexed { written, is_tombstone, .. }) = Indexed::decode(value)
                && is_due(&Age { key, written, is_tombstone })
            {
                keys.extend(Key::decode(key));
            }
            visited += 1;
            if keys.len() < most && visited < PAGE_RECORDS {
                return ControlFlow::Continue(());
            }
            next = Some(behind(name));
            ControlFlow::Break(())
        })?;
        Ok((keys, next.map(|first| Self { first, end: self.end })))
    }
}
