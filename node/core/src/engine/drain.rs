//! Gathers the receipts of all connections for the verdict of a drain.

use super::MeshEngine;
use crate::custody::{Copies, Pending};
use crate::event::Source;
use crate::peers::PeerView;

impl MeshEngine {
    /// What the receipts show. None unless a caller [waits](crate::Input::AwaitPeers), because only then neighbours are
    /// asked about every row. Call it after the batch is committed.
    pub fn copies(&mut self) -> Option<Copies> {
        if !self.neighbours.are_awaited() {
            return None;
        }
        let asked = self.neighbours.iter().filter(|(_, it)| it.must_ack_everything() && !it.is_restricted_pod());
        let answers: Vec<_> = asked.map(|(peer, neighbour)| (*peer, neighbour.answers(self.local.uptime))).collect();
        let visibility = self.visibility().clone();
        let mut covers = self.local.custody.cover(&answers, &self.local.replica, &visibility);
        if self.is_correcting_dates() && self.local.disk_fault.is_none() {
            // The peers have confirmed rows that are about to get their true dates.
            for cover in covers.iter_mut().flatten() {
                *cover = Err(Pending::Unsent);
            }
        }
        let [staying, lasting, leaving] = covers;
        let candidates: Vec<PeerView> = self.peers.views().filter(|peer| !peer.sources.is_empty()).collect();
        let staying_candidates = || candidates.iter().filter(|view| !self.local.custody.is_leaving(&view.peer));
        // A search that a failed read has ended shows nothing.
        if self.ledger.has_failed() {
            return None;
        }
        Some(Copies {
            sync_active: self.neighbours.is_sync_active(),
            is_empty: self.local.replica.is_empty(),
            replication: self.local.custody.replication(),
            staying,
            lasting,
            leaving,
            files: self.local.custody.files_without_copy(&self.local.replica),
            undescribed_files: self.local.custody.undescribed_files(),
            has_partial_peer: self.neighbours.custodians().any(|neighbour| !neighbour.covers()),
            has_candidate: !candidates.is_empty(),
            has_staying_candidate: staying_candidates().next().is_some(),
            has_staying_member: staying_candidates().any(|peer| peer.sources.contains(&Source::Membership)),
        })
    }
}
