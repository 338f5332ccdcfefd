//! Compares the documents that the agent's state requires with the stored ones, and plans the writes.
//!
//! - A document is written if it differs from the stored one in more than `last_seen`.
//! - It is deleted once [`MISSING_LISTS`] complete lists in a row did not have it. Of an agent that may have restarted it
//!   takes [`MISSING_LISTS_AFTER_RESTART`], because such an agent lists nothing until it has read its cluster.
//! - A document that somebody else changed or added is left alone for [`EXTERNAL_CHANGE_KEPT`]: two writers that
//!   correct each other would do so forever, on every node of the mesh. One that does not have the form of agent sync
//!   belongs to the agent itself or another application, and is left alone for ever.
//! - A document that somebody deleted is written again.
//! - After a restart of the node, documents in the form of agent sync count as its own. So only differences are written.

use super::documents::{LAST_SEEN, is_from_agent_sync};
use crate::store::StoredDocument;
use peat_node_core::docs::Document;
use peat_node_core::event::{Condition, Edit};
use peat_node_core::ids::Key;
use std::collections::BTreeMap;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// How long a change by somebody else is kept. Then the agent's state is written again: the change may have been a
/// mistake, or an old state that a peer brought back.
pub(super) const EXTERNAL_CHANGE_KEPT: Duration = Duration::from_secs(3600);

/// After so many complete lists without it, a document is deleted. One list may be a mistake.
const MISSING_LISTS: u32 = 2;

/// The same, if the agent lists nothing at all, or has answered fewer times since it last failed. A minute by default.
const MISSING_LISTS_AFTER_RESTART: u32 = 6;

/// What to do with a document that is up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfUnchanged {
    Skip,
    /// Write the same content, so that the document does not expire. Subscribers receive no event.
    Renew,
    /// Write it with the new `last_seen`.
    UpdateLastSeen,
}

#[derive(Debug)]
pub(super) struct PlannedWrite {
    pub(super) key: Key,
    pub(super) edit: Edit,
    /// Fails the write if the document was changed since it was compared.
    pub(super) condition: Condition,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) writes: Vec<PlannedWrite>,
    /// Documents that somebody else has changed or added since the last plan.
    pub(super) changed_externally: Vec<Key>,
}

/// Who wrote the stored version of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Writer {
    /// Agent sync wrote the content with this digest.
    AgentSync { digest: u64 },
    /// A write of agent sync failed, so that the document has the new or the old content. Both are its own.
    Unconfirmed,
    /// Somebody else. The document is left alone until this time. None: for ever.
    External { until: Option<Duration> },
}

/// The state of one list of documents between two polls.
#[derive(Debug, Default)]
pub(super) struct Reconciler {
    has_planned: bool,
    writers: BTreeMap<Key, Writer>,
    /// Complete lists since the last failed poll.
    lists: u32,
    /// How many of them in a row did not have these stored documents.
    missing: BTreeMap<Key, u32>,
}

