//! A PeatMesh: its validation, its ConfigMaps and its status.
//!
//! The mesh controller calls [`validate`](fn@validate), [`build`](fn@build), applies the result, and calls
//! [`status`](fn@status).

mod build;
pub mod condition;
mod config_map;
mod durability;
mod index;
mod joining;
mod pod_rights;
mod progress;
mod readiness;
pub mod status;
mod store_plan;
mod stores;
mod uid;
pub mod upgrade;
mod validate;

pub use build::build;
pub use config_map::{BootstrapPeer, ConfigMapContent, MAX_BOOTSTRAP_PEERS};
pub use index::{MeshIndex, NamespaceView};
pub use joining::{JoiningPod, dns_problem};
pub use status::status;
pub use store_plan::StorePlan;
pub use stores::{Handover, Problem, ResizeFault, StoreClaim, StorePod, StoreSet, Stores, Written, store_problem};
pub use uid::KnownUids;
pub use validate::{AdmittedNamespaces, SidecarSettings, ValidateError, ValidatedMesh, validate};
pub(crate) use validate::{check_resources, parse_api_port, requirements};
