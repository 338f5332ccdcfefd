//! The part of the mesh that a node holds.
//!
//! It is chosen by key, never by content: a document is in or out for its whole life, and so is its tombstone. The
//! *partition* of a document is its id up to the first `:`, or the whole id.
//!
//! Commands and files that name no partition are in `all`. So are the commands of earlier releases, whose ids are random.
//! A node that holds any commands holds those, or it would miss some without anybody knowing.

use crate::base::ids::{ADDRESS_COLLECTION, FILE_COLLECTION, Key, OTHER, POLICY_COLLECTION, partition_of};
use peat_names::command::{COMMANDS, EVERYBODY};
use peat_names::hold::{ANY, Entry, HoldError, PROBED_COLLECTION, entries};
use std::collections::{BTreeMap, BTreeSet};

/// Collections that every node holds: they decide about deletes, neighbours and the start of a pod.
const ALWAYS: [&str; 3] = [POLICY_COLLECTION, ADDRESS_COLLECTION, PROBED_COLLECTION];

/// What a node holds. The default is everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hold {
    /// Whole collections. Empty only for everything.
    collections: BTreeSet<Box<str>>,
    /// The collections of which a partition is held, or [`ANY`].
    partitions: BTreeMap<Box<str>, BTreeSet<Box<str>>>,
}

/// How much of a range of documents a node holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// All of them.
    Whole,
    /// Some partitions.
    Part,
    /// None.
    Nothing,
}

impl Hold {
    /// Everything.
    pub const ALL: Self = Self { collections: BTreeSet::new(), partitions: BTreeMap::new() };

    /// Reads entries such as `charts`, `commands:all` and `*:aurora`. None, or `*`, means everything.
    ///
    /// # Errors
    /// [`HoldError`] for the first wrong entry.
    pub fn parse<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Self, HoldError> {
        let mut hold = Self::default();
        for Entry { collection, partition } in entries(texts)? {
            match partition {
                Some(partition) => hold.partitions.entry(partition.into()).or_default().insert(collection.into()),
                None => hold.collections.insert(collection.into()),
            };
        }
        if hold == Self::ALL || hold.collections.contains(ANY) {
            return Ok(Self::ALL);
        }
        hold.collections.extend(ALWAYS.map(Box::from));
        if hold.implies_commands() {
            hold.partitions.entry(EVERYBODY.into()).or_default().insert(COMMANDS.into());
        }
        Ok(hold)
    }

    fn implies_commands(&self) -> bool {
        self.pairs()
            .any(|(name, partition)| [ANY, COMMANDS].contains(&name) && ![OTHER, EVERYBODY].contains(&partition))
    }

    /// What [`Hold::parse`] reads, without what that adds. Empty for everything.
    pub fn entries(&self) -> Vec<String> {
        let given: Vec<String> = self.pairs().filter(|pair| !self.is_implied(*pair)).map(entry_text).collect();
        if given.is_empty() { self.pairs().map(entry_text).collect() } else { given }
    }

    /// Whether [`Hold::parse`] adds this entry by itself.
    fn is_implied(&self, (collection, partition): (&str, &str)) -> bool {
        match partition {
            OTHER => ALWAYS.contains(&collection),
            _ => (collection, partition) == (COMMANDS, EVERYBODY) && self.implies_commands(),
        }
    }

    /// Whether this is everything.
    pub fn is_all(&self) -> bool {
        self.collections.is_empty()
    }

    /// Whether a document is held.
    pub fn has(&self, key: &Key) -> bool {
        self.is_all() || self.has_in(key.collection(), key.partition())
    }

    /// For a scan in the order of keys: a text behind `key`, such that this holds all keys between the two.
    pub(crate) fn end_of_held(&self, key: &Key) -> Option<String> {
        let collection = key.collection();
        let partition = key.partition();
        if self.collections.contains(collection) {
            // No name of a collection has a control character.
            return Some(format!("{collection}\x01"));
        }
        let names_partition = key.doc_id().strip_prefix(partition).is_some_and(|rest| rest.starts_with(':'));
        // A semicolon is the next character after a colon.
        (names_partition && self.has(key)).then(|| format!("{collection}\0{partition};"))
    }

    /// Whether a partition of a collection is held.
    pub(crate) fn has_in(&self, collection: &str, partition: &str) -> bool {
        self.is_all()
            || self.collections.contains(collection)
            || self.partitions.get(partition).is_some_and(|names| names.contains(ANY) || names.contains(collection))
    }

