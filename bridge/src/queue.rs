//! A queue between two tasks that is bounded in bytes.

use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// About four full batches. The receiver holds as much again.
const CAPACITY: usize = 1 << 20;

/// What an item takes besides its content.
const ITEM_BYTES: usize = 256;

pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    with_capacity(CAPACITY)
}

pub(crate) fn with_capacity<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let (sender, receiver) = mpsc::channel(capacity / ITEM_BYTES);
    let free = Arc::new(Semaphore::new(capacity));
    (Sender { items: sender, free: Arc::clone(&free), capacity }, Receiver { items: receiver, free })
}

pub(crate) struct Sender<T> {
    items: mpsc::Sender<(T, u32)>,
    free: Arc<Semaphore>,
    capacity: usize,
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { items: self.items.clone(), free: Arc::clone(&self.free), capacity: self.capacity }
    }
}

impl<T> Sender<T> {
    /// Waits for space. An item above the capacity waits for an empty queue. False if the receiver is gone.
    pub(crate) async fn send(&self, item: T, bytes: usize) -> bool {
        let bytes = self.charge(bytes);
        let Ok(space) = self.free.acquire_many(bytes).await else { return false };
        let is_sent = self.items.send((item, bytes)).await.is_ok();
        space.forget();
        is_sent
    }

    /// Whether [`Self::send`] would not wait.
    pub(crate) fn has_space_for(&self, bytes: usize) -> bool {
        self.free.available_permits() >= self.charge(bytes) as usize
    }

    fn charge(&self, bytes: usize) -> u32 {
        (bytes + ITEM_BYTES).min(self.capacity) as u32
    }
}

pub(crate) struct Receiver<T> {
    items: mpsc::Receiver<(T, u32)>,
    free: Arc<Semaphore>,
}

impl<T> Receiver<T> {
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    /// All that is waiting, and at least one item. Empty once the senders are gone. Safe to cancel.
    pub(crate) async fn receive_all(&mut self) -> Vec<T> {
        let mut items = Vec::new();
        self.items.recv_many(&mut items, usize::MAX).await;
        self.free.add_permits(items.iter().map(|(_, bytes)| *bytes as usize).sum());
        items.into_iter().map(|(item, _)| item).collect()
    }

    /// The next item, or none once the senders are gone. Safe to cancel.
    pub(crate) async fn receive(&mut self) -> Option<T> {
        let (item, bytes) = self.items.recv().await?;
        self.free.add_permits(bytes as usize);
        Some(item)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.free.close();
    }
}
