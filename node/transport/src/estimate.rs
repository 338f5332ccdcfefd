//! Estimates round trip, rate and loss of a link from the packets of its connection.

use super::split::PART_BYTES;
use peat_node_core::link::{Link, PACKET_BYTES};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How long data may wait in the queues of the network, beyond the round trip.
const QUEUE_TIME: Duration = Duration::from_secs(1);

/// At least the bytes of a packet that are no stream data. Counting too many only makes the writer wait a moment longer.
const PACKET_OVERHEAD: u64 = 48;

/// A peer may delay the acknowledgement of a single packet this long.
const ACK_DELAY: Duration = Duration::from_millis(30);

/// Round trips of an empty link that are remembered. When all of them are longer than before, the link has changed.
const EMPTY_ROUND_TRIPS: usize = 4;

/// Shortest time over which the rate is measured.
const MIN_SAMPLE: Duration = Duration::from_millis(10);

/// A rate that was not reached for this long may be that of another link. The sender starts cautiously again.
const RATE_LIFETIME: Duration = Duration::from_secs(30);

/// Bytes of a ping and its acknowledgement. A link has sent that much within its shortest round trip.
const PING_BYTES: u64 = 100;

/// The loss is that of about this many recent packets.
const LOSS_PACKETS: f64 = 200.0;

/// This many large packets in a row are a burst.
pub(super) const BURST_PACKETS: usize = 4;

/// A measurement of the rate that is under way.
#[derive(Debug, Clone, Copy)]
struct Sample {
    start: Instant,
    bytes: u64,
    /// Whether the sender had nothing to send at some time. The link may then be faster.
    is_app_limited: bool,
}

/// Large packets that were lost while none of their size arrived.
#[derive(Debug, Clone, Copy)]
struct LostInARow {
    packets: u32,
    smallest: u64,
    /// The acknowledgements that reported them, and the time of the last. After an outage, one reports all.
    reports: u32,
    last_report: Instant,
}

/// What is known of a link.
#[derive(Debug, Default)]
pub(super) struct Estimate {
    /// See [`Link::outages`].
    pub(super) outages: u8,
    /// The time between [small packets](super::ack_pacing) that the echoes ask for. Zero on most links.
    pub(super) longest_ack_interval: Duration,
    shortest_round_trip: Option<Duration>,
    empty_round_trips: VecDeque<Duration>,
    smoothed_round_trip: Duration,
    /// Whether QUIC's smoothed round trip is still that of a queue that is gone.
    is_smoothed_outdated: bool,
    /// When a packet was sent while none was in flight.
    lone_packet: Option<Instant>,
    has_in_flight: bool,
    /// Bytes per second to plan with; a lower bound unless `is_rate_measured`.
    rate: Option<u64>,
    is_rate_measured: bool,
    /// When a sample was last near that rate, and the round trip then.
    rate_reached: Option<(Instant, Duration)>,
    /// The last measured rate, with the round trip of that time.
    measured: Option<(u64, Duration)>,
    large_lost: Option<LostInARow>,
    has_lost_burst: bool,
    /// Packets that needed an acknowledgement, and their bytes.
    sent: (u64, u64),
    /// Bytes of all acknowledged packets.
    delivered: u64,
    sample: Option<Sample>,
    last_ack: Option<Instant>,
    last_app_limited: Option<Instant>,
    /// Recent packets, and the lost ones among them.
    packets: f64,
    lost: f64,
    /// Stream data that QUIC has, and the peer has not acknowledged.
    unacknowledged: u64,
    /// Since when an acknowledgement is expected.
    unanswered_since: Option<Instant>,
}

impl Estimate {
    /// Stream data was handed to QUIC.
    pub(super) const fn on_written(&mut self, bytes: u64) {
        self.unacknowledged += bytes;
    }