impl Reconciler {
    /// Plans the writes that turn `stored` into `desired`, which must both be complete. `now`: monotonic time.
    pub(super) fn plan(
        &mut self,
        mut desired: BTreeMap<Key, Document>,
        stored: Vec<StoredDocument>,
        if_unchanged: IfUnchanged,
        now: Duration,
    ) -> Plan {
        let mut plan = Plan::default();
        let is_first = !std::mem::replace(&mut self.has_planned, true);
        let writers = std::mem::take(&mut self.writers);
        let missing = std::mem::take(&mut self.missing);
        self.lists = self.lists.saturating_add(1);
        let may_have_restarted = desired.is_empty() || self.lists < MISSING_LISTS_AFTER_RESTART;
        let missing_lists = if may_have_restarted { MISSING_LISTS_AFTER_RESTART } else { MISSING_LISTS };
        for StoredDocument { key, version, json } in stored {
            let desired = desired.remove(&key);
            let current = Document::parse(&json).ok();
            let is_unchanged = desired.as_ref().zip(current.as_ref()).is_some_and(|(a, b)| is_equal(a, b));
            let known_writer = writers.get(&key).copied();
            let has_own_form = current.as_ref().is_none_or(is_from_agent_sync);
            let writer = if has_own_form {
                identify_writer(known_writer, &json, is_first || is_unchanged, now)
            } else {
                Writer::External { until: None }
            };
            // Reported once: the next plan knows the writer.
            if let (Writer::External { .. }, None | Some(Writer::AgentSync { .. })) = (writer, known_writer) {
                plan.changed_externally.push(key.clone());
            }
            self.writers.insert(key.clone(), writer);
            let edit = match desired {
                Some(desired) if is_unchanged => match if_unchanged {
                    IfUnchanged::Skip => None,
                    IfUnchanged::Renew => current.map(Edit::Put),
                    IfUnchanged::UpdateLastSeen => Some(Edit::Put(desired)),
                },
                Some(desired) => Some(Edit::Put(desired)),
                None => {
                    let lists = missing.get(&key).map_or(1, |lists| lists + 1);
                    self.missing.insert(key.clone(), lists);
                    (lists >= missing_lists).then_some(Edit::Delete)
                }
            };
            if let (Some(edit), Writer::AgentSync { .. }) = (edit, writer) {
                plan.writes.push(PlannedWrite { key, edit, condition: Condition::Version(version) });
            }
        }
        let new = desired.into_iter();
        plan.writes.extend(new.map(|(key, document)| PlannedWrite {
            key,
            edit: Edit::Put(document),
            condition: Condition::Absent,
        }));
        plan
    }

    /// A poll failed: documents that are missing from the next list count as missing for the first time.
    pub(super) fn poll_failed(&mut self) {
        self.lists = 0;
        self.missing.clear();
    }

    /// Agent sync has written `json`.
    pub(super) fn written(&mut self, key: Key, json: &str) {
        self.writers.insert(key, Writer::AgentSync { digest: xxh3_64(json.as_bytes()) });
    }

    /// A write failed on the disk, and it is unknown whether the document was changed.
    pub(super) fn write_failed(&mut self, key: Key) {
        self.writers.insert(key, Writer::Unconfirmed);
    }
}

/// The writer of `json`. `is_own`: whether it counts as written by agent sync in any case.
fn identify_writer(known: Option<Writer>, json: &str, is_own: bool, now: Duration) -> Writer {
    let own = Writer::AgentSync { digest: xxh3_64(json.as_bytes()) };
    match known {
        _ if is_own => own,
        Some(Writer::AgentSync { .. }) if known == Some(own) => own,
        None | Some(Writer::AgentSync { .. } | Writer::External { until: None }) => {
            Writer::External { until: Some(now + EXTERNAL_CHANGE_KEPT) }
        }
        Some(Writer::Unconfirmed) => own,
        Some(Writer::External { until: Some(until) }) if now >= until => own,
        Some(external @ Writer::External { .. }) => external,
    }
}

