//! Counts what the partitions of sites take, for their [budgets](peat_node_core::site_budget).
//!
//! The sums are only in memory. When a site first connects, its partition is read in slices between the turns of the
//! driver. Each commit then adds what it changes in the rows that were read, so that no row is counted twice.

use peat_node_core::event::Write;
use peat_node_core::ids::{Collection, Key};
use peat_node_core::site_budget::Stored;
use peat_store::{Position, Store, StoreError};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

/// A turn reads for so long. If no message comes, the next one begins after the pause.
const SLICE_TIME: Duration = Duration::from_millis(2);
const PAUSE: Duration = Duration::from_millis(5);
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(10);

/// Most rows of one scan.
const SCAN_ROWS: usize = 256;

/// The partitions that are counted.
#[derive(Debug, Default)]
pub(super) struct Partitions {
    all: BTreeMap<Box<str>, Partition>,
    /// Those that are not read to their end.
    unread: VecDeque<Box<str>>,
    not_before: Option<Instant>,
    /// Those whose sums the engine may lack.
    changed: BTreeSet<Box<str>>,
}

#[derive(Debug)]
struct Partition {
    stored: Stored,
    progress: Progress,
}

/// How far a partition is read, in the order of keys.
#[derive(Debug)]
enum Progress {
    /// Up to the end of this collection.
    After(Option<Collection>),
    /// Up to this key of a collection.
    Within(Collection, Vec<u8>),
    Done,
}

/// The rows of one partition that a batch replaces.
pub(super) struct Replacement {
    site: Box<str>,
    before: Stored,
    after: Stored,
}

impl Partitions {
    pub(super) fn add(&mut self, site: Box<str>) {
        self.all.insert(site.clone(), Partition { stored: Stored::default(), progress: Progress::After(None) });
        self.unread.push_back(site);
    }

    /// What `writes` will change. Call it before their commit.
    pub(super) fn prepare(&mut self, writes: &BTreeMap<Key, Write>, store: &dyn Store) -> Vec<Replacement> {
        let mut replacements = Vec::new();
        if self.all.is_empty() {
            return replacements;
        }
        for (key, write) in writes {
            let Some((site, partition)) = self.all.get_key_value(key.partition()) else { continue };
            // Also if the commit fails, because the engine has charged the site already.
            self.changed.insert(site.clone());
            if partition.progress.has_read(key) {
                let row = store.read(key).ok().flatten();
                let before = row.map(|row| Stored::of_row(key, &row.bytes)).unwrap_or_default();
                replacements.push(Replacement { site: site.clone(), before, after: Stored::of_row(key, &write.row) });
            }
        }
        replacements
    }

    /// The commit has succeeded.
    pub(super) fn apply(&mut self, replacements: Vec<Replacement>) {
        for Replacement { site, before, after } in replacements {
            if let Some(partition) = self.all.get_mut(&site) {
                partition.stored.replace(before, after);
            }
        }
    }

    /// When [`Self::read_slice`] has something to do.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.unread.front().map(|_| self.not_before.unwrap_or_else(Instant::now))
    }

    pub(super) fn read_slice(&mut self, store: &dyn Store) {
        let began = Instant::now();
        if self.deadline().is_none_or(|due| began + PAUSE < due) {
            return;
        }
        // In turns, so that a large partition does not keep the others waiting.
        while began.elapsed() < SLICE_TIME
            && let Some(site) = self.unread.pop_front()
            && let Some(partition) = self.all.get_mut(&site)
        {
            let result = partition.advance(&site, store);
            if !matches!(partition.progress, Progress::Done) {
                self.unread.push_back(site.clone());
            }
            self.changed.insert(site);
            if result.is_err() {
                // The other readers of the store report that.
                self.not_before = Some(Instant::now() + PAUSE_AFTER_ERROR);
                return;
            }
        }
        self.not_before = Some(Instant::now() + PAUSE);
    }

    /// The sums that have changed since the last call.
    pub(super) fn take_changed(&mut self) -> impl Iterator<Item = (&str, Stored)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.filter_map(|site| self.all.get_key_value(&site)).map(|(site, partition)| (&**site, partition.stored))
    }
}

impl Progress {
    fn has_read(&self, key: &Key) -> bool {
        match self {
            Self::After(None) => false,
            Self::After(Some(collection)) => key.collection() <= collection.as_str(),
            Self::Within(_, last) => key.as_bytes() <= &last[..],
            Self::Done => true,
        }
    }
}

