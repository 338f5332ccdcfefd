//! The bytes of the present month, and what they allow. No I/O.
//!
//! Only a confirmed clock begins a new month, and a month that began by mistake is added to the true one again. A node
//! whose clock nobody confirms, or is before the stored month, begins one after 31 days of running.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use peat_node_core::allowance::Allowance;
use ring::digest::{SHA256, digest};
use std::fmt;
use std::time::Duration;

const FORMAT: &str = "peat metered 1";
const LONGEST_MONTH: Duration = Duration::from_secs(31 * 24 * 3600);

/// Files and bulk stop at so many percent, so that the rest lasts for the other classes.
const NO_BULK_PERCENT: u128 = 90;

/// Months since the year 0. 0: not known yet.
type Month = i32;

/// The month in which the last billing day was.
pub(super) fn month_of(time: Duration, billing_day: i8) -> Option<Month> {
    let date = Timestamp::from_second(time.as_secs().try_into().ok()?).ok()?.to_zoned(TimeZone::UTC).date();
    let has_begun = date.day() >= billing_day.min(date.days_in_month());
    Some(Month::from(date.year()) * 12 + Month::from(date.month()) - Month::from(!has_begun))
}

/// It is stored as one line of text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) bytes: u64,
    month: Month,
    /// How long the node has run in that month.
    running: Duration,
    /// The month before, and its bytes.
    earlier: (Month, u64),
}

impl Count {
    /// Time has passed, and bytes were spent in it. `confirmed`: the month, unless the clock is in doubt.
    pub(super) fn advance(&mut self, time: Duration, bytes: u64, confirmed: Option<Month>) {
        self.running += time;
        self.bytes = self.bytes.saturating_add(bytes);
        match confirmed {
            Some(month) if self.month == 0 => self.month = month,
            Some(month) if month > self.month => self.begin(month),
            // The node has been in the earlier month, so a time before that is the wrong one.
            Some(month) if month < self.month && self.earlier.0 != 0 && month >= self.earlier.0 => {
                let (earlier, bytes) = std::mem::take(&mut self.earlier);
                self.bytes = self.bytes.saturating_add(if earlier == month { bytes } else { 0 });
                self.month = month;
            }
            Some(month) if month == self.month => {}
            _ if self.running >= LONGEST_MONTH => self.begin(confirmed.unwrap_or(0)),
            Some(_) | None => {}
        }
    }

    fn begin(&mut self, month: Month) {
        *self = Self { month, earlier: (self.month, self.bytes), ..Self::default() };
    }

    pub(super) fn allowance(&self, budget: Option<u64>) -> Allowance {
        match budget {
            Some(budget) if self.bytes >= budget => Allowance::UrgentOnly,
            Some(budget) if u128::from(self.bytes) * 100 >= u128::from(budget) * NO_BULK_PERCENT => Allowance::NoBulk,
            Some(_) | None => Allowance::All,
        }
    }

    /// Whether a crash would lose so much since `saved` that it is worth a write.
    pub(super) fn is_far_from(&self, saved: &Self, budget: Option<u64>) -> bool {
        let step = budget.map_or(10 << 20, |budget| budget / 500);
        self.month != saved.month
            || self.allowance(budget) != saved.allowance(budget)
            || self.bytes.abs_diff(saved.bytes) > step
            || self.running.abs_diff(saved.running) >= Duration::from_secs(600)
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (line, sum) = text.trim_end().rsplit_once(' ')?;
        if checksum(line) != sum {
            return None;
        }
        let fields: Vec<&str> = line.strip_prefix(FORMAT)?.split_whitespace().collect();
        let [bytes, month, seconds, earlier_month, earlier_bytes] = fields[..] else { return None };
        Some(Self {
            bytes: bytes.parse().ok()?,
            month: month.parse().ok()?,
            running: Duration::from_secs(seconds.parse::<u32>().ok()?.into()),
            earlier: (earlier_month.parse().ok()?, earlier_bytes.parse().ok()?),
        })
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bytes, month, running, earlier } = self;
        let line = format!("{FORMAT} {bytes} {month} {} {} {}", running.as_secs(), earlier.0, earlier.1);
        writeln!(f, "{line} {}", checksum(&line))
    }
}

fn checksum(line: &str) -> String {
    digest(&SHA256, line.as_bytes()).as_ref()[..4].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn month_begins_on_the_billing_day_or_on_its_last_day() {
        let month = |date: &str, day| {
            let time = format!("{date}T00:00:00Z").parse::<Timestamp>().unwrap().as_duration().unsigned_abs();
            month_of(time, day).unwrap() - 2027 * 12
        };
        let days = [("2027-01-01", 1), ("2027-01-14", 15), ("2027-01-15", 15), ("2027-02-27", 31), ("2027-02-28", 31)];
        assert_eq!(days.map(|(date, day)| month(date, day)), [1, 0, 1, 1, 2]);
    }

    #[test]
    fn clock_that_was_wrong_gives_no_second_budget_and_delays_no_month() {
        let mut count = Count::default();
        count.advance(HOUR, 10, None);
        count.advance(HOUR, 80, Some(100));
        assert_eq!(count.allowance(Some(100)), Allowance::NoBulk);
        count.advance(HOUR, 0, Some(200));
        count.advance(HOUR, 10, Some(200));
        count = Count::parse(&count.to_string()).unwrap();
        count.advance(HOUR, 0, Some(100));
        assert_eq!((count.bytes, count.allowance(Some(100))), (100, Allowance::UrgentOnly));
        count.advance(HOUR, 0, Some(40));
        assert_eq!(count.bytes, 100, "a clock that is set back frees nothing");
        count.advance(HOUR, 0, Some(100));
        assert_eq!(count.bytes, 100, "nor does its correction");
        count.advance(HOUR, 0, Some(101));
        assert_eq!(count.allowance(Some(100)), Allowance::All);
    }

    #[test]
    fn month_ends_without_a_clock_too() {
        let mut count = Count::default();
        count.advance(LONGEST_MONTH - HOUR, 100, None);
        assert_eq!(count.bytes, 100);
        count.advance(HOUR, 0, None);
        assert_eq!(count.bytes, 0);
    }

    #[test]
    fn stored_line_is_read_or_refused_whole() {
        let count = Count { bytes: 5, month: 24_325, running: HOUR, earlier: (24_324, 7) };
        let line = "peat metered 1 5 24325 3600 24324 7 975b8def\n";
        assert_eq!((Count::parse(line), count.to_string().as_str()), (Some(count), line));
        assert_eq!(["", "peat metered 1 5", &line.replace(" 5 ", " 7 ")].map(Count::parse), [None; 3]);
    }
}
