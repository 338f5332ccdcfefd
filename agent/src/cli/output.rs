//! Output of results, as text for people or as JSON for scripts.

use super::{CommandError, Format};
use buffa::{EnumValue, Enumeration};
use peat_cli::log::{self, Filter, Log, Program};
pub(super) use peat_cli::output::table;
use serde::Serialize;
use std::io::{self, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};

/// Prints a warning on standard error.
pub(super) fn warn(message: impl std::fmt::Display) {
    // Without standard error, nobody can be warned.
    let _ = writeln!(io::stderr(), "peat-agent: warning: {message}");
}

/// Starts the log of a command that runs as a service.
pub(super) fn start_log() -> Result<(), CommandError> {
    let filter = Filter::parse("info", Program::Agent).map_err(CommandError::usage)?;
    Log::start(&filter, log::Format::Text).map(drop).map_err(CommandError::usage)
}

/// Prints an answer of the agent as one line of JSON, or what `text` makes of it.
pub(super) fn print<T: Serialize>(
    format: Format,
    answer: &T,
    text: impl FnOnce(&T) -> String,
) -> Result<(), CommandError> {
    let text = match format {
        Format::Text => text(answer),
        // By a value, which sorts the keys of maps.
        Format::Json => serde_json::to_value(answer).map_err(io::Error::from)?.to_string(),
    };
    let mut out = io::stdout().lock();
    writeln!(out, "{}", text.trim_end())?;
    Ok(out.flush()?)
}

/// Named values, one aligned line for each. Empty ones are left out.
pub(super) fn fields(fields: &[(&str, String)]) -> String {
    let width = fields.iter().map(|(name, _)| name.chars().count()).max().unwrap_or_default();
    let shown = fields.iter().filter(|(_, value)| !value.is_empty());
    shown.map(|(name, value)| format!("{name:width$}  {}\n", one_line(value))).collect()
}

/// `running` for `ACTUAL_STATE_RUNNING`, and `-` for an unspecified value.
pub(super) fn enum_name(value: &EnumValue<impl Enumeration>) -> String {
    let name = value.to_string().to_lowercase();
    let prefixes = ["workload_type_", "desired_state_", "actual_state_"];
    let name = prefixes.iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(&name);
    if name == "unspecified" { "-".to_owned() } else { name.to_owned() }
}

/// Keeps a text on one line, and away from the terminal's control sequences.
pub(super) fn one_line(text: &str) -> String {
    text.trim().chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// The time since `seconds` after the Unix epoch, as kubectl shows ages; `-` for 0.
pub(super) fn age(seconds: i64) -> String {
    if seconds == 0 { "-".to_owned() } else { span(now().saturating_sub(seconds)) }
}

/// Seconds since the Unix epoch.
pub(super) fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs().cast_signed())
}

/// A time in the two largest units that matter, as kubectl shows it.
pub(super) fn span(seconds: i64) -> String {
    let seconds = seconds.max(0);
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86400;
    match () {
        () if minutes < 2 => format!("{seconds}s"),
        () if minutes < 10 => with_rest(format!("{minutes}m"), seconds % 60, "s"),
        () if hours < 3 => format!("{minutes}m"),
        () if hours < 8 => with_rest(format!("{hours}h"), minutes % 60, "m"),
        () if days < 2 => format!("{hours}h"),
        () if days < 8 => with_rest(format!("{days}d"), hours % 24, "h"),
        () if days < 730 => format!("{days}d"),
        () => with_rest(format!("{}y", days / 365), days % 365, "d"),
    }
}

/// Appends the smaller unit of a time, unless it is zero.
fn with_rest(text: String, rest: i64, unit: &str) -> String {
    if rest == 0 { text } else { format!("{text}{rest}{unit}") }
}

/// Bytes in units of 1,024, as Docker shows memory.
pub(super) fn size(bytes: i64) -> String {
    let units = [("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((name, shift)) => format!("{:.1} {name}", bytes as f64 / (1_i64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_proto::agent::persys::agent::v1::{ActualState, WorkloadType};

    #[test]
    fn ages_are_those_of_kubectl() {
        for (seconds, text) in [
            (-5, "0s"),
            (119, "119s"),
            (120, "2m"),
            (125, "2m5s"),
            (600, "10m"),
            (10_799, "179m"),
            (10_800, "3h"),
            (3 * 3600 + 60, "3h1m"),
            (8 * 3600 + 60, "8h"),
            (47 * 3600, "47h"),
            (2 * 86400 + 3600, "2d1h"),
            (8 * 86400 + 3600, "8d"),
            (731 * 86400, "2y1d"),
        ] {
            assert_eq!(span(seconds), text, "{seconds}");
        }
        assert_eq!(age(0), "-");
    }

    #[test]
    fn values_are_short_and_harmless() {
        assert_eq!(enum_name(&ActualState::Running.into()), "running");
        assert_eq!(enum_name(&WorkloadType::Unspecified.into()), "-");
        assert_eq!(one_line("no space\nleft \u{1b}[31m\n"), "no space left  [31m");
        assert_eq!([size(1023), size(1536), size(5 << 30)], ["1023 B", "1.5 KiB", "5.0 GiB"]);
    }
}
