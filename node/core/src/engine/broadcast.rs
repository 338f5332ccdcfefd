//! Pushes changes to neighbours, with their content or as announcements. See [`crate::sync::broadcast`].

use super::MeshEngine;
use crate::base::ids::{Key, PeerId};
use crate::docs::author::Author;
use crate::docs::row::Version;
use crate::neighbour::Neighbour;
use crate::replica::Changed;
use crate::sync::scope::KeyBits;

impl MeshEngine {
    /// Queues a change for every neighbour but the one that sent it. `author`: the node that wrote it, if that is known.
    pub(super) fn broadcast(&mut self, key: &Key, changed: Changed, from: Option<PeerId>, author: Option<Author>) {
        if !self.sync_active {
            return;
        }
        let Some(since) = changed else { return };
        let uptime = self.local.uptime;
        self.absent.add(key, &since, uptime);
        let bits = KeyBits::of(key);
        let mut receivers: Vec<&mut Neighbour> = Vec::new();
        for (_, neighbour) in self.neighbours.iter_mut().filter(|(peer, _)| Some(**peer) != from) {
            if neighbour.flow().sends_with(key, bits) {
                receivers.push(neighbour);
            } else if neighbour.covers() && (from.is_none() || neighbour.is_hub() || neighbour.must_ack_everything()) {
                // The neighbour accepts no such change from this node, but it may have it from another.
                neighbour.ask_about(key);
            }
        }
        // With lazy push, a neighbour gets an announcement first. If all neighbours have lazy push, a local write would
        // have no copy for half a second: one of them gets the content at once.
        if from.is_none()
            && !receivers.iter().any(|neighbour| neighbour.gets_content())
            && let Some(neighbour) = receivers.first_mut()
        {
            neighbour.enqueue(key, since.clone());
        }
        receivers.into_iter().for_each(|neighbour| neighbour.push_change(key, &since, author, uptime));
    }

    /// `peer` sent content. If it was not new because another peer was faster, the link becomes lazy.
    pub(super) fn record_sender(&mut self, key: &Key, version: Version, peer: PeerId, is_new: bool) {
        if is_new {
            self.first_senders.record(key, version, peer);
            return;
        }
        self.local.counters.docs_redundant += 1;
        // Only while the faster one still pushes content, and has all that this one brings, so that no document is left
        // with lazy links alone.
        let faster = self.first_senders.first_sender(key, version, peer);
        let faster = faster.and_then(|first| self.neighbours.get(&first));
        let slower = self.neighbours.get(&peer).map(|slower| &slower.flow().theirs().hold);
        let replaces = |faster: &Neighbour| {
            let hold = &faster.flow().theirs().hold;
            faster.covers() || !hold.is_all() && slower.is_some_and(|slower| hold.covers(slower))
        };
        if faster.is_some_and(|faster| faster.sends_content() && replaces(faster))
            && let Some(neighbour) = self.neighbours.get_mut(&peer)
        {
            neighbour.request_lazy_push();
        }
    }
}
