//! Answers the questions of a neighbour about what this node has stored.

use super::{MAX_LISTED, Neighbour};
use crate::base::ids::Key;
use crate::custody::Proof;
use crate::docs::row::Revision;
use crate::event::Priority;
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::replica::{Containment, ReplicaError};
use crate::sync::digest::Bucket;
use crate::sync::frame::ProbeOutcome;
use crate::sync::scope::Scope;
use crate::sync::unsent::{Mark, Obstacle};
use std::collections::BTreeSet;

impl Neighbour {
    /// A neighbour asks whether `theirs` is stored here.
    pub(super) fn on_ack_request(
        &mut self,
        local: &mut Local,
        key: Key,
        number: Mark,
        theirs: &Revision,
        batch: &PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        if let Some(oversized) = local.replica.refused_version(&key)
            && oversized == theirs.version()
            && local.replica.index.version(&key) != Some(oversized)
        {
            let is_format = local.replica.quarantine.has_refused_format(&key);
            self.refuse(key, number, if is_format { Obstacle::EarlierRelease } else { Obstacle::Memory });
            return Ok(());
        }
        let is_stored = match local.replica.containment(&key, theirs, batch)? {
            Containment::Contains => true,
            Containment::Lacks => self.replies.is_merged(&key, theirs.version()),
            // An earlier release accepts no refusal, and keeps a leftover tombstone until it is acknowledged. It never
            // corrects a date, so the later write here replaces its expiry for good.
            Containment::Outdated if !self.connection.has_receipts() => true,
            Containment::Expired | Containment::Outdated => {
                self.refuse(key, number, Obstacle::Clock);
                return Ok(());
            }
        };
        if is_stored {
            // The acknowledgement must not overtake the announcement of a shutdown.
            let priority = if local.is_leaving { Priority::Normal } else { self.queue.priority(&key) };
            self.replies.queue_ack(key, number, priority);
        } else if !self.flow().receives(&key) {
            self.refuse(key, number, Obstacle::Policy);
        } else if may_be_live(theirs)
            && self.may_be_behind(local)
            && local.replica.is_due_on_arrival(&key, theirs, batch)
        {
            self.refuse(key, number, Obstacle::Clock);
        } else if self.lacks_space_for(local, &key) {
            // It would drop the document, and the peer would ask again at once.
            self.report_disk(local);
        } else if !local.is_leaving {
            // A node that shuts down accepts no documents.
            self.wants.add(&key, self.connection.flow());
            self.confirmation.postpone_audit();
            if local.has_disk_failed || self.pending.has_reported_fault() {
                // The peer sends nothing if it has missed the report that there is space again.
                self.report_disk(local);
            }
        }
        Ok(())
    }

    /// Answers that this node will not store `key` as the peer requested it under `number`, if the peer supports that.
    fn refuse(&mut self, key: Key, number: Mark, obstacle: Obstacle) {
        if self.connection.has_receipts() {
            self.replies.queue_refusal(key, number, self.connection.known_obstacle(obstacle));
        }
    }

    /// A neighbour asks about buckets that flow from there to here only. If everything is shared, or the probe
    /// `is_of_all`, it asks about all that flows to here.
    pub(super) fn on_probe(&mut self, local: &mut Local, buckets: Vec<(Bucket, u64)>, is_of_all: bool) {
        if self.connection.awaits_terms() {
            return;
        }
        let flow = self.connection.flow();
        let is_of_all = is_of_all || flow.is_all();
        let scope = if is_of_all { flow.confirmable_here() } else { Some(flow.probed_here()) };
        // If nothing flows in, the neighbour does not know its permissions yet. It asks again.
        if scope.is_some_and(Scope::is_empty) {
            return;
        }
        let sends_deletes = is_of_all || self.connection.has_receipts();
        let view = local.replica.index.view(scope);
        let mut has_equal_rows = false;
        for (bucket, theirs) in buckets {
            let outcome = ProbeOutcome::of(view.short_digest(bucket), view.count(bucket), theirs);
            if bucket == Bucket::ROOT {
                has_equal_rows |= outcome == ProbeOutcome::Same;
                self.confirmation.plan_audit(outcome != ProbeOutcome::Differs, &self.connection);
            }
            if outcome == ProbeOutcome::Differs && !sends_deletes && view.is_listable(bucket, MAX_LISTED) {
                // The only way to learn of tombstones that an earlier release has collected is to request the
                // documents, as far as it may read them.
                for key in view.keys(bucket, None) {
                    self.wants.add_if_visible(&key, flow);
                }
            }
            self.replies.queue_probe_result(bucket, theirs, outcome);
        }
        if has_equal_rows {
            // The question itself shows that the peer has the rows of the index, which has no collected tombstones.
            self.accept_indexed(local, Proof::ItsProbe, scope, BTreeSet::new());
        }
    }
}

/// The revision of a `latest` document does not show whether it is deleted.
fn may_be_live(revision: &Revision) -> bool {
    match revision {
        Revision::Full { lifecycle, .. } => lifecycle.is_live(),
        Revision::Latest { .. } => true,
    }
}
