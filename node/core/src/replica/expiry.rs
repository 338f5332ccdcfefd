//! Expiry of documents: after a time that their policy or their writer sets.
//!
//! Every node expires documents by its own clock, to the same row: the tombstone's timestamp is that of the last write,
//! with a bit that no write has. So an expiry needs no message.
//!
//! An expiry is *premature* if the document is not due here: the other node did not know that the policy had changed,
//! or its clock was wrong. It gives way to the write that it expired, and to later ones, on every node that has them.
//! If no node has them, it stands, and older writes do not come back. Nodes whose clocks and policies agree order all
//! rows alike. If those disagree, each node keeps its own view, and says so once for each comparison.

use super::ReplicaError;
use super::deadlines::Deadlines;
use crate::base::ids::{Collection, Key, POLICY_COLLECTION};
use crate::base::timestamp::{Timestamp, is_unset};
use crate::base::wall_clock::{Gaps, WallClock};
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::row::{Revision, RowView};
use crate::docs::rules::Rules;
use crate::policies::collection::settings::Settings;
use crate::policies::collection::{Deletion, Policy};
use crate::replica::batch::PendingRows;
use crate::storage::ledger::Ledger;
use crate::sync::digest::Index;
use crate::sync::frame::Payload;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long to wait before expiring a document again after a failure.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(10);

/// How much sooner than here a document may be due at a peer. Clocks that are synchronised at all agree this well.
pub(super) const TOLERANCE: Duration = Duration::from_secs(60);

/// What decides when a document expires.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LastWrite {
    /// The newest timestamp of its row.
    pub(super) newest: Timestamp,
    /// Time to live, if the last write set one.
    pub(super) ttl: Option<Ttl>,
}

impl From<&Revision> for LastWrite {
    fn from(revision: &Revision) -> Self {
        Self { newest: revision.newest(), ttl: revision.ttl() }
    }
}

impl From<Lifecycle> for LastWrite {
    fn from(lifecycle: Lifecycle) -> Self {
        Self { newest: lifecycle.newest(), ttl: lifecycle.ttl }
    }
}

impl From<&Payload> for LastWrite {
    fn from(payload: &Payload) -> Self {
        match payload {
            Payload::Changes { lifecycle, .. } => (*lifecycle).into(),
            Payload::Value { timestamp, ttl, .. } => Self { newest: *timestamp, ttl: *ttl },
        }
    }
}

/// How long a document lives after its last write; none: for ever. The writer's time takes precedence over the policy,
/// unless deletes were forbidden before that time was over.
pub(super) fn lifetime(policy: &Policy, LastWrite { newest, ttl }: LastWrite) -> Option<Duration> {
    let Some(lifetime) = ttl.map(Ttl::duration) else { return policy.lifetime_from(newest.wall()) };
    let is_protected = policy.deletion == Deletion::Immutable && newest.wall() + lifetime > policy.deletion_since;
    if is_protected { None } else { Some(lifetime) }
}

/// Policies and deadlines of all documents.
#[derive(Debug)]
pub(super) struct Expiry {
    /// The time of this node, and the parts of it that may not have passed.
    pub(super) now: Duration,
    gaps: Gaps,
    /// How long tombstones are replicated if no policy sets a time.
    pub(super) tombstone_ttl: Duration,
    /// Policies that were set by a document. Nothing is cached of other collections, because peers can name any number.
    policies: BTreeMap<String, (Policy, Rules)>,
    /// Documents whose writers set a time to live.
    pub(super) deadlines: Deadlines,
    /// How many of them have expired in the present batch.
    pub(super) expired: usize,
}

impl Expiry {
    pub(super) fn new(tombstone_ttl: Duration, ledger: Ledger) -> Self {
        Self {
            now: Duration::ZERO,
            gaps: Gaps::default(),
            tombstone_ttl,
            policies: BTreeMap::new(),
            deadlines: Deadlines::new(ledger, None),
            expired: 0,
        }
    }

    /// Takes over the time of `clock`.
    pub(super) fn follow(&mut self, clock: &WallClock) {
        self.now = clock.time();
        if self.gaps != *clock.checkpoint().gaps() {
            self.gaps = clock.checkpoint().gaps().clone();
        }
    }

    /// The time that has certainly been reached, as seen from a write at `stamp`. Only this time removes anything.
    pub(super) fn reached_since(&self, stamp: Timestamp) -> Duration {
        self.now.saturating_sub(self.gaps.since(stamp.wall()))
    }

    /// The policy of `collection` after the commit of `batch`.
    pub(super) fn policy(
        &mut self,
        collection: &str,
        index: &Index,
        batch: &PendingRows<'_>,
    ) -> Result<Policy, ReplicaError> {
        Ok(self.policy_and_rules(collection, index, batch)?.0)
    }

