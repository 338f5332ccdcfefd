//! Finds changes that a site has, and its hub lacks, of documents that the site may only read.
//!
//! A hub lacks such changes after it was restored from a backup. The site cannot send them, and no comparison shows them,
//! because only the hub asks about documents that flow from it. So if the hub's first question shows a difference, the
//! site asks back once it has caught up. The hub refuses what it lacks, and the site counts that as not at the hub.

use super::Neighbour;
use crate::ids::Key;
use crate::local::Local;
use crate::sync::digest::Bucket;
use crate::unsent::Obstacle;

/// The progress of that check on one connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Audit {
    /// It is not needed, or done.
    #[default]
    Idle,
    /// The documents differed, and the site has been catching up since the last comparison.
    CatchingUp,
    /// It begins with the next comparison.
    Due,
    /// The site probes all rows that the hub can confirm.
    Running,
}

impl Neighbour {
    /// The peer has asked about the root of what flows to this node. `is_covered`: it has all such rows that are here.
    pub(super) fn plan_audit(&mut self, is_covered: bool) {
        if self.audit != Audit::Running && self.is_hub() && self.has_receipts() && !self.flow.inbound().is_empty() {
            self.audit = if is_covered { Audit::Idle } else { Audit::CatchingUp };
        }
    }

    /// The peer has a change that this node lacks. Until that has arrived, the digests differ for a known reason.
    pub(super) fn postpone_audit(&mut self) {
        if self.audit == Audit::Due {
            self.audit = Audit::CatchingUp;
        }
    }

    /// A comparison is due.
    pub(super) fn advance_audit(&mut self) {
        match self.audit {
            Audit::CatchingUp => self.audit = Audit::Due,
            Audit::Due if self.is_settled() && self.one_way.is_complete() && self.obstacle().is_none() => {
                self.audit = Audit::Running;
                self.one_way.probe_bucket(Bucket::ROOT);
            }
            Audit::Running if self.one_way.is_complete() => self.audit = Audit::Idle,
            Audit::Idle | Audit::Due | Audit::Running => {}
        }
    }

    /// Whether probes are about all rows that the peer can confirm, and not only those that flow to it alone.
    pub(super) fn probes_all(&self) -> bool {
        self.must_ack_everything() || self.audit == Audit::Running
    }

    pub(crate) fn has_refused_by_policy(&self, key: &Key) -> bool {
        self.one_way.refusal(key) == Some(Obstacle::Policy)
    }

    /// If the hub has refused `key` by its policy, it lacks the state that this node has.
    pub(super) fn count_refusal(&self, local: &mut Local, key: &Key) {
        let lacks = self.has_refused_by_policy(key) && self.is_hub() && local.border.sends(key.collection());
        let mark = local.custody.next_mark();
        if let Some(unconfirmed) = local.custody.not_at_hub.as_mut().filter(|_| lacks) {
            unconfirmed.void([key], |_| true, local.replica.wall_and_newest(), mark);
        }
    }
}
