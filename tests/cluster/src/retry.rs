//! What a test tells `cargo xtask test` about running it again: which failures say nothing about the product, and its
//! seed.
//!
//! A failure without a [`Retryable`] is final. That includes each wait for documents or files, because lost data shows
//! as such a wait, and a second run may not lose it again.

use std::fmt;
use std::hash::{BuildHasher as _, RandomState};

/// Begins the line on which [`seed`] reports its value.
pub const SEED_LINE: &str = "seed: PEAT_SEED=";

/// The context of an error after which a test may run once more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retryable {
    /// A tool could not be installed, or a daemon or cluster did not start.
    SetUp,
    /// An object of Kubernetes did not reach a state in time.
    Timeout,
}

impl Retryable {
    /// The kind that the text of an error names, if it does.
    pub fn find(error: &str) -> Option<Self> {
        [Self::SetUp, Self::Timeout].into_iter().find(|kind| error.contains(&kind.to_string()))
    }
}

/// In brackets, so that no message of the product is taken for it.
impl fmt::Display for Retryable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SetUp => "[the set-up failed]",
            Self::Timeout => "[a wait for Kubernetes timed out]",
        })
    }
}

/// The seed of a test with random steps: `PEAT_SEED`, or else a new one. It is printed, so that a second run gets it.
#[expect(clippy::expect_used, reason = "this fails the test")]
pub fn seed() -> u64 {
    let seed = match std::env::var("PEAT_SEED") {
        Ok(text) => text.parse().expect("PEAT_SEED must be a whole number"),
        Err(_) => RandomState::new().hash_one(()),
    };
    eprintln!("\n{SEED_LINE}{seed}");
    seed
}
