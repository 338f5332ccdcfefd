//! The peers of each mesh: their PeatPeers, the directory of their addresses, and their open streams.

mod directory;
mod lifecycle;
mod mesh_peers;
pub(crate) mod peat_peer;
mod sessions;

pub use directory::PeerDirectory;
pub(crate) use directory::{RevocationCursor, Subscription};
pub(crate) use lifecycle::PodPhase;
pub(crate) use mesh_peers::Role;
pub(crate) use sessions::{CloseReason, KeyConflict, SessionGuard, SessionTable};
