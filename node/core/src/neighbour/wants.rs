//! The documents to request from a neighbour.

use super::connection::PeerConnection;
use super::{MAX_REQUESTS, heads_size};
use crate::base::ids::Key;
use crate::docs::row::Version;
use crate::replica::Replica;
use crate::replica::batch::PendingRows;
use crate::sync::flow::Flow;
use crate::sync::frame::Frame;
use crate::sync::recent::Recent;
use crate::sync::send_queue::SendQueue;
use std::collections::{BTreeMap, BTreeSet};

/// Most pending requests for documents. The next comparison finds the others again.
const MAX_DUE: usize = 1 << 16;

/// Documents remembered because their content left gaps. Forgotten ones are requested once more.
const MAX_WITH_GAPS: usize = 1 << 12;

/// The requests that have not left yet.
#[derive(Debug, Default)]
pub(super) struct Wants {
    /// Documents to request now.
    due: BTreeSet<Key>,
    /// Documents to request once they are sent. The peer then knows all changes here, and sends only its own.
    after_content: BTreeSet<Key>,
    /// Versions whose content left gaps when the peer sent it last.
    with_gaps: BTreeMap<Key, Version>,
}

impl Wants {
    #[inline]
    pub(super) fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Requests `key`, if its collection flows from the peer.
    pub(super) fn add(&mut self, key: &Key, flow: &Flow) {
        if self.due.len() < MAX_DUE && flow.receives(key) {
            self.due.insert(key.clone());
        }
    }

    /// Requests `key` if the peer may read it: the request reveals its name.
    pub(super) fn add_if_visible(&mut self, key: &Key, flow: &Flow) {
        if flow.may_read(key) {
            self.add(key, flow);
        }
    }

    /// Requests `key` once its content has been sent.
    pub(super) fn add_after_content(&mut self, key: &Key) {
        self.after_content.insert(key.clone());
    }

    /// Content of `key` has left the queue. A request that waited for it is due if nothing more of it is queued.
    pub(super) fn on_dequeued(&mut self, key: &Key, queue: &SendQueue, flow: &Flow) {
        if self.after_content.contains(key) && !queue.contains(key) {
            self.after_content.remove(key);
            self.add(key, flow);
        }
    }

    /// Both nodes have the same version of `key`, so no content will be sent.
    pub(super) fn on_equal_version(&mut self, key: &Key) {
        self.after_content.remove(key);
    }

    /// Content of this version was merged. Returns whether to ask for the rest. If the same version left gaps before,
    /// the peer has no more of it, and requesting it again at once would never end.
    pub(super) fn on_merged(&mut self, key: &Key, version: Version, has_gaps: bool) -> bool {
        if !has_gaps {
            self.with_gaps.remove(key);
            return false;
        }
        if self.with_gaps.len() >= MAX_WITH_GAPS {
            self.with_gaps.clear();
        }
        let earlier = self.with_gaps.insert(key.clone(), version);
        earlier != Some(version)
    }

    /// Drops the requests for documents that may not be received any more.
    pub(super) fn on_new_flow(&mut self, flow: &Flow) {
        self.retain(|key| flow.receives(key));
    }

    pub(super) fn retain(&mut self, stays: impl Fn(&Key) -> bool) {
        self.due.retain(stays);
    }

    /// Sync was switched off. The next comparison finds the documents again.
    pub(super) fn on_pause(&mut self) {
        self.due.clear();
    }

    /// Takes as many requests as fit into a frame.
    pub(super) fn frame(
        &mut self,
        connection: &PeerConnection,
        recent: &mut Recent,
        replica: &Replica,
        batch: &PendingRows<'_>,
    ) -> Frame {
        let mut requests = Vec::new();
        let mut size = 0;
        while requests.len() < MAX_REQUESTS && size < connection.frame_bytes() {
            let Some(key) = self.due.pop_first() else { break };
            // A document whose row cannot be read is requested as a whole, which also repairs it.
            let mut revision = replica.revision(&key, batch).unwrap_or(None);
            if !connection.flow().may_read(&key) {
                // A peer that may not read the document must not learn its revision.
                revision = None;
            }
            size += key.as_bytes().len() + revision.as_ref().map_or(0, heads_size);
            recent.record_asked(&key);
            requests.push((key, revision));
        }
        Frame::Want(requests)
    }
}
