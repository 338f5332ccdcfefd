//! The decisions of the workload agent, as pure functions: no I/O, clock or randomness.
//!
//! In the sequence in which an order meets them:
//!
//! 1. [`command`] parses a document of the mesh into an order, and [`spec`] parses the workload in it.
//!    [`sequence`] ranks it among the other commands.
//! 2. [`order`] decides whether the order replaces the stored [`record`], and [`admission`] whether the workload fits.
//! 3. [`plan`] compares the record with the [`instance`] that a runtime reports, and returns the next step. After a
//!    [`failure`] the step is retried with exponential backoff.
//! 4. [`status`] derives the status of the workload, and [`progress`] the result of the command.
//!
//! At headquarters, [`fleet`] turns deployments into orders.

pub mod admission;
pub mod command;
pub mod failure;
pub mod fallback;
pub mod fleet;
pub mod id;
pub mod images;
pub mod instance;
pub mod order;
pub mod plan;
pub mod progress;
pub mod record;
pub mod reserve;
pub mod secrets;
pub mod sequence;
pub mod spec;
pub mod status;
pub mod upgrade;
pub mod variables;
pub mod yaml;