    /// [`Expiry::policy`] with the merge rules of the same document.
    pub(super) fn policy_and_rules(
        &mut self,
        collection: &str,
        index: &Index,
        batch: &PendingRows<'_>,
    ) -> Result<(Policy, Rules), ReplicaError> {
        if let Some(cached) = self.policies.get(collection) {
            return Ok(cached.clone());
        }
        let key = Collection::parse(POLICY_COLLECTION).and_then(|reserved| Key::new(&reserved, collection));
        let Some(key) = key.ok().filter(|key| index.version(key).is_some()) else {
            return Ok((Policy::built_in(collection), Rules::default()));
        };
        let row = batch.read(&key)?;
        let view = row.as_deref().map(RowView::parse).transpose()?;
        let document = view.as_ref().map(RowView::document).transpose()?.flatten();
        let mut policy =
            document.as_ref().and_then(Policy::from_document).unwrap_or_else(|| Policy::built_in(collection));
        if let Some(view) = &view
            && let Some(document) = &document
        {
            policy.deletion_since = Settings::read(document, view.revision.newest()).deletion_changed_at().wall();
        }
        let rules = document.as_ref().map(Rules::of_policy).unwrap_or_default();
        self.policies.insert(collection.to_owned(), (policy, rules.clone()));
        Ok((policy, rules))
    }

    /// Drops the cached policy of `collection`.
    pub(super) fn forget_policy(&mut self, collection: &str) {
        self.policies.remove(collection);
    }

    /// Whether a document that was last written at `stamp` has expired.
    pub(super) fn is_due(&self, stamp: Timestamp, lifetime: Duration) -> bool {
        stamp.wall() + lifetime <= self.reached_since(stamp)
    }

    /// Whether a write is from a clock that was never set, while this node knows the time. Nothing shows its age.
    pub(super) fn is_of_unknown_age(&self, stamp: Timestamp) -> bool {
        is_unset(stamp.wall()) && !is_unset(self.now)
    }

    /// Whether a document has expired so long ago that a running node would have collected its tombstone. A node that
    /// has joined since may have created it again, and then the old fields must not merge with the new ones.
    pub(super) fn is_outdated(&self, policy: &Policy, lifecycle: Lifecycle) -> bool {
        let newest = lifecycle.newest();
        (lifecycle.is_live() || newest.is_expiry())
            && !is_unset(newest.wall())
            && lifetime(policy, lifecycle.into()).is_some_and(|lifetime| self.is_due(newest, lifetime))
            && self.is_tombstone_due(policy, newest)
    }

    /// Whether the tombstone of a delete at `deleted` has been replicated for long enough, and can be collected.
    pub(super) fn is_tombstone_due(&self, policy: &Policy, deleted: Timestamp) -> bool {
        self.reached_since(deleted) >= policy.tombstone_deadline(deleted.wall(), self.tombstone_ttl)
    }

    /// Whether this is an expiry of a document that is not due here.
    pub(super) fn is_premature(&self, policy: &Policy, last: LastWrite) -> bool {
        if !last.newest.is_expiry() {
            return false;
        }
        let Some(lifetime) = lifetime(policy, last) else {
            // Here the document never expires.
            return true;
        };
        // The clock of the node that expired it may be a little ahead.
        last.newest.wall() + lifetime > self.reached_since(last.newest) + TOLERANCE
    }

    /// Whether `expired` is a premature expiry, and `other` the write that it expired or a later one.
    pub(super) fn is_overridden_expiry(&self, policy: &Policy, expired: LastWrite, other: LastWrite) -> bool {
        self.is_premature(policy, expired)
            && other.newest.expired() >= expired.newest
            && !self.is_premature(policy, other)
    }

    /// Whether the document that is here as `ours` has lived on, although it has `expired` on another node.
    pub(super) fn outlives(&self, policy: &Policy, ours: Lifecycle, expired: Timestamp) -> bool {
        if !ours.is_live() || !expired.is_expiry() {
            return false;
        }
        let Some(edited) = ours.edited else { return false };
        // A write that is missing here may have given it a shorter life.
        let has_our_lifetime = edited.expired() == expired || !expired.shortens_life();
        edited > expired
            || (has_our_lifetime && self.is_premature(policy, LastWrite { newest: expired, ttl: ours.ttl }))
    }

    /// Expires a document on arrival if it is due by the local clock.
    pub(super) fn expire_on_arrival(&self, policy: &Policy, payload: Payload) -> Payload {
        let Some(lifetime) = lifetime(policy, LastWrite::from(&payload)) else { return payload };
        match payload {
            Payload::Value { timestamp, writer, ttl, text: Some(_) }
                if self.is_known_to_be_due(timestamp, lifetime) =>
            {
                Payload::Value { timestamp: timestamp.expired(), writer, ttl, text: None }
            }
            Payload::Changes { lifecycle, changes } => {
                let expired =
                    lifecycle.edited.filter(|stamp| self.is_known_to_be_due(*stamp, lifetime)).map(Timestamp::expired);
                Payload::Changes {
                    lifecycle: Lifecycle { tombstone: lifecycle.tombstone.max(expired), ..lifecycle },
                    changes,
                }
            }
            payload @ Payload::Value { .. } => payload,
        }
    }

    /// Whether a write has outlived `lifetime`. One from a clock that was never set only looks old, so it does not
    /// count.
    fn is_known_to_be_due(&self, stamp: Timestamp, lifetime: Duration) -> bool {
        self.is_due(stamp, lifetime) && !self.is_of_unknown_age(stamp)
    }
}

#[cfg(test)]
mod tests;
