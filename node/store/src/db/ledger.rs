//! The records of the engine's ledger, in the keyspace `meta`.
//!
//! Earlier releases ignore them, so they can still open the store, and write rows without a record. A seal in each batch
//! shows that: it names the store, the process that wrote last, and the last sequence number.

use super::incarnations::META_INCARNATIONS;
use super::{FjallStore, META_ID};
use crate::codec::LEDGER_PREFIX;
use crate::{Incarnation, Seq, Usage};
use fjall::{OwnedWriteBatch, Slice};
use peat_node_core::event::LedgerChanges;
use peat_node_core::rows::LedgerVisitor;

/// The id of the store, the incarnation, the number and the usage. Numbers are big endian.
const META_SEAL: &str = "sealed";

/// The key of a record in `meta`.
pub(crate) fn key(name: &[u8]) -> Vec<u8> {
    [LEDGER_PREFIX, name].concat()
}

/// The name of a record with this key.
pub(crate) fn name_of(key: &[u8]) -> &[u8] {
    key.strip_prefix(LEDGER_PREFIX).unwrap_or(key)
}

/// The usage of a store whose last batch had records, and otherwise none. `meta` reads a value of that keyspace.
pub(crate) fn sealed_usage(meta: impl Fn(&str) -> Option<Slice>, last: Seq) -> Option<Usage> {
    let seal = meta(META_SEAL)?;
    // The id changes when rows are quarantined.
    let (incarnation, rest) = seal.strip_prefix(&*meta(META_ID)?)?.split_first_chunk::<8>()?;
    let (sealed_last, usage) = rest.split_first_chunk()?;
    // The first release recorded no incarnation, but its writes have numbers.
    let is_sealed = meta(META_INCARNATIONS)?.ends_with(incarnation) && last <= Seq::from_be_bytes(*sealed_last);
    if is_sealed { Usage::decode(usage) } else { None }
}

impl FjallStore {
    /// `usage`: that of the store with the batch.
    pub(super) fn write_ledger(
        &self,
        batch: &mut OwnedWriteBatch,
        changes: &LedgerChanges,
        own: Incarnation,
        last: Seq,
        usage: Usage,
    ) {
        if changes.is_empty() {
            return;
        }
        for (name, value) in changes.iter() {
            match value {
                Some(value) => batch.insert(&self.meta, key(name), value),
                None => batch.remove(&self.meta, key(name)),
            }
        }
        batch.insert(
            &self.meta,
            META_SEAL,
            [&self.id[..], &own.to_be_bytes(), &last.to_be_bytes(), &usage.encode()].concat(),
        );
    }

    pub(crate) fn ledger_record(&self, name: &[u8]) -> fjall::Result<Option<Vec<u8>>> {
        Ok(self.meta.get(key(name))?.map(|value| value.to_vec()))
    }

    pub(crate) fn ledger_records(&self, first: &[u8], end: &[u8], visit: &mut LedgerVisitor<'_>) -> fjall::Result<()> {
        for guard in self.meta.range(key(first)..key(end)) {
            let (name, value) = guard.into_inner()?;
            if visit(name_of(&name), &value).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// See [`sealed_usage`].
    pub(crate) fn sealed_usage(&self, last: Seq) -> Option<Usage> {
        sealed_usage(|name| self.meta.get(name).ok()?, last)
    }
}

#[cfg(test)]
mod tests {
    use crate::{DiskStore, Store as _};
    use peat_node_core::event::{LedgerChanges, Write};
    use peat_node_core::ids::Key;
    use std::collections::BTreeMap;
    use std::ops::ControlFlow;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn changes(names: &[&str], value: Option<&[u8]>) -> LedgerChanges {
        let mut changes = LedgerChanges::default();
        for name in names {
            changes.set(name.as_bytes(), value);
        }
        changes
    }

    #[test]
    fn ledger_is_current_and_spares_the_scan_until_a_process_writes_without_it() {
        for visible in [false, true] {
            let data = tempfile::tempdir().unwrap();
            let visited = AtomicUsize::new(0);
            let open = || {
                let store = DiskStore::open(data.path()).unwrap();
                store.load(&|_, _| visited.fetch_add(1, Ordering::Relaxed) < 9).unwrap();
                store
            };
            let rows = [(
                Key::decode(b"logs\0a").unwrap(),
                Write { row: vec![1; 5], history: None, visible, is_local: false, place: 0 },
            )]
            .into();
            open().commit_with_ledger(&rows, &changes(&["ra", "rb", "s"], Some(&[7]))).unwrap();
            open().commit_with_ledger(&BTreeMap::new(), &changes(&["ra"], None)).unwrap();
            let mut found = Vec::new();
            let mut keep = |name: &[u8], value: &[u8]| {
                found.push([name, value].concat());
                ControlFlow::Continue(())
            };
            open().ledger_records(b"r", b"s", &mut keep).unwrap();
            assert_eq!(found, [b"rb\x07"]);
            assert!(open().is_ledger_current());
            assert_eq!((open().usage().bytes, visited.load(Ordering::Relaxed)), (5, 0));

            open().commit(&rows).unwrap();
            assert!(!open().is_ledger_current(), "{visible}");
            assert_eq!(visited.load(Ordering::Relaxed), 1);
        }
    }
}