/// Whether two documents are equal except for `last_seen`.
fn is_equal(a: &Document, b: &Document) -> bool {
    let members = |document: &Document| document.members().iter().filter(|(name, _)| *name != LAST_SEEN).count();
    let mut compared = a.members().iter().filter(|(name, _)| *name != LAST_SEEN);
    members(a) == members(b) && compared.all(|(name, value)| b.members().get(name) == Some(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::ids::Collection;
    use serde_json::json;

    /// A store of packages with their versions, and the reconciler that writes to it.
    #[derive(Default)]
    struct Fixture {
        reconciler: Reconciler,
        stored: BTreeMap<Key, (u8, String)>,
        now: u64,
    }

    fn key(id: &str) -> Key {
        Key::new(&Collection::parse("deployments").unwrap(), id).unwrap()
    }

    /// In the form of agent sync.
    fn json(version: &str, last_seen: u64) -> String {
        json!({"version": version, "status_name": null, LAST_SEEN: last_seen}).to_string()
    }

    fn document(version: u64, last_seen: u64) -> Document {
        Document::parse(&json(&version.to_string(), last_seen)).unwrap()
    }

    impl Fixture {
        fn stored(&self) -> Vec<StoredDocument> {
            let rows = self.stored.iter();
            rows.map(|(key, (n, json))| StoredDocument { key: key.clone(), version: [*n; 16], json: json.clone() })
                .collect()
        }

        /// Reconciles a list, ten seconds after the one before. Returns the written ids, and the number of external
        /// changes.
        fn reconcile(&mut self, list: &[(&str, u64)], if_unchanged: IfUnchanged) -> (Vec<String>, usize) {
            self.now += 10;
            let desired = list.iter().map(|(id, version)| (key(id), document(*version, self.now))).collect();
            let plan = self.reconciler.plan(desired, self.stored(), if_unchanged, Duration::from_secs(self.now));
            let written = plan.writes.into_iter().map(|PlannedWrite { key, edit, condition }| {
                let current = self.stored.get(&key).map_or(Condition::Absent, |(n, _)| Condition::Version([*n; 16]));
                assert_eq!(condition, current);
                let id = key.doc_id().to_owned();
                match edit {
                    Edit::Put(document) => {
                        self.reconciler.written(key.clone(), &document.to_json());
                        self.put(&id, &document.to_json());
                        id
                    }
                    Edit::Delete => {
                        self.stored.remove(&key);
                        format!("-{id}")
                    }
                    Edit::Merge { .. } | Edit::Update { .. } | Edit::Encrypt(_) => unreachable!(),
                }
            });
            (written.collect(), plan.changed_externally.len())
        }

        /// The same, without external changes.
        fn writes(&mut self, list: &[(&str, u64)]) -> Vec<String> {
            let (written, external) = self.reconcile(list, IfUnchanged::Skip);
            assert_eq!(external, 0);
            written
        }

        fn put(&mut self, id: &str, json: &str) {
            let entry = self.stored.entry(key(id)).or_default();
            *entry = (entry.0 + 1, json.to_owned());
        }
    }

    #[test]
    fn only_changes_are_written_even_after_a_restart() {
        let mut node = Fixture::default();
        assert_eq!(node.writes(&[("a", 1), ("b", 1)]), ["a", "b"]);
        assert!((0..60).all(|_| node.writes(&[("a", 1), ("b", 1)]).is_empty()));
        assert_eq!(node.writes(&[("a", 1), ("b", 2), ("c", 1)]), ["b", "c"]);
        node.reconciler = Reconciler::default();
        assert_eq!(node.writes(&[("a", 1), ("b", 2), ("c", 1)]), [""; 0]);
        node.reconciler = Reconciler::default();
        assert_eq!(node.writes(&[("a", 7), ("b", 2), ("c", 1)]), ["a"], "changed during the restart");
    }

    #[test]
    fn document_is_deleted_when_missing_from_two_lists_in_a_row() {
        let mut node = Fixture::default();
        let settle = |node: &mut Fixture, list| (0..MISSING_LISTS_AFTER_RESTART).for_each(|_| drop(node.writes(list)));
        settle(&mut node, &[("a", 1), ("b", 1), ("c", 1)]);
        assert_eq!(node.writes(&[("a", 1)]), [""; 0]);
        assert_eq!(node.writes(&[("a", 1), ("b", 1)]), ["-c"], "b is back");
        assert_eq!(node.writes(&[("a", 1)]), [""; 0]);
        assert_eq!(node.writes(&[("a", 1)]), ["-b"]);
    }

    #[test]
    fn agent_that_has_just_started_may_list_nothing_for_a_while() {
        let all = [("a", 1), ("b", 1)];
        let mut node = Fixture::default();
        let writes = |node: &mut Fixture, list: &[(&str, u64)], times| -> Vec<String> {
            (0..times).flat_map(|_| node.writes(list)).collect()
        };
        writes(&mut node, &all, 100);
        assert_eq!(writes(&mut node, &[], MISSING_LISTS_AFTER_RESTART - 1), [""; 0], "restarted between two polls");
        writes(&mut node, &all, 100);
        node.reconciler.poll_failed();
        assert_eq!(writes(&mut node, &all[..1], MISSING_LISTS_AFTER_RESTART - 1), [""; 0], "restarted");
        assert_eq!(node.writes(&all[..1]), ["-b"]);
        assert_eq!(writes(&mut node, &[], MISSING_LISTS_AFTER_RESTART), ["-a"], "the agent has none");
        assert!(node.stored.is_empty() && node.writes(&[]).is_empty());
    }

    #[test]
    fn external_change_is_reported_once_and_kept_for_an_hour() {
        let mut node = Fixture::default();
        node.writes(&[("a", 1), ("b", 1)]);
        node.put("a", &json("mine", 0));
        assert_eq!(node.reconcile(&[("a", 1), ("b", 1)], IfUnchanged::UpdateLastSeen), (vec!["b".to_owned()], 1));
        assert_eq!(node.writes(&[("a", 2), ("b", 1)]), [""; 0]);
        node.put("a", &json("mine again", 0));
        assert_eq!(node.writes(&[("b", 1)]), [""; 0]);
        assert_eq!(node.writes(&[("b", 1)]), [""; 0], "not deleted either");
        node.now += EXTERNAL_CHANGE_KEPT.as_secs();
        assert_eq!(node.writes(&[("a", 2), ("b", 1)]), ["a"]);
        node.put("a", &json("2", 0));
        assert_eq!(node.writes(&[("a", 2), ("b", 1)]), [""; 0], "the content is equal");
        node.stored.remove(&key("a"));
        assert_eq!(node.writes(&[("a", 2), ("b", 1)]), ["a"], "a deleted document is written again");
    }

    #[test]
    fn external_document_is_reported_once_and_deleted_after_an_hour() {
        let mut node = Fixture::default();
        node.writes(&[("a", 1)]);
        node.put("manual", &json("mine", 0));
        assert_eq!(node.reconcile(&[("a", 1)], IfUnchanged::Skip), (vec![], 1));
        assert!((0..60).all(|_| node.writes(&[("a", 1)]).is_empty()));
        node.now += EXTERNAL_CHANGE_KEPT.as_secs();
        assert_eq!(node.writes(&[("a", 1)]), ["-manual"]);
    }

    #[test]
    fn documents_that_the_agent_writes_itself_are_never_touched() {
        let mut node = Fixture::default();
        node.writes(&[("a", 1)]);
        let pushed = r#"{"agent_id":"aurora","status":"deployed"}"#;
        node.put("a", pushed);
        node.put("b", pushed);
        assert_eq!(node.reconcile(&[("a", 2)], IfUnchanged::UpdateLastSeen), (vec![], 2));
        for _ in 0..3 {
            node.now += 2 * EXTERNAL_CHANGE_KEPT.as_secs();
            assert_eq!(node.writes(&[("a", 2)]), [""; 0]);
        }
        node.reconciler = Reconciler::default();
        assert_eq!(node.reconcile(&[("a", 3)], IfUnchanged::Skip).0, [""; 0], "after a restart of the node");
        node.stored.remove(&key("a"));
        assert_eq!(node.writes(&[("a", 3)]), ["a"], "the agent has stopped doing so");
    }

    #[test]
    fn refused_or_failed_write_is_planned_again_and_not_external() {
        let mut node = Fixture::default();
        node.writes(&[("a", 1)]);
        let desired = BTreeMap::from([(key("a"), document(2, 0)), (key("b"), document(1, 0))]);
        let refused = node.reconciler.plan(desired, node.stored(), IfUnchanged::Skip, Duration::from_secs(node.now));
        assert_eq!(refused.writes.len(), 2);
        assert_eq!(node.writes(&[("a", 3), ("b", 1)]), ["a", "b"]);
        node.reconciler.write_failed(key("a"));
        node.put("a", &document(4, 0).to_json());
        assert_eq!(node.writes(&[("a", 5), ("b", 1)]), ["a"], "the failed write was stored after all");
    }

    #[test]
    fn unchanged_document_is_renewed_or_gets_a_new_last_seen() {
        let mut node = Fixture::default();
        node.writes(&[("a", 1)]);
        let first = node.stored[&key("a")].1.clone();
        assert_eq!(node.reconcile(&[("a", 1)], IfUnchanged::Renew).0, ["a"]);
        assert_eq!(node.stored[&key("a")].1, first);
        assert_eq!(node.reconcile(&[("a", 1)], IfUnchanged::UpdateLastSeen).0, ["a"]);
        assert_eq!(node.stored[&key("a")].1, document(1, node.now).to_json());
    }

    #[test]
    fn unreadable_document_is_replaced() {
        let mut node = Fixture::default();
        node.put("a", "ENC:v1:2:00000000:AAAA");
        assert_eq!(node.writes(&[("a", 1)]), ["a"]);
    }
}
