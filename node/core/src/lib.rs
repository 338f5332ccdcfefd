//! The Peat mesh engine without I/O: documents that converge between peers, whatever the network does.
//!
//! [`MeshEngine::handle`] takes an [`Input`] and the time, and adds to the [`Outputs`]. Its driver persists them, then
//! sends, then answers. The engine is a function of its inputs: time is an argument, and the seed of all random choices
//! is part of [`Config`]. A connection reaches the engine only after the transport has authenticated the peer.
//!
//! # A write, from one node to the next
//! 1. `engine` receives [`Input::Write`] and passes it to `replica`, this node's copy of all documents. The replica
//!    reads the store through [`rows`]; `batch` adds the writes that are not committed yet.
//! 2. [`docs`] (documents) applies the write. A document of the kind `latest` is replaced whole, by the [`timestamp`]
//!    of a hybrid logical clock. One of the kind `full` is merged field by field, in Automerge.
//! 3. `engine/broadcast.rs` queues the key for each neighbour, with eager or lazy push.
//! 4. [`MeshEngine::flush`] turns these queues into frames. `neighbour` has the state and the steps of one connection,
//!    and [`sync`] the frames and data structures that it uses.
//! 5. On the other node, `neighbour/documents.rs` merges the change into its replica, and continues with step 3.
//!
//! Neighbours also compare their documents, to find what a push has missed: see [`sync`].
//!
//! # The other modules
//! - [`event`] lists all inputs and outputs, and [`ids`] the names of peers, connections and documents.
//! - `ledger` has the records that are committed with the rows: the index of their keys, and the receipts that they lack.
//! - `custody` decides from receipts which rows are stored on another disk, which [`disk_history`] names.
//! - [`transactions`] finds the documents whose atomic write has arrived only in part.
//! - [`wall_clock`] decides how far the clock of the machine can be trusted.
//! - [`peers`] is the peer table, which decides whom to dial.
//! - [`link`] derives timers and sizes from the round trip and rate to a neighbour.
//! - [`hold`] is the part of the mesh that a node holds.
//! - [`site_budget`] limits what each site stores at its hub.
//! - [`access`] has the permissions of peers, and [`policy`] the deletion, expiry and priority of documents.
#![warn(clippy::wildcard_enum_match_arm, clippy::iter_over_hash_type)]

pub mod access;
pub mod ages;
pub mod allowance;
mod batch;
pub mod capability;
mod custody;
pub mod disk_history;
pub mod docs;
mod engine;
pub mod event;
pub mod hold;
pub mod ids;
mod ledger;
pub mod link;
mod local;
pub mod memory;
mod neighbour;
pub mod peers;
pub mod policy;
pub mod quarantine;
mod replica;
pub mod rows;
pub mod site_budget;
pub mod sync;
pub mod timestamp;
pub mod transactions;
mod unsent;
pub mod wall_clock;

pub use custody::{Copies, DrainFor, EarlierCounts, Pending, Replication, Verdict, unsent_version};
pub use engine::{Config, DISCARD_RECORD, FirstSync, MeshEngine, PeerState, PeerView, Stats};
pub use event::{Input, NetworkAction, Outputs};
pub use rows::{ReadError, RowSummary, Rows};
pub use timestamp::Now;
pub use unsent::{Obstacle, UnsentWrites};
