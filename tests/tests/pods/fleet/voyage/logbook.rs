//! What the applications have written, and so what every place must have in the end.
//!
//! A write that was not acknowledged may still have happened, so both outcomes are right for it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::fleet::Place;

/// The writes of the whole voyage.
#[derive(Debug, Default)]
pub(super) struct Logbook {
    /// The states that each document of the collection `logs` may have. None: it does not exist.
    documents: BTreeMap<String, BTreeSet<Option<String>>>,
    /// The elements of the list of this leg, to which all places append.
    pub(super) elements: Items,
    /// The MQTT messages of the machine.
    pub(super) messages: Items,
    /// The rows of the table `orders`.
    pub(super) rows: Items,
    /// The acknowledged files of this leg.
    pub(super) files: Vec<File>,
    pub(super) attempts: usize,
    pub(super) acknowledgements: usize,
}

/// A file that an application has put.
#[derive(Debug)]
pub(super) struct File {
    pub(super) writer: Place,
    pub(super) name: String,
    /// As `sha256sum` prints it.
    pub(super) hash: String,
}

impl Logbook {
    /// Records a put of `json`, or a delete.
    pub(super) fn record(&mut self, id: &str, json: Option<&str>, is_acknowledged: bool) {
        let states = self.documents.entry(id.to_owned()).or_insert_with(|| BTreeSet::from([None]));
        if is_acknowledged {
            states.clear();
        }
        states.insert(json.map(str::to_owned));
    }

    /// The documents that must exist.
    pub(super) fn present_documents(&self) -> Vec<String> {
        self.documents.iter().filter(|(_, states)| !states.contains(&None)).map(|(id, _)| id.clone()).collect()
    }

    /// Fails unless `found` is a right content of the collection `logs`.
    pub(super) fn check_documents(&self, found: &BTreeMap<String, String>) -> Result<()> {
        for id in found.keys() {
            ensure!(self.documents.contains_key(id), "{id} has arrived, although no admitted node has written it");
        }
        for (id, states) in &self.documents {
            let state = found.get(id).cloned();
            ensure!(states.contains(&state), "{id} is {state:?}, and not one of {states:?}");
        }
        Ok(())
    }

    pub(super) fn summary(&self) -> String {
        format!("{} of {} writes were acknowledged", self.acknowledgements, self.attempts)
    }
}

/// Values that are only ever added, each with whether that was acknowledged.
#[derive(Debug, Default)]
pub(super) struct Items(BTreeMap<String, bool>);

impl Items {
    pub(super) fn record(&mut self, item: &str, is_acknowledged: bool) {
        self.0.insert(item.to_owned(), is_acknowledged);
    }

    /// Fails unless `found` has each acknowledged item, and none that nobody has written.
    pub(super) fn check_at_least_once(&self, found: &[&str]) -> Result<()> {
        for item in found {
            ensure!(self.0.contains_key(*item), "nobody has written {item}");
        }
        for (item, is_acknowledged) in &self.0 {
            ensure!(!is_acknowledged || found.contains(&item.as_str()), "{item} is missing");
        }
        Ok(())
    }

    /// Also fails if `found` has an item twice.
    pub(super) fn check_exactly_once(&self, found: &[&str]) -> Result<()> {
        ensure!(BTreeSet::from_iter(found).len() == found.len(), "an item is doubled in {found:?}");
        self.check_at_least_once(found)
    }
}

#[test]
fn only_a_write_without_acknowledgement_has_two_right_outcomes() {
    let accepts = |logbook: &Logbook, json: Option<&str>| {
        let found = json.map(|json| ("a".to_owned(), json.to_owned())).into_iter().collect();
        logbook.check_documents(&found).is_ok()
    };
    let outcomes = |logbook: &Logbook| [None, Some("1"), Some("2")].map(|json| accepts(logbook, json));
    let mut logbook = Logbook::default();
    assert_eq!(outcomes(&logbook), [true, false, false]);
    logbook.record("a", Some("1"), true);
    assert_eq!(outcomes(&logbook), [false, true, false]);
    logbook.record("a", Some("2"), false);
    assert_eq!(outcomes(&logbook), [false, true, true]);
    logbook.record("a", None, true);
    assert_eq!(outcomes(&logbook), [true, false, false]);
}

#[test]
fn missing_foreign_and_doubled_items_are_found() {
    let mut items = Items::default();
    items.record("sure", true);
    items.record("unsure", false);
    let outcomes = [&["sure"][..], &["unsure", "sure"], &["unsure"], &["sure", "foreign"], &["sure", "sure"]];
    assert_eq!(outcomes.map(|found| items.check_at_least_once(found).is_ok()), [true, true, false, false, true]);
    assert_eq!(outcomes.map(|found| items.check_exactly_once(found).is_ok()), [true, true, false, false, false]);
}