    /// A packet was sent that needs an acknowledgement.
    pub(super) fn on_sent(&mut self, now: Instant, bytes: u64) {
        self.sent = (self.sent.0 + 1, self.sent.1 + bytes);
        if !std::mem::replace(&mut self.has_in_flight, true) {
            self.lone_packet = Some(now);
        }
        self.unanswered_since.get_or_insert(now);
    }

    /// A packet was acknowledged. `shortest` and `smoothed`: QUIC's round trips before it.
    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, shortest: Duration, smoothed: Duration) {
        let round_trip = now.saturating_duration_since(sent);
        let is_first = self.last_ack.is_none();
        let shortest = if is_first { round_trip } else { shortest.min(round_trip) };
        self.shortest_round_trip = Some(self.shortest_round_trip.map_or(shortest, |before| before.min(shortest)));
        self.smoothed_round_trip = if is_first { round_trip } else { smoothed.min(round_trip * 2) };
        self.is_smoothed_outdated = smoothed > round_trip * 2 + QUEUE_TIME;
        // The first packets of a handshake are full in both directions.
        self.rate.get_or_insert_with(|| per_second(2 * PACKET_BYTES, round_trip));
        if self.lone_packet.take_if(|lone| *lone == sent).is_some() {
            self.empty_round_trips.truncate(EMPTY_ROUND_TRIPS - 1);
            self.empty_round_trips.push_front(round_trip.saturating_sub(ACK_DELAY));
        }
        // An outage or a pause says nothing about the rate.
        self.sample.take_if(|_| self.last_ack.is_some_and(|last| now > last + 2 * smoothed + ACK_DELAY));
        if let Some(sample) = &mut self.sample {
            sample.bytes += bytes;
            sample.is_app_limited |= self.last_app_limited.is_some_and(|last| sent <= last);
        }
        self.unacknowledged = self.unacknowledged.saturating_sub(bytes.saturating_sub(PACKET_OVERHEAD));
        self.delivered += bytes;
        self.large_lost.take_if(|lost| bytes >= lost.smallest);
        self.count_packet(false);
    }

    /// All packets of one acknowledgement were handled. `is_app_limited`: QUIC has nothing more to send.
    pub(super) fn on_end_of_acks(&mut self, now: Instant, in_flight: u64, is_app_limited: bool) {
        self.last_ack = Some(now);
        self.has_in_flight = in_flight > 0;
        if is_app_limited {
            self.last_app_limited = Some(now);
            self.unacknowledged = self.unacknowledged.min(in_flight);
        }
        self.unanswered_since = (in_flight > 0 && self.unacknowledged > 0).then_some(now);
        let length = self.smoothed_round_trip.max(MIN_SAMPLE);
        if let Some(sample) =
            self.sample.take_if(|sample| now >= sample.start + length && has_enough(sample, is_app_limited))
        {
            self.add_rate(now, per_second(sample.bytes, now - sample.start), sample.is_app_limited || is_app_limited);
        }
        if is_app_limited {
            self.age_rate(now);
        }
        self.sample.get_or_insert(Sample { start: now, bytes: 0, is_app_limited });
    }

    /// Time passes, perhaps without a packet.
    pub(super) fn on_tick(&mut self, now: Instant) {
        if self.unacknowledged == 0 {
            self.age_rate(now);
        }
    }

    /// Falls back to two packets in each round trip if the rate is old, or was reached at a much shorter round trip.
    fn age_rate(&mut self, now: Instant) {
        let round_trip = self.round_trip();
        self.is_rate_measured &= self.rate_reached.take_if(|reached| is_outdated(*reached, now, round_trip)).is_none();
        if self.rate_reached.is_none() && self.empty_round_trips.len() == EMPTY_ROUND_TRIPS {
            self.rate = Some(self.rate().min(per_second(2 * PACKET_BYTES, round_trip)));
        }
    }

    pub(super) fn on_lost(&mut self, now: Instant, bytes: u64) {
        if bytes > PART_BYTES as u64 {
            let first = LostInARow { packets: 0, smallest: bytes, reports: 1, last_report: now };
            let lost = self.large_lost.get_or_insert(first);
            lost.reports += u32::from(std::mem::replace(&mut lost.last_report, now) != now);
            lost.packets += 1;
            lost.smallest = lost.smallest.min(bytes);
            self.has_lost_burst |= lost.packets as usize >= BURST_PACKETS;
        }
        self.count_packet(true);
    }

    fn add_rate(&mut self, now: Instant, sample: u64, is_app_limited: bool) {
        let rate = self.rate();
        self.rate = Some(match (is_app_limited, self.is_rate_measured) {
            (true, _) => rate.max(sample),
            (false, false) => sample,
            // The window is still growing.
            (false, true) if sample > rate + rate / 2 => sample,
            (false, true) if sample > rate => rate.midpoint(sample),
            // The link has changed.
            (false, true) if sample < rate / 4 => sample * 2,
            (false, true) => rate - (rate - sample) / 4,
        });
        if !is_app_limited || sample > rate / 2 {
            self.rate_reached = Some((now, self.round_trip()));
        }
        if !is_app_limited {
            self.is_rate_measured = true;
            self.measured = Some((self.rate(), self.round_trip()));
        }
    }

    fn count_packet(&mut self, is_lost: bool) {
        let kept = 1.0 - 1.0 / LOSS_PACKETS;
        self.packets = self.packets * kept + 1.0;
        self.lost = self.lost * kept + f64::from(u8::from(is_lost));
    }

    /// The time between small packets. A slow direction also shows in the round trip, and an echo that was late by chance
    /// does not.
    pub(super) fn ack_interval(&self) -> Duration {
        let interval = self.longest_ack_interval.min(self.shortest_round_trip.unwrap_or_default() / 2);
        if interval < ACK_DELAY { Duration::ZERO } else { interval }
    }

    /// The time that data stays in flight beyond the round trip, because the peer spaces its acknowledgements: one
    /// interval until the next is built, and one until that leaves.
    fn ack_wait(&self) -> Duration {
        let interval = self.ack_interval();
        if self.bytes_in(interval) > PACKET_BYTES { interval * 2 } else { Duration::ZERO }
    }

    fn rate(&self) -> u64 {
        // A busy machine makes the handshake slow, and not the link.
        let least = match self.measured {
            Some(_) => None,
            None => self.shortest_round_trip.map(|time| per_second(PING_BYTES, time)),
        };
        self.rate.unwrap_or(PACKET_BYTES).max(least.unwrap_or(0)).max(1)
    }

    /// The round trip while nothing is queued.
    fn round_trip(&self) -> Duration {
        let recent = if self.empty_round_trips.len() == EMPTY_ROUND_TRIPS {
            self.empty_round_trips.iter().min().copied()
        } else {
            None
        };
        self.shortest_round_trip.max(recent).unwrap_or_default()
    }

    pub(super) fn link(&self, is_metered: bool) -> Link {
        Link { round_trip: self.round_trip(), rate: self.rate(), is_metered, outages: self.outages }
    }

    /// Bytes per second. None until the link was the limit once, and if the round trip shows that it is another one now.
    pub(super) fn measured_rate(&self) -> Option<u64> {
        self.measured.filter(|(_, then)| !is_other_link(*then, self.round_trip())).map(|(rate, _)| rate)
    }

    /// Whether large packets are lost and small ones are not. Says so once for each run of losses.
    pub(super) fn take_black_hole(&mut self) -> bool {
        self.large_lost.take_if(|lost| lost.packets >= 16 && lost.reports >= 5).is_some()
    }

    /// Whether several large packets were lost in a row since the last call.
    pub(super) fn take_lost_burst(&mut self) -> bool {
        std::mem::take(&mut self.has_lost_burst)
    }

    pub(super) const fn sent(&self) -> (u64, u64) {
        self.sent
    }

    pub(super) const fn delivered(&self) -> u64 {
        self.delivered
    }

    pub(super) const fn unacknowledged(&self) -> u64 {
        self.unacknowledged
    }

    /// The share of recent packets that were lost.
    pub(super) fn loss(&self) -> f64 {
        self.lost / self.packets.max(1.0)
    }

    /// How long a packet has waited for any acknowledgement.
    pub(super) fn unanswered_for(&self, now: Instant) -> Duration {
        self.unanswered_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Whether stream data has waited for an acknowledgement longer than the link explains.
    pub(super) fn is_data_overdue(&self, now: Instant) -> bool {
        let usual = self.smoothed_round_trip.max(self.link(false).delay());
        self.unacknowledged > 0 && self.unanswered_for(now) > usual * 5 / 4 + ACK_DELAY + self.ack_wait()
    }

    /// The bytes in flight that keep the link busy for `time`.
    pub(super) fn bytes_in(&self, time: Duration) -> u64 {
        u64::try_from(u128::from(self.rate()) * time.as_micros() / 1_000_000).unwrap_or(u64::MAX)
    }

    /// The most bytes in flight: more would only wait in the network, where nothing can pass them.
    pub(super) fn max_window(&self) -> u64 {
        self.bytes_in(self.round_trip() + self.ack_wait() + QUEUE_TIME).saturating_add(2 * PACKET_BYTES)
    }

    /// The rate at which to send `window`, if QUIC would spread it over an outdated round trip. With the few packets
    /// that it would then send, it would take minutes to learn better.
    pub(super) fn pacing_rate(&self, window: u64) -> Option<u64> {
        self.is_smoothed_outdated.then(|| per_second(window.saturating_mul(2), self.smoothed_round_trip))
    }

    /// Whether a window of this size builds no queue worth the name. A loss is then noise on the link, not congestion.
    pub(super) fn fits(&self, window: u64) -> bool {
        window <= self.bytes_in(self.round_trip() * 7 / 5 + self.ack_wait()).saturating_add(2 * PACKET_BYTES)
    }

    /// Whether QUIC will soon run out of data, with this congestion window.
    pub(super) fn has_capacity(&self, window: u64) -> bool {
        self.unacknowledged < window.saturating_add(self.bytes_in(QUEUE_TIME / 2).max(PACKET_BYTES))
    }

    /// Whether more data in flight would still build no queue that a command has to wait in.
    pub(super) fn has_spare_capacity(&self, window: u64) -> bool {
        let round_trip = self.round_trip() + self.ack_wait();
        // While nothing is queued, the link may be much faster than it was seen to be.
        let time = if self.smoothed_round_trip < round_trip * 9 / 8 { round_trip * 5 / 2 } else { round_trip * 3 / 2 };
        self.has_capacity(window)
            && self.unacknowledged < self.bytes_in(time + ACK_DELAY).saturating_add(PACKET_BYTES / 2)
    }
}

