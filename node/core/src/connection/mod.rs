//! The properties of a connection, which the transport reports to the engine.
//!
//! - [`capability`] lists the optional parts of the protocol that a peer supports.
//! - [`link`] derives timers and sizes from the round trip and the rate.
//! - [`allowance`] limits what may cross a link whose monthly budget runs out.

pub mod allowance;
pub mod capability;
pub mod link;
