//! The custom resources `PeatMesh`, `PeatPeer` and `PeatDelivery`.
//!
//! Whatever a schema or a CEL rule can reject is rejected here, because that holds also while the operator is down. Its
//! validating webhook checks the rest.

#[expect(unreachable_pub, reason = "as above")]
pub mod delivery;
#[expect(
    unreachable_pub,
    clippy::duplicated_attributes,
    reason = "the derive for CEL rules creates public types inside functions; several print columns have one type"
)]
pub mod mesh;
pub use peat_names as names;
#[expect(unreachable_pub, reason = "as above")]
pub mod peer;
mod schema;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt as _;

pub use delivery::PeatDelivery;
pub use mesh::{PeatMesh, PeatMeshSpec, PeatMeshStatus};
pub use peer::{PeatPeer, PeatPeerSpec, PeatPeerStatus};

/// The CustomResourceDefinitions. They can be installed in any order.
///
/// Use these instead of `PeatMesh::crd()`, which marks optional fields as nullable and requires a `spec`.
pub fn all() -> Vec<CustomResourceDefinition> {
    let mesh = schema::with_initial_status(schema::with_optional_spec(PeatMesh::crd()));
    let delivery = schema::with_initial_status(PeatDelivery::crd());
    [mesh, PeatPeer::crd(), delivery].map(schema::without_nullable).map(schema::with_stable_version).into()
}
