//! The documents to send to one neighbour.
//!
//! Urgent documents have a stream of their own. Three classes share the other one: of every seven documents, four are
//! `High`, two `Normal` and one `Bulk`. A class without documents leaves its share to the others, so none starves.
//! Within a class documents take turns, so one that changes all the time does not delay the others. Nothing is dropped.

use crate::event::Priority;
use crate::ids::Key;
use crate::ids::POLICY_COLLECTION;
use automerge::ChangeHash;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Where the pending changes of a document begin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Since {
    /// With its first change: as far as is known, the peer has nothing of it.
    Start,
    /// After these heads: the peer has everything up to them, or was sent it. If not, the peer notices and asks.
    Heads(Vec<ChangeHash>),
}

/// Decides when a document is sent, by its collection. Most documents are `Bulk`; `Normal` is for position reports.
///
/// A [`Priority`] names a stream, not a class: all classes but `Urgent` share the stream [`Priority::Normal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Urgent,
    High,
    Normal,
    Bulk,
}

impl Class {
    fn of(collection: &str) -> Self {
        match collection {
            POLICY_COLLECTION | "commands" | "contact_reports" | "contact-reports" | "alerts" => Self::Urgent,
            "cells" | "nodes" | "platforms" | "audit_logs" | "audit-logs" => Self::High,
            "beacons" | "tracks" => Self::Normal,
            _ => Self::Bulk,
        }
    }
}

/// The stream on which a document is sent. Requests for its acknowledgement, and acknowledgements, stay behind it.
pub(crate) fn priority(key: &Key) -> Priority {
    match Class::of(key.collection()) {
        Class::Urgent => Priority::Urgent,
        Class::High | Class::Normal | Class::Bulk => Priority::Normal,
    }
}

/// How many of every seven documents each class sends: `High`, `Normal` and `Bulk`.
const SHARES: [u8; 3] = [4, 2, 1];

/// The pending documents of one class.
#[derive(Debug, Default)]
struct Queue {
    documents: BTreeMap<Key, Since>,
    /// The document that was sent last.
    turn: Option<Key>,
    /// How many may still be sent before the others have had their share.
    left: u8,
}

impl Queue {
    fn next(&mut self) -> Option<(Key, Since)> {
        let behind = self.turn.take().and_then(|turn| {
            let rest = (Bound::Excluded(&turn), Bound::Unbounded);
            self.documents.range::<Key, _>(rest).next().map(|(key, _)| key.clone())
        });
        let key = behind.or_else(|| self.documents.first_key_value().map(|(key, _)| key.clone()))?;
        self.left = self.left.saturating_sub(1);
        self.turn = Some(key.clone());
        self.documents.remove_entry(&key)
    }
}

/// All documents pending for one neighbour.
#[derive(Debug, Default)]
pub(crate) struct Outbox([Queue; 4]);

impl Outbox {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|queue| queue.documents.len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|queue| queue.documents.is_empty())
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.0[Class::of(key.collection()) as usize].documents.contains_key(key)
    }

    /// Queues the changes of `key` after `since`. An earlier entry reaches further back and stays, unless the whole
    /// document is queued now.
    pub(crate) fn add(&mut self, key: &Key, since: Since) {
        if since == Since::Start {
            return self.set(key, since);
        }
        self.queue(key).documents.entry(key.clone()).or_insert(since);
    }

    /// Queues exactly these changes, whatever was queued before.
    pub(crate) fn set(&mut self, key: &Key, since: Since) {
        self.queue(key).documents.insert(key.clone(), since);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.queue(key).documents.remove(key);
    }

    /// Drops documents that may not be sent any more.
    pub(crate) fn retain(&mut self, stays: impl Fn(&Key) -> bool) {
        self.0.iter_mut().for_each(|queue| queue.documents.retain(|key, _| stays(key)));
    }

    /// Takes the next document of this priority.
    pub(crate) fn next(&mut self, priority: Priority) -> Option<(Key, Since)> {
        let [urgent, others @ ..] = &mut self.0;
        if priority == Priority::Urgent {
            return urgent.next();
        }
        let waits = |queue: &Queue| !queue.documents.is_empty();
        if !others.iter().any(|queue| waits(queue) && queue.left > 0) {
            others.iter_mut().zip(SHARES).for_each(|(queue, share)| queue.left = share);
        }
        others.iter_mut().find(|queue| waits(queue) && queue.left > 0)?.next()
    }

    fn queue(&mut self, key: &Key) -> &mut Queue {
        &mut self.0[Class::of(key.collection()) as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Collection;

    fn key(collection: &str, id: &str) -> Key {
        Key::new(&Collection::parse(collection).unwrap(), id).unwrap()
    }

    fn collections(outbox: &mut Outbox) -> Vec<String> {
        std::iter::from_fn(|| outbox.next(Priority::Normal)).map(|(key, _)| key.collection().to_owned()).collect()
    }

    #[test]
    fn document_that_changes_constantly_does_not_delay_the_others() {
        let mut outbox = Outbox::default();
        outbox.add(&key("c", "z"), Since::Start);
        let sent = (0..4).filter_map(|_| {
            outbox.add(&key("c", "a"), Since::Start);
            outbox.next(Priority::Normal).map(|(key, _)| key.doc_id().to_owned())
        });
        assert_eq!(sent.collect::<Vec<_>>(), ["a", "z", "a", "a"]);
    }

    #[test]
    fn urgent_and_other_documents_do_not_wait_for_each_other() {
        let mut outbox = Outbox::default();
        (0..1000).for_each(|n| outbox.add(&key("tracks", &n.to_string()), Since::Start));
        assert!(outbox.next(Priority::Urgent).is_none());
        (0..2).for_each(|n| outbox.add(&key("commands", &n.to_string()), Since::Start));
        assert_eq!(outbox.next(Priority::Urgent).unwrap().0.collection(), "commands");
        assert_eq!(outbox.next(Priority::Normal).unwrap().0.collection(), "tracks");
        assert_eq!(outbox.len(), 1000);
    }

    #[test]
    fn no_class_starves_during_a_flood() {
        let mut outbox = Outbox::default();
        (0..1000).for_each(|n| outbox.add(&key("tracks", &n.to_string()), Since::Start));
        outbox.add(&key("packages", "one"), Since::Start);
        assert_eq!(collections(&mut outbox).iter().position(|name| name == "packages"), Some(2));
        for collection in ["nodes", "beacons", "charts"] {
            (0..100).for_each(|n| outbox.add(&key(collection, &n.to_string()), Since::Start));
        }
        let sent = collections(&mut outbox);
        assert_eq!(sent.len(), 300, "nothing may be dropped");
        for (collection, share) in ["nodes", "beacons", "charts"].into_iter().zip(SHARES) {
            assert_eq!(sent[..7].iter().filter(|name| *name == collection).count(), usize::from(share));
        }
    }
}
