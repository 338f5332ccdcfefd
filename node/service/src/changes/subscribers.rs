//! Positions of the open change feeds, for the metric of subscriber lag.

use peat_store::Seq;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The open feeds of one node.
#[derive(Debug, Default)]
pub struct Subscribers(Mutex<Vec<Weak<AtomicU64>>>);

/// The position of one feed. Dropping it removes the feed from [`Subscribers`].
#[derive(Debug)]
pub(super) struct Cursor(Arc<AtomicU64>);

impl Cursor {
    /// The sequence number up to which the feed has read.
    pub(super) fn get(&self) -> Seq {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, seq: Seq) {
        self.0.store(seq, Ordering::Relaxed);
    }
}

impl Subscribers {
    pub(super) fn add(&self, seq: Seq) -> Cursor {
        let position = Arc::new(AtomicU64::new(seq));
        let mut positions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        positions.retain(|position| position.strong_count() > 0);
        positions.push(Arc::downgrade(&position));
        Cursor(position)
    }

    /// The number of feeds, and the position of the slowest.
    pub(crate) fn slowest(&self) -> (usize, Option<Seq>) {
        let positions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let open: Vec<Seq> =
            positions.iter().filter_map(Weak::upgrade).map(|position| position.load(Ordering::Relaxed)).collect();
        (open.len(), open.into_iter().min())
    }
}