/// Whether a rate that was reached `at` a time, with the round trip of `then`, says nothing about the link any more.
fn is_outdated((at, then): (Instant, Duration), now: Instant, round_trip: Duration) -> bool {
    now > at + RATE_LIFETIME || is_other_link(then, round_trip)
}

/// Whether `sample` has enough bytes for a rate, or no more are coming. Small packets, as in a handshake, do not fill a
/// link.
fn has_enough(sample: &Sample, is_app_limited: bool) -> bool {
    sample.bytes >= 2 * PACKET_BYTES || sample.is_app_limited || is_app_limited
}

fn is_other_link(round_trip_then: Duration, round_trip_now: Duration) -> bool {
    round_trip_now > round_trip_then * 3 + ACK_DELAY
}

fn per_second(bytes: u64, time: Duration) -> u64 {
    u64::try_from(u128::from(bytes) * 1_000_000 / time.as_micros().max(1)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRIP: Duration = Duration::from_secs(2);

    /// Acknowledges `count` full packets, one after each `spacing`. Returns the time of the last.
    fn deliver(estimate: &mut Estimate, mut now: Instant, count: u32, spacing: Duration, is_idle: bool) -> Instant {
        for _ in 0..count {
            now += spacing;
            estimate.on_sent(now - TRIP, PACKET_BYTES);
            estimate.on_ack(now, now - TRIP, PACKET_BYTES, TRIP, TRIP);
            estimate.on_end_of_acks(now, if is_idle { 0 } else { PACKET_BYTES }, is_idle);
        }
        now
    }

    #[test]
    fn rate_follows_a_busy_link_but_no_outage() {
        let (mut estimate, start) = (Estimate::default(), Instant::now() + TRIP);
        let now = deliver(&mut estimate, start, 5, Duration::from_secs(3), true);
        assert_eq!(estimate.measured_rate(), None);
        let now = deliver(&mut estimate, now, 100, Duration::from_millis(100), false);
        let now = deliver(&mut estimate, now, 1, Duration::from_secs(40), false);
        let now = deliver(&mut estimate, now, 1, Duration::from_millis(100), false);
        assert_eq!(estimate.measured_rate(), Some(12_000));
        assert_eq!(estimate.max_window(), 3 * 12_000 + 2 * PACKET_BYTES);
        deliver(&mut estimate, now, 60, Duration::from_secs(1), false);
        assert!((1200..1300).contains(&estimate.rate()), "{estimate:?}");
    }

    #[test]
    fn round_trip_grows_when_the_empty_link_is_slower_than_before() {
        let (mut estimate, start) = (Estimate::default(), Instant::now() + TRIP);
        estimate.on_sent(start, PACKET_BYTES);
        estimate.on_ack(start + MIN_SAMPLE, start, PACKET_BYTES, TRIP, TRIP);
        estimate.on_end_of_acks(start + MIN_SAMPLE, 0, true);
        let now = deliver(&mut estimate, start + TRIP, 3, TRIP, true);
        assert_eq!(estimate.round_trip(), MIN_SAMPLE);
        deliver(&mut estimate, now, 1, TRIP, true);
        assert_eq!(estimate.round_trip(), TRIP - ACK_DELAY);
    }

    #[test]
    fn idle_sender_starts_cautiously_again_but_still_shows_the_measured_rate() {
        let (mut estimate, start) = (Estimate::default(), Instant::now() + TRIP);
        let now = deliver(&mut estimate, start, 100, Duration::from_millis(100), false);
        let now = deliver(&mut estimate, now, 8, Duration::from_secs(3), true);
        assert_eq!(estimate.rate(), 12_000);
        estimate.on_tick(now + RATE_LIFETIME);
        assert_eq!((estimate.rate(), estimate.measured_rate()), (1200, Some(12_000)));
    }

    #[test]
    fn repeated_loss_of_large_packets_is_a_black_hole_but_an_outage_is_not() {
        let (mut estimate, start) = (Estimate::default(), Instant::now());
        (0..100).for_each(|_| estimate.on_lost(start, PACKET_BYTES));
        assert!(!estimate.take_black_hole());
        (1..5).for_each(|round| estimate.on_lost(start + TRIP * round, PACKET_BYTES));
        assert!(estimate.take_black_hole() && !estimate.take_black_hole());
    }

    #[test]
    fn scattered_losses_of_middling_packets_are_no_black_hole() {
        let (mut estimate, start) = (Estimate::default(), Instant::now());
        for now in (1..100).map(|round| start + TRIP * round) {
            estimate.on_lost(now, 700);
            estimate.on_ack(now, now - TRIP, 700, TRIP, TRIP);
            assert!(!estimate.take_black_hole());
        }
    }

    #[test]
    fn slow_handshake_of_a_busy_machine_makes_no_thin_link() {
        let (mut estimate, start, fast) = (Estimate::default(), Instant::now(), Duration::from_millis(1));
        for (sent, trip) in [(start, TRIP), (start + TRIP, fast)] {
            estimate.on_sent(sent, 60);
            estimate.on_ack(sent + trip, sent, 60, trip, trip);
            estimate.on_end_of_acks(sent + trip, 60, true);
        }
        assert!(!estimate.link(false).is_thin(), "{estimate:?}");
    }
}
