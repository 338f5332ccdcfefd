//! The documents to send to one neighbour.
//!
//! Urgent documents have a stream of their own. Three classes share the other one: of every seven documents, four are
//! `High`, two `Normal` and one `Bulk`. A class without documents leaves its share to the others, so none starves.
//! Within a class documents take turns, so one that changes all the time does not delay the others. Nothing is dropped.
//! Deferred documents of the class `Bulk` come after all others.
//!
//! Each stream sends one large document at a time, in [pieces](super::pieces). Other large ones wait in queues of their
//! own, so that small ones pass them.

use super::pieces::Transfer;
use super::scope::Scope;
use crate::base::ids::{Key, POLICY_COLLECTION, is_deferred};
use crate::base::timestamp::Timestamp;
use crate::connection::allowance::Allowance;
use crate::event::Priority;
use crate::policies::collection::{BUILT_IN_CLASSES, PriorityClass};
use automerge::ChangeHash;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Where the pending changes of a document begin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Since {
    /// With its first change: as far as is known, the peer has nothing of it.
    Start,
    /// After these heads: the peer has everything up to them, or was sent it. If not, the peer notices and asks.
    Heads(Vec<ChangeHash>),
    /// After this time, as far as can be [estimated](super::newest).
    Time(Timestamp),
}

/// The classes that policies set, by collection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Classes(Arc<BTreeMap<String, PriorityClass>>);

impl Classes {
    /// Sets the class of `collection`; none: the built-in one. Policies themselves stay urgent.
    pub(crate) fn set(&mut self, collection: String, class: Option<PriorityClass>) {
        let classes = Arc::make_mut(&mut self.0);
        match class {
            Some(class) if collection != POLICY_COLLECTION => classes.insert(collection, class),
            Some(_) | None => classes.remove(&collection),
        };
    }

    fn of(&self, key: &Key) -> PriorityClass {
        self.of_collection(key.collection())
    }

    /// An index of [`Queues`].
    fn queue_of(&self, key: &Key) -> usize {
        let class = self.of(key);
        if class == PriorityClass::Bulk && is_deferred(key) { DEFERRED } else { class as usize }
    }

    fn of_collection(&self, name: &str) -> PriorityClass {
        self.0.get(name).copied().unwrap_or_else(|| PriorityClass::built_in(name))
    }

    fn is_preferred(&self, collection: &str) -> bool {
        matches!(self.of_collection(collection), PriorityClass::Urgent | PriorityClass::High)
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

/// The index of the queue of deferred documents.
const DEFERRED: usize = 4;

/// One queue for each class, and one for deferred documents.
#[derive(Debug, Default)]
struct Queues([Queue; DEFERRED + 1]);

impl Queues {
    fn len(&self) -> usize {
        let mut documents = 0;
        for queue in &self.0 {
            documents += queue.documents.len();
        }
        documents
    }

    fn next(&mut self, priority: Priority) -> Option<(Key, Since)> {
        let [urgent, others @ .., _deferred] = &mut self.0;
        if priority == Priority::Urgent {
            return urgent.next();
        }
        let waits = |queue: &Queue| !queue.documents.is_empty();
        if !others.iter().any(|queue| waits(queue) && queue.left > 0) {
            others.iter_mut().zip(SHARES).for_each(|(queue, share)| queue.left = share);
        }
        others.iter_mut().find(|queue| waits(queue) && queue.left > 0)?.next()
    }
}

/// All documents pending for one neighbour.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    classes: Classes,
    /// Documents that are small, or whose size is not known yet.
    small: Queues,
    /// Documents that wait for the end of a transfer: large ones, and later changes of the one in transfer.
    large: Queues,
    /// By priority: the document that is being sent in pieces.
    transfers: [Option<Transfer>; 2],
}

impl SendQueue {
    pub(crate) fn len(&self) -> usize {
        self.small.len() + self.large.len() + self.transfers.iter().flatten().count()
    }

    /// Documents that wait for no transfer.
    pub(crate) fn small_len(&self) -> usize {
        self.small.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.small.0[self.classes.queue_of(key)].documents.contains_key(key) || self.is_large(key)
    }

