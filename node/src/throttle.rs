//! Limits how often a node repeats a report about itself, to its hub or to its operator.

use std::time::Duration;
use tokio::time::Instant;

/// The pause after the first report. It doubles with each further change.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// How a report differs from the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// Only in figures that change all the time. It waits for the longest pause.
    Counts,
    /// It waits for the present pause.
    State,
    /// It does not wait.
    Urgent,
}

/// A kind of report.
pub(crate) trait Report: Clone + PartialEq {
    /// The longest pause.
    const MAX_PAUSE: Duration;

    /// Whether an unchanged report is repeated after that pause.
    const IS_REPEATED: bool;

    /// How it differs from `last`, which is not equal.
    fn change_from(&self, last: &Self) -> Change;
}

/// The reports on one connection.
#[derive(Debug, Default)]
pub(crate) struct Throttle<R> {
    /// The last report, and when it was sent.
    last: Option<(R, Instant)>,
    pause: Duration,
}

impl<R: Report> Throttle<R> {
    /// Whether `report` is to be sent now.
    pub(crate) fn is_due(&mut self, report: &R, now: Instant) -> bool {
        let Some(pause) = self.pause_after(report, now) else { return false };
        self.pause = pause;
        self.last = Some((report.clone(), now));
        true
    }

    /// None if the report must wait.
    fn pause_after(&self, report: &R, now: Instant) -> Option<Duration> {
        let Some((last, sent)) = &self.last else { return Some(MIN_PAUSE) };
        let age = now.duration_since(*sent);
        if report == last {
            return (R::IS_REPEATED && age >= R::MAX_PAUSE).then(|| MIN_PAUSE.max(self.pause / 4));
        }
        match report.change_from(last) {
            Change::Urgent => Some(self.pause),
            Change::State if age >= 2 * R::MAX_PAUSE => Some(MIN_PAUSE),
            Change::State => (age >= self.pause).then(|| R::MAX_PAUSE.min(self.pause * 2)),
            Change::Counts => (age >= R::MAX_PAUSE).then_some(MIN_PAUSE),
        }
    }
}
