//! Deployments: one workload for a group of machines, in force until it is changed.
//!
//! A person writes a [`deployment`]. The controller at headquarters keeps a [`view`] of the mesh, and [`reconcile`]
//! derives an [`assignment`] for each machine from it. The machine follows that, judges its [`health`], and signs a
//! [`report`]. `agent/src/cli/deploy.rs` lists the steps of a rollout with their files.

pub mod assignment;
pub mod clones;
pub mod deployment;
pub mod health;
pub mod machine_record;
pub mod machine_state;
pub mod phase;
pub mod preview;
pub mod reconcile;
pub mod report;
pub mod succession;
pub mod view;