    /// Whether this has all that `other` has.
    pub fn covers(&self, other: &Self) -> bool {
        self.is_all() || !other.is_all() && other.pairs().all(|entry| self.has_entry(entry))
    }

    /// Whether this has an entry of another hold. An entry for all collections needs the collections that this does not
    /// name.
    fn has_entry(&self, (collection, partition): (&str, &str)) -> bool {
        self.has_in(if collection == ANY { OTHER } else { collection }, partition)
    }

    /// How much is held of the documents in `collection` whose ids begin with `id_prefix`.
    pub fn extent(&self, collection: &str, id_prefix: &str) -> Extent {
        let named = partition_of(collection, id_prefix);
        let is_one = id_prefix.contains(':') || collection == FILE_COLLECTION && id_prefix.contains('/');
        let mut some =
            self.partitions.keys().filter(|name| !is_one && (name.starts_with(id_prefix) || ***name == *named));
        if self.has_in(collection, if is_one { named } else { OTHER }) {
            Extent::Whole
        } else if some.any(|partition| self.has_in(collection, partition)) {
            Extent::Part
        } else {
            Extent::Nothing
        }
    }

    /// Each entry as collection and partition, which is [`OTHER`] for a whole collection.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let whole = self.collections.iter().map(|collection| (&**collection, OTHER));
        let parts = self.partitions.iter();
        whole.chain(parts.flat_map(|(partition, names)| names.iter().map(|name| (&**name, &**partition))))
    }
}

/// One entry as users write it. An entry for a whole collection names no partition.
fn entry_text((collection, partition): (&str, &str)) -> String {
    match partition {
        OTHER => String::from(collection),
        _ => format!("{collection}:{partition}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Collection;

    fn hold(text: &str) -> Hold {
        Hold::parse(text.split_whitespace()).unwrap()
    }

    #[test]
    fn partition_is_the_id_up_to_its_first_colon() {
        let long = "x".repeat(1024);
        let tablet = hold(&format!("charts commands:all *:aurora logs:{long}"));
        let has = |collection, id| tablet.has(&Key::new(&Collection::parse(collection).unwrap(), id).unwrap());
        assert!(["aurora", "aurora:", "aurora:x:y", &long].iter().all(|id| has("logs", id)));
        assert!(!["aurora2:x", ":x", ":aurora", "all", &long[1..]].iter().any(|id| has("logs", id)));
        assert!(has("charts", ":x") && has("commands", "all:1") && has(POLICY_COLLECTION, "logs"));
    }

    #[test]
    fn commands_and_files_without_a_partition_are_for_everybody() {
        let has = |entries, collection, id| {
            hold(entries).has(&Key::new(&Collection::parse(collection).unwrap(), id).unwrap())
        };
        assert!(has("*:aurora", COMMANDS, "0b1f-4c") && !has("*:aurora", COMMANDS, "borealis:0b1f"));
        assert!(!has("logs:aurora", COMMANDS, "0b1f-4c"));
        for (name, is_own) in [("aurora:photos/1.jpg", true), ("images/app:1.2", false), ("aurora", false)] {
            assert_eq!(["*:aurora", "*:all"].map(|entry| has(entry, FILE_COLLECTION, name)), [is_own, !is_own]);
        }
    }

    #[test]
    fn entries_are_read_back() {
        for text in ["", "commands:all", "charts commands:all *:aurora", "peat.collections", "peat.collections:a"] {
            assert_eq!(hold(&hold(text).entries().join(" ")), hold(text));
        }
        assert!(hold("charts *").is_all() && !hold("peat.collections").is_all());
    }

    #[test]
    fn cover_has_every_entry() {
        for (wide, narrow) in [("", "a"), ("a", "a:p"), ("*:p", "a:p b:p"), ("a *:p", "a:q b:p")] {
            assert!(hold(wide).covers(&hold(narrow)) && !hold(narrow).covers(&hold(wide)), "{wide} and {narrow}");
        }
    }

    #[test]
    fn range_is_held_whole_in_part_or_not() {
        let tablet = hold("charts commands:all logs:aurora");
        for (collection, prefix, extent) in [
            ("charts", "", Extent::Whole),
            ("logs", "aurora:", Extent::Whole),
            ("logs", "", Extent::Part),
            ("logs", "aurora", Extent::Part),
            ("logs", "aur:", Extent::Nothing),
            ("logs", "all", Extent::Nothing),
            ("commands", "0b", Extent::Part),
            ("wages", "", Extent::Nothing),
        ] {
            assert_eq!(tablet.extent(collection, prefix), extent, "{collection} {prefix}");
        }
    }
}
