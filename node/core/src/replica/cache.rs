//! Cache of loaded documents with least-recently-used eviction.
//!
//! Its size is limited in estimated bytes: a loaded Automerge document takes about 17 KB, however small it is, some
//! 200 bytes for each change, and its content. It holds nothing that is not also stored, here or at a neighbour.

use crate::base::ids::Key;
use crate::docs::full::FullDoc;
use crate::docs::generation::Generation;
use automerge::ChangeHash;
use std::collections::BTreeMap;

/// Heap size of a loaded document without changes.
const DOCUMENT_BYTES: usize = 17 << 10;

/// Heap size of a change: 70 bytes in a document just loaded, 230 in one that was edited since, 400 for a rebased
/// change, which has an actor of its own (Automerge 0.12).
const CHANGE_BYTES: usize = 250;

#[derive(Debug)]
struct Hot {
    used: u64,
    doc: FullDoc,
    bytes: usize,
}

/// Documents by key, or by key and generation.
#[derive(Debug)]
pub(super) struct Cache<K = Key> {
    limit: usize,
    bytes: usize,
    clock: u64,
    hits: u64,
    misses: u64,
    documents: BTreeMap<K, Hot>,
    by_use: BTreeMap<u64, K>,
}

impl<K: Ord + Clone> Cache<K> {
    pub(super) const fn new(limit: usize) -> Self {
        Self { limit, bytes: 0, clock: 0, hits: 0, misses: 0, documents: BTreeMap::new(), by_use: BTreeMap::new() }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// How often [`Cache::find`] found a document, and how often not.
    pub(super) const fn hits_and_misses(&self) -> (u64, u64) {
        (self.hits, self.misses)
    }

    /// Whether the cache holds any state of this document.
    pub(super) fn has(&self, key: &K) -> bool {
        self.documents.contains_key(key)
    }

    /// Counts a document whose history was read without [`Cache::find`].
    pub(super) const fn missed(&mut self) {
        self.misses += 1;
    }

    /// Takes the document out if it has exactly these heads, and counts a hit or miss. After a miss the caller reads
    /// the history from the store.
    pub(super) fn find(&mut self, key: &K, heads: &[ChangeHash]) -> Option<FullDoc> {
        // The heads differ if the disk kept a row whose commit had failed. The cached document is useless then.
        let found = self.take(key).filter(|doc| doc.heads() == heads);
        if found.is_some() {
            self.hits += 1;
        } else {
            self.misses += 1;
        }
        found
    }

    /// Takes the document out. The caller puts it back, changed or not, or drops it.
    pub(super) fn take(&mut self, key: &K) -> Option<FullDoc> {
        let Hot { used, doc, bytes } = self.documents.remove(key)?;
        self.by_use.remove(&used);
        self.bytes -= bytes;
        Some(doc)
    }

    pub(super) fn put(&mut self, key: &K, doc: FullDoc) {
        self.take(key);
        self.clock += 1;
        let mut bytes = DOCUMENT_BYTES + CHANGE_BYTES * doc.changes() + doc.weight().to_cache();
        if doc.has_long_values() {
            bytes += doc.recent_bytes();
        }
        self.bytes += bytes;
        self.by_use.insert(self.clock, key.clone());
        self.documents.insert(key.clone(), Hot { used: self.clock, doc, bytes });
        while self.bytes > self.limit {
            let Some((_, oldest)) = self.by_use.first_key_value() else { return };
            let oldest = oldest.clone();
            self.take(&oldest);
        }
    }
}

impl Cache<(Key, Generation)> {
    /// Whether the cache holds any generation of `key`.
    pub(super) fn has_some(&self, key: &Key) -> bool {
        self.first(key).is_some()
    }

    /// Whether the cache holds this generation of `key`, with all of `heads`.
    pub(super) fn knows(&self, key: &Key, generation: Generation, heads: &[ChangeHash]) -> bool {
        self.documents.get(&(key.clone(), generation)).is_some_and(|hot| hot.doc.knows(heads))
    }

    /// Drops all generations of `key`.
    pub(super) fn forget(&mut self, key: &Key) {
        while let Some(name) = self.first(key).cloned() {
            self.take(&name);
        }
    }

    fn first(&self, key: &Key) -> Option<&(Key, Generation)> {
        let (name, _) = self.documents.range((key.clone(), Generation::default())..).next()?;
        (name.0 == *key).then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::tests::key;
    use crate::base::timestamp::Timestamp;
    use crate::docs::Document;

    fn edited(times: u64) -> FullDoc {
        let mut doc = FullDoc::new([1; 16]);
        for n in 1..=times {
            doc.put(&Document::parse(&format!(r#"{{"n":{n}}}"#)).unwrap(), Timestamp(n)).unwrap();
        }
        doc
    }

    #[test]
    fn least_recently_used_documents_are_evicted_by_size() {
        let mut cache = Cache::new(3 * DOCUMENT_BYTES + 100 * CHANGE_BYTES + edited(120).weight().to_cache());
        for id in ["a", "b", "c"] {
            cache.put(&key(id), edited(1));
        }
        assert_eq!(cache.bytes(), 3 * (DOCUMENT_BYTES + CHANGE_BYTES + edited(1).weight().to_cache()));
        let a = cache.take(&key("a")).unwrap();
        cache.put(&key("a"), a);
        cache.put(&key("c"), edited(120));
        assert!(cache.take(&key("b")).is_none() && cache.take(&key("a")).is_some());
        assert_eq!(cache.take(&key("c")).map(|doc| doc.changes()), Some(120));
        assert_eq!((cache.bytes(), cache.by_use.len()), (0, 0));
        cache.put(&key("a"), edited(1000));
        assert!(cache.take(&key("a")).is_none(), "larger than the cache");
    }

    #[test]
    fn content_counts_however_well_it_compresses() {
        let json = format!(r#"{{"text":"{}","list":[{}0]}}"#, "a".repeat(1 << 20), "0,".repeat(5000));
        let mut doc = FullDoc::new([1; 16]);
        let change = doc.put(&Document::parse(&json).unwrap(), Timestamp(1)).unwrap().unwrap();
        for stored in [doc.save(), crate::docs::chunk::deflate_long(change)] {
            assert_eq!(crate::docs::weight::StoredWeight::of(&stored).total().operations, 5003);
            let mut cache = Cache::new(2 << 20);
            cache.put(&key("a"), FullDoc::load(&stored, [2; 16]).unwrap());
            assert!(stored.len() < 10_000 && cache.bytes() > 1 << 20, "{}", cache.bytes());
        }
    }

    #[test]
    fn document_is_found_only_with_the_requested_heads() {
        let mut cache = Cache::new(10 * DOCUMENT_BYTES);
        let doc = edited(1);
        let heads = doc.heads();
        assert!(cache.find(&key("a"), &heads).is_none());
        cache.put(&key("a"), doc);
        let found = cache.find(&key("a"), &heads).unwrap();
        cache.put(&key("a"), found);
        assert!(cache.find(&key("a"), &edited(2).heads()).is_none(), "cached with other heads");
        assert_eq!(cache.hits_and_misses(), (1, 2));
    }
}
