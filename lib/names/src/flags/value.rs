//! The spellings of booleans, numbers and times, which are the same in all programs.

use std::time::Duration;

/// Parses a boolean as Go and YAML 1.1 write it.
pub fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" | "yes" | "on" => Some(true),
        "false" | "f" | "0" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// Parses a whole number, also as `1.073741824e+09`, which Helm and other tools make of 1073741824.
pub fn whole_number(text: &str) -> Option<u64> {
    /// Up to here a double has every whole number.
    const EXACT: f64 = (1_u64 << 53) as f64;
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let number: f64 = text.parse().ok()?;
    let is_exact = number.fract() == 0.0 && (0.0..EXACT).contains(&number);
    is_exact.then_some(number as u64)
}

/// Parses a number of bytes, or a size as Kubernetes or SI write it: `500M` and `500MB`, `2Gi` and `2GiB`.
pub fn bytes(text: &str) -> Option<u64> {
    whole_number(text).or_else(|| with_unit(text))
}

/// Parses a number with a unit. An `i` after the prefix makes it a power of 1024 instead of 1000.
fn with_unit(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let unit = unit.strip_suffix('B').unwrap_or(unit);
    let (prefix, base) = unit.strip_suffix('i').map_or((unit, 1000_f64), |prefix| (prefix, 1024.0));
    let power = ["", "K", "M", "G", "T"].into_iter().position(|known| known == prefix.replace('k', "K"))?;
    whole_number(&(number.trim_end().parse::<f64>().ok()? * base.powi(power as i32)).round().to_string())
}

/// Parses a time as Go writes it, such as `1m30s` or `1.5h`. `d` is 24 hours, and a number without a unit is seconds.
pub fn duration(text: &str) -> Option<Duration> {
    if let Some(seconds) = whole_number(text) {
        return Some(Duration::from_secs(seconds));
    }
    let (number, rest) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let (unit, rest) = rest.split_at(rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len()));
    let seconds = match unit {
        "ns" => 1e-9,
        "us" | "\u{b5}s" | "\u{3bc}s" => 1e-6,
        "ms" => 1e-3,
        "s" | "" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        "d" => 86_400.0,
        _ => return None,
    };
    let first = Duration::try_from_secs_f64(number.parse::<f64>().ok()? * seconds).ok()?;
    // No time has this many parts, and the limit bounds the recursion.
    if rest.is_empty() { Some(first) } else { first.checked_add(duration(Some(rest).filter(|r| r.len() < 100)?)?) }
}

/// Parses a number of units that last `unit_seconds` each, or a time that is a whole number of them.
pub fn time_in(text: &str, unit_seconds: u64) -> Option<u64> {
    if let Some(units) = whole_number(text) {
        return Some(units);
    }
    let time = duration(text)?;
    let is_whole = time.subsec_nanos() == 0 && time.as_secs().is_multiple_of(unit_seconds);
    is_whole.then(|| time.as_secs() / unit_seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        let sizes = ["1500", "1.5e3", "1500B", "1.5k", "1.5 kB", "2Gi", "2GiB"].map(|text| bytes(text).unwrap());
        assert_eq!(sizes, [1500, 1500, 1500, 1500, 1500, 2 << 30, 2 << 30]);
        for text in ["", "G", "-1G", "5m", "8kbit", "1Mb", "1,5G", "99999999999T"] {
            assert_eq!(bytes(text), None, "{text}");
        }
    }

    #[test]
    fn times_have_the_spellings_of_all_programs() {
        for (texts, millis) in [
            (&["90", "+90", "90.0", "9e+01", "90s", "1m30s", "1m30", "1.5m", "0h1m30s", "90000ms"][..], 90_000),
            (&["2d", "48h", "1d24h"], 172_800_000),
            (&["300ms", ".3s", "300000us", "300000µs"], 300),
            (&["0", "0s"], 0),
        ] {
            texts.iter().for_each(|text| assert_eq!(duration(text), Some(Duration::from_millis(millis)), "{text}"));
        }
        for text in ["", "s", "-1", "-1s", "1m-1s", "30 s", "1,5h", "10é", "5M", "inf", "999999999999999999d"] {
            assert_eq!(duration(text), None, "{text}");
        }
        assert_eq!(["36", "2d", "90m", "1.5"].map(|text| time_in(text, 3600)), [Some(36), Some(48), None, None]);
    }
}
