//! What must hold for any input. Each `check` panics if it does not. See `docs/internals/fuzzing.md`.
#![allow(clippy::unwrap_used, clippy::panic, missing_docs, reason = "checks of tests")]

pub mod agent;
pub mod backup;
pub mod certificate;
pub mod change;
#[cfg(test)]
mod corpus;
pub mod document;
pub mod frame;
pub mod query;
pub mod row;
pub mod store;
