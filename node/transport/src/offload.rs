//! Decides where the kernel may cut one send into several datagrams (UDP segmentation offload).
//!
//! That halves the processor time of a fast transfer. But some drivers and virtual links accept such sends and lose them.
//! So only fast connections use it, short batches never do, and a lost burst suspends it.

use super::connection::Connection;
use super::estimate::BURST_PACKETS;
use peat_backoff::Backoff;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Shorter batches are sent one datagram at a time. So a connection whose window has shrunk by losses goes on.
pub(super) const MIN_SEGMENTS: usize = BURST_PACKETS;

/// On longer paths, the processor is rarely the limit.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(20);

/// The first suspension on a connection. Each further one is twice as long.
const SUSPENSION: Duration = Duration::from_secs(10);

/// The addresses that get batches. Each belongs to a connection.
#[derive(Debug, Default)]
pub(super) struct Offload(Mutex<HashSet<SocketAddr>>);

impl Offload {
    pub(super) fn is_on(&self, address: SocketAddr) -> bool {
        self.addresses().contains(&address)
    }

    /// Switches it on and off for `connection`, each second. Never resolves, and switches it off when it is dropped.
    pub(super) async fn follow(&self, connection: &Connection) {
        let _guard = Off(self, connection.address);
        let mut suspended_until = Instant::now();
        let mut suspensions = Backoff::new(SUSPENSION, Duration::MAX);
        loop {
            let (has_lost_burst, link) = {
                let mut estimate = connection.meter.estimate();
                (estimate.take_lost_burst(), estimate.link(false))
            };
            if self.addresses().remove(&connection.address) && has_lost_burst {
                suspended_until = Instant::now() + suspensions.next_delay();
            }
            if !connection.is_relayed() && link.round_trip < MAX_ROUND_TRIP && Instant::now() >= suspended_until {
                self.addresses().insert(connection.address);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    fn addresses(&self) -> MutexGuard<'_, HashSet<SocketAddr>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Off<'a>(&'a Offload, SocketAddr);

impl Drop for Off<'_> {
    fn drop(&mut self) {
        self.0.addresses().remove(&self.1);
    }
}
