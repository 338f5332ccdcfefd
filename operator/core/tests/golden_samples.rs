//! The manifests in `examples/kubernetes` are valid and work together.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, its helpers too")]

use std::{collections::BTreeMap, fs, path::Path};

use k8s_openapi::api::{apps::v1::Deployment, core::v1::Pod};
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::{
    inject::{InjectConfig, InjectRequest, Injection, mutate},
    mesh::{MeshIndex, NamespaceView, validate},
    names::NamespacedName,
    peer,
};
use serde::de::DeserializeOwned;

fn sample<T: DeserializeOwned>(name: &str) -> T {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/kubernetes").join(name);
    serde_yaml::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

/// The sample mesh in the namespace `default`.
fn mesh() -> PeatMesh {
    let mut mesh: PeatMesh = sample("peatmesh.yaml");
    mesh.metadata.namespace = Some("default".into());
    mesh.metadata.uid = Some("0f9a3c5d-1111-4222-8333-444455556666".into());
    mesh
}

#[test]
fn sample_mesh_shows_the_defaults() {
    let mesh = mesh();
    assert!(validate(&mesh).is_ok());
    let mut defaults = mesh.spec.clone();
    defaults.injection = peat_crds::PeatMeshSpec::default().injection;
    assert!(defaults.profile.take().is_some());
    assert_eq!(defaults.persistence.take(), serde_yaml::from_str("{}").ok());
    assert_eq!(defaults, peat_crds::PeatMeshSpec::default());
}

#[test]
fn sample_peer_belongs_to_sample_mesh() {
    let mut peer: PeatPeer = sample("peatpeer-external.yaml");
    peer.metadata.namespace = Some("default".into());
    let peer = peer::validate(&peer).unwrap();
    let mesh = validate(&mesh()).unwrap();
    assert!(peer.belongs_to(&mesh.key, &mesh.uid));
    assert!(peer.announced.is_some());
}

#[test]
fn pods_of_sample_deployment_join_sample_mesh() {
    let deployment: Deployment = sample("deployment.yaml");
    let template = deployment.spec.unwrap().template;
    let pod = Pod { metadata: template.metadata.unwrap(), spec: template.spec, status: None };
    let mut meshes = MeshIndex::default();
    let key = NamespacedName::new("default", "harbour");
    meshes.insert(key.clone(), &mesh().spec, validate(&mesh()));
    let (labels, annotations) = (BTreeMap::new(), BTreeMap::new());
    let injection = mutate(&InjectRequest {
        pod: &pod,
        namespace: NamespaceView { name: "default", labels: &labels, annotations: &annotations },
        meshes: &meshes,
        config: &InjectConfig {
            image: "image".into(),
            membership_url: String::new(),
            membership_ca: String::new(),
            has_ipv6: false,
            proxy: None,
        },
    });
    assert!(injection.warnings().is_empty());
    assert!(matches!(injection, Injection::Injected { mesh, .. } if mesh == key));
}
