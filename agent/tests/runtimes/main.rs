//! The agent and its runtimes against real daemons, which [`daemons`] starts.

#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    clippy::panic,
    missing_docs,
    unreachable_pub,
    reason = "a test suite"
)]

#[allow(dead_code, reason = "the other suite uses all of it")]
#[path = "../api/client.rs"]
mod client;
mod compose;
mod daemons;
mod docker;
mod fleet;
mod goals;
mod kills;
#[allow(dead_code, reason = "the other suite uses all of it")]
#[path = "../mesh/node.rs"]
mod node;
mod process;
mod vm;

use std::fmt::Display;
use std::time::Duration;

/// How long a test waits for a condition, on a busy machine too.
const TIMEOUT: Duration = Duration::from_secs(120);

async fn wait_for<T, S: Display>(what: &str, check: impl AsyncFnMut() -> Result<T, S>) -> T {
    peat_cluster::wait_for(TIMEOUT, what, check).await.unwrap()
}
