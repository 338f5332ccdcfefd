//! Watches the network path of a connection: keeps it open, and notices when it is lost.
//!
//! The [`Link`](peat_node_core::link::Link) sets the times. An idle connection carries only the pings of the side that
//! dialled, which keep its address translation alive. See `docs/adr/0017-changes-of-network.md`. The relay reports
//! when a peer has left, so its connections need few pings.

use super::connection::Connection;
use peat_node_core::event::Direction;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Packets stay unanswered for this long, and for the delay of the link, before the path is in doubt.
const DOUBT_AFTER: Duration = Duration::from_secs(2);

/// Pings that must stay unanswered although an echo was answered.
const PINGS_AFTER_ECHO: u32 = 4;

/// Interval of pings through the relay, on any link, and the silence that ends such a connection in any case.
const RELAYED_KEEP_ALIVE: Duration = Duration::from_secs(120);
pub(super) const RELAYED_IDLE_TIMEOUT: Duration = Duration::from_secs(360);

/// Resolves when `connection` has no path, or when nothing has arrived on it for too long. Calls `each_second` meanwhile.
pub(super) async fn lost(connection: &Connection, direction: Direction, is_metered: bool, each_second: impl Fn()) {
    let mut received = 0;
    let mut silence = Duration::ZERO;
    let mut since_ping = Duration::ZERO;
    let mut translation = Translation::default();
    let interruptions = || connection.relay.as_ref().map(|relay| relay.interruptions(connection.address));
    let mut known_interruptions = interruptions();
    loop {
        // Intervals are counted, so that a process that was suspended reads what has arrived before it decides.
        sleep(CHECK_INTERVAL).await;
        silence += CHECK_INTERVAL;
        since_ping += CHECK_INTERVAL;
        connection.meter.estimate().on_tick(Instant::now());
        each_second();
        let Some(path) = connection.path() else { return };
        if std::mem::replace(&mut received, path.datagrams_received) < path.datagrams_received {
            silence = Duration::ZERO;
        }
        let link = connection.meter.estimate().link(is_metered);
        let (usual, suspicious_silence) = if connection.is_relayed() {
            (RELAYED_KEEP_ALIVE, silence.min(connection.meter.estimate().unanswered_for(Instant::now())))
        } else {
            (link.keep_alive(), silence)
        };
        if suspicious_silence >= link.silence_limit() || silence >= RELAYED_IDLE_TIMEOUT {
            return;
        }
        // The other side pings only if it must find out whether the dialer is still there.
        let keep_alive = match direction {
            Direction::Out => translation.keep_alive(usual, path.challenges, Instant::now()),
            Direction::In => usual * 3 / 2 + CHECK_INTERVAL,
        };
        let is_idle = silence + CHECK_INTERVAL >= keep_alive && since_ping >= keep_alive;
        // QUIC repeats lost data ever more rarely, and would miss much of a short time between two outages.
        let is_overdue = connection.meter.estimate().is_data_overdue(Instant::now()) && since_ping >= link.round_trip;
        let is_interrupted = std::mem::replace(&mut known_interruptions, interruptions()) != known_interruptions;
        if is_idle || is_overdue || is_interrupted {
            connection.ping();
            since_ping = Duration::ZERO;
        }
    }
}

/// Finds address translation that forgets the connection between two pings. Each ping then comes from a new address,
/// and the peer checks that with full packets, which costs twenty times as much.
#[derive(Debug, Default)]
struct Translation {
    challenges: u64,
    last_challenge: Option<Instant>,
    /// The longest interval of pings that may still work.
    limit: Option<Duration>,
}

impl Translation {
    const MIN_INTERVAL: Duration = Duration::from_secs(4);

    /// The interval of pings: `usual`, or a shorter one if the path was checked after two pings in a row.
    fn keep_alive(&mut self, usual: Duration, challenges: u64, now: Instant) -> Duration {
        let interval = self.limit.map_or(usual, |limit| limit.min(usual));
        if std::mem::replace(&mut self.challenges, challenges) != challenges
            && let Some(last) = self.last_challenge.replace(now)
            && (interval * 3 / 4..interval * 2).contains(&(now - last))
        {
            return *self.limit.insert(usual.min(Self::MIN_INTERVAL.max(interval * 2 / 3)));
        }
        interval
    }
}

/// Resolves when the peer answers an `echo` although `connection` stays silent. A new connection would then work, and
/// waiting for the end of an outage is pointless.
pub(super) async fn bypassed<F: Future>(connection: &Connection, echo: impl Fn() -> F) {
    let delay = || DOUBT_AFTER + connection.meter.estimate().link(false).answer_delay();
    let unanswered_for = || connection.meter.estimate().unanswered_for(Instant::now());
    let is_in_doubt = || unanswered_for() >= delay();
    loop {
        until(is_in_doubt).await;
        tokio::select! {
            () = until(|| !is_in_doubt()) => continue,
            _ = echo() => {}
        }
        // The outage may have ended just now.
        let silent_since = Instant::now() - unanswered_for();
        for _ in 0..PINGS_AFTER_ECHO {
            connection.ping();
            sleep(delay() / (PINGS_AFTER_ECHO - 1)).await;
        }
        if unanswered_for() + CHECK_INTERVAL >= silent_since.elapsed() {
            return;
        }
    }
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pings_get_closer_until_the_address_stays() {
        let (usual, mut now) = (Duration::from_secs(27), Instant::now());
        let (mut translation, mut challenges) = (Translation::default(), 0);
        for _ in 0..20 {
            let interval = translation.keep_alive(usual, challenges, now);
            (now, challenges) = (now + interval, challenges + u64::from(interval.as_secs() >= 10));
        }
        assert_eq!(translation.keep_alive(usual, challenges, now).as_secs(), 8);
        let mut moved_once = Translation::default();
        assert_eq!([1, 1].map(|challenges| moved_once.keep_alive(usual, challenges, now)), [usual; 2]);
    }
}
