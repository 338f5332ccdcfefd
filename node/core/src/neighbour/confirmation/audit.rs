//! Finds changes that a site has, and its hub lacks, of documents that the site may only read.
//!
//! A hub lacks such changes after it was restored from a backup. The site cannot send them, and no comparison shows them,
//! because only the hub asks about documents that flow from it. So if the hub's first question shows a difference, the
//! site asks back once it has caught up. The hub refuses what it lacks, and the site counts that as not at the hub.

use super::Confirmation;
use crate::neighbour::connection::PeerConnection;
use crate::sync::digest::Bucket;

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

impl Confirmation {
    /// The peer has asked about the root of what flows to this node. `is_covered`: it has all such rows that are here.
    pub(in crate::neighbour) fn plan_audit(&mut self, is_covered: bool, connection: &PeerConnection) {
        // An earlier release cannot confirm documents that this node may only read there.
        let can_audit = connection.is_hub() && connection.has_receipts() && !connection.flow().inbound().is_empty();
        if can_audit && self.audit != Audit::Running {
            self.audit = if is_covered { Audit::Idle } else { Audit::CatchingUp };
        }
    }

    /// The peer has a change that this node lacks. Until that has arrived, the digests differ for a known reason.
    pub(in crate::neighbour) fn postpone_audit(&mut self) {
        if self.audit == Audit::Due {
            self.audit = Audit::CatchingUp;
        }
    }

    /// A comparison is due. `is_ready`: nothing waits to be sent to the peer, and it can store documents.
    pub(in crate::neighbour) fn advance_audit(&mut self, is_ready: bool) {
        match self.audit {
            Audit::CatchingUp => self.audit = Audit::Due,
            Audit::Due if is_ready && self.questions.is_complete() => {
                self.audit = Audit::Running;
                self.questions.probe_bucket(Bucket::ROOT);
            }
            Audit::Running if self.questions.is_complete() => self.audit = Audit::Idle,
            Audit::Idle | Audit::Due | Audit::Running => {}
        }
    }
}
