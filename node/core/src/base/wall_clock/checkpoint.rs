//! What a node knows about the time, and leaves for its next process.

use super::gaps::{Gap, Gaps, MAX_JUMPS};
use std::fmt;
use std::time::Duration;

/// The time of a node, and how far it can be trusted. The default stands for a checkpoint that cannot be read.
///
/// As text, the fields stand in this order, with spaces between them. Times are milliseconds, flags are `true` or
/// `false`, and `-` is none. A gap is `UNTIL+LENGTH`. The dispute comes first, with `~SPREAD` if it has one. The text
/// lacks the [lead](Self::lead), because earlier releases could not read it then.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClockCheckpoint {
    pub(super) time: Duration,
    /// The writes since then are dated with the same error as `time`. None: those from the next reading on.
    pub(super) run_since: Option<Duration>,
    /// The last time that was confirmed.
    pub(super) confirmed_until: Option<Duration>,
    /// Whether that is `time`. There are no gaps then.
    pub(super) is_confirmed: bool,
    pub(super) is_lower_bound: bool,
    /// Whether the node has met a peer since the machine booted.
    pub(super) has_met_peer: bool,
    /// A peer with another time may have the writes of this boot until then. [`OPEN`](super::gaps::OPEN) while it may
    /// be connected.
    pub(super) shared_until: Option<Duration>,
    pub(super) gaps: Gaps,
    /// How far the wall clock is ahead of the time server of a peer. A reboot does not change that.
    pub lead: Option<Duration>,
}

impl ClockCheckpoint {
    /// A time of which nothing else is known, as earlier releases left it.
    pub fn at(time: Duration) -> Self {
        Self { time, ..Self::default() }
    }

    /// The time of the node, since the Unix epoch.
    pub const fn time(&self) -> Duration {
        self.time
    }

    /// The latest that the time can be, if the clock of the machine shows `wall`. The uptime disproves a jump of that
    /// clock, but nothing disproves a long downtime.
    pub fn latest_time(&self, wall: Duration) -> Duration {
        if self.is_lower_bound { self.time.max(wall) } else { self.time }
    }

    /// The parts of that time which may not have passed.
    pub const fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    /// This much uptime has passed.
    pub fn advance(&mut self, passed: Duration) {
        self.time += passed;
        if self.is_confirmed {
            self.confirmed_until = Some(self.time);
        }
    }

    /// The machine was off for an unknown time.
    #[must_use]
    pub fn after_reboot(self) -> Self {
        Self {
            // The error of the next boot says nothing about earlier writes. The disk may even be an old copy, whose
            // writes were sent and deleted long ago.
            run_since: None,
            is_confirmed: false,
            is_lower_bound: true,
            has_met_peer: false,
            shared_until: None,
            ..self
        }
    }

    /// Reads the text of a checkpoint.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        let mut known = Self {
            time: parse_time(fields.next()?)?,
            run_since: parse_time(fields.next()?),
            confirmed_until: parse_time(fields.next()?),
            is_confirmed: fields.next()?.parse().ok()?,
            is_lower_bound: fields.next()?.parse().ok()?,
            has_met_peer: fields.next()?.parse().ok()?,
            shared_until: parse_time(fields.next()?),
            gaps: Gaps::default(),
            lead: None,
        };
        let dispute = fields.next()?;
        let (dispute, spread) = dispute.split_once('~').unwrap_or((dispute, "0"));
        known.gaps = Gaps {
            dispute: parse_gap(dispute),
            spread: parse_time(spread)?,
            jumps: fields.take(MAX_JUMPS).map(parse_gap).collect::<Option<_>>()?,
        };
        Some(known)
    }
}

fn parse_time(text: &str) -> Option<Duration> {
    text.parse().ok().map(Duration::from_millis)
}

fn parse_gap(text: &str) -> Option<Gap> {
    let (until, length) = text.split_once('+')?;
    Some(Gap { until: parse_time(until)?, length: parse_time(length)? })
}

fn write_time(f: &mut fmt::Formatter<'_>, time: Option<Duration>) -> fmt::Result {
    match time {
        Some(time) => write!(f, " {}", time.as_millis()),
        None => f.write_str(" -"),
    }
}

fn write_gap(f: &mut fmt::Formatter<'_>, gap: Gap) -> fmt::Result {
    write!(f, " {}+{}", gap.until.as_millis(), gap.length.as_millis())
}

impl fmt::Display for ClockCheckpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            time,
            run_since,
            confirmed_until,
            is_confirmed,
            is_lower_bound,
            has_met_peer,
            shared_until,
            gaps,
            lead: _,
        } = self;
        write!(f, "{}", time.as_millis())?;
        write_time(f, *run_since)?;
        write_time(f, *confirmed_until)?;
        write!(f, " {is_confirmed} {is_lower_bound} {has_met_peer}")?;
        write_time(f, *shared_until)?;
        match gaps.dispute {
            Some(dispute) => write_gap(f, dispute)?,
            None => f.write_str(" -")?,
        }
        if gaps.dispute.is_some() && !gaps.spread.is_zero() {
            write!(f, "~{}", gaps.spread.as_millis())?;
        }
        gaps.jumps.iter().try_for_each(|gap| write_gap(f, *gap))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_clock_may_be_right_only_after_a_reboot() {
        let [earlier, time, later] = [1, 2, 3].map(Duration::from_secs);
        let running = ClockCheckpoint::at(time);
        assert_eq!(running.latest_time(later), time);
        let rebooted = running.after_reboot();
        assert_eq!([earlier, later].map(|wall| rebooted.latest_time(wall)), [time, later]);
    }

    #[test]
    fn text_keeps_every_field() {
        for text in
            ["9 - - false false true - -", "9 8 7 true false false 6 - 5+2 7+1", "9 - 7 false true false - 8+3~1 5+2"]
        {
            assert_eq!(ClockCheckpoint::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "9", "9 - - no false true - -", "9 - - false false true - - 5"] {
            assert_eq!(ClockCheckpoint::parse(text), None, "{text}");
        }
    }
}
