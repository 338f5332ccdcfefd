//! The Peat operator: controllers, admission webhook and membership server.
//!
//! It is a library, so that tests can run it against a real API server. Its decisions are in `peat-operator-core`.
//!
//! [`run()`] starts all parts. Objects of Kubernetes flow one way:
//!
//! ```text
//! API server -> reflector -> caches -> workqueue -> controller -> API server
//!                              |-> webhook     (called by the API server for each new pod)
//!                              '-> membership  (called by each node)
//! ```
//!
//! - **Reading.** A [`reflector`] watches one kind of object, and keeps only its [`records`] in one of the [`caches`].
//! - **Reconciling.** Each change puts a key into a [`workqueue`], from which a [`controller`] takes it. Most
//!   controllers run only on the replica that holds the Lease (`lease`, `leadership`).
//! - **Injecting.** The [`webhook`] adds the sidecar to a pod, with the operator's [`settings`] for nodes.
//! - **Joining.** A node opens one stream to [`membership`]. It gets a certificate from the [`authority`] of its mesh,
//!   and the addresses of its [`peers`]. The webhook and this server share one certificate ([`tls`]).
//! - **Delivering.** On that stream, a store passes on the orders and reports of PeatDeliveries (`deliveries`).
//! - **Standby.** Only the first `installation` of a cluster does all this. A later one waits (`standby`).
//! - **Other subcommands.** [`check`] tests an installation, and [`cleanup`] prepares its removal.
//!
//! Three files begin with the steps of a main path: `webhook/server.rs` for the injection of a pod, `controller/mesh.rs`
//! for the reconciliation of a mesh, and `controller/federation.rs` for the joining of a site.

mod admin;
pub mod authority;
pub mod caches;
pub mod check;
pub mod cleanup;
pub mod cli;
pub mod config;
pub mod controller;
mod deliveries;
pub mod error;
mod installation;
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
mod standby;
mod status;
pub mod tls;
pub mod webhook;
pub mod workqueue;

pub use run::{Listeners, RunError, run};