    /// The stream on which a document is sent. Requests for its acknowledgement, and acknowledgements, stay behind it.
    pub(crate) fn priority(&self, key: &Key) -> Priority {
        if self.classes.of(key) == PriorityClass::Urgent { Priority::Urgent } else { Priority::Normal }
    }

    /// Whether `key` is sent before ordinary documents.
    pub(crate) fn is_preferred(&self, key: &Key) -> bool {
        self.classes.is_preferred(key.collection())
    }

    /// Whether `key` may cross a link with this allowance.
    pub(crate) fn passes(&self, key: &Key, allowance: Allowance) -> bool {
        allowance == Allowance::All || allowance.passes(key.collection(), self.classes.of(key))
    }

    /// All keys that are sent before ordinary documents.
    pub(crate) fn preferred_collections(&self) -> Scope {
        let named = self.classes.0.keys().map(String::as_str).chain(BUILT_IN_CLASSES.map(|(name, _)| name));
        Scope::of_collections(named.filter(|name| self.classes.is_preferred(name)).collect())
    }

    /// Sorts the pending documents into other classes.
    pub(crate) fn set_classes(&mut self, classes: &Classes) {
        if self.classes != *classes {
            self.classes = classes.clone();
            self.take_documents().for_each(|(key, since)| self.set(&key, since));
        }
    }

    /// Empties the queues.
    pub(crate) fn take_documents(&mut self) -> impl Iterator<Item = (Key, Since)> + use<> {
        let queues = [&mut self.small, &mut self.large].map(std::mem::take);
        queues.into_iter().flat_map(|queues| queues.0).flat_map(|queue| queue.documents)
    }

    /// Queues the changes of `key` after `since`. An earlier entry reaches further back and stays, unless the whole
    /// document is queued now.
    pub(crate) fn add(&mut self, key: &Key, since: Since) {
        if since == Since::Start {
            return self.set(key, since);
        }
        self.queue(key).entry(key.clone()).or_insert(since);
    }

    /// Queues exactly these changes, whatever was queued before.
    pub(crate) fn set(&mut self, key: &Key, since: Since) {
        self.queue(key).insert(key.clone(), since);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.queue(key).remove(key);
        self.cancel_transfer(key);
    }

    /// Drops documents that may not be sent any more.
    pub(crate) fn retain(&mut self, stays: impl Fn(&Key) -> bool) {
        let queues = self.small.0.iter_mut().chain(&mut self.large.0);
        queues.for_each(|queue| queue.documents.retain(|key, _| stays(key)));
        self.transfers.iter_mut().for_each(|slot| drop(slot.take_if(|transfer| !stays(&transfer.key))));
    }

    /// Drops all documents but those in transfer.
    pub(crate) fn clear_queues(&mut self) {
        (self.small, self.large) = Default::default();
    }

    /// Takes the next document of this priority. Large ones come first while no transfer is under way, because theirs
    /// goes on beside the small ones.
    pub(crate) fn next(&mut self, priority: Priority) -> Option<(Key, Since)> {
        let may_begin_transfer = self.transfers[priority as usize].is_none();
        if may_begin_transfer && let Some(large) = self.large.next(priority) {
            return Some(large);
        }
        if let Some(small) = self.small.next(priority) {
            return Some(small);
        }
        // During a transfer, batches would only be read to be postponed, or take half of the link from a document.
        if priority == Priority::Urgent || !may_begin_transfer {
            return None;
        }
        self.large.0[DEFERRED].next().or_else(|| self.small.0[DEFERRED].next())
    }

    /// Takes a document out of its turn, unless it waits for a transfer.
    pub(crate) fn take(&mut self, key: &Key) -> Option<Since> {
        self.small.0[self.classes.queue_of(key)].documents.remove(key)
    }

    /// Queues a document that [`SendQueue::next`] returned and that has to wait for the end of a transfer.
    pub(crate) fn add_large(&mut self, key: Key, since: Since) {
        self.large.0[self.classes.queue_of(&key)].documents.insert(key, since);
    }

    /// The document of this priority that is being sent in pieces.
    pub(crate) const fn transfer(&mut self, priority: Priority) -> &mut Option<Transfer> {
        &mut self.transfers[priority as usize]
    }

    pub(crate) fn is_in_transfer(&self, key: &Key) -> bool {
        self.transfers.iter().flatten().any(|transfer| transfer.key == *key)
    }

