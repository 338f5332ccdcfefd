//! Builds the ConfigMaps from which the nodes of a mesh read how to reach the operator and their peers.
//!
//! A pod can mount only a ConfigMap of its own namespace, so each namespace with pods of the mesh needs one.

use std::collections::BTreeSet;

use super::{ConfigMapContent, ValidatedMesh, config_map::config_map};
use crate::resources::{Prepared, Resources};

/// Builds the ConfigMaps of `mesh`: one in its own namespace, and one in each of `namespaces`, where its pods run. Its
/// own namespace gets one even without pods, so that the first pod or store there already finds it.
pub fn build(mesh: &ValidatedMesh, namespaces: &BTreeSet<String>, content: &ConfigMapContent) -> Resources<Prepared> {
    let mut namespaces: BTreeSet<&str> = namespaces.iter().map(String::as_str).collect();
    namespaces.insert(&mesh.key.namespace);
    Resources::prepared(namespaces.into_iter().map(|namespace| config_map(mesh, namespace, content)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        mesh::{BootstrapPeer, validate::tests::valid_mesh},
        names::EndpointId,
    };

    fn content(peers: u8) -> ConfigMapContent {
        let address = "192.0.2.7:11204".parse().unwrap();
        ConfigMapContent {
            membership_url: "https://peat-operator-membership.peat-system.svc:8443".into(),
            membership_ca: "operator CA".into(),
            trust_bundle: "mesh CA".into(),
            bootstrap_peers: (0..peers).map(|n| BootstrapPeer { id: EndpointId([n; 32]), address }).collect(),
            claim_sizes: [("peat-store-harbour-0".to_owned(), 1024)].into(),
        }
    }

    #[test]
    fn every_namespace_with_pods_gets_a_config_map() {
        let namespaces = BTreeSet::from(["inland".to_owned(), "coast".to_owned()]);
        let built = build(&valid_mesh("{}"), &namespaces, &content(0)).config_maps;
        let names: Vec<_> = built
            .iter()
            .map(|c| (c.metadata.namespace.as_deref().unwrap(), c.metadata.name.as_deref().unwrap()))
            .collect();
        assert_eq!(names, [("coast", "peat-harbour-0f9a3c5d"), ("inland", "peat-harbour-0f9a3c5d")]);
    }

    #[test]
    fn namespace_of_the_mesh_always_gets_a_config_map() {
        assert_eq!(build(&valid_mesh("{}"), &BTreeSet::new(), &content(0)).config_maps.len(), 1);
    }

    #[test]
    fn only_the_namespace_of_the_stores_gets_the_sizes_of_their_claims() {
        let built = build(&valid_mesh("{}"), &BTreeSet::from(["inland".to_owned()]), &content(0)).config_maps;
        let sizes = built.iter().map(|map| map.data.as_ref().unwrap().get("claim-size-peat-store-harbour-0"));
        assert_eq!(Vec::from_iter(sizes), [Some(&"1024".to_owned()), None]);
    }

    #[test]
    fn config_map_outlives_the_peat_mesh() {
        let built = build(&valid_mesh("{}"), &BTreeSet::new(), &content(0));
        assert_eq!(built.config_maps[0].metadata.owner_references, None);
    }

    #[test]
    fn config_map_has_at_most_sixteen_bootstrap_peers() {
        let built = build(&valid_mesh("{}"), &BTreeSet::new(), &content(20));
        let bootstrap = &built.config_maps[0].data.as_ref().unwrap()["bootstrap"];
        assert_eq!(bootstrap.lines().count(), 16);
        assert_eq!(bootstrap.lines().next().unwrap(), format!("{}@192.0.2.7:11204", "00".repeat(32)));
    }
}
