//! The rows that lack a receipt: their records in the ledger, their numbers, and their ages.
//!
//! A count mostly has few rows. Its keys are then also *listed* in memory, so that a write or a receipt reads no record
//! in vain, and no search passes the millions of records that were removed.

mod record;

pub(super) use record::{Count, Waiting};

use crate::base::ids::{ADDRESS_COLLECTION, Key};
use crate::docs::leb128::{put, take};
use crate::storage::ledger::{Ledger, Table};
use crate::sync::scope::Scope;
use crate::sync::unsent::Mark;
use record::{COLUMNS, Change, Epochs, Tally, WITHOUT_VOLUME};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::Duration;

/// The keys of a count in memory.
#[derive(Debug)]
enum List {
    Complete(BTreeSet<Key>),
    /// A sweep is adding the others.
    Partial(BTreeSet<Key>),
    TooMany,
}

/// Some keys in their order.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) keys: Vec<Key>,
    /// The key behind which the next page begins. None at the end.
    pub(super) last: Option<Key>,
}

#[derive(Debug)]
pub(super) struct WaitingRows {
    ledger: Ledger,
    epochs: Epochs,
    totals: Tally,
    /// No row has waited since an earlier second, by the columns of a tally.
    oldest: Cell<Tally>,
    lists: [List; 3],
    pub(super) most_listed: usize,
    /// How many rows the hub was found to lack in this round of losses, although it had confirmed them.
    lost: usize,
    loss_round: u64,
    /// Whether a row has begun to count in a way that a crash must not undo.
    pub(super) has_grown: bool,
}

impl WaitingRows {
    pub(super) fn new(ledger: Ledger, most_listed: usize) -> Self {
        Self {
            ledger,
            epochs: Epochs { first: 0, present: 0 },
            totals: Tally::default(),
            oldest: Cell::default(),
            lists: Count::ALL.map(|_| List::Complete(BTreeSet::new())),
            most_listed,
            lost: 0,
            loss_round: 0,
            has_grown: false,
        }
    }

    /// Makes an empty table the one that the ledger has, in a new epoch.
    pub(super) fn load(&mut self) {
        let decode = |mut value: &[u8]| Some((take(&mut value)?, Tally::read(&mut value)?, Tally::read(&mut value)?));
        let Some((epoch, totals, oldest)) = self.ledger.get(Table::WaitingTotals, &[], decode) else { return };
        self.epochs = Epochs { first: epoch + 1, present: epoch };
        self.totals = totals;
        self.oldest.set(oldest);
        self.void_pods();
        for count in Count::ALL {
            if self.len(count) > 0 {
                self.lists[count as usize] = List::TooMany;
            }
        }
    }

    /// Ends a batch with a record of the epoch, the totals and the oldest seconds.
    pub(super) fn save(&mut self) {
        let mut value = Vec::new();
        put(&mut value, self.epochs.present);
        self.totals.write(&mut value);
        self.oldest.get().write(&mut value);
        self.ledger.set(Table::WaitingTotals, &[], Some(&value));
        self.has_grown = false;
    }

    pub(super) const fn len(&self, count: Count) -> usize {
        self.totals.0[count as usize] as usize
    }

    /// All keys of a count, if they are in memory.
    pub(super) const fn listed(&self, count: Count) -> Option<&BTreeSet<Key>> {
        match &self.lists[count as usize] {
            List::Complete(keys) => Some(keys),
            List::Partial(_) | List::TooMany => None,
        }
    }

    pub(super) fn has(&self, count: Count, key: &Key) -> bool {
        self.listed(count).map_or_else(|| self.get(key).has(count), |keys| keys.contains(key))
    }

    pub(super) fn get(&self, key: &Key) -> Waiting {
        if Count::ALL.into_iter().all(|count| self.listed(count).is_some_and(|keys| !keys.contains(key))) {
            return Waiting::default();
        }
        self.ledger.get(Table::Waiting, key.as_bytes(), |value| Waiting::decode(value, self.epochs)).unwrap_or_default()
    }

