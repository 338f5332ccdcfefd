//! A mesh as a hub of sites, or as one of them. `peat-federation` has what they sign.

pub mod admission;
pub mod budget;
pub mod expose;
pub mod health;
pub mod invitation;
pub mod join;
pub mod members;
pub mod not_at_hub;
pub mod site;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

/// Condition types of a PeatMesh and of the PeatPeer of a site.
pub mod condition {
    /// Sites can dial every store.
    pub const EXPOSED: &str = "Exposed";
    /// The hub has certified the mesh as a site.
    pub const JOINED: &str = "Joined";
    /// A node of the mesh is connected to its hub.
    pub const HUB_CONNECTED: &str = "HubConnected";
    /// The hub has confirmed all writes of the mesh, or they are in transit.
    pub const HUB_STORES_WRITES: &str = "HubStoresWrites";
    /// The site is connected to a gateway.
    pub const CONNECTED: &str = "Connected";
}

/// Seconds since the Unix epoch.
pub fn seconds(time: &Time) -> u64 {
    time.0.as_second().try_into().unwrap_or(0)
}

/// The inverse of [`seconds`], up to the last whole second that the API server takes.
pub fn time(seconds: u64) -> Time {
    let seconds = seconds.try_into().unwrap_or(i64::MAX).min(Timestamp::MAX.as_second());
    Time(Timestamp::from_second(seconds).unwrap_or_default())
}
