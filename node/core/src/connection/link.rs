//! What is measured of the link to a neighbour, and the times and sizes that follow from it.
//!
//! Nothing here is configured. A link of a data centre gets short timers and large frames; the further a link is from
//! that, the longer the timers and the smaller the frames.

use std::time::Duration;

/// Bytes of a full packet.
pub const PACKET_BYTES: u64 = 1200;

/// A link is slow if a full packet and its acknowledgement take this long.
const SLOW: Duration = Duration::from_millis(80);

/// The interval of receipts on a link without delay.
const RECEIPTS: Duration = Duration::from_millis(100);

/// No connection outlasts a longer silence.
const MAX_SILENCE: Duration = Duration::from_secs(150);

/// Stored documents shrink at least this much in a stream of their like.
const USUAL_COMPRESSION: u64 = 2;

/// Fewest bytes of a frame: less would mostly carry headers.
const MIN_FRAME_BYTES: usize = 512;

/// The link to one neighbour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    /// Round trip while nothing is queued.
    pub round_trip: Duration,
    /// Bytes per second towards the neighbour.
    pub rate: u64,
    /// Whether one of the two nodes pays by the byte (`--metered`).
    pub is_metered: bool,
    /// How many connections before this one fell silent, each soon after the other.
    pub outages: u8,
}

impl Link {
    /// A link in a data centre.
    pub const FAST: Self =
        Self { round_trip: Duration::from_micros(200), rate: 1 << 27, is_metered: false, outages: 0 };

    /// The time from sending a full packet to its acknowledgement.
    pub fn delay(&self) -> Duration {
        self.round_trip + Duration::from_micros(PACKET_BYTES * 1_000_000 / self.rate.max(1))
    }

    /// Whether bytes or round trips are worth saving at the price of later repairs.
    pub fn is_thin(&self) -> bool {
        self.is_metered || self.delay() >= SLOW
    }

    /// Whether [packing](crate::sync::frame::packing) is worth its time. It costs more work than storing a document,
    /// which pays where the link is the limit, and on satellites, whose bytes are expensive.
    pub fn is_worth_packing(&self) -> bool {
        let is_slow = self.round_trip >= Duration::from_millis(5) && self.rate < 500_000;
        is_slow || self.is_metered || self.round_trip >= Duration::from_millis(250)
    }

    /// Whether bytes are worth saving when nodes meet again.
    pub(crate) fn is_costly(&self) -> bool {
        self.is_thin() || self.is_worth_packing()
    }

    /// Silence after which the side that dialled sends a ping. Address translation forgets a flow after 30 s at the
    /// earliest.
    pub fn keep_alive(&self) -> Duration {
        if self.is_metered { Duration::from_secs(27) } else { self.scaled(100, 2, 20) }
    }

    /// Silence after which the connection is lost. Slow links have outages, and waiting costs less than a handshake.
    /// So do some fast ones: from the second outage on, each doubles the time.
    pub fn silence_limit(&self) -> Duration {
        let factor = 2_u32.saturating_pow(self.outages.saturating_sub(1).into());
        if self.is_metered { MAX_SILENCE } else { MAX_SILENCE.min(self.scaled(350, 7, 150) * factor) }
    }

    /// Interval at which a node checks whether to compare its documents with the neighbour.
    pub(crate) fn comparison_interval(&self) -> Duration {
        if self.is_metered { Duration::from_secs(300) } else { self.scaled(200, 5, 60) }
    }

    /// Shortest time between two requests for a receipt. Outside a data centre, each one costs packets that count.
    pub(crate) fn receipt_interval(&self) -> Duration {
        if self.is_costly() { self.comparison_interval() } else { self.delay() * 20 + RECEIPTS }
    }

    /// How much longer an answer may take than on a fast link: it waits behind other frames in both directions.
    pub fn answer_delay(&self) -> Duration {
        if self.delay() < SLOW { Duration::ZERO } else { self.delay() * 2 + Duration::from_secs(4) }
    }

    /// Bytes that take about a second.
    pub(crate) fn bytes_per_second(&self) -> usize {
        usize::try_from(self.rate).unwrap_or(usize::MAX).max(MIN_FRAME_BYTES)
    }

    /// Bytes of documents that take at most about a second, once they are compressed.
    pub(crate) fn documents_per_second(&self) -> usize {
        usize::try_from(self.rate.saturating_mul(USUAL_COMPRESSION)).unwrap_or(usize::MAX).max(MIN_FRAME_BYTES)
    }

    /// Whether `other` differs enough to act on it. Measurements always differ a little.
    pub fn differs_from(&self, other: &Self) -> bool {
        is_far(self.rate.into(), other.rate.into()) || is_far(self.delay().as_micros(), other.delay().as_micros())
    }

    /// A multiple of the delay, between two numbers of seconds.
    fn scaled(&self, factor: u32, least: u64, most: u64) -> Duration {
        self.delay().saturating_mul(factor).clamp(Duration::from_secs(least), Duration::from_secs(most))
    }
}

/// Whether the larger of two measurements exceeds the smaller by more than a quarter.
fn is_far(a: u128, b: u128) -> bool {
    a.abs_diff(b) > a.min(b) / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(millis: u64, bits_per_second: u64) -> Link {
        Link { round_trip: Duration::from_millis(millis), rate: bits_per_second / 8, ..Link::FAST }
    }

    #[test]
    fn fast_links_notice_a_failure_within_seconds() {
        for link in [Link::FAST, link(15, 100_000_000)] {
            assert_eq!((link.keep_alive().as_secs(), link.silence_limit().as_secs()), (2, 7));
            assert!(!link.is_thin() && link.answer_delay().is_zero() && !link.is_worth_packing());
        }
    }

    #[test]
    fn long_round_trip_or_low_rate_makes_a_link_thin() {
        for link in [link(600, 50_000_000), link(5, 9_600), Link { is_metered: true, ..Link::FAST }] {
            assert!(link.is_worth_packing());
            assert!(link.is_thin() && link.keep_alive().as_secs() >= 20 && link.silence_limit().as_secs() >= 150);
        }
    }

    #[test]
    fn repeated_outages_lengthen_the_wait() {
        let limit = |outages| Link { outages, ..Link::FAST }.silence_limit().as_secs();
        assert_eq!([0, 1, 2, 3, 6, u8::MAX].map(limit), [7, 7, 14, 28, 150, 150]);
    }

    #[test]
    fn several_pings_may_be_lost_before_the_connection_is() {
        for millis in (0..5000).step_by(7) {
            let link = link(millis, 1_000_000);
            assert!(link.silence_limit() >= link.keep_alive() * 3 && link.keep_alive().as_secs() < 30, "{link:?}");
        }
    }
}