    /// `key` was changed at this wall time and mark. What a node writes about itself does not count.
    pub(super) fn add(&mut self, count: Count, key: &Key, written: Duration, mark: Mark) {
        if key.collection() != ADDRESS_COLLECTION {
            let second = u32::try_from(written.as_secs()).unwrap_or(u32::MAX);
            self.update(key, |waiting| waiting.add(count, Change { mark, second }));
        }
    }

    /// Changes the record of `key`, and all that follows from it.
    pub(super) fn update<T>(&mut self, key: &Key, change: impl FnOnce(&mut Waiting) -> T) -> T {
        let before = self.get(key);
        let mut after = before;
        let result = change(&mut after);
        if before == after {
            return result;
        }
        self.ledger.set(Table::Waiting, key.as_bytes(), after.encode(self.epochs.present).as_deref());
        self.count_ages(before.since(), -1);
        self.count_ages(after.since(), 1);
        self.lost = (self.lost + usize::from(self.is_lost(&after))).saturating_sub(usize::from(self.is_lost(&before)));
        for count in Count::ALL {
            if before.has(count) != after.has(count) {
                self.list(count, key, after.has(count));
            }
        }
        let begins = |column| begins_to_wait(&before, &after, column);
        self.has_grown |= begins(WITHOUT_VOLUME) || begins(Count::NotAtHub as usize);
        result
    }

    /// Adds a row that counts `since` these seconds to the tallies (1), or takes it out (-1).
    fn count_ages(&mut self, mut since: [Option<u32>; COLUMNS], change: i64) {
        while let Some(second) = since.into_iter().flatten().next() {
            let mut tally = self.tally(second);
            for (column, since) in since.iter_mut().enumerate() {
                if since.take_if(|since| *since == second).is_none() {
                    continue;
                }
                let oldest = &mut self.oldest.get_mut().0[column];
                *oldest = if self.totals.0[column] == 0 { second.into() } else { u64::from(second).min(*oldest) };
                tally.0[column] = tally.0[column].saturating_add_signed(change);
                self.totals.0[column] = self.totals.0[column].saturating_add_signed(change);
            }
            self.ledger.set(Table::WaitingSince, &second.to_be_bytes(), tally.encode(self.epochs.present).as_deref());
        }
    }

    fn tally(&self, second: u32) -> Tally {
        let decode = |value: &[u8]| Tally::decode(value, self.epochs.present);
        self.ledger.get(Table::WaitingSince, &second.to_be_bytes(), decode).unwrap_or_default()
    }

    /// Wall time of the oldest change in a count.
    pub(super) fn oldest(&self, count: Count) -> Option<Duration> {
        if self.len(count) == 0 {
            return None;
        }
        let column = count as usize;
        let mut oldest = self.oldest.get();
        let bound = oldest.0[column] as u32;
        if self.tally(bound).0[column] == 0 {
            let mut later = self.ledger.scan(Table::WaitingSince, &bound.to_be_bytes(), None);
            let found =
                later.find(|it| Tally::decode(&it.value, self.epochs.present).is_some_and(|it| it.0[column] > 0))?;
            oldest.0[column] = u32::from_be_bytes(found.name.try_into().ok()?).into();
            self.oldest.set(oldest);
        }
        Some(Duration::from_secs(oldest.0[column]))
    }

    /// Makes all rows unsent that only pods have confirmed.
    pub(super) fn void_pods(&mut self) {
        self.epochs.present += 1;
        self.totals.void_pods();
        self.oldest.get_mut().void_pods();
        let in_pods = std::mem::replace(&mut self.lists[Count::OnlyInPods as usize], List::Complete(BTreeSet::new()));
        match (&mut self.lists[Count::Unsent as usize], in_pods) {
            (List::Complete(unsent), List::Complete(in_pods)) if unsent.len() + in_pods.len() <= self.most_listed => {
                unsent.extend(in_pods);
            }
            (_, List::Complete(in_pods)) if in_pods.is_empty() => {}
            (unsent, _) => *unsent = List::TooMany,
        }
    }
}

