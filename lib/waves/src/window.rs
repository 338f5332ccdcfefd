//! Maintenance windows.

const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const MINUTES_OF_A_DAY: u64 = 24 * 60;

/// Whether a window is open at the Unix time `now`. None unless it has the form of `22:00-02:00` or
/// `Mon-Wed,Sun 22:00-02:00`. It is in UTC, and begins on these days.
pub fn is_open(window: &str, now: u64) -> Option<bool> {
    let (days, times) = window.split_once(' ').unwrap_or(("Mon-Sun", window));
    let days = parse_days(days)?;
    let (start, end) = times.split_once('-')?;
    let start = parse_time(start)?;
    let end = parse_time(end)?;
    let length = if end > start { end - start } else { end + MINUTES_OF_A_DAY - start };
    // Counted from its start on the Thursday before the first day of Unix time.
    let minutes = now / 60 + 7 * MINUTES_OF_A_DAY - start;
    let day = ((minutes / MINUTES_OF_A_DAY + 3) % 7) as usize;
    Some(minutes % MINUTES_OF_A_DAY < length && days[day])
}

/// The minute of the day for `HH:MM`. `24:00` is valid, so that a window can end at midnight.
fn parse_time(time: &str) -> Option<u64> {
    let (hours, minutes) = time.split_once(':')?;
    let hours = u64::from(hours.parse::<u8>().ok()?);
    let minutes = u64::from(minutes.parse::<u8>().ok()?);
    Some(hours * 60 + minutes).filter(|minute| minutes < 60 && *minute <= MINUTES_OF_A_DAY)
}

/// Whether each day, from Monday, is named. A range may pass the end of the week, as `Fri-Mon` does.
fn parse_days(list: &str) -> Option<[bool; 7]> {
    let mut named = [false; 7];
    for entry in list.split(',') {
        let (first, last) = entry.split_once('-').unwrap_or((entry, entry));
        let first = DAYS.iter().position(|day| *day == first)?;
        let last = DAYS.iter().position(|day| *day == last)?;
        for step in 0..=(last + 7 - first) % 7 {
            named[(first + step) % 7] = true;
        }
    }
    Some(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_begins_on_its_days_and_may_end_on_the_next() {
        // 2027-01-02 was a Saturday.
        let saturday = |(hour, minute): (u64, u64)| 1_798_848_000 + hour * 3600 + minute * 60;
        let times = [(1, 0), (21, 59), (22, 0), (25, 59), (26, 0), (46, 0)].map(saturday);
        for (window, expected) in [
            ("Sat 22:00-02:00", [false, false, true, true, false, false]),
            ("22:00-02:00", [true, false, true, true, false, true]),
            ("Mon,Sun 00:00-00:00", [false, false, false, true, true, true]),
            ("Sun-Fri 22:00-02:00", [true, false, false, false, false, true]),
            ("Sat 01:00-22:00", [true, true, false, false, false, false]),
        ] {
            assert_eq!(times.map(|now| is_open(window, now).unwrap()), expected, "{window}");
        }
    }

    #[test]
    fn other_forms_are_no_windows() {
        for window in ["", "at night", "Saturday 01:00-02:00", "25:00-02:00", "01:60-02:00", "1-2", "Mon- 01:00-02:00"]
        {
            assert_eq!(is_open(window, 0), None, "{window}");
        }
    }
}
