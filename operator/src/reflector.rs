//! Mirrors watched objects into a [`Cache`], and reports changes.
//!
//! A cache holds a record per object with only the fields that the operator needs; `kube::runtime::reflector` would
//! hold whole objects. A change is in the cache before it is reported. Objects deleted while a watch was interrupted
//! are reported when it restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use futures::{Stream, StreamExt};
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt, watcher::DefaultBackoff};
use tokio_util::sync::CancellationToken;

use crate::error::ErrorChain;

/// UID of a Kubernetes object; for a namespace or a Kubernetes node, its name.
pub type Uid = String;

/// A record with a secondary index.
pub trait Indexed {
    /// Name of the cache of these records, for [`Readiness`](crate::readiness::Readiness).
    const CACHE_NAME: &'static str;
    /// The index key, such as the UID of the owner. `None` leaves the record out of the index.
    fn index_key(&self) -> Option<&str>;
}

/// A change of a record.
#[derive(Debug)]
pub enum Change<R> {
    /// The record is new or changed. Also holds its earlier value.
    Upserted(Arc<R>, Option<Arc<R>>),
    /// The record was removed. Holds its last value.
    Removed(Arc<R>),
}

impl<R> Change<R> {
    /// The current record, or the last value of a removed one.
    pub fn record(&self) -> &Arc<R> {
        match self {
            Self::Upserted(record, _) | Self::Removed(record) => record,
        }
    }
}

/// Records of one kind, by UID and by index key.
#[derive(Debug)]
pub struct Cache<R> {
    records: RwLock<Records<R>>,
}

#[derive(Debug)]
struct Records<R> {
    by_uid: BTreeMap<Uid, Arc<R>>,
    index: BTreeMap<String, BTreeSet<Uid>>,
}

impl<R: Indexed> Records<R> {
    fn insert(&mut self, uid: Uid, record: Arc<R>) -> Option<Arc<R>> {
        let earlier = self.remove(&uid);
        if let Some(key) = record.index_key() {
            self.index.entry(key.to_owned()).or_default().insert(uid.clone());
        }
        self.by_uid.insert(uid, record);
        earlier
    }

    fn remove(&mut self, uid: &str) -> Option<Arc<R>> {
        let record = self.by_uid.remove(uid)?;
        if let Some(key) = record.index_key()
            && let Some(uids) = self.index.get_mut(key)
        {
            uids.remove(uid);
            if uids.is_empty() {
                self.index.remove(key);
            }
        }
        Some(record)
    }
}

impl<R> Default for Cache<R> {
    fn default() -> Self {
        Self { records: RwLock::new(Records { by_uid: BTreeMap::new(), index: BTreeMap::new() }) }
    }
}

impl<R: Indexed + PartialEq> Cache<R> {
    /// The record with this UID.
    pub fn get(&self, uid: &str) -> Option<Arc<R>> {
        self.read().by_uid.get(uid).cloned()
    }

    /// The records with this index key, in order of UID.
    pub fn by_index(&self, key: &str) -> Vec<Arc<R>> {
        let records = self.read();
        let uids = records.index.get(key).into_iter().flatten();
        uids.filter_map(|uid| records.by_uid.get(uid)).cloned().collect()
    }

    /// All records, in order of UID.
    pub fn all(&self) -> Vec<Arc<R>> {
        self.read().by_uid.values().cloned().collect()
    }

    /// The number of records.
    pub fn count(&self) -> usize {
        self.read().by_uid.len()
    }

    fn upsert(&self, uid: Uid, record: R) -> Option<Change<R>> {
        let mut records = self.write();
        if records.by_uid.get(&uid).is_some_and(|known| **known == record) {
            return None;
        }
        let record = Arc::new(record);
        let earlier = records.insert(uid, Arc::clone(&record));
        Some(Change::Upserted(record, earlier))
    }

    fn remove(&self, uid: &str) -> Option<Change<R>> {
        self.write().remove(uid).map(Change::Removed)
    }

    /// Removes all records that are not in `listed`.
    fn retain(&self, listed: &BTreeSet<Uid>) -> Vec<Change<R>> {
        let mut records = self.write();
        let removed: Vec<Uid> = records.by_uid.keys().filter(|uid| !listed.contains(*uid)).cloned().collect();
        removed.iter().filter_map(|uid| records.remove(uid)).map(Change::Removed).collect()
    }

