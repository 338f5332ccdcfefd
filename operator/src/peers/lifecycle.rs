//! Which pods of a mesh are about to join, and which of its members are about to end.

use std::collections::{BTreeMap, BTreeSet};

use peat_operator_core::names::EndpointId;

use crate::reflector::Uid;

/// Where a pod is in its life.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum PodPhase {
    /// It has no Kubernetes node yet, or has ended.
    #[default]
    Absent,
    /// It has a Kubernetes node, but has never started, and has no volume that could have documents.
    Unstarted,
    /// It starts or runs.
    Scheduled,
    /// It is being deleted.
    Stopping,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Pod {
    /// From the watch of pods.
    pub(super) phase: PodPhase,
    /// From the watch of PeatPeers.
    pub(super) key: Option<EndpointId>,
}

/// The pods of a mesh.
#[derive(Debug, Default)]
pub(super) struct Lifecycles {
    pods: BTreeMap<Uid, Pod>,
    /// Scheduled pods whose node has not registered.
    pub(super) starting: BTreeSet<Uid>,
    /// Those of them that may have documents.
    pub(super) starting_with_documents: BTreeSet<Uid>,
    /// Members whose pod is being deleted.
    pub(super) stopping: BTreeSet<EndpointId>,
}

impl Lifecycles {
    /// Whether any pod starts, and whether one that may have documents does.
    pub(super) fn awaited(&self) -> [bool; 2] {
        [!self.starting.is_empty(), !self.starting_with_documents.is_empty()]
    }

    /// Changes a pod. Returns the members that have begun or ceased to stop.
    pub(super) fn update(&mut self, uid: &str, change: impl FnOnce(&mut Pod)) -> Vec<EndpointId> {
        let mut pod = self.pods.remove(uid).unwrap_or_default();
        self.starting.remove(uid);
        self.starting_with_documents.remove(uid);
        let before = pod.key.filter(|key| self.stopping.remove(key));
        change(&mut pod);
        if pod.key.is_none() && matches!(pod.phase, PodPhase::Unstarted | PodPhase::Scheduled) {
            self.starting.insert(uid.to_owned());
        }
        if pod.key.is_none() && pod.phase == PodPhase::Scheduled {
            self.starting_with_documents.insert(uid.to_owned());
        }
        let after = if pod.phase == PodPhase::Stopping { pod.key } else { None };
        self.stopping.extend(after);
        if pod != Pod::default() {
            self.pods.insert(uid.to_owned(), pod);
        }
        if before == after { Vec::new() } else { before.into_iter().chain(after).collect() }
    }
}
