//! Health of the driver, readable while the driver is blocked.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A turn takes milliseconds, and seconds on a bad disk. One that takes longer than this is considered stuck.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);

/// Result of the last commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CommitState {
    /// It succeeded, or there was none yet.
    #[default]
    Durable,
    /// It failed: the disk is full.
    DiskFull,
    /// It failed, and the store could not be opened again since. Reads may fail as well.
    StoreClosed,
    /// It failed for another reason.
    Failed,
}

/// State of the driver's thread. A turn is one iteration of its loop: messages, commit, frames, answers.
#[derive(Debug, Default)]
pub struct DriverHealth(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Start of the current turn. None while the driver waits for messages.
    turn_started: Option<Instant>,
    /// Turns started so far.
    turns: u64,
    commits: CommitState,
    pending_calls: usize,
}

impl DriverHealth {
    /// Duration of the current turn.
    pub fn turn(&self) -> Option<Duration> {
        self.state().turn_started.map(|started| started.elapsed())
    }

    /// Whether the current turn has taken so long that only a restart of the process helps.
    pub fn is_stuck(&self) -> bool {
        self.turn().is_some_and(|duration| duration > TURN_TIMEOUT)
    }

    /// Number of the current turn.
    pub fn turn_number(&self) -> Option<u64> {
        let state = self.state();
        state.turn_started.map(|_| state.turns)
    }

    /// Result of the last commit.
    pub fn last_commit(&self) -> CommitState {
        self.state().commits
    }

    /// Accepted calls without an answer: they wait for the disk or for peers.
    pub fn pending_calls(&self) -> usize {
        self.state().pending_calls
    }

    pub(super) fn begin_turn(&self) {
        let mut state = self.state();
        state.turn_started = Some(Instant::now());
        state.turns += 1;
    }

    pub(super) fn end_turn(&self, pending_calls: usize) {
        let mut state = self.state();
        state.turn_started = None;
        state.pending_calls = pending_calls;
    }

    pub(super) fn set_commits(&self, commits: CommitState) {
        self.state().commits = commits;
    }

    pub(super) fn set_pending_calls(&self, calls: usize) {
        self.state().pending_calls = calls;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
