//! Decisions of the Peat operator, as pure functions.
//!
//! | module | decides |
//! |---|---|
//! | [`inject`] | how the admission webhook changes a pod |
//! | [`mesh`] | the ConfigMaps and the status of a PeatMesh |
//! | [`store`] | the StatefulSet of `spec.persistence` |
//! | [`registry`] | what `spec.registry` adds to the stores |
//! | [`delivery`] | the orders and the status of a PeatDelivery, and the reports of a site |
//! | [`peer`] | the PeatPeer of a pod, and the status of a PeatPeer |
//! | [`federation`] | the Services of `spec.expose`, and the status of a hub and its sites |
//! | [`discovery`] | which peers each node dials |
//! | [`identity`] | what a node signs to join, and the content of its certificate |
//! | [`lease`] | which replica of the operator writes |
//!
//! Time and random numbers are arguments. Equal inputs give equal outputs on every replica.

#![warn(clippy::wildcard_enum_match_arm, clippy::iter_over_hash_type)]

pub mod backoff;
pub mod conditions;
pub mod delivery;
pub mod discovery;
pub mod disk;
pub mod federation;
pub mod held_images;
pub mod identity;
pub mod inject;
pub mod labels;
pub mod lease;
pub mod memory;
pub mod mesh;
pub mod names;
mod node_flags;
pub mod peer;
mod quantity;
pub mod registry;
pub mod replacement;
pub mod resources;
pub mod review;
pub mod store;
