//! The rows that were written last, from which two nodes estimate when they parted.
//!
//! After an outage or a restart, a comparison costs three times as much as the changes that it finds. So each node first
//! sends a [sample](Newest::sample) of its rows: all of the newest, and ever fewer of the older ones. The other answers
//! with the newest of them that it has too. The later of the two answers is the time of parting, and both send what they
//! have written since. The estimate only saves bytes: the comparison follows in any case.

use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Rows that are remembered at least; twice as many at most.
pub(crate) const REMEMBERED: usize = 1 << 14;

/// A sample skips at most one in this many of the rows before each of its own. That bounds what is sent in vain.
pub(crate) const STEP: usize = 8;

/// A row of a sample: the hash of its key, and its timestamp.
pub type Sampled = (u32, Timestamp);

/// Counts the changes of a process.
pub(crate) type Position = u64;

#[derive(Debug)]
struct Entry {
    key: Key,
    written: Timestamp,
    position: Position,
}

/// The newest rows of a node.
#[derive(Debug, Default)]
pub(crate) struct Newest {
    entries: Vec<Entry>,
    position: Position,
    /// Whether each key has one entry, and the newest come first.
    is_tidy: bool,
}

impl Newest {
    /// Begins with the stored rows.
    pub(crate) fn of<'a>(rows: impl Iterator<Item = (&'a Key, Timestamp)>) -> Self {
        let mut rows: Vec<_> = rows.filter(|(_, written)| !written.is_expiry()).collect();
        if rows.len() > REMEMBERED {
            rows.select_nth_unstable_by_key(REMEMBERED, |(_, written)| Reverse(*written));
            rows.truncate(REMEMBERED);
        }
        let entries = rows.into_iter().map(|(key, written)| Entry { key: key.clone(), written, position: 0 });
        Self { entries: entries.collect(), ..Self::default() }
    }

    /// The row of `key` has changed. An expiry does not count, because nodes write it also while they are apart.
    pub(crate) fn record(&mut self, key: &Key, written: Timestamp) {
        if self.entries.len() >= 2 * REMEMBERED {
            self.tidy();
        }
        if !written.is_expiry() {
            self.position += 1;
            self.is_tidy = false;
            self.entries.push(Entry { key: key.clone(), written, position: self.position });
        }
    }

    pub(crate) const fn position(&self) -> Position {
        self.position
    }

    /// A sample of the rows that are `shared` and have not changed after `position`.
    pub(crate) fn sample(&mut self, position: Position, shared: impl Fn(&Key) -> bool) -> Vec<Sampled> {
        let mut rows = self.rows(position, shared).enumerate();
        let mut skipped = 0;
        let next = || {
            let (rank, entry) = rows.nth(skipped)?;
            skipped = rank / STEP;
            Some((entry.key.short_hash(), entry.written))
        };
        std::iter::from_fn(next).collect()
    }

    /// The newest row of a peer's `sample` that this node had too when they parted.
    ///
    /// A row that is later here is in doubt, since both may have written it while apart. So the answer is the row that
    /// best divides the sample into older ones that are here and newer ones that are not.
    pub(crate) fn common(&mut self, sample: &[Sampled], shared: impl Fn(&Key) -> bool) -> Option<Sampled> {
        let mut here: BTreeMap<u32, Option<Timestamp>> = sample.iter().map(|(hash, _)| (*hash, None)).collect();
        for entry in self.rows(Position::MAX, shared) {
            here.entry(entry.key.short_hash()).and_modify(|written| *written = Some(entry.written));
        }
        let mut common = None;
        let mut lead = 0;
        for &(hash, theirs) in sample.iter().rev() {
            match here.get(&hash).copied().flatten().filter(|ours| *ours >= theirs) {
                Some(ours) if ours == theirs || lead == 0 => (common, lead) = (Some((hash, theirs)), 0),
                Some(_) => lead -= 1,
                // Before the first that is here, rows are older than those that this node remembers.
                None => lead += usize::from(common.is_some()),
            }
        }
        common
    }

    /// The rows that are `shared`, were written after `time`, and have not changed after `position`.
    pub(crate) fn after(&mut self, time: Timestamp, position: Position, shared: impl Fn(&Key) -> bool) -> Vec<Key> {
        self.rows(position, shared).take_while(|entry| entry.written > time).map(|entry| entry.key.clone()).collect()
    }

    /// The newest come first.
    fn rows(&mut self, position: Position, shared: impl Fn(&Key) -> bool) -> impl Iterator<Item = &Entry> {
        self.tidy();
        self.entries.iter().filter(move |entry| entry.position <= position && shared(&entry.key))
    }

    fn tidy(&mut self) {
        if std::mem::replace(&mut self.is_tidy, true) {
            return;
        }
        // The hash spares most comparisons of texts.
        self.entries.sort_unstable_by(|a, b| {
            (a.key.short_hash(), &a.key, b.position).cmp(&(b.key.short_hash(), &b.key, a.position))
        });
        self.entries.dedup_by(|older, last| (older.key.short_hash(), &older.key) == (last.key.short_hash(), &last.key));
        self.entries.sort_unstable_by_key(|entry| Reverse(entry.written));
        self.entries.truncate(REMEMBERED);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Collection;
    use std::time::Duration;

    /// Writes these documents, one in each second from `start` on.
    fn write(newest: &mut Newest, ids: std::ops::Range<u64>, start: u64) {
        let collection = Collection::parse("c").unwrap();
        for (id, second) in ids.zip(start..) {
            newest.record(&Key::new(&collection, &id.to_string()).unwrap(), Timestamp::at(Duration::from_secs(second)));
        }
    }

    /// How many rows each of two nodes sends, that have connected at these positions.
    fn sent(mut nodes: [&mut Newest; 2], connected: [Position; 2]) -> [usize; 2] {
        let samples = [0, 1].map(|node| nodes[node].sample(connected[node], |_| true));
        assert!(samples.iter().all(|sample| sample.len() < 80));
        let times = [0, 1].map(|node| Some(nodes[node].common(&samples[1 - node], |_| true)?.1));
        let parted = times[0].max(times[1]).unwrap();
        [0, 1].map(|node| nodes[node].after(parted, connected[node], |_| true).len())
    }

    #[test]
    fn estimate_has_all_writes_since_the_parting_and_few_others() {
        let [mut a, mut b] = <[Newest; 2]>::default();
        [&mut a, &mut b].into_iter().for_each(|newest| write(newest, 0..50_000, 0));
        assert_eq!(sent([&mut a, &mut b], [Position::MAX; 2]), [0, 0]);
        write(&mut a, 49_000..50_000, 60_000);
        assert_eq!(sent([&mut a, &mut b], [Position::MAX; 2]), [1000, 0]);
        write(&mut a, 80_000..81_000, 61_000);
        write(&mut b, 70_000..72_000, 60_000);
        let [from_a, from_b] = sent([&mut a, &mut b], [Position::MAX; 2]);
        assert!(from_a == 2000 && (2000..=2000 + 2000 / STEP).contains(&from_b), "{from_a}, {from_b}");
        assert!(a.entries.len() <= 2 * REMEMBERED);
    }

    #[test]
    fn document_that_both_wrote_while_apart_does_not_hide_the_others() {
        let [mut a, mut b] = <[Newest; 2]>::default();
        [&mut a, &mut b].into_iter().for_each(|newest| write(newest, 0..5000, 0));
        write(&mut a, 0..300, 6000);
        write(&mut b, 300..600, 6000);
        write(&mut a, 999..1000, 7000);
        write(&mut b, 999..1000, 7001);
        let sent = sent([&mut a, &mut b], [Position::MAX; 2]);
        assert!(sent.iter().all(|rows| (301..=301 + 300 / STEP).contains(rows)), "{sent:?}");
    }

    #[test]
    fn writes_that_arrive_on_the_new_connection_do_not_hide_earlier_ones() {
        let [mut a, mut b] = <[Newest; 2]>::default();
        [&mut a, &mut b].into_iter().for_each(|newest| write(newest, 0..100, 0));
        write(&mut a, 100..200, 100);
        let connected = [a.position(), b.position()];
        [&mut a, &mut b].into_iter().for_each(|newest| write(newest, 200..201, 200));
        assert_eq!(sent([&mut a, &mut b], connected), [100, 0]);
    }
}
