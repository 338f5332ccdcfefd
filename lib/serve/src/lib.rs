//! What the servers of Peat share: signals, health checks, metrics, Unix sockets, and the parts of web pages.
//!
//! The plugin also compiles for Windows, which has neither these signals nor these sockets.

mod accept;
pub mod admin;
#[cfg(feature = "grpc-health")]
pub mod grpc_health;
pub mod origin;
pub mod page;
#[cfg(unix)]
pub mod shutdown;
#[cfg(unix)]
pub mod socket;
