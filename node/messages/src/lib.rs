//! What the driver, the transport and the API of a node pass to each other.
//!
//! The transport sends [`Message`]s to the driver, which calls it back through [`Network`]. Others read the driver's
//! [`NodeView`] and the transport's [`Traffic`]. So neither of the two crates depends on the other.

pub mod address;
mod driver;
mod radio_silence;
mod traffic;

pub use driver::{Message, Network, NodeView, Request, changes_view, fresh_view};
pub use radio_silence::{RadioSilence, Sending};
pub use traffic::{ConnectionInfo, Contact, MeteredUse, NoTraffic, RelayStatus, Svid, Traffic, TrafficStats};
