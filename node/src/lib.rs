//! The Peat node: reads the configuration, starts and stops the parts that the other crates in `node/` have, and finds
//! peers. The engine in `peat-node-core` makes all decisions about documents and peers.

mod access_policy;
pub mod admin;
pub mod config;
mod deliveries;
mod discovery;
mod federation;
mod health;
pub mod membership;
mod memory_limit;
pub mod metrics;
pub mod migrate_check;
pub mod run;
mod shutdown;
mod stray_commands;
mod throttle;
