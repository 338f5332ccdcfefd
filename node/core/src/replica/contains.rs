//! Whether a row contains the state that a peer has of its document. Only then this node acknowledges that state.

use super::kept_ttl::may_hide_later_write;
use super::loaded::Loaded;
use super::{Replica, ReplicaError};
use crate::base::ids::{Key, PeerId};
use crate::base::timestamp::Timestamp;
use crate::docs::Kind;
use crate::docs::lifecycle::Lifecycle;
use crate::docs::row::Revision;
use crate::replica::batch::PendingRows;
use std::collections::BTreeSet;

/// How the local row relates to the revision of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Containment {
    /// It has all of it, or a later write or delete that replaces it.
    Contains,
    /// It lacks some of it.
    Lacks,
    /// That very write has expired by the local clock, so it is not stored here.
    Expired,
    /// That expiry is outdated by the local clock, and the row has a later write. So it is never merged.
    Outdated,
}

impl Replica {
    pub(crate) fn containment(
        &mut self,
        key: &Key,
        theirs: &Revision,
        batch: &PendingRows<'_>,
    ) -> Result<Containment, ReplicaError> {
        let Some(ours) = self.stored_revision(key, batch)? else { return Ok(Containment::Lacks) };
        if ours == *theirs {
            return Ok(Containment::Contains);
        }
        if self.is_overridden_expiry(key, &ours, theirs, batch)? {
            return Ok(Containment::Lacks);
        }
        if is_expiry_of(&ours, theirs) {
            return Ok(Containment::Expired);
        }
        // A premature expiry there has no effect here, so there is nothing to wait for.
        let is_premature = self.is_overridden_expiry(key, theirs, &ours, batch)?;
        let contains = match (&ours, theirs) {
            (Revision::Full { lifecycle, .. }, Revision::Full { heads, lifecycle: theirs }) => {
                let has_no_history = heads.is_empty() && !theirs.is_live();
                let theirs = if is_premature { Lifecycle { tombstone: None, ..*theirs } } else { *theirs };
                if has_no_history {
                    lifecycle.tombstone >= theirs.tombstone
                } else if self.index.version(key).is_none() {
                    lifecycle.tombstone >= Some(theirs.newest()) && !may_hide_later_write(theirs, *lifecycle)
                } else if lifecycle.join(theirs) != *lifecycle {
                    false
                } else if lifecycle.generation == theirs.generation {
                    self.knows(key, heads, batch)?
                } else {
                    self.has_merged_older(key, *lifecycle, theirs, heads)
                }
            }
            (ours, theirs) => is_premature || rank(ours) >= rank(theirs),
        };
        if contains {
            return Ok(Containment::Contains);
        }
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        Ok(match theirs {
            // If it were requested, the peer would send it again and again.
            Revision::Full { lifecycle, .. } if self.ignores_tombstone(key, &policy, *lifecycle) => {
                Containment::Outdated
            }
            Revision::Full { .. } | Revision::Latest { .. } => Containment::Lacks,
        })
    }
}

/// The edits of transactions.
impl Replica {
    /// The timestamp of the write that has just made this `revision` of `key`.
    pub(crate) fn timestamp_of_write(&mut self, key: &Key, revision: &Revision, batch: &PendingRows<'_>) -> Timestamp {
        let may_have_kept_ttl =
            matches!(revision, Revision::Full { lifecycle, .. } if lifecycle.is_live() && lifecycle.ttl.is_some());
        if may_have_kept_ttl && let Ok(Some(Loaded::Full(full))) = self.load(key, batch) {
            let written = full.doc.last_timestamp();
            self.put_back(key, Loaded::Full(full));
            return written.max(revision.newest());
        }
        revision.newest()
    }

    /// Those `timestamps` whose write of `key` the row has, or has replaced. It may not show one from before a compaction.
    pub(crate) fn writes_among(
        &mut self,
        key: &Key,
        mut timestamps: BTreeSet<Timestamp>,
        batch: &PendingRows<'_>,
    ) -> Result<BTreeSet<Timestamp>, ReplicaError> {
        let revision = if timestamps.is_empty() { None } else { self.stored_revision(key, batch)? };
        let Some(revision) = revision else { return Ok(BTreeSet::new()) };
        // A write that has kept the time to live is later than the row shows.
        let may_have_kept_ttl = revision.kind() == Kind::Full && revision.ttl().is_some();
        timestamps.retain(|timestamp| *timestamp <= revision.newest() || may_have_kept_ttl);
        let Revision::Full { lifecycle, .. } = revision else { return Ok(timestamps) };
        if timestamps.iter().all(|timestamp| is_replaced(*timestamp, lifecycle)) {
            return Ok(timestamps);
        }
        let mut written = BTreeSet::new();
        if let Some(Loaded::Full(full)) = self.load(key, batch)? {
            written = full.doc.timestamps()?;
            self.put_back(key, Loaded::Full(full));
        }
        timestamps.retain(|timestamp| is_replaced(*timestamp, lifecycle) || written.contains(timestamp));
        Ok(timestamps)
    }

    /// Whether `key` has a row that each write replaces.
    pub(crate) fn is_replaced_whole(&self, key: &Key, batch: &PendingRows<'_>) -> bool {
        matches!(self.stored_revision(key, batch), Ok(Some(Revision::Latest { .. })))
    }
}

/// Whether a row with a history has replaced the write at `timestamp`. A delete replaces all writes up to it, and a
/// default loses whole against such a row.
fn is_replaced(timestamp: Timestamp, lifecycle: Lifecycle) -> bool {
    Some(timestamp) <= lifecycle.tombstone || timestamp == Timestamp::DEFAULT
}

/// Whether `ours` is the expiry of the write that is live in `theirs`.
fn is_expiry_of(ours: &Revision, theirs: &Revision) -> bool {
    let is_live = match theirs {
        Revision::Full { lifecycle, .. } => lifecycle.is_live(),
        // A deleted `latest` document never expires, so its timestamp has no expiry.
        Revision::Latest { timestamp, .. } => !timestamp.is_expiry(),
    };
    is_live && ours.newest() == theirs.newest().expired()
}

/// Orders rows of which one wins as a whole, in the same way as a merge.
pub(crate) fn rank(revision: &Revision) -> (Timestamp, Kind, Option<PeerId>, Timestamp) {
    (revision.newest().without_expiry(), revision.kind(), revision.writer(), revision.newest())
}
