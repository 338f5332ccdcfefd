//! A memory budget for large requests.
//!
//! A document of one MiB takes several while it is parsed, merged and written, and callers may send hundreds at once.
//! So the node reads and handles at most [`BUDGET`] bytes of large requests at a time, over all connections. Further
//! ones are not read, which slows their senders only. A request that stalls loses its reservation until it continues.
//! Small requests are not limited, and a compressed request counts with its compressed size.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;
use tokio_util::sync::PollSemaphore;

/// Bytes of large requests at a time. The node needs about seven times as much memory for them.
const BUDGET: usize = 8 << 20;

/// Bytes of every request that are read without a reservation.
pub(super) const SMALL_REQUEST: u32 = 64 * 1024;

/// How long a request without new bytes keeps its reservation.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The budget of all requests. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct MemoryBudget {
    free: Arc<Semaphore>,
    request_limit: usize,
}

impl MemoryBudget {
    /// `request_limit`: the largest request, in bytes.
    pub(crate) fn new(request_limit: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(BUDGET.max(request_limit))), request_limit }
    }

    /// Measures a body of `length` bytes, if that is known.
    pub(super) fn meter(&self, length: Option<u64>) -> BodyMeter {
        let length = length.and_then(|length| usize::try_from(length).ok()).unwrap_or(self.request_limit);
        let max_size = u32::try_from(length.min(self.request_limit)).unwrap_or(u32::MAX);
        let budget = PollSemaphore::new(Arc::clone(&self.free));
        BodyMeter { budget, reservation: Reservation::default(), max_size, received: 0, stall: None }
    }
}

/// The part of the budget that one request holds. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reservation(Arc<Mutex<State>>);

#[derive(Debug, Default)]
enum State {
    /// The request is small so far, or has stalled. Left when more of a large request arrives.
    #[default]
    None,
    /// Left when the request stalls, or when it is released.
    Reserved(OwnedSemaphorePermit),
    /// The request is answered or waits for other nodes, and needs no more memory. Never left.
    Released,
}

impl Reservation {
    /// Returns the memory to the budget, for good.
    pub(crate) fn release(&self) {
        *self.state() = State::Released;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reserves memory for one request body while it is read.
#[derive(Debug)]
pub(super) struct BodyMeter {
    budget: PollSemaphore,
    reservation: Reservation,
    /// Bytes that the body may have.
    max_size: u32,
    received: usize,
    /// Runs while a body with a reservation receives nothing.
    stall: Option<Pin<Box<Sleep>>>,
}

impl BodyMeter {
    pub(super) fn reservation(&self) -> Reservation {
        self.reservation.clone()
    }

    /// Ready when more of the body may be read.
    pub(super) fn poll_reserve(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.received > SMALL_REQUEST as usize && matches!(*self.reservation.state(), State::None) {
            // The semaphore is never closed.
            if let Some(permit) = ready!(self.budget.poll_acquire_many(cx, self.max_size)) {
                *self.reservation.state() = State::Reserved(permit);
            }
        }
        Poll::Ready(())
    }

    /// To be called after each read that returned data.
    pub(super) fn received(&mut self, bytes: usize) {
        self.received += bytes;
        self.stall = None;
    }

    /// To be called after each read that is pending: gives the reservation back after [`STALL_TIMEOUT`].
    pub(super) fn poll_stall(&mut self, cx: &mut Context<'_>) {
        let mut state = self.reservation.state();
        if matches!(*state, State::Reserved(_)) {
            let stall = self.stall.get_or_insert_with(|| Box::pin(tokio::time::sleep(STALL_TIMEOUT)));
            if stall.as_mut().poll(cx).is_ready() {
                *state = State::None;
                self.stall = None;
            }
        }
    }

    /// To be called at the end of the body: gives back what the body did not need.
    pub(super) fn completed(&mut self) {
        self.stall = None;
        if let State::Reserved(permit) = &mut *self.reservation.state() {
            drop(permit.split(permit.num_permits().saturating_sub(self.received)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::future::poll_fn;

    const LARGE: usize = BUDGET / 2;

    /// A body of which `received` bytes have arrived.
    fn body(budget: &MemoryBudget, length: Option<u64>, received: usize) -> BodyMeter {
        let mut meter = budget.meter(length);
        meter.received(received);
        meter
    }

    fn may_continue(meter: &mut BodyMeter) -> bool {
        poll_fn(|cx| meter.poll_reserve(cx)).now_or_never().is_some()
    }

    #[test]
    fn large_requests_share_the_budget_and_small_ones_need_none() {
        let budget = MemoryBudget::new(LARGE);
        let (mut first, mut second) = (body(&budget, None, LARGE / 2), body(&budget, Some(LARGE as u64), LARGE / 2));
        assert!(may_continue(&mut first) && may_continue(&mut second));
        assert!(!may_continue(&mut body(&budget, None, LARGE / 2)), "two requests use up the budget");
        assert!(may_continue(&mut body(&budget, None, SMALL_REQUEST as usize)));
        first.completed();
        let mut half = body(&budget, Some(LARGE as u64 / 2), LARGE / 4);
        assert!(may_continue(&mut half), "the first request was half as large as it might have been");
        let mut third = body(&budget, None, LARGE / 2);
        assert!(!may_continue(&mut third));
        second.reservation().release();
        assert!(may_continue(&mut third) && may_continue(&mut second), "an answered request needs no memory");
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_request_loses_its_reservation() {
        let budget = MemoryBudget::new(BUDGET);
        let (mut stalled, mut other) = (body(&budget, None, LARGE), body(&budget, None, LARGE));
        assert!(may_continue(&mut stalled) && !may_continue(&mut other));
        let waiting = poll_fn(|cx| {
            stalled.poll_stall(cx);
            other.poll_reserve(cx)
        });
        tokio::time::timeout(2 * STALL_TIMEOUT, waiting).await.unwrap();
        assert!(!may_continue(&mut stalled), "it must reserve again");
    }

    #[test]
    fn largest_allowed_request_always_fits() {
        assert!(may_continue(&mut body(&MemoryBudget::new(3 * BUDGET), Some(u64::MAX), BUDGET)));
    }
}
