//! Referrers that were removed together with their subject, by a prune or a delete.
//!
//! Another site may tag the subject at the same time, and that tag lists the referrers that it has seen. So the description
//! of such a referrer is only marked, and still counts while a tag or a pin lists it. The mark may overwrite the concurrent
//! delete of that referrer alone, which therefore leaves a record under a name of its own.

use super::Library;
use crate::catalog::Catalog;
use crate::description::{Description, Record};
use peat_images::FOLDER;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// How long sites may be apart, before a prune deletes a marked description.
const COLLECTED_RETENTION: Duration = Duration::from_secs(365 * 24 * 3600);

/// Follows [`FOLDER`] in the name of the record of a withdrawn referrer. No repository begins with a dot.
const WITHDRAWN: &str = ".withdrawn/";

#[derive(Debug, Default)]
pub(super) struct Collected {
    /// The marked descriptions, by name.
    records: BTreeMap<String, Record>,
    /// How many tags and pins list each referrer.
    listed: BTreeMap<String, usize>,
    /// Those that may have begun or ceased to count.
    dirty: BTreeSet<String>,
}

/// The name of the record that a referrer was withdrawn.
pub(super) fn withdrawal(name: &str) -> String {
    name.replacen(FOLDER, &format!("{FOLDER}{WITHDRAWN}"), 1)
}

impl Collected {
    /// Returns the description of a name, unless it is marked and does not count.
    pub(super) fn filter(&mut self, name: &str, new: Option<Record>) -> Option<Record> {
        let marked = new.as_ref().filter(|record| record.description.is_collected());
        self.records.remove(name);
        self.records.extend(marked.map(|record| (name.to_owned(), record.clone())));
        if name.contains(WITHDRAWN) {
            self.dirty.insert(name.replacen(WITHDRAWN, "", 1));
        }
        new.filter(|record| !record.description.is_collected() || self.counts(record))
    }

    /// A tag or a pin is added or removed.
    pub(super) fn list(&mut self, reference: &Description, is_added: bool) {
        for name in reference.image.iter().flat_map(|image| &image.referrers) {
            let count = self.listed.remove(name).unwrap_or_default();
            let count = if is_added { count + 1 } else { count - 1 };
            self.listed.extend((count > 0).then(|| (name.clone(), count)));
            self.dirty.extend(self.records.contains_key(name).then(|| name.clone()));
        }
    }

    pub(super) fn is_listed(&self, name: &str) -> bool {
        self.listed.contains_key(name)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.records.keys()
    }

    /// The marked descriptions that were written a long time before `limit`, and that nothing lists.
    pub(super) fn expired(&self, limit: SystemTime) -> impl Iterator<Item = &String> {
        let old =
            self.records.values().filter(move |record| is_past_retention(record, limit)).map(|record| &record.name);
        old.filter(|name| !self.is_listed(&name.replacen(WITHDRAWN, "", 1)))
    }

    fn counts(&self, Record { name, description, .. }: &Record) -> bool {
        let withdrawn = self.records.get(&withdrawal(name)).map(|record| record.description.content);
        self.is_listed(name) && withdrawn != Some(description.content)
    }
}

/// Whether `record` is so old at `limit` that sites which were apart have had the time to meet again.
fn is_past_retention(record: &Record, limit: SystemTime) -> bool {
    limit.duration_since(record.written).is_ok_and(|age| age > COLLECTED_RETENTION)
}

impl Library {
    /// Adds or removes one marked referrer. Returns false if none was left to check.
    pub(super) fn reconcile_collected(&mut self, catalog: &mut Catalog, now: Duration) -> bool {
        let Some(name) = self.collected.dirty.pop_first() else { return false };
        let differs = |record: &&Record| self.collected.counts(record) != self.images.contains_key(&name);
        if let Some(Record { description, written, .. }) = self.collected.records.get(&name).filter(differs).cloned() {
            self.describe(&name, Some((description, written)), catalog, now);
        }
        true
    }
}