    /// Stops sending the pieces of `key`. Returns whether there were any.
    fn cancel_transfer(&mut self, key: &Key) -> bool {
        self.transfers.iter_mut().any(|slot| slot.take_if(|transfer| transfer.key == *key).is_some())
    }

    /// Sends `key` again from its start if its pieces are under way.
    pub(crate) fn restart_transfer(&mut self, key: &Key) {
        if self.cancel_transfer(key) {
            self.set(key, Since::Start);
        }
    }

    /// Bytes of pieces that are not sent yet.
    pub(crate) fn unsent_piece_bytes(&self) -> usize {
        self.transfers.iter().flatten().map(Transfer::remaining).sum()
    }

    pub(crate) fn piece_memory(&self) -> usize {
        self.transfers.iter().flatten().map(Transfer::memory).sum()
    }

    fn is_large(&self, key: &Key) -> bool {
        self.is_in_transfer(key) || self.large.0[self.classes.queue_of(key)].documents.contains_key(key)
    }

    fn queue(&mut self, key: &Key) -> &mut BTreeMap<Key, Since> {
        let queues = if self.is_large(key) { &mut self.large } else { &mut self.small };
        &mut queues.0[self.classes.queue_of(key)].documents
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Collection;

    fn key(collection: &str, id: &str) -> Key {
        Key::new(&Collection::parse(collection).unwrap(), id).unwrap()
    }

    fn collections(queue: &mut SendQueue) -> Vec<String> {
        std::iter::from_fn(|| queue.next(Priority::Normal)).map(|(key, _)| key.collection().to_owned()).collect()
    }

    #[test]
    fn document_that_changes_constantly_does_not_delay_the_others() {
        let mut queue = SendQueue::default();
        queue.add(&key("c", "z"), Since::Start);
        let sent = (0..4).filter_map(|_| {
            queue.add(&key("c", "a"), Since::Start);
            queue.next(Priority::Normal).map(|(key, _)| key.doc_id().to_owned())
        });
        assert_eq!(sent.collect::<Vec<_>>(), ["a", "z", "a", "a"]);
    }

    #[test]
    fn urgent_and_other_documents_do_not_wait_for_each_other() {
        let mut queue = SendQueue::default();
        (0..1000).for_each(|n| queue.add(&key("tracks", &n.to_string()), Since::Start));
        assert!(queue.next(Priority::Urgent).is_none());
        (0..2).for_each(|n| queue.add(&key("commands", &n.to_string()), Since::Start));
        assert_eq!(queue.next(Priority::Urgent).unwrap().0.collection(), "commands");
        assert_eq!(queue.next(Priority::Normal).unwrap().0.collection(), "tracks");
        assert_eq!(queue.len(), 1000);
    }

    #[test]
    fn no_class_starves_during_a_flood() {
        let mut queue = SendQueue::default();
        (0..1000).for_each(|n| queue.add(&key("tracks", &n.to_string()), Since::Start));
        queue.add(&key("packages", "one"), Since::Start);
        assert_eq!(collections(&mut queue).iter().position(|name| name == "packages"), Some(2));
        for collection in ["nodes", "beacons", "charts"] {
            (0..100).for_each(|n| queue.add(&key(collection, &n.to_string()), Since::Start));
        }
        let sent = collections(&mut queue);
        assert_eq!(sent.len(), 300, "nothing may be dropped");
        for (collection, share) in ["nodes", "beacons", "charts"].into_iter().zip(SHARES) {
            assert_eq!(sent[..7].iter().filter(|name| *name == collection).count(), usize::from(share));
        }
    }

    #[test]
    fn documents_and_the_window_of_a_stream_pass_its_spool() {
        let mut queue = SendQueue::default();
        for part in ["100", "16", "2", "receipt"] {
            queue.add(&key("peat.bridge.stream.readings", &format!("s:w:e:{part}")), Since::Start);
        }
        queue.add(&key("reports", "s:w:e:17"), Since::Start);
        assert!(queue.next(Priority::Urgent).is_none());
        let sent = std::iter::from_fn(|| queue.next(Priority::Normal)).map(|(key, _)| key.doc_id()[6..].to_owned());
        assert_eq!(Vec::from_iter(sent), ["2", "receipt", "17", "100", "16"]);
    }
}
