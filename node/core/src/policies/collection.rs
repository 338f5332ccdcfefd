//! Policies of collections: deletion, expiry and priority.
//!
//! A policy is a replicated document in the collection [`POLICY_COLLECTION`]: it is durable, and of each
//! [setting](settings) the last value wins on every node.

pub(crate) mod settings;

use crate::base::ids::POLICY_COLLECTION;
use crate::docs::Document;
use serde_json::{Map, Value};
use std::time::Duration;

/// What a delete does, and whether documents expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Deletion {
    /// Leaves a tombstone, which is collected after [`Policy::soft_delete_ttl`].
    #[default]
    Soft,
    /// Leaves a tombstone, which is collected after [`Policy::tombstone_ttl`].
    Tombstone,
    /// Like `Tombstone`. Documents also expire, [`Policy::soft_delete_ttl`] after their last write.
    ImplicitTtl,
    /// Refuses deletes: documents can be changed but not deleted.
    Immutable,
}

/// Decides when a document is sent while others wait too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PriorityClass {
    /// Has a stream of its own, and so half of the link.
    Urgent,
    /// Four of every seven other documents.
    High,
    /// Two of them.
    Normal,
    /// One of them.
    Bulk,
}

/// The collections that are not `Bulk` by default.
pub(crate) const BUILT_IN_CLASSES: [(&str, PriorityClass); 12] = [
    (POLICY_COLLECTION, PriorityClass::Urgent),
    ("commands", PriorityClass::Urgent),
    ("contact_reports", PriorityClass::Urgent),
    ("contact-reports", PriorityClass::Urgent),
    ("alerts", PriorityClass::Urgent),
    ("cells", PriorityClass::High),
    ("nodes", PriorityClass::High),
    ("platforms", PriorityClass::High),
    ("audit_logs", PriorityClass::High),
    ("audit-logs", PriorityClass::High),
    ("beacons", PriorityClass::Normal),
    ("tracks", PriorityClass::Normal),
];

impl PriorityClass {
    /// The class of a collection whose policy sets none.
    pub fn built_in(collection: &str) -> Self {
        BUILT_IN_CLASSES.iter().find(|(name, _)| *name == collection).map_or(Self::Bulk, |(_, class)| *class)
    }
}

/// How documents of a collection are deleted, expire and are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Policy {
    /// What a delete does.
    pub deletion: Deletion,
    /// Seconds until a document expires ([`Deletion::ImplicitTtl`]) or its tombstone is collected ([`Deletion::Soft`]).
    pub soft_delete_ttl: Option<u64>,
    /// Seconds until a tombstone is collected, except under [`Deletion::Soft`].
    pub tombstone_ttl: Option<u64>,
    /// None: [`PriorityClass::built_in`].
    pub priority: Option<PriorityClass>,
    /// Set if the lifetime of documents was shortened.
    pub spared: Option<Spared>,
    /// The wall time at which `deletion` was set. Only the replica reads that; elsewhere it is zero.
    pub deletion_since: Duration,
}

/// The parts of a [`Policy`] that change independently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// What a delete does, and when documents expire.
    Deletion,
    /// [`Policy::tombstone_ttl`].
    TombstoneTtl,
    /// [`Policy::priority`].
    Priority,
}

/// Documents that a shorter lifetime leaves alone for a while, so that the change can be undone. Both are wall times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Spared {
    /// They were last written before this time.
    pub before: Duration,
    /// None of them expires earlier.
    pub until: Duration,
}

/// How long a shorter lifetime can be undone, unless its caller says otherwise.
pub const UNDO_TIME: Duration = Duration::from_secs(86_400);

/// A program that asks for no undo time may write its first documents, then set their lifetime, and rely on that. So
/// documents up to this age are not spared, unless they would expire at once.
const NEW_AGE: Duration = Duration::from_secs(60);

/// Seconds until a document expires under [`Deletion::ImplicitTtl`] if the policy sets no time.
const DEFAULT_TTL: u64 = 3600;

/// Longest time to live in seconds: about 136 years, like the longest that a writer can set. A policy with more means
/// never; the limit keeps the sum with any timestamp representable.
const MAX_TTL: u64 = u32::MAX as u64;

/// Tombstones are collected in steps of this fraction of their lifetime, so that nodes whose clocks differ a little
/// hold the same ones nearly all the time.
const STEPS: u32 = 16;
/// The longest step.
const MAX_STEP: Duration = Duration::from_secs(3600);

impl Policy {
    const fn new(deletion: Deletion, soft_delete_ttl: Option<u64>, tombstone_ttl: Option<u64>) -> Self {
        Self { deletion, soft_delete_ttl, tombstone_ttl, priority: None, spared: None, deletion_since: Duration::ZERO }
    }

    /// The built-in policy of a collection without a policy document.
    pub fn built_in(collection: &str) -> Self {
        DEFAULT_POLICIES.iter().find(|(name, _)| *name == collection).map(|(_, policy)| *policy).unwrap_or_default()
    }

