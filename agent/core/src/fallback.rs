//! When a machine leaves a revision of Peat that was confirmed, and for which other one.
//!
//! The cause of a fault may be elsewhere, such as a damaged disk or a ship at sea. So no switch is final: the machine goes
//! round its revisions until one works.

use crate::record::Time;
use crate::upgrade::Service;
use peat_backoff::Backoff;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The directory that runs the binaries and the settings of the packages.
pub const PACKAGES: &str = "packages";

/// The most earlier revisions that a machine keeps, besides the packages.
const MAX_EARLIER: usize = 2;

/// This many restarts, none of them later than [`MAX_RESTART_GAP`] after the one before, are a crash loop.
const LOOP_RESTARTS: u32 = 3;
const MAX_RESTART_GAP: Duration = Duration::from_secs(600);

/// How long a crash loop must last before the first switch. The time doubles with each further one.
const FIRST_WAIT: Duration = Duration::from_secs(60);

const DAY: Duration = Duration::from_secs(86_400);
/// How long the confirmed revision may be without a peer, and how long each other one is then tried.
const CONFIRMED_NO_PEER_TIMEOUT: Duration = DAY.saturating_mul(3);
const FALLBACK_NO_PEER_TIMEOUT: Duration = DAY;

/// The revisions that a machine can run without headquarters. Its JSON is a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ring {
    /// Their directories: the one that was confirmed last, the earlier ones, and [`PACKAGES`].
    pub revisions: Vec<String>,
    /// The [`SwitchAttempt::ordered_at`](crate::upgrade::SwitchAttempt::ordered_at) of the first.
    pub ordered_at: Time,
}

impl Ring {
    /// The ring after a confirmation. `earlier`: the revisions that have worked, the latest first.
    pub fn new(confirmed: &str, ordered_at: Time, earlier: impl Iterator<Item = String>) -> Self {
        let mut revisions = vec![confirmed.to_owned()];
        for revision in earlier {
            if revisions.len() <= MAX_EARLIER && revision != PACKAGES && !revisions.contains(&revision) {
                revisions.push(revision);
            }
        }
        revisions.push(PACKAGES.to_owned());
        Self { revisions, ordered_at }
    }

    /// Whether this is the revision that was confirmed last.
    pub fn is_confirmed(&self, revision: &str) -> bool {
        self.revisions.first().is_some_and(|first| first == revision)
    }

    /// The others, in the order in which they are tried after `current`. Empty if the ring lacks that.
    pub fn after(&self, current: &str) -> Vec<&String> {
        let Some(place) = self.revisions.iter().position(|revision| revision == current) else { return Vec::new() };
        self.revisions[place + 1..].iter().chain(&self.revisions[..place]).collect()
    }
}

/// Recognises a crash loop from the counters of systemd. All times are those of one monotonic clock.
#[derive(Debug, Default)]
pub struct CrashLoop {
    /// The sum of the counters at the last observation.
    counted: Option<u32>,
    /// The restarts since the services were last calm, with the times of the first and the last.
    series: Option<(u32, Duration, Duration)>,
    /// The switches that this process has made without a day of calm between them, and the time of the last.
    switches: u32,
    switched_at: Duration,
}

impl CrashLoop {
    /// The name of a service that does not stay up, once that has lasted long enough for a switch.
    pub fn observe<'a>(&mut self, services: &[Service<'a>], now: Duration) -> Option<&'a str> {
        let counted = services.iter().map(|service| service.restarts).sum();
        // A start by hand sets a counter back.
        let restarts = self.counted.replace(counted).map_or(0, |before| counted.saturating_sub(before));
        let given_up = services.iter().find(|service| service.is_given_up());
        if restarts == 0 && given_up.is_none() {
            self.series.take_if(|(_, _, last)| now.saturating_sub(*last) > MAX_RESTART_GAP);
            if self.series.is_none() && now.saturating_sub(self.switched_at) > DAY {
                self.switches = 0;
            }
            return None;
        }
        let (count, first, _) = self.series.unwrap_or((0, now, now));
        self.series = Some((count + restarts, first, now));
        let wait = Backoff::new(FIRST_WAIT, DAY).delay_after(self.switches);
        let is_loop = given_up.is_some() || count + restarts >= LOOP_RESTARTS;
        let worst = given_up.or_else(|| services.iter().max_by_key(|service| service.restarts))?;
        (is_loop && now.saturating_sub(first) >= wait).then_some(worst.name)
    }

    /// Another revision runs from now on.
    pub fn record_switch(&mut self, now: Duration) {
        *self = Self { switches: self.switches.saturating_add(1), switched_at: now, ..Self::default() };
    }
}

/// Whether a revision has been without a peer for so long that another one is tried.
pub fn has_lost_contact(alone_for: Duration, is_confirmed: bool) -> bool {
    alone_for >= if is_confirmed { CONFIRMED_NO_PEER_TIMEOUT } else { FALLBACK_NO_PEER_TIMEOUT }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second at which a service that `behaves` so is taken to be in a loop.
    fn first_verdict(watch: &mut CrashLoop, behaves: impl Fn(u64) -> Service<'static>) -> Option<u64> {
        (0..7200).step_by(10).find(|second| watch.observe(&[behaves(*second)], Duration::from_secs(*second)).is_some())
    }

    fn restarting_every(seconds: u64) -> impl Fn(u64) -> Service<'static> {
        move |second| Service { restarts: 40 + (second / seconds) as u32, ..Service::default() }
    }

    #[test]
    fn only_restarts_that_go_on_are_a_loop() {
        let verdict = |every| first_verdict(&mut CrashLoop::default(), restarting_every(every));
        assert_eq!([2, 610, 620].map(verdict), [Some(70), Some(1830), None]);
        let short_burst = |second: u64| Service { restarts: second.min(50) as u32, ..Service::default() };
        assert_eq!(first_verdict(&mut CrashLoop::default(), short_burst), None);
    }

    #[test]
    fn service_that_systemd_has_given_up_counts_and_one_that_a_person_has_stopped_does_not() {
        for (restarts, has_bad_settings, expected) in [(3, false, Some(60)), (0, true, Some(60)), (2, false, None)] {
            let failed = |_| Service { name: "a", has_failed: true, restarts, has_bad_settings };
            assert_eq!(first_verdict(&mut CrashLoop::default(), failed), expected);
        }
    }

    #[test]
    fn each_switch_doubles_the_wait_for_the_next() {
        let mut watch = CrashLoop::default();
        for expected in [70, 130, 250] {
            assert_eq!(first_verdict(&mut watch, restarting_every(2)), Some(expected));
            watch.record_switch(Duration::ZERO);
        }
    }

    #[test]
    fn ring_ends_with_the_packages_and_leads_back_to_the_confirmed_revision() {
        let earlier = ["r3", PACKAGES, "r4", "r3", "r2", "r1"].map(str::to_owned);
        let ring = Ring::new("r4", Time(1), earlier.into_iter());
        assert_eq!(ring.after("r4"), ["r3", "r2", PACKAGES]);
        assert_eq!(ring.after(PACKAGES), ["r4", "r3", "r2"]);
        assert!(ring.after("r1").is_empty());
    }

    #[test]
    fn fallback_gets_less_time_without_a_peer_than_the_confirmed_revision() {
        for (is_confirmed, limit) in [(true, DAY * 3), (false, DAY)] {
            let times = [limit - Duration::from_secs(1), limit];
            assert_eq!(times.map(|time| has_lost_contact(time, is_confirmed)), [false, true]);
        }
    }
}
