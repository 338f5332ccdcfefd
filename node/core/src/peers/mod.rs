//! The peer table: which peers exist, which of them to dial and when, and which of two connections to keep.
//!
//! One [`PeerTable`] serves flags, API, operator and discovery alike, so that no candidate is forgotten, and none is
//! dialled twice at the same time.

pub mod dial_schedule;
pub mod gossip;
pub(crate) mod peer_table;
mod view;

pub(crate) use peer_table::PeerTable;
pub use view::{PeerState, PeerView};
