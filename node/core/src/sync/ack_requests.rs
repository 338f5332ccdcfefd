//! The documents whose acknowledgement a node has yet to request from one neighbour.
//!
//! A request follows the content of its document. It waits apart from the others until that has left the send queue,
//! so that a long backlog is not searched again for each frame.

use crate::base::ids::Key;
use crate::event::Priority;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct AckRequests {
    /// By priority.
    due: [BTreeSet<Key>; 2],
    after_content: BTreeSet<Key>,
}

impl AckRequests {
    pub(crate) fn add(&mut self, key: Key, priority: Priority) {
        self.due[priority as usize].insert(key);
    }

    pub(crate) fn is_empty(&self) -> bool {
        let [normal, urgent] = &self.due;
        normal.is_empty() && urgent.is_empty() && self.after_content.is_empty()
    }

    pub(crate) fn retain(&mut self, stays: impl Fn(&Key) -> bool) {
        self.due.iter_mut().chain([&mut self.after_content]).for_each(|keys| keys.retain(&stays));
    }

    /// Takes the next request whose document is not in the send queue.
    pub(crate) fn next(&mut self, priority: Priority, mut is_in_queue: impl FnMut(&Key) -> bool) -> Option<Key> {
        loop {
            let key = self.due[priority as usize].pop_first()?;
            if !is_in_queue(&key) {
                self.after_content.remove(&key);
                return Some(key);
            }
            self.after_content.insert(key);
        }
    }

    /// `key` may have left the send queue.
    pub(crate) fn release(&mut self, key: &Key, priority: impl FnOnce() -> Priority) {
        if let Some(key) = self.after_content.take(key) {
            self.add(key, priority());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Collection;

    #[test]
    fn each_request_follows_its_content_and_a_backlog_is_searched_once() {
        let key = |number| Key::new(&Collection::parse("notes").unwrap(), &format!("{number}")).unwrap();
        let (mut queue, mut requests) = ((0..1000).map(key).collect::<BTreeSet<_>>(), AckRequests::default());
        queue.iter().for_each(|key| requests.add(key.clone(), Priority::Normal));
        let mut lookups = 0;
        while let Some(sent) = queue.pop_last() {
            requests.release(&sent, || Priority::Normal);
            let mut is_in_queue = |key: &Key| {
                lookups += 1;
                queue.contains(key)
            };
            let taken = std::iter::from_fn(|| requests.next(Priority::Normal, &mut is_in_queue));
            assert_eq!(taken.collect::<Vec<_>>(), [sent]);
            assert_eq!(requests.is_empty(), queue.is_empty());
        }
        assert!(lookups < 2000, "{lookups}");
    }
}
