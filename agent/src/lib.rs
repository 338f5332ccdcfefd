//! The workload agent: runs the containers, compose projects and virtual machines of one machine.
//!
//! Orders arrive through the [`api`], or as documents of the [`mesh`]. The [`manager`] writes each order to the [`store`]
//! before it answers. One task for each workload then reconciles: it observes the [`runtime`], plans a step and executes it.
//!
//! This crate does the I/O. The rules for accepting orders and planning steps are pure functions in [`peat_agent_core`].
//! `docs/internals/path-of-an-order.md` follows one order through both crates.

pub mod api;
pub mod cli;
mod clock;
pub mod config;
mod machine;
pub mod manager;
pub mod mesh;
pub mod metrics;
pub mod runtime;
pub mod store;
