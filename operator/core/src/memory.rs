//! The condition `MemoryAvailable` of a pod's PeatPeer. It is present only while it is false.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::conditions::NewCondition;

/// Type of the condition, also of a PeatMesh.
pub const MEMORY_AVAILABLE: &str = "MemoryAvailable";

/// What an administrator can do.
pub const REMEDY: &str = "Raise the memory limit in spec.sidecar.resources and restart the pods. For stores, raise it in \
                          spec.persistence.resources. `peat-node status` there has the details";

/// How short of memory a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryPressure {
    /// Its keys take 80 % of their budget.
    NearlyFull,
    /// It has quarantined documents.
    Oversized,
    /// It refuses new images and attachments.
    Full,
}

impl MemoryPressure {
    /// The reason of the condition.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::NearlyFull => "NearlyFull",
            Self::Oversized => "Oversized",
            Self::Full => "Full",
        }
    }

    /// What it means for a node.
    pub const fn effect(self) -> &'static str {
        match self {
            Self::NearlyFull => "80 % of the memory for keys is used",
            Self::Oversized => "some documents need too much memory, so they do not sync",
            Self::Full => "the memory for keys is full, so new images and attachments are refused",
        }
    }

    /// The condition of the node's PeatPeer.
    pub fn condition(self) -> NewCondition {
        NewCondition::unmet(MEMORY_AVAILABLE, self.reason(), self.effect())
    }

    /// What the conditions of a PeatPeer say.
    pub fn of(conditions: &[Condition]) -> Option<Self> {
        let reason = &conditions.iter().find(|found| found.type_ == MEMORY_AVAILABLE)?.reason;
        [Self::NearlyFull, Self::Oversized, Self::Full].into_iter().find(|pressure| pressure.reason() == reason)
    }
}
