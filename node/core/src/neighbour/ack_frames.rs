//! Acknowledgements of single documents: for write concerns, and wherever a receipt for many documents is missing.
//!
//! The request follows the content of its document at the same priority, and contains the local state. A neighbour that
//! has stored at least that state acknowledges it at once. Any other requests the content, after which the request is
//! repeated, or refuses it. Frames leave only after the rows of their batch are on disk, so an acknowledgement means
//! durable. Unanswered requests are repeated.

use super::send::{MAX_REQUESTS, heads_size};
use super::{Event, Neighbour};
use crate::batch::PendingRows;
use crate::docs::row::Revision;
use crate::event::{Outputs, Priority};
use crate::ids::Key;
use crate::local::Local;
use crate::replica::{Containment, ReplicaError};
use crate::sync::frame::Frame;
use crate::unsent::Obstacle;

/// Most acknowledgements that may wait for one neighbour. It repeats its requests.
const MAX_ACKS: usize = 1 << 14;

impl Neighbour {
    /// Acknowledges documents, or requests acknowledgements.
    pub(super) fn ack_frame(
        &mut self,
        local: &mut Local,
        priority: Priority,
        batch: &PendingRows<'_>,
    ) -> Option<Frame> {
        let acks = &mut self.acks[priority as usize];
        if !acks.is_empty() {
            return Some(Frame::Ack(std::iter::from_fn(|| acks.pop_first()).take(MAX_REQUESTS).collect()));
        }
        let number = local.custody.next_mark();
        let (mut requests, mut size) = (Vec::new(), 0);
        for _ in 0..MAX_REQUESTS {
            if size >= self.frame_bytes() {
                break;
            }
            let Some(key) = self.ack_requests.next(priority, |key| self.queue.contains(key)) else { break };
            let is_awaited = local.custody.concerns.has(&key) || self.one_way.awaits_ack(&key);
            if !is_awaited && self.flow.sends(&key) {
                continue;
            }
            let is_collected = local.replica.is_collected(&key);
            if is_collected && !self.has_receipts() && !self.one_way.needs_ack_at_once(&key) {
                // It was asked several times. An earlier release does not acknowledge a tombstone that it has collected.
                self.one_way.ack_requested(&key, number);
                self.one_way.refuse(&key, number, Obstacle::EarlierRelease);
                continue;
            }
            let is_gone = !is_collected && local.replica.index.version(&key).is_none();
            match if is_gone { Ok(None) } else { local.replica.stored_revision(&key, batch) } {
                Ok(Some(revision)) => {
                    self.next_ack_repeat = local.uptime + self.link.answer_delay();
                    self.one_way.ack_requested(&key, number);
                    size += key.as_bytes().len() + heads_size(&revision);
                    requests.push((key, number, revision));
                }
                Ok(None) => {
                    self.one_way.forget(&key);
                    local.custody.forget(&key);
                }
                // The request is repeated later.
                Err(_) => {}
            }
        }
        (!requests.is_empty()).then_some(Frame::AckRequest(requests))
    }

    /// A neighbour asks whether `theirs` is stored here.
    pub(super) fn on_ack_request(
        &mut self,
        local: &mut Local,
        key: Key,
        number: u64,
        theirs: &Revision,
        batch: &PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        let containment = local.replica.containment(&key, theirs, batch)?;
        match containment {
            Containment::Expired => self.refuse(key, number, Obstacle::Clock),
            Containment::Lacks if !self.one_way.is_merged(&key, theirs.version()) => {
                if !self.flow.receives(&key) {
                    self.refuse(key, number, Obstacle::Policy);
                } else if !local.is_leaving {
                    // A node that shuts down accepts no documents.
                    self.request(&key);
                    self.postpone_audit();
                }
            }
            Containment::Contains | Containment::Lacks => {
                let priority = if local.is_leaving { Priority::Normal } else { self.queue.priority(&key) };
                let acks = &mut self.acks[priority as usize];
                if acks.len() < MAX_ACKS {
                    acks.insert(key, number);
                }
            }
        }
        Ok(())
    }

    /// A neighbour has stored the documents that it was asked about.
    pub(super) fn on_ack(&mut self, local: &mut Local, acks: Vec<(Key, u64)>, outputs: &mut Outputs) {
        for (key, number) in acks {
            self.one_way.acknowledged(&key, number);
            self.accept_key(local, &key, number, outputs);
        }
        self.check_complete(local, outputs);
    }

    /// A neighbour will not store the documents that it was asked about.
    pub(super) fn on_refusal(
        &mut self,
        local: &mut Local,
        refusals: Vec<(Key, u64, Obstacle)>,
        batch: &mut PendingRows<'_>,
        events: &mut Vec<Event>,
    ) {
        for (key, number, obstacle) in refusals {
            let before = local.replica.index.version(&key);
            if obstacle == Obstacle::Clock {
                // The document may be due here too. After a failed read, the next scan expires it.
                local.replica.expire(&key, batch).unwrap_or_default();
            }
            if local.replica.index.version(&key) == before {
                self.one_way.refuse(&key, number, obstacle);
                self.count_refusal(local, &key);
                events.push(Event::Refused(key));
            } else {
                self.ask_about(&key);
            }
        }
        self.check_complete(local, batch.outputs);
    }
}
