//! Processes of the bridge between real nodes and real servers.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test suite")]

mod edits;
mod export;
mod harness;
mod import;
mod mqtt;
mod nats;
mod postgres_guide;
mod released;
mod servers;
mod streams;
mod telemetry;
mod tutorial;
mod types;