    /// Time after its last write at which a document expires; none if it never does.
    pub fn document_lifetime(&self) -> Option<Duration> {
        let seconds = self.soft_delete_ttl.filter(|seconds| *seconds > 0).unwrap_or(DEFAULT_TTL);
        (self.deletion == Deletion::ImplicitTtl).then(|| Duration::from_secs(seconds.min(MAX_TTL)))
    }

    /// The same for a document that was last `written` then, which may be [`Spared`].
    pub fn lifetime_from(&self, written: Duration) -> Option<Duration> {
        let lifetime = self.document_lifetime()?;
        let spared = self.spared.filter(|spared| written < spared.before);
        Some(spared.map_or(lifetime, |spared| lifetime.max(spared.until.saturating_sub(written))))
    }

    /// Whether documents expire sooner than under `old`.
    pub fn shortens(&self, old: &Self) -> bool {
        self.document_lifetime().is_some_and(|new| old.document_lifetime().is_none_or(|old| new < old))
    }

    /// What this policy spares if it replaces `old` at `now`, and its caller asks for this `undo_time`.
    pub fn sparing(&self, old: &Self, now: Duration, undo_time: Option<Duration>) -> Option<Spared> {
        let lifetime = self.document_lifetime()?;
        let until = now.saturating_add(undo_time.unwrap_or(UNDO_TIME));
        match undo_time {
            Some(Duration::ZERO) => None,
            Some(_) if self.shortens(old) => Some(Spared { before: now, until }),
            None if self.shortens(old) => Some(Spared { before: now.saturating_sub(lifetime.min(NEW_AGE)), until }),
            Some(_) | None => old.spared,
        }
    }

    /// How long tombstones are replicated before they are collected; `default` if the policy sets no time.
    pub fn tombstone_lifetime(&self, default: Duration) -> Duration {
        let seconds = match self.deletion {
            Deletion::Soft => self.soft_delete_ttl,
            Deletion::Tombstone | Deletion::ImplicitTtl | Deletion::Immutable => self.tombstone_ttl,
        };
        seconds.filter(|seconds| *seconds > 0).map_or(default, Duration::from_secs)
    }

    /// Wall time at which a tombstone that was `written` then may be collected: the end of its lifetime, rounded up to a
    /// whole step.
    pub fn tombstone_deadline(&self, written: Duration, default: Duration) -> Duration {
        let lifetime = self.tombstone_lifetime(default);
        let step = (lifetime / STEPS).clamp(Duration::from_secs(1), MAX_STEP).as_secs();
        let end = written.saturating_add(lifetime).as_secs();
        Duration::from_secs((end / step).saturating_add(1).saturating_mul(step))
    }

    /// Encodes the policy as a document.
    pub fn to_document(self) -> Document {
        let number = |seconds: Option<u64>| seconds.map_or(Value::Null, Value::from);
        let members = [
            (DELETION, Value::from(name(self.deletion))),
            (SOFT_DELETE_TTL, number(self.soft_delete_ttl)),
            (TOMBSTONE_TTL, number(self.tombstone_ttl)),
        ];
        let priority = PRIORITIES.into_iter().find(|(class, _)| Some(*class) == self.priority);
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let spared = self.spared.map(|spared| (SPARED, [millis(spared.before), millis(spared.until)].into()));
        let members = members.into_iter().chain(priority.map(|(_, name)| (PRIORITY, name.into()))).chain(spared);
        Document::from_map(members.map(|(key, value)| (key.to_owned(), value)).collect::<Map<_, _>>())
    }

    /// The merge patch that gives a policy this value of one setting.
    pub fn patch(self, setting: Setting) -> Map<String, Value> {
        let members: &[&str] = match setting {
            Setting::Deletion => &[DELETION, SOFT_DELETE_TTL, SPARED],
            Setting::TombstoneTtl => &[TOMBSTONE_TTL],
            Setting::Priority => &[PRIORITY],
        };
        let mut all = self.to_document().to_map();
        members.iter().map(|name| ((*name).to_owned(), all.remove(*name).unwrap_or_default())).collect()
    }

    /// Reads a policy document; none if a newer release wrote one that this release does not know.
    pub fn from_document(document: &Document) -> Option<Self> {
        let members = document.to_map();
        let deletion = members.get(DELETION)?.as_str()?;
        let deletion = DELETIONS.into_iter().find(|known| name(*known) == deletion)?;
        let number = |key| members.get(key).and_then(Value::as_u64);
        let priority = members.get(PRIORITY).and_then(Value::as_str);
        let priority = PRIORITIES.into_iter().find(|(_, name)| Some(*name) == priority).map(|(class, _)| class);
        let time = |place: usize| members.get(SPARED)?.get(place)?.as_u64().map(Duration::from_millis);
        Some(Self {
            deletion,
            spared: time(0).zip(time(1)).map(|(before, until)| Spared { before, until }),
            soft_delete_ttl: number(SOFT_DELETE_TTL),
            tombstone_ttl: number(TOMBSTONE_TTL),
            priority,
            deletion_since: Duration::ZERO,
        })
    }
}

