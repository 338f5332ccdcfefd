//! What was recently sent to a neighbour, and requested from it.
//!
//! Frames cross on a link with a long round trip: a neighbour requests a document that is already on its way. This
//! record keeps it from being sent twice. Each entry is used once, so a repeated request is always answered.

use super::send_queue::Since;
use crate::base::ids::Key;
use crate::docs::row::{Revision, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Sent documents that are remembered at least; twice as many at most.
const MAX_SENT: usize = 1 << 12;

/// After this time a document has arrived, or the connection is lost.
const MAX_AGE: Duration = Duration::from_secs(160);

/// Most requests that are remembered.
const MAX_ASKED: usize = 1 << 16;

#[derive(Debug)]
struct Sent {
    since: Since,
    version: Version,
    uptime: Duration,
}

/// The recent documents of one connection.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    sent: BTreeMap<Key, Sent>,
    sent_before: BTreeMap<Key, Sent>,
    asked: BTreeSet<Key>,
}

impl Recent {
    /// The changes of `key` after `since` were sent, up to `version`.
    pub(crate) fn record_sent(&mut self, key: &Key, since: Since, version: Version, uptime: Duration) {
        if self.sent.len() >= MAX_SENT {
            self.sent_before = std::mem::take(&mut self.sent);
        }
        self.sent_before.remove(key);
        self.sent.insert(key.clone(), Sent { since, version, uptime });
    }

    /// The last piece of `key` was sent, long after the first.
    pub(crate) fn refresh_sent(&mut self, key: &Key, uptime: Duration) {
        self.sent
            .get_mut(key)
            .or_else(|| self.sent_before.get_mut(key))
            .into_iter()
            .for_each(|sent| sent.uptime = uptime);
    }

    /// The version of `key` that is on its way to a neighbour that has `theirs`, if it needs nothing else to merge it.
    pub(crate) fn take_sent(&mut self, key: &Key, theirs: Option<&Revision>, uptime: Duration) -> Option<Version> {
        let sent = self.sent.remove(key).or_else(|| self.sent_before.remove(key))?;
        let fits = match (&sent.since, theirs) {
            (Since::Start, _) => true,
            (Since::Time(_), _) => false,
            (Since::Heads(since), Some(Revision::Full { heads, .. })) => since == heads,
            (Since::Heads(since), Some(Revision::Latest { .. }) | None) => since.is_empty(),
        };
        (fits && uptime < sent.uptime + MAX_AGE).then_some(sent.version)
    }

    pub(crate) fn has_sent(&self, key: &Key) -> bool {
        self.sent.contains_key(key) || self.sent_before.contains_key(key)
    }

    /// `key` was requested.
    pub(crate) fn record_asked(&mut self, key: &Key) {
        if self.asked.len() >= MAX_ASKED {
            self.asked.clear();
        }
        self.asked.insert(key.clone());
    }

    /// Whether `key` was requested, and nothing has answered that yet.
    pub(crate) fn take_asked(&mut self, key: &Key) -> bool {
        self.asked.remove(key)
    }
}
