//! Updates the `conditions` of a status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// Condition types of a hub or a site, and of the PeatPeer of a site.
pub mod of_federation {
    /// Sites can dial every store.
    pub const EXPOSED: &str = "Exposed";
    /// The hub has certified the mesh as a site.
    pub const JOINED: &str = "Joined";
    /// A node of the mesh is connected to its hub.
    pub const HUB_CONNECTED: &str = "HubConnected";
    /// The hub has confirmed all writes of the mesh, or they are in transit.
    pub const HUB_STORES_WRITES: &str = "HubStoresWrites";
    /// The site is connected to a gateway.
    pub const CONNECTED: &str = "Connected";
}

/// The status of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConditionStatus {
    /// `True`
    True,
    /// `False`
    False,
    /// `Unknown`
    Unknown,
}

impl ConditionStatus {
    /// The value in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

/// The current value of a condition, without its transition time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCondition {
    /// Type of the condition.
    pub kind: &'static str,
    /// Status of the condition.
    pub status: ConditionStatus,
    /// Machine-readable reason in CamelCase, from a fixed set.
    pub reason: &'static str,
    /// Human-readable message: the cause, and how to resolve it.
    pub message: String,
}

impl NewCondition {
    /// A condition with the status `True`.
    pub fn met(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, status: ConditionStatus::True, reason, message: message.into() }
    }

    /// A condition with the status `False`.
    pub fn unmet(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, status: ConditionStatus::False, reason, message: message.into() }
    }

    /// A condition with the status `Unknown`.
    pub fn unknown(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, status: ConditionStatus::Unknown, reason, message: message.into() }
    }
}

/// Returns `new` with transition times: a condition keeps its time in `old` while its status is the same.
///
/// Conditions of other types in `old` belong to other field managers and are left out; server-side apply keeps them.
/// `generation`: of the spec that `new` describes.
pub fn merge(old: &[Condition], new: Vec<NewCondition>, generation: Option<i64>, now: &Time) -> Vec<Condition> {
    let mut merged = Vec::new();
    for NewCondition { kind, status, reason, message } in new {
        let unchanged = old.iter().find(|c| c.type_ == kind && c.status == status.as_str());
        merged.push(Condition {
            type_: kind.to_owned(),
            status: status.as_str().to_owned(),
            reason: reason.to_owned(),
            message,
            observed_generation: generation,
            last_transition_time: unchanged.map_or_else(|| now.clone(), |c| c.last_transition_time.clone()),
        });
    }
    merged
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn at(second: i64) -> Time {
        serde_json::from_value(format!("2026-01-01T00:00:{second:02}Z").into()).unwrap()
    }

    #[test]
    fn unchanged_status_keeps_transition_time() {
        let first = merge(&[], vec![NewCondition::unmet("Ready", "Waiting", "one")], Some(1), &at(1));
        let second = merge(&first, vec![NewCondition::unmet("Ready", "StillWaiting", "two")], Some(2), &at(2));
        assert_eq!(second[0].last_transition_time, at(1));
        assert_eq!((second[0].reason.as_str(), second[0].observed_generation), ("StillWaiting", Some(2)));
    }

    #[test]
    fn changed_status_updates_transition_time() {
        let first = merge(&[], vec![NewCondition::unmet("Ready", "Waiting", "")], None, &at(1));
        let second = merge(&first, vec![NewCondition::met("Ready", "Done", "")], None, &at(2));
        assert_eq!(second[0].last_transition_time, at(2));
    }

    #[test]
    fn conditions_of_other_managers_are_left_out() {
        let other = merge(&[], vec![NewCondition::met("Theirs", "Set", "")], None, &at(1));
        let merged = merge(&other, vec![NewCondition::met("Ready", "Done", "")], None, &at(2));
        assert_eq!(merged.len(), 1);
    }
}
