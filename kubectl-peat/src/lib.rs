//! `kubectl peat`, a plugin of kubectl for clusters with Peat.
//!
//! | module | does |
//! |---|---|
//! | [`cli`] | the command line |
//! | [`cluster`] | reads the objects of a cluster |
//! | [`findings`] | finds faults in these objects, as a pure function |
//! | [`commands`] | one module for each subcommand |

mod backup;
pub mod cli;
pub mod cluster;
pub mod commands;
pub mod completion;
mod connection;
mod dashboard;
pub mod error;
mod federation;
pub mod findings;
pub mod forward;
mod helm;
mod hub_registry;
pub mod manifests;
pub mod objects;
pub mod output;
mod proxy;
mod redacted;
mod release;
mod states;
mod upstream;
