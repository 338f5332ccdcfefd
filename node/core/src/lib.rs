//! The Peat mesh engine without I/O: documents that converge between peers, whatever the network does.
//!
//! [`MeshEngine::handle`] takes an [`Input`] and the time, and adds to the [`Outputs`]. Its driver persists them, then
//! sends, then answers. The engine is a function of its inputs: time is an argument, and the seed of all random choices
//! is part of [`Config`]. A connection reaches the engine only after the transport has authenticated the peer.
#![warn(clippy::wildcard_enum_match_arm, clippy::iter_over_hash_type)]

pub mod access;
mod batch;
#[cfg(test)]
mod corpus;
pub mod docs;
mod engine;
pub mod event;
pub mod ids;
pub mod peers;
pub mod policy;
mod replica;
pub mod rows;
#[cfg(feature = "sim")]
pub mod sim;
pub mod sync;
pub mod timestamp;

pub use engine::{Config, MeshEngine, PeerState, PeerView, Replication, Stats};
pub use event::{Input, NetworkAction, Outputs};
pub use replica::RowSummary;
pub use rows::{ReadError, Rows};
pub use timestamp::Now;

/// The checks of the fuzz targets use this crate as an external one.
#[cfg(test)]
extern crate self as peat_node_core;
