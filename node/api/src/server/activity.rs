//! The calls of one connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Counts the calls of one connection.
#[derive(Debug, Default)]
pub(super) struct Activity {
    running: AtomicUsize,
    receiving: AtomicUsize,
    finished: AtomicU64,
}

impl Activity {
    /// Calls whose response is not sent completely.
    pub(super) fn running(&self) -> usize {
        self.running.load(Ordering::Relaxed)
    }

    /// Calls that have ended since the connection was opened.
    pub(super) fn finished(&self) -> u64 {
        self.finished.load(Ordering::Relaxed)
    }

    /// Whether the next byte begins a request.
    pub(super) fn is_idle(&self) -> bool {
        self.running() == 0 && self.receiving.load(Ordering::Relaxed) == 0
    }
}

/// Counts a call until its response is sent or dropped.
pub(super) struct RunningCall(Arc<Activity>);

impl RunningCall {
    pub(super) fn new(activity: &Arc<Activity>) -> Self {
        activity.running.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(activity))
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
        self.0.finished.fetch_add(1, Ordering::Relaxed);
    }
}

/// Counts a request until its body is read, which may be after its response was sent.
pub(super) struct IncomingRequest(Arc<Activity>);

impl IncomingRequest {
    pub(super) fn new(activity: &Arc<Activity>) -> Self {
        activity.receiving.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(activity))
    }
}

impl Drop for IncomingRequest {
    fn drop(&mut self) {
        self.0.receiving.fetch_sub(1, Ordering::Relaxed);
    }
}
