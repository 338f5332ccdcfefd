//! `spec.podRights`, as nodes get it and as the PeatPeer of a pod shows it.

use peat_crds::mesh::PodRightsSpec;
use peat_federation::{Grants, PodRights, PodRule};

use super::ValidatedMesh;
use crate::conditions::NewCondition;
use crate::identity::PodIdentity;
use crate::names::{NamespacedName, store_name};
use crate::peer::status::condition::{RESTRICTED, WRITES_ACCEPTED};

pub(super) fn parse(entries: &[PodRightsSpec], mesh: &NamespacedName) -> PodRights {
    if entries.is_empty() {
        return PodRights::default();
    }
    let rule = |entry: &PodRightsSpec| {
        let PodRightsSpec { namespace, service_account, read, write, may_order } = entry.clone();
        PodRule { namespace, service_account, may_order, grants: Grants { read, write } }
    };
    PodRights {
        rules: entries.iter().map(rule).collect(),
        store_namespace: mesh.namespace.clone(),
        store_set: store_name(&mesh.name),
    }
}

impl ValidatedMesh {
    /// The rule that restricts `pod`. None if it may do everything.
    pub fn restriction(&self, pod: &PodIdentity) -> Option<&PodRule> {
        self.pod_rights.restriction(&pod.namespace, &pod.service_account, &pod.name)
    }

    /// The conditions of its PeatPeer that say so.
    pub fn restriction_conditions(&self, pod: &PodIdentity, has_refused_writes: bool) -> Vec<NewCondition> {
        let Some(PodRule { namespace, service_account, .. }) = self.restriction(pod) else { return Vec::new() };
        let message =
            format!("by the entry of spec.podRights for namespace {namespace} and service account {service_account}");
        let mut conditions = vec![NewCondition::met(RESTRICTED, "PodRights", message)];
        if has_refused_writes {
            let message = "it has writes that spec.podRights does not allow, and no other pod has them";
            conditions.push(NewCondition::unmet(WRITES_ACCEPTED, "Refused", message));
        }
        conditions
    }
}