impl Partition {
    /// Changes nothing if it fails.
    fn advance(&mut self, site: &str, store: &dyn Store) -> Result<(), StoreError> {
        let mut found = Stored::default();
        self.progress = match &self.progress {
            Progress::After(last) => match next_collection(last.as_ref(), store)? {
                None => Progress::Done,
                Some(collection) => {
                    // The id without a colon comes before all others of the partition.
                    let Ok(first) = Key::new(&collection, site) else { return Ok(()) };
                    match store.read(&first) {
                        Ok(Some(row)) => count_row(&mut found, site, &first, &row.bytes),
                        Ok(None) | Err(StoreError::Corrupt { .. }) => {}
                        Err(error) => return Err(error),
                    }
                    Progress::Within(collection, first.as_bytes().to_vec())
                }
            },
            Progress::Within(collection, last) => {
                let mut rows = 0;
                let position = Position::with_prefix(collection, &format!("{site}:")).after(last);
                let rest = store.scan(&position, &mut |key, _, row| {
                    Key::decode(key).iter().for_each(|key| count_row(&mut found, site, key, row));
                    rows += 1;
                    if rows < SCAN_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })?;
                match rest.as_ref().and_then(Position::last_key) {
                    Some(last) => Progress::Within(collection.clone(), last.to_vec()),
                    None => Progress::After(Some(collection.clone())),
                }
            }
            Progress::Done => Progress::Done,
        };
        self.stored.replace(Stored::default(), found);
        Ok(())
    }
}

/// Adds a row to `found` if it belongs to the partition of `site`.
fn count_row(found: &mut Stored, site: &str, key: &Key, row: &[u8]) {
    // Commands and files have their own rules for partitions.
    if key.partition() == site {
        found.replace(Stored::default(), Stored::of_row(key, row));
    }
}

/// The first collection after `last` that has a row.
fn next_collection(last: Option<&Collection>, store: &dyn Store) -> Result<Option<Collection>, StoreError> {
    let position = match last {
        // A key has the byte 0 behind its collection, and no name has the byte 1.
        Some(last) => Position::first().after(format!("{}\x01", last.as_str()).as_bytes()),
        None => Position::first(),
    };
    let mut next = None;
    store.scan(&position, &mut |key, _, _| {
        next = Key::decode(key).ok().and_then(|key| Collection::parse(key.collection()).ok());
        if next.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::docs::row::{self, HistoryLayout, Revision};
    use peat_node_core::ids::PeerId;
    use peat_node_core::timestamp::Timestamp;
    use peat_store::MemoryStore;
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    fn random_write(rng: &mut StdRng) -> (Key, Write) {
        let collection = ["a", "a.b", "commands", "logs", "z"][rng.random_range(0..5)];
        let id = match rng.random_range(0..20) {
            0 => "ship".to_owned(),
            1 => format!("ship-2:{}", rng.random_range(0..9)),
            _ => format!("ship:{}", rng.random_range(0..600)),
        };
        let text = format!(r#"{{"a":"{}"}}"#, "x".repeat(rng.random_range(0..50)));
        let revision = Revision::Latest { timestamp: Timestamp(1), writer: PeerId([1; 32]), ttl: None };
        let row = row::encode(&revision, HistoryLayout::default(), rng.random_bool(0.8).then_some(&text));
        let write = Write { row, history: None, visible: true, is_local: false, place: 0 };
        (Key::new(&Collection::parse(collection).unwrap(), &id).unwrap(), write)
    }

    #[test]
    fn sum_is_exact_although_rows_change_while_they_are_read() {
        for seed in 0..5 {
            let mut rng = StdRng::seed_from_u64(seed);
            let store = MemoryStore::default();
            let mut rows: BTreeMap<Key, Write> = (0..3000).map(|_| random_write(&mut rng)).collect();
            store.commit(&rows).unwrap();
            let mut partitions = Partitions::default();
            partitions.add("ship".into());
            for _ in 0..40 {
                let writes = (0..20).map(|_| random_write(&mut rng)).collect();
                let replacements = partitions.prepare(&writes, &store);
                store.commit(&writes).unwrap();
                partitions.apply(replacements);
                rows.extend(writes);
                partitions.all.get_mut("ship").unwrap().advance("ship", &store).unwrap();
            }
            let own = rows.iter().filter(|(key, _)| key.partition() == "ship");
            let expected: u64 = own.map(|(key, write)| Stored::of_row(key, &write.row).documents).sum();
            let sums = Vec::from_iter(partitions.take_changed().map(|(_, stored)| stored.documents));
            assert_eq!(sums, [expected], "seed {seed}");
        }
    }
}
