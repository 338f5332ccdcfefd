//! A map in a [`Set`], whose entries are the length of a key, the key, and its value.

use crate::set::{Cursor, Scratch, Set};
use crate::sorted_set::SortedSet;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::io;

/// Longer values stay in memory, because each use would decode them.
const MAX_VALUE_BYTES: usize = 600;

/// So many of the values that were changed last stay decoded.
const RECENT: usize = 256;

/// A map from byte strings to values that serde can write without names. It is meant for many small values.
#[derive(Debug)]
pub struct Map<V> {
    /// Has an entry for each key. Its value counts only if the key is not in `decoded`.
    entries: Set,
    /// Each with whether it is in `recent`. The others are too long.
    decoded: BTreeMap<Vec<u8>, (V, bool)>,
    /// The oldest first.
    recent: VecDeque<Vec<u8>>,
}

impl<V: Clone + Serialize + DeserializeOwned> Map<V> {
    /// An empty one. A key has at most 1,024 bytes.
    pub fn new(scratch: &Scratch) -> Self {
        Self { entries: Set::new(scratch), decoded: BTreeMap::new(), recent: VecDeque::new() }
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Option<Cow<'_, V>> {
        match self.decoded.get(key) {
            Some((value, _)) => Some(Cow::Borrowed(value)),
            None => self.decode(&self.entry(key)?).map(Cow::Owned),
        }
    }

    /// The same, to change it.
    pub fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        if !matches!(self.decoded.get(key), Some((_, true))) {
            let value = self.decoded.remove(key).map(|(value, _)| value).or_else(|| self.decode(&self.entry(key)?))?;
            self.keep_decoded(key, value);
        }
        self.decoded.get_mut(key).map(|(value, _)| value)
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: &[u8], value: V) {
        if let Some(old) = self.get_mut(key) {
            *old = value;
        } else {
            self.entries.insert(&prefix(key));
            self.keep_decoded(key, value);
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<V> {
        let entry = self.remove_entry(key)?;
        self.decoded.remove(key).map(|(value, _)| value).or_else(|| self.decode(&entry))
    }

    /// The next key of a cursor that began with [`Cursor::all`], and its value. The map may change between calls.
    pub fn next(&self, cursor: &mut Cursor) -> Option<(Vec<u8>, Cow<'_, V>)> {
        let entry = self.entries.next(cursor)?;
        let key = split(&entry).0;
        // Another value must not make the key appear again.
        cursor.skip(&prefix(key));
        let decoded = self.decoded.get(key).map(|(value, _)| Cow::Borrowed(value));
        Some((key.to_vec(), decoded.or_else(|| self.decode(&entry).map(Cow::Owned))?))
    }

    /// All keys and values, the shortest keys first.
    pub fn iter(&self) -> impl Iterator<Item = (Vec<u8>, Cow<'_, V>)> {
        let mut cursor = Cursor::all();
        std::iter::from_fn(move || self.next(&mut cursor))
    }

    fn entry(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.entries.next(&mut Cursor::with_prefix(&prefix(key)))
    }

    fn remove_entry(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        let entry = self.entry(key)?;
        self.entries.remove(&entry);
        Some(entry)
    }

    fn decode(&self, entry: &[u8]) -> Option<V> {
        let decode = || postcard::from_bytes(split(entry).1).map_err(|error| io::Error::other(error.to_string()));
        self.entries.with(|_| decode().map(Some))
    }

    fn keep_decoded(&mut self, key: &[u8], value: V) {
        if self.recent.len() >= RECENT
            && let Some(oldest) = self.recent.pop_front()
        {
            self.encode(oldest);
        }
        self.decoded.insert(key.to_vec(), (value, true));
        self.recent.push_back(key.to_vec());
    }

    fn encode(&mut self, key: Vec<u8>) {
        let Some((value, _)) = self.decoded.remove(&key) else { return };
        if let Ok(bytes) = postcard::to_slice(&value, &mut [0; MAX_VALUE_BYTES]) {
            self.remove_entry(&key);
            self.entries.insert(&[&prefix(&key), &*bytes].concat());
        } else {
            self.decoded.insert(key, (value, false));
        }
    }
}

const _: () = assert!(2 + 1024 + MAX_VALUE_BYTES <= SortedSet::MAX_ENTRY_BYTES);

fn prefix(key: &[u8]) -> Vec<u8> {
    [&(key.len() as u16).to_be_bytes(), key].concat()
}

fn split(entry: &[u8]) -> (&[u8], &[u8]) {
    entry[2..].split_at(usize::from(u16::from_be_bytes([entry[0], entry[1]])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    #[test]
    fn map_on_disk_equals_one_in_memory() {
        let (folder, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(1));
        let scratch = Scratch::new(folder.path().to_owned());
        let (mut map, mut model) = (Map::<String>::new(&scratch), BTreeMap::new());
        for step in 0..12_000 {
            let number: usize = rng.random_range(0..2000);
            let key = number.to_string().repeat([0, 1, 2, 256][number % 4]).into_bytes();
            assert_eq!(map.get(&key).as_deref(), model.get(&key), "step {step}");
            if rng.random_bool(0.7) {
                let value = "v".repeat([0, 9, 598, 599, 5000][rng.random_range(0..5)]);
                map.insert(&key, value.clone());
                model.insert(key, value);
            } else if rng.random_bool(0.5) {
                [map.get_mut(&key), model.get_mut(&key)].into_iter().flatten().for_each(|value| value.truncate(5));
            } else {
                assert_eq!(map.remove(&key), model.remove(&key), "step {step}");
            }
        }
        assert!(map.decoded.values().filter(|(value, _)| value.len() <= 598).count() <= RECENT);
        let mut cursor = Cursor::all();
        while let Some((key, value)) = map.next(&mut cursor) {
            assert_eq!(model.remove(&key), Some(value.into_owned()));
            map.insert(&key, "a longer one, which sorts later".repeat(4));
        }
        assert!(model.is_empty() && scratch.failure().is_none());
    }
}
