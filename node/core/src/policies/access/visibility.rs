//! Which of its stored documents a site or a restricted pod shows to its applications.
//!
//! The hub sends no changes of a document that the site may not read. A copy from before would be outdated, or deleted
//! long ago, so it is hidden. Like a [part](crate::hold), that is decided by the key alone.

use super::rights::Restriction;
use super::{Border, Permissions, Place};
use crate::base::ids::{FILE_COLLECTION, Key, OTHER, is_reserved};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// The default shows everything. A document is shown if the rights of the site and those of the pod allow it.
#[derive(Debug, Clone, Default)]
pub struct Visibility(Vec<Restricted>);

#[derive(Debug, Clone)]
struct Restricted {
    permissions: Permissions,
    /// The permissions apply only to the collections that it sends.
    border: Border,
    fingerprint: u128,
}

impl Restricted {
    /// None if everything may be read.
    fn new(restriction: &Restriction<'_>, border: Border) -> Option<Self> {
        let table = |partition| restriction.apply(&Permissions::ALL, partition);
        let permissions = table(None).with_partitions(restriction.partitions().map(|name| (name, table(Some(name)))));
        if permissions.rest().read {
            return None;
        }
        let mut hash = Sha256::new_with_prefix(border.sent_hash().to_be_bytes());
        for (collection, partition) in restriction.readable() {
            hash.update(format!("{collection}:{}\n", partition.unwrap_or_default()));
        }
        let fingerprint = hash.finalize().first_chunk().copied().map_or(1, u128::from_be_bytes);
        Some(Self { permissions, border, fingerprint })
    }

    fn shows_in(&self, collection: &str, partition: &str) -> bool {
        // The site writes these for itself, so the hub has no say.
        let is_local = !self.border.sends(collection);
        // A node that missed its own records would repeat their work.
        let is_of_nodes = is_reserved(collection) && collection != FILE_COLLECTION;
        self.permissions.at(collection, partition).read || is_local || is_of_nodes
    }
}

impl Visibility {
    /// That of a node with this border.
    pub fn of(border: &Border) -> Self {
        let mut all = Vec::new();
        if let Some(Place::Site(site)) = &border.place
            && let Some(restriction) = Restriction::new(&border.rules, site, &border.rights)
        {
            all.extend(Restricted::new(&restriction, border.clone()));
        }
        if let Some(rights) = &border.pod {
            all.extend(Restricted::new(&Restriction::of_pod(rights), Border::default()));
        }
        Self(all)
    }

    /// Whether no document is hidden.
    pub const fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether applications see the document.
    pub fn shows(&self, key: &Key) -> bool {
        self.is_all() || self.shows_in(key.collection(), key.partition())
    }

    /// Whether they see all documents of a collection.
    pub fn shows_all_of(&self, collection: &str) -> bool {
        self.shows_in(collection, OTHER)
    }

    /// Whether `other` shows the same documents of a collection.
    pub fn agrees_on(&self, other: &Self, collection: &str) -> bool {
        let restricted = [self, other].into_iter().flat_map(|it| &it.0);
        let named = restricted.flat_map(|it| it.permissions.partitions()).map(|(name, _)| name);
        let partitions: BTreeSet<&str> = named.chain([OTHER]).collect();
        partitions.into_iter().all(|name| self.shows_in(collection, name) == other.shows_in(collection, name))
    }

    /// Differs if other documents are shown. 0 if all are.
    pub fn fingerprint(&self) -> u128 {
        self.0.iter().map(|restricted| restricted.fingerprint).fold(0, u128::wrapping_add)
    }

    fn shows_in(&self, collection: &str, partition: &str) -> bool {
        self.0.iter().all(|restricted| restricted.shows_in(collection, partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Collection;
    use crate::policies::access::{Rights, SiteRules};

    fn aurora(read: &[&str], write: &[&str]) -> Visibility {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        Visibility::of(&Border {
            place: Some(Place::Site("aurora".into())),
            local: ["cache".to_owned()].into(),
            rules: SiteRules { restricts_all: true, shared: texts(&["chat"]) },
            rights: Rights { may_order: false, read: texts(read), write: texts(write) },
            ..Border::default()
        })
    }

    #[test]
    fn site_shows_what_it_may_read_and_what_never_leaves() {
        let visibility = aurora(&["charts", "logs:fleet"], &[]);
        let shows = |name: &str| {
            let (collection, id) = name.split_once('/').unwrap();
            visibility.shows(&Key::new(&Collection::parse(collection).unwrap(), id).unwrap())
        };
        for name in ["charts/1", "logs/fleet:1", "logs/aurora:1", "logs/all:1", "chat/1", "cache/1", "peat.files/a"] {
            assert!(shows(name), "{name}");
        }
        for name in ["tides/1", "logs/borealis:1", "tides/fleet:1", "peat.files/borealis:a"] {
            assert!(!shows(name), "{name}");
        }
        assert!(aurora(&["*"], &[]).is_all());
    }

    #[test]
    fn only_the_collection_of_a_changed_read_right_differs() {
        let before = aurora(&["charts", "logs:fleet"], &[]);
        let after = aurora(&[], &["charts"]);
        assert_eq!(["charts", "logs", "tides"].map(|name| before.agrees_on(&after, name)), [true, false, true]);
        assert_ne!(before.fingerprint(), after.fingerprint());
        assert_eq!(aurora(&["charts"], &[]).fingerprint(), after.fingerprint());
    }
}