    // The records stay consistent even if a thread panicked with the lock.
    fn read(&self) -> RwLockReadGuard<'_, Records<R>> {
        self.records.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Records<R>> {
        self.records.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Mirrors the objects of a watch into `cache` until `stop`.
///
/// `parse` returns the UID and the record of an object, or no record to leave the object out. `on_change` is called in
/// the order of events and must not block. `on_synced` is called once, after the first complete list.
pub async fn reflect<K, R>(
    events: impl Stream<Item = watcher::Result<Event<K>>> + Send,
    cache: Arc<Cache<R>>,
    parse: impl Fn(K) -> (Uid, Option<R>) + Send,
    mut on_change: impl FnMut(Change<R>) + Send,
    on_synced: impl FnOnce() + Send,
    stop: CancellationToken,
) where
    K: Debug + Send,
    R: Indexed + PartialEq + Send + Sync,
{
    let mut events = std::pin::pin!(events.backoff(DefaultBackoff::default()));
    let mut listed = BTreeSet::new();
    let mut on_synced = Some(on_synced);
    while let Some(Some(event)) = stop.run_until_cancelled(events.next()).await {
        let mut store = |object: K| store_record(&cache, parse(object), &mut on_change);
        match event {
            Ok(Event::Init) => listed.clear(),
            Ok(Event::InitApply(object)) => {
                listed.insert(store(object));
            }
            Ok(Event::InitDone) => {
                cache.retain(&listed).into_iter().for_each(&mut on_change);
                listed.clear();
                if let Some(on_synced) = on_synced.take() {
                    on_synced();
                }
            }
            Ok(Event::Apply(object)) => {
                store(object);
            }
            Ok(Event::Delete(object)) => {
                let (uid, _) = parse(object);
                cache.remove(&uid).into_iter().for_each(&mut on_change);
            }
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "a watch of the API server failed, restarting it")
            }
        }
    }
}

/// Stores the record of an object and returns its UID. An object without a record leaves the cache.
fn store_record<R: Indexed + PartialEq>(
    cache: &Cache<R>,
    (uid, record): (Uid, Option<R>),
    on_change: impl FnMut(Change<R>),
) -> Uid {
    let change = match record {
        Some(record) => cache.upsert(uid.clone(), record),
        None => cache.remove(&uid),
    };
    change.into_iter().for_each(on_change);
    uid
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Indexed for u32 {
        const CACHE_NAME: &'static str = "numbers";

        fn index_key(&self) -> Option<&str> {
            Some(if self.is_multiple_of(2) { "even" } else { "odd" })
        }
    }

    #[derive(Debug)]
    struct Object(&'static str, Option<u32>);

    async fn replay(cache: &Arc<Cache<u32>>, events: Vec<Event<Object>>) -> Vec<String> {
        let mut seen = Vec::new();
        reflect(
            futures::stream::iter(events.into_iter().map(Ok)),
            Arc::clone(cache),
            |Object(uid, value)| (uid.to_owned(), value),
            |change| seen.push(format!("{change:?}")),
            || {},
            CancellationToken::new(),
        )
        .await;
        seen
    }

    #[tokio::test]
    async fn objects_deleted_during_an_interruption_are_reported() {
        let cache = Arc::new(Cache::default());
        let first = vec![
            Event::Init,
            Event::InitApply(Object("a", Some(1))),
            Event::InitApply(Object("b", Some(2))),
            Event::InitDone,
        ];
        assert_eq!(replay(&cache, first).await, ["Upserted(1, None)", "Upserted(2, None)"]);
        let second = vec![Event::Init, Event::InitApply(Object("b", Some(2))), Event::InitDone];
        assert_eq!(replay(&cache, second).await, ["Removed(1)"]);
        assert_eq!(cache.all(), [Arc::new(2)]);
    }

    #[tokio::test]
    async fn unchanged_objects_are_not_reported() {
        let cache = Arc::new(Cache::default());
        let events = vec![
            Event::Apply(Object("a", Some(1))),
            Event::Apply(Object("a", Some(1))),
            Event::Apply(Object("a", None)),
            Event::Delete(Object("a", None)),
        ];
        assert_eq!(replay(&cache, events).await, ["Upserted(1, None)", "Removed(1)"]);
    }

    #[tokio::test]
    async fn changed_index_key_replaces_the_old_one() {
        let cache = Arc::new(Cache::default());
        let events = vec![
            Event::Apply(Object("a", Some(1))),
            Event::Apply(Object("b", Some(4))),
            Event::Apply(Object("a", Some(2))),
        ];
        replay(&cache, events).await;
        assert_eq!(cache.by_index("odd"), []);
        assert_eq!(cache.by_index("even"), [Arc::new(2), Arc::new(4)]);
    }
}
