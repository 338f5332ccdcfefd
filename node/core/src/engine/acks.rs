//! Acknowledgements of single documents: for write concerns, and wherever a receipt for many documents is missing.
//!
//! The request follows the content of its document at the same priority, and contains the local state. A neighbour that
//! has stored at least that state acknowledges it at once. Any other requests the content, after which the request is
//! repeated, or refuses it. Frames leave only after the rows of their batch are on disk, so an acknowledgement means
//! durable. Unanswered requests are repeated.

use super::MeshEngine;
use super::flush::{MAX_REQUESTS, heads_size};
use crate::batch::PendingRows;
use crate::docs::row::Revision;
use crate::event::{Outputs, Priority, WriteConcern};
use crate::ids::{Key, PeerId, RequestId};
use crate::replica::{Containment, ReplicaError};
use crate::sync::frame::Frame;
use crate::unsent::Obstacle;
use std::time::Duration;

/// Most acknowledgements that may wait for one neighbour. It repeats its requests.
const MAX_ACKS: usize = 1 << 14;

impl MeshEngine {
    /// A caller waits for a write concern until `deadline`.
    pub(super) fn on_await(
        &mut self,
        request: RequestId,
        key: Key,
        concern: WriteConcern,
        deadline: Duration,
        uptime: Duration,
        outputs: &mut Outputs,
    ) {
        let mark = self.custody.next_mark();
        if self.custody.concerns.add(request, (&key, mark), concern, (uptime, deadline), outputs) {
            self.neighbours.values_mut().for_each(|neighbour| neighbour.request_ack(&key));
        }
    }

    /// Answers callers whose deadline has passed, and repeats requests.
    pub(super) fn handle_concern_timers(&mut self, uptime: Duration, outputs: &mut Outputs) {
        if self.custody.concerns.handle_timers(uptime, outputs) {
            for (peer, neighbour) in self.neighbours.iter_mut().filter(|(_, it)| it.next_ack_repeat <= uptime) {
                self.custody.concerns.missing_at(peer).for_each(|key| neighbour.request_ack(key));
            }
        }
    }

    /// Acknowledges documents, or requests acknowledgements.
    pub(super) fn ack_frame(&mut self, peer: &PeerId, priority: Priority, batch: &PendingRows<'_>) -> Option<Frame> {
        let neighbour = self.neighbours.get_mut(peer)?;
        let acks = &mut neighbour.acks[priority as usize];
        if !acks.is_empty() {
            return Some(Frame::Ack(std::iter::from_fn(|| acks.pop_first()).take(MAX_REQUESTS).collect()));
        }
        let number = self.custody.next_mark();
        let (mut requests, mut size) = (Vec::new(), 0);
        for key in neighbour.take_ack_requests(priority, MAX_REQUESTS) {
            if size >= neighbour.frame_bytes() {
                neighbour.ack_requests[priority as usize].insert(key);
                continue;
            }
            let is_awaited = self.custody.concerns.has(&key) || neighbour.one_way.awaits_ack(&key);
            if !is_awaited && neighbour.flow.sends(&key) {
                continue;
            }
            let is_collected = self.replica.is_collected(&key);
            if is_collected && !neighbour.has_receipts() && !neighbour.one_way.needs_ack_at_once(&key) {
                // It was asked several times. An earlier release does not acknowledge a tombstone that it has collected.
                neighbour.one_way.ack_requested(&key, number);
                neighbour.one_way.refuse(&key, number, Obstacle::EarlierRelease);
                continue;
            }
            let is_gone = !is_collected && self.replica.index.version(&key).is_none();
            match if is_gone { Ok(None) } else { self.replica.stored_revision(&key, batch) } {
                Ok(Some(revision)) => {
                    neighbour.next_ack_repeat = self.uptime + neighbour.link.answer_delay();
                    neighbour.one_way.ack_requested(&key, number);
                    size += key.as_bytes().len() + heads_size(&revision);
                    requests.push((key, number, revision));
                }
                Ok(None) => {
                    neighbour.one_way.forget(&key);
                    self.custody.forget(&key);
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
        peer: PeerId,
        key: Key,
        number: u64,
        theirs: &Revision,
        batch: &PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        let containment = self.replica.containment(&key, theirs, batch)?;
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return Ok(()) };
        if self.is_leaving {
            // Before the acknowledgement, because the neighbour relies on that.
            neighbour.announce_shutdown();
        }
        match containment {
            Containment::Expired => neighbour.refuse(key, number, Obstacle::Clock),
            Containment::Lacks if !neighbour.one_way.is_merged(&key, theirs.version()) => {
                if !neighbour.flow.receives(&key) {
                    neighbour.refuse(key, number, Obstacle::Policy);
                } else if !self.is_leaving {
                    // A node that shuts down accepts no documents.
                    neighbour.request(&key);
                }
            }
            Containment::Contains | Containment::Lacks => {
                let priority = if self.is_leaving { Priority::Normal } else { neighbour.outbox.priority(&key) };
                let acks = &mut neighbour.acks[priority as usize];
                if acks.len() < MAX_ACKS {
                    acks.insert(key, number);
                }
            }
        }
        Ok(())
    }

    /// A neighbour has stored the documents that it was asked about.
    pub(super) fn on_ack(&mut self, peer: PeerId, acks: Vec<(Key, u64)>, outputs: &mut Outputs) {
        for (key, number) in acks {
            self.neighbours.get_mut(&peer).into_iter().for_each(|it| it.one_way.acknowledged(&key, number));
            self.accept_key(peer, &key, number, outputs);
        }
        self.check_complete(peer, outputs);
    }

    /// A neighbour will not store the documents that it was asked about.
    pub(super) fn on_refusal(
        &mut self,
        peer: PeerId,
        refusals: Vec<(Key, u64, Obstacle)>,
        batch: &mut PendingRows<'_>,
    ) {
        for (key, number, obstacle) in refusals {
            let before = self.replica.index.version(&key);
            if obstacle == Obstacle::Clock {
                // The document may be due here too. After a failed read, the next scan expires it.
                self.replica.expire(&key, batch).unwrap_or_default();
            }
            let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
            if self.replica.index.version(&key) == before {
                neighbour.one_way.refuse(&key, number, obstacle);
                self.review_refusals(Some(&key));
            } else {
                neighbour.ask_about(&key);
            }
        }
        self.check_complete(peer, batch.outputs);
    }
}