/// Whether a row begins to wait in this column of `Waiting::since`.
fn begins_to_wait(before: &Waiting, after: &Waiting, column: usize) -> bool {
    before.since()[column].is_none() && after.since()[column].is_some()
}

/// Rows that the hub has lost. Siblings may still rely on its earlier receipts for them.
impl WaitingRows {
    pub(super) const fn has_losses(&self) -> bool {
        self.lost > 0
    }

    pub(super) fn is_lost(&self, waiting: &Waiting) -> bool {
        waiting.lost_in == Some(self.loss_round)
    }

    /// The hub may have lost `key`, whichever node has its receipt.
    pub(super) fn add_loss(&mut self, key: &Key, now: Duration, mark: Mark) {
        self.add(Count::NotAtHub, key, now, mark);
        let round = self.loss_round;
        self.update(key, |waiting| {
            if waiting.has(Count::NotAtHub) {
                waiting.lost_in = Some(round);
            }
        });
    }

    /// The rows stay counted, as any others.
    pub(super) const fn forget_losses(&mut self) {
        self.loss_round += 1;
        self.lost = 0;
    }
}

/// Lists and searches.
impl WaitingRows {
    fn list(&mut self, count: Count, key: &Key, is_counted: bool) {
        let len = self.len(count);
        let list = &mut self.lists[count as usize];
        match list {
            _ if len == 0 => *list = List::Complete(BTreeSet::new()),
            _ if len > self.most_listed => *list = List::TooMany,
            List::Complete(keys) | List::Partial(keys) if is_counted => _ = keys.insert(key.clone()),
            List::Complete(keys) | List::Partial(keys) => _ = keys.remove(key),
            List::TooMany => {}
        }
    }

    /// Whether a count has become so small that a sweep should list it again. That begins with this call.
    pub(super) fn begin_listing(&mut self, count: Count) -> bool {
        let begins = matches!(self.lists[count as usize], List::TooMany) && self.len(count) <= self.most_listed / 2;
        if begins {
            self.lists[count as usize] = List::Partial(BTreeSet::new());
        }
        begins
    }

    /// Adds what that sweep has found. Returns whether it must go on.
    pub(super) fn continue_listing(&mut self, count: Count, keys: Vec<Key>) -> bool {
        let len = self.len(count);
        let List::Partial(listed) = &mut self.lists[count as usize] else { return false };
        listed.extend(keys);
        if listed.len() < len {
            return true;
        }
        self.lists[count as usize] = List::Complete(std::mem::take(listed));
        false
    }

    /// The keys of `scope` behind `after` that are in one of the `counts`. Looks at no more than `most` keys.
    pub(super) fn page(&self, counts: &[Count], scope: Option<&Scope>, after: Option<&Key>, most: usize) -> Page {
        let mut page = Page::default();
        let mut visit =
            |number: usize, key, is_counted| add_to_page(&mut page, scope, key, number + 1 == most, is_counted);
        if let Some(lists) = counts.iter().map(|count| self.listed(*count)).collect::<Option<Vec<_>>>() {
            let keys: BTreeSet<&Key> =
                lists.into_iter().flat_map(|keys| around(keys, scope, after).take(most)).collect();
            for (number, key) in keys.into_iter().take(most).enumerate() {
                visit(number, key.clone(), true);
            }
        } else {
            let records = self.ledger.scan_keys(Table::Waiting, after, |key| scope?.skip_from(key));
            for (number, (key, value)) in records.take(most).enumerate() {
                let waiting = self.ledger.decoded(Waiting::decode(&value, self.epochs)).unwrap_or_default();
                visit(number, key, counts.iter().any(|count| waiting.has(*count)));
            }
        }
        page
    }

    /// The keys of all counts.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> + use<> {
        let most = Count::ALL.into_iter().map(|count| self.len(count)).sum();
        self.ledger.scan_keys(Table::Waiting, None, |_| None).take(most).map(|(key, _)| key)
    }
}

