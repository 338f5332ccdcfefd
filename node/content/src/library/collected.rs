//! Referrers that were removed together with their subject, by a prune or a delete.
//!
//! Another site may tag the subject at the same time. So the description of such a referrer is only marked, and counts
//! on each node as long as its subject exists there.

use super::Library;
use super::version::{BlobKey, Known};
use crate::catalog::Catalog;
use crate::description::Record;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// How long sites may be apart, before a prune deletes a marked description.
const KEPT: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Debug, Default)]
pub(super) struct Collected {
    records: BTreeMap<String, (BlobKey, Record)>,
    by_subject: BTreeSet<(BlobKey, String)>,
    /// Those whose subject has appeared or gone.
    dirty: BTreeSet<String>,
}

impl Collected {
    /// Records the description of a name if it is marked. Returns its subject then.
    pub(super) fn set(&mut self, name: &str, known: Option<&Known>) -> Option<BlobKey> {
        if let Some((subject, _)) = self.records.remove(name) {
            self.by_subject.remove(&(subject, name.to_owned()));
        }
        let known = known.filter(|known| known.document.description.is_collected())?;
        let subject = known.subject()?;
        self.by_subject.insert((subject.clone(), name.to_owned()));
        self.records.insert(name.to_owned(), (subject.clone(), known.document.clone()));
        Some(subject)
    }

    /// A blob has appeared or gone.
    pub(super) fn touch(&mut self, blob: &BlobKey) {
        let entries = self.by_subject.range((blob.clone(), String::new())..).take_while(|(other, _)| other == blob);
        self.dirty.extend(entries.map(|(_, name)| name.clone()));
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.records.keys()
    }
}

impl Library {
    /// Lets one marked referrer follow its subject. Returns false if none had to.
    pub(super) fn reconcile_collected(&mut self, catalog: &mut Catalog, now: Duration) -> bool {
        let Some(name) = self.collected.dirty.pop_first() else { return false };
        let differs =
            |(subject, _): &&(BlobKey, Record)| self.holders.contains_key(subject) != self.images.contains_key(&name);
        if let Some((_, Record { description, written, .. })) =
            self.collected.records.get(&name).filter(differs).cloned()
        {
            self.describe(&name, Some((description, written)), catalog, now);
        }
        true
    }

    /// The marked referrers that have had no subject for a long time before `limit`.
    pub(super) fn long_collected(&self, limit: SystemTime) -> impl Iterator<Item = &String> {
        let is_old = move |record: &Record| limit.duration_since(record.written).is_ok_and(|age| age > KEPT);
        let old = self.collected.records.iter().filter(move |(_, (_, record))| is_old(record));
        old.map(|(name, _)| name).filter(|name| !self.images.contains_key(*name))
    }
}
