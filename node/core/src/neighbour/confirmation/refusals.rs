//! The documents that a neighbour will not store.
//!
//! A peer may refuse a collection of millions, so only the first refusals are listed. From then on every document of
//! their kind counts as refused, and no answer about a bucket confirms one.

use super::Confirmation;
use crate::base::ids::Key;
use crate::neighbour::connection::PeerConnection;
use crate::sync::flow::Flow;
use crate::sync::send_queue::SendQueue;
use crate::sync::unsent::{Mark, Obstacle};

/// Most refused documents that are asked about again with each comparison.
const MAX_REPEATED: usize = 256;

/// The refusals for which the list had no room.
#[derive(Debug, Clone, Copy)]
pub(super) struct Unlisted {
    /// The reason of the first one.
    obstacle: Obstacle,
    /// Whether one was of a document that flows to the peer.
    has_sent_document: bool,
}

impl Confirmation {
    /// The peer will not store `key` as it was at the mark `number`.
    pub(in crate::neighbour) fn on_refusal(&mut self, key: &Key, number: Mark, obstacle: Obstacle, flow: &Flow) {
        self.questions.refuse(key, number, obstacle);
        if self.questions.refusal_count() > self.most_keys {
            self.questions.forget(key);
            let unlisted = self.unlisted.get_or_insert(Unlisted { obstacle, has_sent_document: false });
            unlisted.has_sent_document |= flow.sends(key);
        } else if obstacle == Obstacle::Memory && self.questions.awaits_ack(key) {
            self.oversized.insert(key.clone());
        }
    }

    /// Why the peer has refused `key`, or may have.
    pub(in crate::neighbour) fn refusal(&self, key: &Key, flow: &Flow) -> Option<Obstacle> {
        match (self.questions.refusal(key), self.unlisted) {
            (Some(obstacle), _) => Some(obstacle),
            (None, Some(unlisted)) if unlisted.has_sent_document || !flow.sends(key) => Some(unlisted.obstacle),
            (None, Some(_) | None) => None,
        }
    }

    pub(in crate::neighbour) fn has_refusals(&self) -> bool {
        self.questions.refusal_count() > 0 || self.has_unlisted_refusals()
    }

    pub(in crate::neighbour) const fn has_unlisted_refusals(&self) -> bool {
        self.unlisted.is_some()
    }

    /// Whether so many refusals have ended that asking about everything again may list all others.
    pub(in crate::neighbour) fn has_room_for_unlisted(&self) -> bool {
        self.has_unlisted_refusals() && self.questions.refusal_count() < self.most_keys / 2
    }

    /// Whether the peer has refused `key` for lack of memory, and has not acknowledged it since.
    pub(in crate::neighbour) fn is_oversized(&self, key: &Key) -> bool {
        self.oversized.contains(key) && self.questions.awaits_ack(key)
    }

    pub(in crate::neighbour) fn has_oversized(&self) -> bool {
        self.oversized.iter().any(|key| self.questions.awaits_ack(key))
    }

    /// Asks again about some refused documents. Those that expired there expire here too in the end, and memory may
    /// become free. The others are asked about only while a caller waits, because the peer may have got them from another
    /// node.
    pub(in crate::neighbour) fn repeat_refused(&mut self, connection: &PeerConnection, queue: &SendQueue) {
        self.oversized.retain(|key| self.questions.awaits_ack(key));
        let mut due = Vec::new();
        for (key, obstacle) in self.questions.refusals() {
            if self.is_awaited || matches!(obstacle, Obstacle::Clock | Obstacle::Memory) {
                due.push(key.clone());
            }
            if due.len() == MAX_REPEATED {
                break;
            }
        }
        for key in &due {
            self.request_ack(key, connection, queue);
        }
    }
}
