//! Exponential backoff with jitter, per object.

use peat_backoff::{Backoff, scale_between};
use std::{collections::BTreeMap, time::Duration};

/// Counts consecutive failures per key. Only keys that currently fail use memory.
#[derive(Debug, Clone)]
pub struct BackoffTable<K> {
    /// The backoff of a key that has not failed.
    fresh: Backoff,
    failures: BTreeMap<K, Backoff>,
}

impl<K: Ord> BackoffTable<K> {
    /// A table whose delays start at `initial` and double up to `max`.
    pub fn new(initial: Duration, max: Duration) -> Self {
        Self { fresh: Backoff::new(initial, max.max(initial)), failures: BTreeMap::new() }
    }

    /// Records a failure of `key` and returns the delay before the next attempt.
    ///
    /// `jitter`, uniform in `0.0..1.0`, shortens the delay by up to half, so that objects that failed together retry at
    /// different times.
    pub fn next_delay(&mut self, key: K, jitter: f64) -> Duration {
        let delay = self.failures.entry(key).or_insert(self.fresh).next_delay();
        scale_between(delay, 1.0, 0.5, jitter)
    }

    /// Forgets the failures of `key`, after a success or a deletion.
    pub fn reset(&mut self, key: &K) {
        self.failures.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> BackoffTable<&'static str> {
        BackoffTable::new(Duration::from_secs(1), Duration::from_secs(60))
    }

    #[test]
    fn delays_double_up_to_the_maximum() {
        let mut table = table();
        let delays: Vec<u64> = (0..8).map(|_| table.next_delay("a", 0.0).as_secs()).collect();
        assert_eq!(delays, [1, 2, 4, 8, 16, 32, 60, 60]);
        for _ in 0..100 {
            assert_eq!(table.next_delay("a", 0.0), Duration::from_secs(60));
        }
    }

    #[test]
    fn jitter_shortens_a_delay_by_at_most_half() {
        assert_eq!(table().next_delay("a", 1.0), Duration::from_millis(500));
        assert_eq!(table().next_delay("a", 0.5), Duration::from_millis(750));
    }

    #[test]
    fn keys_back_off_independently() {
        let mut table = table();
        table.next_delay("a", 0.0);
        table.next_delay("a", 0.0);
        assert_eq!(table.next_delay("b", 0.0), Duration::from_secs(1));
        table.reset(&"a");
        assert_eq!(table.next_delay("a", 0.0), Duration::from_secs(1));
        table.reset(&"a");
        table.reset(&"b");
        assert!(table.failures.is_empty());
    }
}