/// Built-in policies by collection. All others have [`Policy::default`].
pub const DEFAULT_POLICIES: [(&str, Policy); 6] = [
    ("beacons", Policy::new(Deletion::ImplicitTtl, Some(3600), None)),
    ("tracks", Policy::new(Deletion::Tombstone, None, Some(3600))),
    // `nodes` and `platforms` are two names for the same documents.
    ("nodes", Policy::new(Deletion::Tombstone, None, Some(86_400))),
    ("platforms", Policy::new(Deletion::Tombstone, None, Some(86_400))),
    ("cells", Policy::new(Deletion::Tombstone, None, Some(86_400))),
    ("alerts", Policy::new(Deletion::Tombstone, None, Some(14_400))),
];

const DELETION: &str = "deletion_policy";
const SOFT_DELETE_TTL: &str = "soft_delete_ttl_secs";
const TOMBSTONE_TTL: &str = "tombstone_ttl_secs";
const PRIORITY: &str = "priority";
const SPARED: &str = "spared_ms";

const PRIORITIES: [(PriorityClass, &str); 4] = [
    (PriorityClass::Urgent, "URGENT"),
    (PriorityClass::High, "HIGH"),
    (PriorityClass::Normal, "NORMAL"),
    (PriorityClass::Bulk, "BULK"),
];

const DELETIONS: [Deletion; 4] = [Deletion::Soft, Deletion::Tombstone, Deletion::ImplicitTtl, Deletion::Immutable];

const fn name(deletion: Deletion) -> &'static str {
    match deletion {
        Deletion::Soft => "SOFT_DELETE",
        Deletion::Tombstone => "TOMBSTONE",
        Deletion::ImplicitTtl => "IMPLICIT_TTL",
        Deletion::Immutable => "IMMUTABLE",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_round_trips_through_document() {
        for deletion in DELETIONS {
            for ttl in [None, Some(0), Some(u64::MAX)] {
                let priority = ttl.map(|_| PRIORITIES[deletion as usize].0);
                let policy = Policy { priority, ..Policy::new(deletion, ttl, ttl.map(|seconds| seconds / 2)) };
                assert_eq!(Policy::from_document(&policy.to_document()), Some(policy));
            }
        }
    }

    #[test]
    fn unknown_policy_is_none() {
        for unknown in ["{}", r#"{"deletion_policy":"ARCHIVE"}"#, r#"{"deletion_policy":4}"#] {
            assert_eq!(Policy::from_document(&Document::parse(unknown).unwrap()), None);
        }
    }

    #[test]
    fn only_implicit_ttl_expires_documents_and_never_at_once() {
        let lifetime = |deletion, ttl| Policy::new(deletion, ttl, None).document_lifetime();
        assert_eq!(lifetime(Deletion::ImplicitTtl, Some(60)), Some(Duration::from_secs(60)));
        assert_eq!(lifetime(Deletion::ImplicitTtl, Some(0)), Some(Duration::from_secs(3600)));
        assert_eq!(lifetime(Deletion::ImplicitTtl, None), Some(Duration::from_secs(3600)));
        assert_eq!((lifetime(Deletion::Soft, Some(60)), lifetime(Deletion::Tombstone, Some(60))), (None, None));
    }

    #[test]
    fn longest_ttl_does_not_overflow() {
        let lifetime = Policy::new(Deletion::ImplicitTtl, Some(u64::MAX), None).document_lifetime().unwrap();
        assert!(lifetime > Duration::from_secs(100 * 365 * 86_400));
        assert!(crate::base::timestamp::Timestamp(u64::MAX).wall().checked_add(lifetime).is_some());
    }

    #[test]
    fn tombstone_lifetime_follows_the_policy_or_the_default() {
        let lifetime = |deletion, soft, tombstone| {
            Policy::new(deletion, soft, tombstone).tombstone_lifetime(Duration::from_secs(9))
        };
        assert_eq!(lifetime(Deletion::Soft, Some(60), Some(70)), Duration::from_secs(60));
        assert_eq!(lifetime(Deletion::Tombstone, Some(60), Some(70)), Duration::from_secs(70));
        assert_eq!(lifetime(Deletion::ImplicitTtl, Some(60), None), Duration::from_secs(9));
        assert_eq!(lifetime(Deletion::Soft, Some(0), None), Duration::from_secs(9));
    }

    #[test]
    fn built_in_policies_match_the_documentation() {
        use Deletion::{ImplicitTtl, Soft, Tombstone};
        let hours = |hours: u64| Duration::from_secs(3600 * hours);
        let default = hours(168);
        for (name, deletion, lifetime, tombstone_lifetime) in [
            ("alerts", Tombstone, None, hours(4)),
            ("beacons", ImplicitTtl, Some(hours(1)), default),
            ("cells", Tombstone, None, hours(24)),
            ("nodes", Tombstone, None, hours(24)),
            ("platforms", Tombstone, None, hours(24)),
            ("ships", Soft, None, default),
            ("tracks", Tombstone, None, hours(1)),
        ] {
            let policy = Policy::built_in(name);
            assert_eq!((policy.deletion, policy.document_lifetime()), (deletion, lifetime), "{name}");
            assert_eq!(policy.tombstone_lifetime(default), tombstone_lifetime, "{name}");
        }
    }
}
