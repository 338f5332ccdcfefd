//! Congestion control: CUBIC, fitted to slow and noisy links by the [estimate](super::estimate) of each.
//!
//! - The window never holds more than a second beyond the round trip, however large the buffers of a modem are.
//! - On a thin link, a loss is ignored while the window builds no queue (the idea of TCP Westwood and Veno).
//! - On a thin link, the end of an outage is a new start, and no sign of congestion.

use super::estimate::Estimate;
use iroh::endpoint::RttEstimator;
use noq::congestion::{Controller, ControllerFactory, ControllerMetrics, Cubic, CubicConfig};
use peat_node_core::link::Link;
use std::any::Any;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::Notify;

/// More loss than this is congestion in any case.
const MAX_NOISE: f64 = 0.2;

/// The estimate of one connection. QUIC updates it, and the tasks of the connection read it.
#[derive(Debug, Default)]
pub(super) struct Meter {
    estimate: Mutex<Estimate>,
    window: AtomicU64,
    acknowledged: Notify,
    /// What the engine was told last.
    reported: Mutex<Option<Link>>,
}

impl Meter {
    pub(super) fn estimate(&self) -> MutexGuard<'_, Estimate> {
        self.estimate.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The link as the handshake has measured it.
    pub(super) fn first_report(&self, is_metered: bool) -> Link {
        let link = self.estimate().link(is_metered);
        *self.reported.lock().unwrap_or_else(PoisonError::into_inner).insert(link)
    }

    /// The link, if it differs from the last report.
    pub(super) fn take_change(&self, is_metered: bool) -> Option<Link> {
        let link = self.estimate().link(is_metered);
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        reported.is_none_or(|reported| reported.differs_from(&link)).then(|| *reported.insert(link))
    }

    /// Waits until QUIC will soon run out of data, or until it has delivered `bytes` more.
    pub(super) async fn wait_for_capacity(&self, bytes: u64) {
        self.wait(bytes, |estimate| estimate.has_capacity(self.window.load(Ordering::Relaxed))).await;
    }

    /// Waits until the link has capacity that documents do not use, or until it has delivered `bytes` more.
    pub(super) async fn wait_for_spare_capacity(&self, bytes: u64) {
        self.wait(bytes, |estimate| estimate.has_spare_capacity(self.window.load(Ordering::Relaxed))).await;
    }

    async fn wait(&self, bytes: u64, has_capacity: impl Fn(&Estimate) -> bool) {
        let enough = self.estimate().delivered().saturating_add(bytes);
        loop {
            let acknowledged = self.acknowledged.notified();
            if is_wait_over(&self.estimate(), &has_capacity, enough) {
                return;
            }
            acknowledged.await;
        }
    }
}

/// Whether a sender may stop waiting: the link has capacity, or has delivered `enough` bytes in total. The second
/// condition ends the wait even if other senders keep the link full.
fn is_wait_over(estimate: &Estimate, has_capacity: impl Fn(&Estimate) -> bool, enough: u64) -> bool {
    has_capacity(estimate) || estimate.delivered() >= enough
}

impl ControllerFactory for Meter {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(Fitted { cubic: new_cubic(now, mtu), mtu, max_window: u64::MAX, pacing_rate: None, meter: self })
    }
}

fn new_cubic(now: Instant, mtu: u16) -> Cubic {
    Cubic::new(Arc::new(CubicConfig::default()), now, mtu)
}

/// The controller of one path.
#[derive(Debug, Clone)]
struct Fitted {
    cubic: Cubic,
    mtu: u16,
    max_window: u64,
    pacing_rate: Option<u64>,
    meter: Arc<Meter>,
}

impl Controller for Fitted {
    fn on_packet_sent(&mut self, now: Instant, bytes: u16, _number: u64) {
        self.meter.estimate().on_sent(now, bytes.into());
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, number: u64, app_limited: bool, rtt: &RttEstimator) {
        self.meter.estimate().on_ack(now, sent, bytes, rtt.min(), rtt.get());
        // A window that is not used must not grow.
        let is_unused = app_limited || self.cubic.window() > self.max_window;
        self.cubic.on_ack(now, sent, bytes, number, is_unused, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, _largest: Option<u64>) {
        let mut estimate = self.meter.estimate();
        estimate.on_end_of_acks(now, in_flight, app_limited);
        self.max_window = estimate.max_window();
        self.pacing_rate = estimate.pacing_rate(self.window());
        drop(estimate);
        self.meter.window.store(self.window(), Ordering::Relaxed);
        self.meter.acknowledged.notify_waiters();
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        is_ecn: bool,
        bytes: u64,
        number: u64,
    ) {
        let estimate = self.meter.estimate();
        let is_thin = estimate.link(false).is_thin();
        if is_thin && is_persistent {
            self.cubic = new_cubic(now, self.mtu);
        } else if !is_thin || is_ecn || estimate.loss() > MAX_NOISE || !estimate.fits(self.window()) {
            self.cubic.on_congestion_event(now, sent, is_persistent, is_ecn, bytes, number);
        }
    }

    fn on_packet_lost(&mut self, bytes: u16, _number: u64, now: Instant) {
        self.meter.estimate().on_lost(now, bytes.into());
    }

    fn on_spurious_congestion_event(&mut self) {
        self.cubic.on_spurious_congestion_event();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().min(self.max_window)
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.cubic.metrics();
        metrics.congestion_window = self.window();
        metrics.pacing_rate = self.pacing_rate;
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
