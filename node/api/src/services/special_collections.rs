//! Warns applications whose own documents are in a collection that the node treats unlike others.

use super::records;
use peat_node_core::docs::{Document, Kind, Kinds};
use peat_node_core::policy::Policy;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

/// The collections that are special by their names alone, and whether the log has named each of them.
#[derive(Debug)]
pub(super) struct SpecialCollections(BTreeMap<String, AtomicBool>);

impl Default for SpecialCollections {
    fn default() -> Self {
        Self(Kinds::default().latest().map(|name| (name.to_owned(), AtomicBool::new(false))).collect())
    }
}

impl SpecialCollections {
    /// Logs a warning at the first write of a document whose fields are not those of the collection's typed message.
    pub(super) fn check(&self, kinds: &Kinds, collection: &str, document: &Document) {
        if let Some(rules) = self.rules(kinds, collection, document) {
            tracing::warn!(
                collection,
                "documents of this collection follow special rules because of its name: {rules}. Use another name for \
                 documents that should merge field by field and stay"
            );
        }
    }

    /// The rules to warn of: once for each collection.
    fn rules(&self, kinds: &Kinds, collection: &str, document: &Document) -> Option<String> {
        let is_named = self.0.get(collection)?;
        let is_typed = |field: &String| records::has_field(collection, field);
        if is_named.load(Ordering::Relaxed)
            // The reports of a fleet have further fields.
            || document.members().contains_key("platform_type")
            || document.members().keys().all(is_typed)
            || is_named.swap(true, Ordering::Relaxed)
        {
            return None;
        }
        let merge = (kinds.of(collection) == Kind::Latest)
            .then(|| "of two concurrent writes, the later one replaces the whole document".to_owned());
        let expiry = Policy::built_in(collection).document_lifetime().map(|lifetime| {
            let seconds = lifetime.as_secs();
            format!(
                "a document expires {seconds} s after its last write, unless SetCollectionConfig sets another policy"
            )
        });
        let rules: Vec<_> = merge.into_iter().chain(expiry).collect();
        (!rules.is_empty()).then(|| rules.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_special_collection_is_named_once_and_only_for_other_fields() {
        let (special, kinds) = (SpecialCollections::default(), Kinds::default());
        let rules = |collection, json| special.rules(&kinds, collection, &Document::parse(json).unwrap());
        assert_eq!(rules("tracks", r#"{"id":"a","source_platform":"b","latitude":1}"#), None);
        assert_eq!(rules("platforms", r#"{"platform_type":"peat-agent","workloads":1}"#), None);
        assert_eq!(rules("songs", r#"{"title":"a"}"#), None);
        let (tracks, beacons) =
            (rules("tracks", r#"{"title":"a"}"#).unwrap(), rules("beacons", r#"{"id":1}"#).unwrap());
        assert!(tracks.contains("replaces the whole document") && !tracks.contains("expires"), "{tracks}");
        assert!(beacons.contains("replaces") && beacons.contains("expires 3600 s"), "{beacons}");
        assert_eq!((rules("tracks", r#"{"title":"a"}"#), rules("beacons", r#"{"id":1}"#)), (None, None));
    }

    #[test]
    fn collection_that_merges_by_field_is_not_named() {
        let kinds = Kinds::with_latest([]);
        let document = Document::parse(r#"{"title":"a"}"#).unwrap();
        assert_eq!(SpecialCollections::default().rules(&kinds, "tracks", &document), None);
    }
}
