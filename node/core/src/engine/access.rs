//! Applies changes of the access policy and the border.

use super::MeshEngine;
use crate::base::ids::PeerId;
use crate::neighbour::Neighbour;
use crate::policies::access::Border;
use crate::sync::terms::Terms;
use std::sync::Arc;

impl MeshEngine {
    /// The terms of this node for a neighbour.
    pub(super) fn terms_for(&self, peer: &PeerId, neighbour: &Neighbour) -> Terms {
        let permissions = self.access_policy.permissions_at(&self.local.border, peer, neighbour.origin());
        Terms { permissions, hold: Arc::clone(&self.hold), has_leftovers: self.local.custody.handoff().is_offered() }
    }

    pub(super) fn set_border(&mut self, border: Border) {
        let before = std::mem::replace(&mut self.local.border, border);
        self.local.custody.set_border(&before, &self.local.border, &self.local.replica);
        self.local.site_budgets.set_limits(&self.local.border.budgets);
        self.hidden.set_border(&self.local.border, self.local.uptime);
        self.apply_permissions();
    }

    /// The access policy or the border changed. That applies immediately.
    pub(super) fn apply_permissions(&mut self) {
        let all: Vec<Terms> = self.neighbours.iter().map(|(peer, it)| self.terms_for(peer, it)).collect();
        for (neighbour, terms) in self.neighbours.values_mut().zip(all) {
            if neighbour.set_our_terms(terms) {
                neighbour.on_new_flow(&mut self.local);
            }
        }
        self.on_new_flows();
    }

    /// Other documents may flow on some connections now.
    pub(super) fn on_new_flows(&mut self) {
        let in_use = || self.neighbours.values().flat_map(|it| it.flow().scopes());
        self.local.replica.index.drop_unused_parts(in_use);
        self.local.replica.deletes.drop_unused_parts(in_use);
        self.review.search_soon();
    }
}
