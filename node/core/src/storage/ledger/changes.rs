//! Changed records of the ledger, sorted and packed.
//!
//! A node whose disk takes no writes keeps all changes in memory, which may be three for each of its rows. A map of two
//! vectors for each would take three times as much.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// A longer page is split.
const PAGE_BYTES: usize = 768;

/// In front of each record: the length of its name in two bytes, and that of its value in four.
const HEADER_BYTES: usize = 6;

/// Stands for the length of the value of a removed record.
const REMOVED: u32 = u32::MAX;

/// Values by name. None removes a record.
#[derive(Debug, Clone, Default)]
pub struct LedgerChanges {
    /// By the lowest name that each may have. The first page may have any.
    pages: BTreeMap<Vec<u8>, Vec<u8>>,
    len: usize,
}

/// A record in a page.
struct Packed<'a> {
    start: usize,
    end: usize,
    name: &'a [u8],
    value: Option<&'a [u8]>,
}

fn records(page: &[u8]) -> impl Iterator<Item = Packed<'_>> {
    let mut start = 0;
    std::iter::from_fn(move || {
        let (name_length, rest) = page[start..].split_first_chunk()?;
        let (value_length, rest) = rest.split_first_chunk()?;
        let (name, rest) = rest.split_at(u16::from_le_bytes(*name_length).into());
        let value = match u32::from_le_bytes(*value_length) {
            REMOVED => None,
            length => Some(&rest[..length as usize]),
        };
        let end = start + HEADER_BYTES + name.len() + value.map_or(0, <[u8]>::len);
        let record = Packed { start, end, name, value };
        start = end;
        Some(record)
    })
}

impl LedgerChanges {
    /// The number of records.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there is none.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All records, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.pages.values().flat_map(|page| records(page)).map(|record| (record.name, record.value))
    }

    /// The same from the name `first` on.
    pub(super) fn iter_from<'a>(&'a self, first: &'a [u8]) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
        let own = self.page_of(first).into_iter().flat_map(records).skip_while(move |record| record.name < first);
        let later = self.pages.range::<[u8], _>((Excluded(first), Unbounded)).flat_map(|(_, page)| records(page));
        own.chain(later).map(|record| (record.name, record.value))
    }

    /// None if the record has not changed.
    pub(super) fn get(&self, name: &[u8]) -> Option<Option<&[u8]>> {
        let record = records(self.page_of(name)?).find(|record| record.name >= name)?;
        (record.name == name).then_some(record.value)
    }

    fn page_of(&self, name: &[u8]) -> Option<&[u8]> {
        let (_, page) = self.pages.range::<[u8], _>((Unbounded, Included(name))).next_back()?;
        Some(page)
    }

    /// Sets or removes a record. Its name has less than 64 KiB.
    pub fn set(&mut self, name: &[u8], value: Option<&[u8]>) {
        if self.pages.is_empty() {
            self.pages.insert(Vec::new(), Vec::new());
        }
        let Some((_, page)) = self.pages.range_mut::<[u8], _>((Unbounded, Included(name))).next_back() else { return };
        let replaced = match records(page).find(|record| record.name >= name) {
            Some(record) if record.name == name => record.start..record.end,
            Some(later) => later.start..later.start,
            None => page.len()..page.len(),
        };
        self.len += usize::from(replaced.is_empty());
        page.drain(replaced.clone());

        let is_last = replaced.start == page.len();
        let bytes = HEADER_BYTES + name.len() + value.map_or(0, <[u8]>::len);
        if page.capacity() - page.len() < bytes {
            page.reserve_exact(bytes + PAGE_BYTES / 4);
        }
        page.extend_from_slice(&(name.len() as u16).to_le_bytes());
        page.extend_from_slice(&value.map_or(REMOVED, |value| value.len() as u32).to_le_bytes());
        page.extend_from_slice(name);
        page.extend_from_slice(value.unwrap_or_default());
        page[replaced.start..].rotate_right(bytes);
        if page.len() <= PAGE_BYTES {
            return;
        }

        // Names that come in ascending order leave full pages behind.
        let middle = if is_last { replaced.start } else { page.len() / 2 };
        let Some(first) = records(page).skip(1).find(|record| record.end > middle) else { return };
        let lowest = first.name.to_vec();
        let upper = page.split_off(first.start);
        page.shrink_to_fit();
        self.pages.insert(lowest, upper);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    #[test]
    fn packed_records_equal_a_map() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut packed = LedgerChanges::default();
        let mut model: BTreeMap<Vec<u8>, Option<Vec<u8>>> = BTreeMap::new();
        let name =
            |number: u16| [&number.to_be_bytes()[..], &vec![7; [0, 30, 1300, 9][usize::from(number % 4)]]].concat();
        for step in 0..4000 {
            let new = name(rng.random_range(0..1500));
            let value = rng.random_bool(0.8).then(|| vec![step as u8; rng.random_range(0..40)]);
            packed.set(&new, value.as_deref());
            model.insert(new, value);
            let other = name(rng.random_range(0..1500));
            assert_eq!(packed.get(&other), model.get(&other).map(Option::as_deref));
            let expected = model.range(other.clone()..).map(|(name, value)| (&name[..], value.as_deref()));
            assert!(packed.iter_from(&other).take(30).eq(expected.take(30)), "step {step}");
        }
        assert_eq!((packed.len(), packed.iter().count()), (model.len(), model.len()));
    }
}
