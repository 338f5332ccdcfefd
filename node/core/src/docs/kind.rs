//! How concurrent writes of a document merge: the kinds `latest` and `full`.

use crate::base::ids::{Collection, is_reserved};
use std::collections::BTreeSet;

/// How concurrent writes merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The last write wins as a whole, by timestamp and then by writer.
    Latest,
    /// Field by field, in Automerge.
    Full,
}

/// Collections of reports that are always rewritten as a whole and whose history nobody needs.
const LATEST: [&str; 5] = ["platforms", "nodes", "tracks", "beacons", "cells"];

/// The kind of new documents by collection: `latest` for these, `full` for all others. A stored document keeps its
/// kind, so its first writer decides if the nodes of a mesh are configured differently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kinds(BTreeSet<String>);

impl Default for Kinds {
    fn default() -> Self {
        Self(LATEST.map(str::to_owned).into())
    }
}

impl Kinds {
    /// Makes exactly these collections `latest`.
    pub fn with_latest<'a>(collections: impl IntoIterator<Item = &'a Collection>) -> Self {
        Self(collections.into_iter().map(|collection| collection.as_str().to_owned()).collect())
    }

    /// The collections that are `latest`, in byte order.
    pub fn latest(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// The kind of new documents of `collection`.
    pub fn of(&self, collection: &str) -> Kind {
        let is_built_in = is_reserved(collection) || peat_names::is_always_last_writer_wins(collection);
        if is_built_in || self.0.contains(collection) { Kind::Latest } else { Kind::Full }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::POLICY_COLLECTION;

    #[test]
    fn latest_collections_are_configurable_except_for_policies() {
        let configured = Kinds::with_latest(&[Collection::parse("notes").unwrap()]);
        for (collection, by_default, as_configured) in [
            ("notes", Kind::Full, Kind::Latest),
            ("tracks", Kind::Latest, Kind::Full),
            (POLICY_COLLECTION, Kind::Latest, Kind::Latest),
            ("peat.bridge.stream.readings", Kind::Latest, Kind::Latest),
        ] {
            assert_eq!(
                (Kinds::default().of(collection), configured.of(collection)),
                (by_default, as_configured),
                "{collection}"
            );
        }
    }
}
