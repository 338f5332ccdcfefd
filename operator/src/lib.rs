//! The Peat operator: controllers, admission webhook and membership server.
//!
//! It is a library, so that tests can run it against a real API server. Its decisions are in `peat-operator-core`.

mod admin;
pub mod authority;
pub mod caches;
pub mod check;
pub mod cleanup;
pub mod cli;
pub mod config;
pub mod controller;
pub mod error;
mod leadership;
mod lease;
pub mod membership;
pub mod metrics;
pub mod peers;
pub mod readiness;
pub mod records;
pub mod reflector;
mod run;
pub mod settings;
mod status;
pub mod telemetry;
pub mod tls;
pub mod webhook;
pub mod workqueue;

pub use run::{Listeners, RunError, run};
