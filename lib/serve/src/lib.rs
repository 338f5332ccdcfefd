//! What the servers of node, operator and agent share: signals, health checks, metrics and Unix sockets.

mod accept;
pub mod admin;
#[cfg(feature = "grpc-health")]
pub mod grpc_health;
pub mod shutdown;
pub mod socket;