/// Adds a key that was looked at. The last key of a full page is recorded even if it does not count, so that the next
/// page begins behind it.
fn add_to_page(page: &mut Page, scope: Option<&Scope>, key: Key, is_last: bool, is_counted: bool) {
    if is_last {
        page.last = Some(key.clone());
    }
    if is_counted && scope.is_none_or(|scope| scope.has(&key)) {
        page.keys.push(key);
    }
}

/// The `keys` behind `after` that are in `scope`, and few others: a hub may have many that none of its tablets holds.
pub(super) fn around<'a>(
    keys: &'a BTreeSet<Key>,
    scope: Option<&'a Scope>,
    after: Option<&Key>,
) -> impl Iterator<Item = &'a Key> + use<'a> {
    let mut rest = keys.range::<Key, _>((after.map_or(Unbounded, Excluded), Unbounded));
    std::iter::from_fn(move || {
        let key = rest.next()?;
        if let Some(bound) = scope.and_then(|scope| scope.skip_from(key)) {
            rest = keys.range((Included(Key::bound(&bound)), Unbounded));
        }
        Some(key)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::tests::key;
    use crate::storage::rows::MemoryRows;
    use rand::{Rng as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    #[test]
    fn receipt_covers_no_later_change() {
        let mut rows = WaitingRows::new(Ledger::in_memory(), 8);
        let at = Duration::from_secs;
        rows.add(Count::Unsent, &key("a"), at(10), 2);
        rows.add(Count::Unsent, &key("a"), at(20), 4);
        for (as_of, oldest) in [(1, Some(at(10))), (3, Some(at(20))), (3, Some(at(20))), (4, None)] {
            rows.update(&key("a"), |waiting| waiting.confirm(Count::Unsent, as_of));
            assert_eq!(rows.oldest(Count::Unsent), oldest, "as of {as_of}");
        }
    }

    #[test]
    fn totals_ages_and_lists_equal_the_records_across_epochs_and_restarts() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut disk = MemoryRows::default();
        let mut rows = WaitingRows::new(Ledger::new(disk.ledger()), 12);
        let keys: Vec<Key> = (10..40).map(|number| key(&number.to_string())).collect();
        for mark in 1..4000 {
            let key = &keys[rng.random_range(0..keys.len())];
            let count = Count::ALL[rng.random_range(0..3)];
            match rng.random_range(0..100) {
                0 => {
                    rows.save();
                    disk.commit_ledger(&rows.ledger.take_batch());
                    rows = WaitingRows::new(Ledger::new(disk.ledger()), 12);
                    rows.load();
                }
                1 => rows.void_pods(),
                2..10 if rows.begin_listing(count) => {
                    assert!(!rows.continue_listing(count, rows.page(&[count], None, None, usize::MAX).keys));
                }
                10..30 => rows.update(key, |waiting| waiting.confirm_in_pod(mark - 1)),
                30..90 if mark % 600 < 300 && count != Count::OnlyInPods => {
                    rows.add(count, key, Duration::from_secs(rng.random_range(0..50)), mark);
                }
                _ => _ = rows.update(key, |waiting| waiting.confirm(count, mark - rng.random_range(0..mark.min(40)))),
            }
            for count in Count::ALL {
                let stored =
                    |key: &Key| rows.ledger.get(Table::Waiting, key.as_bytes(), |it| Waiting::decode(it, rows.epochs));
                let since = |key: &Key| stored(key)?.since()[count as usize];
                let expected: Vec<Key> = keys.iter().filter(|key| since(key).is_some()).cloned().collect();
                assert_eq!(rows.len(count), expected.len(), "{mark}");
                assert_eq!(rows.page(&[count], None, None, usize::MAX).keys, expected, "{mark}");
                let oldest = keys.iter().filter_map(since).min().map(|second| Duration::from_secs(second.into()));
                assert_eq!(rows.oldest(count), oldest, "{mark}");
            }
        }
    }
}
