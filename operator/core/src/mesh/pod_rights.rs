//! `spec.podRights` in the form in which nodes get it.

use peat_crds::mesh::PodRightsSpec;
use peat_federation::{Grants, PodRights, PodRule};

use crate::names::{NamespacedName, store_name};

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
