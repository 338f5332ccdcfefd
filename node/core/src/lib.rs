//! The Peat mesh engine without I/O: documents that converge between peers, whatever the network does.
//!
//! [`MeshEngine::handle`] takes an [`Input`] and the time, and adds to the [`Outputs`]. Its driver persists them, then
//! sends, then answers. The engine is a function of its inputs: time is an argument, and the seed of all random choices
//! is part of [`Config`]. A connection reaches the engine only after the transport has authenticated the peer.
//!
//! # The modules
//! A module imports only those above it in this table.
//!
//! | module | subject |
//! |---|---|
//! | `base` | the names of peers and documents, clocks, and the memory budget |
//! | [`docs`] | documents: their JSON, their rows, and how concurrent writes merge |
//! | `policies` | the rules that users set: access, expiry, partial replicas, and the budgets of sites |
//! | `storage` | what the engine reads from the store, and what it asks the driver to commit |
//! | `connection` | the capabilities of a peer, and the speed and cost of its link |
//! | [`event`] | all inputs and outputs of the engine |
//! | [`sync`] | the frames and data structures of the protocol |
//! | [`peers`] | the peer table, which decides whom to dial |
//! | `replica` | this node's copy of all documents: it applies writes, and merges the changes of peers |
//! | `custody` | which rows are stored on another disk, according to the receipts of peers |
//! | `neighbour` | the state and the steps of one connection |
//! | `engine` | [`MeshEngine`], which passes each input to the modules above |
//!
//! # Where to start reading
//! - **A write, from the API to the disk**, begins in `engine/writes.rs`.
//! - **A sync, from one node to the next**, begins in `engine/broadcast.rs`.
//!
//! Each of the two files opens with the steps of its path, and names their files.
#![warn(clippy::wildcard_enum_match_arm, clippy::iter_over_hash_type)]

mod base;
mod connection;
mod custody;
pub mod docs;
mod engine;
pub mod event;
mod neighbour;
pub mod peers;
mod policies;
mod replica;
mod storage;
pub mod sync;

// Other crates use these modules by their short paths. This crate uses the full ones, which `cargo xtask imports`
// checks.
pub use base::{ids, memory, timestamp, wall_clock};
pub use connection::{allowance, capability, link};
pub use policies::{access, collection as policy, hold, site_budget};
pub use replica::ages;
pub use storage::{disk_history, quarantine, rows};
pub use sync::transactions;

pub use base::timestamp::Now;
pub use custody::{Copies, DrainFor, EarlierCounts, Pending, Replication, Verdict, unsent_version};
pub use engine::{Config, DISCARD_RECORD, FirstSync, MeshEngine, PeerState, PeerView, Stats};
pub use event::{Input, NetworkAction, Outputs};
pub use storage::rows::{ReadError, RowSummary, Rows};
pub use sync::unsent::{Obstacle, UnsentWrites};
