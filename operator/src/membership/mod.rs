//! The membership server: nodes join their mesh through one gRPC stream each.
//!
//! A stream starts with a [`handshake`]: the node proves its pod, by a service account token, and its private key. Then
//! the [`session`] sends certificates, peers and revocations for as long as the stream is open.

mod addresses;
mod context;
mod error;
mod federation;
mod handshake;
mod hello;
mod service;
mod session;
mod site_health;
mod site_statuses;
mod store;
mod stream;
mod token;

pub use context::Context;
pub use service::MembershipService;
