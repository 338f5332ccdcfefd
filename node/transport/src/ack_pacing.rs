//! Spaces the small packets of a connection whose slower direction could not carry all acknowledgements.
//!
//! QUIC acknowledges every other packet, so 2.4 kbit/s back would allow only 100 kbit/s forth. While a small packet waits
//! here, QUIC builds no other, and its next acknowledgement covers all that has arrived meanwhile. Nothing is dropped. On
//! a symmetric link, small packets do not come fast enough to wait.
//!
//! The ACK frequency extension cannot do this: noq 1.4 loses the timer of an acknowledgement that is due during the
//! handshake, and then waits for the whole number of packets.

use super::congestion::Meter;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// An acknowledgement is no longer, even with many gaps.
const SMALL_BYTES: usize = 128;

/// So many small packets may leave at once after a pause.
const BURST: u32 = 4;

/// The first answer takes as long as 40 acknowledgements in the slower direction. These then fill under two thirds of it.
const INTERVALS_PER_FIRST_ANSWER: u32 = 24;

/// A link that allows a shorter interval carries the acknowledgements of several Mbit/s.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

/// More than the handshakes that may run at once.
const MAX_STARTING: usize = 256;

/// The connections on slow links that have not sent a packet yet. QUIC does not say which connection a sender is for.
#[derive(Debug, Default)]
pub(super) struct Starting(Mutex<VecDeque<(SocketAddr, Weak<Meter>)>>);

impl Starting {
    pub(super) fn add(&self, address: SocketAddr, meter: &Arc<Meter>, first_answer: Duration) {
        let interval = first_answer / INTERVALS_PER_FIRST_ANSWER;
        if interval >= MIN_INTERVAL {
            meter.estimate().longest_ack_interval = interval;
            let mut starting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            starting.retain(|(_, meter)| meter.strong_count() > 0);
            starting.truncate(MAX_STARTING - 1);
            starting.push_front((address, Arc::downgrade(meter)));
        }
    }

    /// For the connection that sends its first packet to `address`.
    pub(super) fn take(&self, address: SocketAddr) -> Option<Pacer> {
        let mut starting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let index = starting.iter().position(|(to, _)| *to == address)?;
        let meter = starting.remove(index)?.1.upgrade()?;
        let now = Instant::now();
        Some(Pacer { meter, paid_until: now, wait: Box::pin(sleep_until(now)) })
    }
}

/// A token bucket.
#[derive(Debug)]
pub(super) struct Pacer {
    meter: Arc<Meter>,
    /// When the bucket is full again.
    paid_until: Instant,
    wait: Pin<Box<Sleep>>,
}

impl Pacer {
    /// Ready when the datagram may leave.
    pub(super) fn poll(&mut self, datagram: &[u8], cx: &mut Context<'_>) -> Poll<()> {
        let is_of_handshake = datagram.first().is_some_and(|first| first & 0x80 != 0);
        if datagram.len() > SMALL_BYTES || is_of_handshake {
            return Poll::Ready(());
        }
        let interval = self.meter.estimate().ack_interval();
        let now = Instant::now();
        let wait = self.paid_until.saturating_duration_since(now).saturating_sub(interval * (BURST - 1));
        if !wait.is_zero() {
            self.wait.as_mut().reset(now + wait);
            ready!(self.wait.as_mut().poll(cx));
        }
        self.paid_until = self.paid_until.max(now) + interval;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    /// The milliseconds that 14 datagrams take on a link with that first answer and round trip.
    async fn time_of(datagram: &[u8], first_answer: u64, round_trip: u64) -> u128 {
        let (starting, meter, address) = (Starting::default(), Arc::default(), ([192, 0, 2, 1], 1).into());
        starting.add(address, &meter, Duration::from_millis(first_answer));
        let (start, round_trip) = (Instant::now(), Duration::from_millis(round_trip));
        meter.estimate().on_ack((start + round_trip).into(), start.into(), 50, round_trip, round_trip);
        let Some(mut pacer) = starting.take(address) else { return 0 };
        for _ in 0..14 {
            poll_fn(|cx| pacer.poll(datagram, cx)).await;
        }
        start.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_small_packets_on_a_slow_link_wait() {
        assert_eq!(time_of(&[0x40; 35], 9600, 800).await, 10 * 400);
        assert_eq!(time_of(&[0x40; 1200], 9600, 800).await, 0);
        assert_eq!(time_of(&[0xc0; 35], 9600, 800).await, 0);
        assert_eq!(time_of(&[0x40; 35], 700, 600).await, 0);
        assert_eq!(time_of(&[0x40; 35], 9600, 2).await, 0, "a busy machine has delayed an echo");
    }
}
