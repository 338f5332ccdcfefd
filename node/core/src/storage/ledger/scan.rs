//! Reads the records of a table in order, a chunk at a time.

use super::{Ledger, Table};
use crate::base::ids::Key;
use std::collections::VecDeque;
use std::ops::ControlFlow;

/// Most scans want few records, so chunks begin small.
const FIRST_CHUNK: usize = 8;
const LARGEST_CHUNK: usize = 1024;

/// A record. Its name is without the byte of the table.
pub(crate) struct Record {
    pub(crate) name: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

/// The records of a range of names. Changes during the scan may or may not show.
pub(crate) struct Scan {
    ledger: Ledger,
    table: Table,
    chunk: VecDeque<Record>,
    chunk_size: usize,
    /// The whole name at which the next chunk begins. None at the end.
    next: Option<Vec<u8>>,
    end: Vec<u8>,
}

impl Ledger {
    /// The records of `table` from the name `first` on, and before `end`.
    pub(crate) fn scan(&self, table: Table, first: &[u8], end: Option<&[u8]>) -> Scan {
        Scan {
            ledger: self.clone(),
            table,
            chunk: VecDeque::new(),
            chunk_size: FIRST_CHUNK,
            next: Some(table.name(first)),
            end: end.map_or_else(|| vec![table as u8 + 1], |end| table.name(end)),
        }
    }

    /// The records of a table whose names are keys, behind `after`. For each key, `skip_from` may give the text at which
    /// the scan goes on.
    pub(crate) fn scan_keys<F: Fn(&Key) -> Option<String>>(
        &self,
        table: Table,
        after: Option<&Key>,
        skip_from: F,
    ) -> impl Iterator<Item = (Key, Vec<u8>)> + use<F> {
        let mut scan = self.scan(table, &after.map(|key| behind(key.as_bytes())).unwrap_or_default(), None);
        std::iter::from_fn(move || {
            let Record { name, value } = scan.next()?;
            let key = scan.ledger.key(&name)?;
            if let Some(bound) = skip_from(&key) {
                scan.skip_to(bound.as_bytes());
            }
            Some((key, value))
        })
    }
}

/// The lowest name that is greater than `name`.
pub(crate) fn behind(name: &[u8]) -> Vec<u8> {
    [name, &[0]].concat()
}

impl Scan {
    /// Leaves out the records before the name `first`.
    fn skip_to(&mut self, first: &[u8]) {
        while self.chunk.front().is_some_and(|record| *record.name < *first) {
            self.chunk.pop_front();
        }
        if self.chunk.is_empty()
            && let Some(next) = &mut self.next
        {
            *next = self.table.name(first).max(std::mem::take(next));
            self.chunk_size = FIRST_CHUNK;
        }
    }

    /// Reads the chunk that begins at the name `first`. It may be empty although more follow.
    fn read_chunk(&mut self, first: &[u8]) {
        let mut stored = Vec::new();
        let read = self.ledger.read(|store| {
            store.records(first, &self.end, &mut |name, value| {
                stored.push(Record { name: name[1..].to_vec(), value: value.to_vec() });
                if stored.len() < self.chunk_size { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })
        });
        if read.is_none() {
            return;
        }
        if let Some(last) = stored.get(self.chunk_size - 1) {
            self.next = Some(self.table.name(&behind(&last.name)));
        }
        let layers = self.ledger.0.layers.borrow();
        for layer in [&*layers.batch, &layers.pending] {
            let end = self.next.as_ref().unwrap_or(&self.end);
            let mut changes = layer.iter_from(first).take_while(|(name, _)| *name < &end[..]);
            let within: Vec<_> = changes.by_ref().take(self.chunk_size).collect();
            if let Some((later, _)) = changes.next() {
                stored.retain(|record| record.name[..] < later[1..]);
                self.next = Some(later.to_vec());
            }
            stored = apply(stored, &within);
        }
        self.chunk = stored.into();
        self.chunk_size = (self.chunk_size * 4).min(LARGEST_CHUNK);
    }
}

/// Both are sorted. The changes have whole names.
fn apply(records: Vec<Record>, changes: &[(&[u8], Option<&[u8]>)]) -> Vec<Record> {
    if changes.is_empty() {
        return records;
    }
    let mut merged = Vec::with_capacity(records.len() + changes.len());
    let mut records = records.into_iter().peekable();
    for (name, value) in changes {
        let name = &name[1..];
        merged.extend(std::iter::from_fn(|| records.next_if(|record| *record.name < *name)));
        records.next_if(|record| record.name == name);
        if let Some(value) = value {
            merged.push(Record { name: name.to_vec(), value: value.to_vec() });
        }
    }
    merged.extend(records);
    merged
}

impl Iterator for Scan {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        while self.chunk.is_empty() {
            let first = self.next.take().filter(|first| *first < self.end)?;
            self.read_chunk(&first);
        }
        self.chunk.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::rows::MemoryRows;
    use crate::sync::scope::{Names, Scope};
    use rand::{Rng as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;
    use std::collections::BTreeMap;

    #[test]
    fn reads_see_all_changes_whatever_became_of_their_batches() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut disk = MemoryRows::default();
        let ledger = Ledger::new(disk.ledger());
        ledger.set(Table::RowsByLeaf, b"", Some(b"of the next table"));
        let mut model = BTreeMap::new();
        for step in 0..3000_u32 {
            let name = rng.random_range(0..300_u16).to_be_bytes();
            let value = rng.random_bool(if step % 1000 < 500 { 0.8 } else { 0.1 }).then(|| step.to_be_bytes().to_vec());
            ledger.set(Table::Rows, &name, value.as_deref());
            model.insert(name.to_vec(), value);
            if rng.random_bool(0.02) {
                let batch = ledger.take_batch();
                if rng.random() {
                    ledger.revert_batch();
                } else {
                    disk.commit_ledger(&batch);
                }
            }
            let first = rng.random_range(0..300_u16).to_be_bytes().to_vec();
            let read = ledger.get(Table::Rows, &first, |value| Some(value.to_vec()));
            assert_eq!(read, model.get(&first).cloned().flatten());
            let scanned = ledger.scan(Table::Rows, &first, None).map(|record| (record.name, record.value));
            let expected = model.range(first..).filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
            assert!(step % 10 != 0 || scanned.eq(expected), "step {step}");
        }
    }

    #[test]
    fn scan_of_a_part_skips_the_rest() {
        let names = Names { collections: ["charts"].into(), partitions: ["a", "all"].into() };
        let scope = Scope::new(&names, |collection, partition| collection == "charts" || partition.starts_with('a'));
        let own = ["charts/b:1", "commands/0b1f", "logs/a", "logs/a:1", "logs/a:2", "logs/all:1", "wages/a:"];
        let others = (0..100).flat_map(|n| [format!("logs/a{n}:1"), format!("logs/ab:{n}"), format!("wages/b:{n}")]);
        let ledger = Ledger::in_memory();
        for text in others.chain(own.map(String::from)) {
            ledger.set(Table::Rows, text.replace('/', "\0").as_bytes(), Some(&[]));
        }
        let seen: Vec<Key> =
            ledger.scan_keys(Table::Rows, None, |key| scope.skip_from(key)).map(|(key, _)| key).collect();
        let found: Vec<String> = seen.iter().filter(|key| scope.has(key)).map(|key| format!("{key:?}")).collect();
        assert_eq!(found, own);
        assert!(seen.len() <= own.len() + 3, "{seen:?}");
    }
}
