//! The Peat node: network, disk and API around the engine in `peat-node-core`, which makes all decisions about
//! documents and peers.

mod access_policy;
pub mod admin;
mod agent_sync;
pub mod api;
pub mod attachments;
pub mod changes;
mod checkpoint;
pub mod cli;
mod command_policy;
pub mod commands;
pub mod config;
mod discovery;
pub mod drain;
pub mod driver;
mod expiry;
mod federation;
mod files;
pub mod handle;
pub mod hold;
pub mod identity;
mod labels;
pub mod membership;
pub mod metrics;
pub mod quota;
pub mod run;
mod shutdown;
mod site_state;
mod stray_commands;
pub mod telemetry;
pub mod transport;
