//! Output of results, as text for people or as JSON for scripts.

use std::io::{self, Write as _};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
pub use peat_cli::output::table;
use serde::Serialize;

use crate::cli::Format;
use crate::error::Error;

/// Prints `value` as JSON, or what `text` returns.
///
/// # Errors
/// Standard output is closed.
pub fn print(format: Format, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Error> {
    let text = match format {
        Format::Text => text(),
        Format::Json => serde_json::to_string_pretty(value).map_err(io::Error::from)?,
    };
    line(&text)
}

/// Prints a line at once, for readers of a pipe.
///
/// # Errors
/// Standard output is closed.
pub fn line(text: &str) -> Result<(), Error> {
    let mut out = io::stdout().lock();
    writeln!(out, "{}", text.trim_end())?;
    Ok(out.flush()?)
}

/// Prints a remark on standard error, away from the result.
pub fn note(text: &str) {
    // If standard error is closed, there is nowhere to report to.
    let _ = writeln!(io::stderr(), "{text}");
}

/// A number with its noun: `1 pod`, `2 meshes`.
pub fn plural(count: usize, noun: &str) -> String {
    let suffix = match count {
        1 => "",
        _ if noun.ends_with("sh") => "es",
        _ => "s",
    };
    format!("{count} {noun}{suffix}")
}

/// The age of a time, for a table.
pub fn ago(time: &Time, now: Timestamp) -> String {
    match (now.as_second() - time.0.as_second()).max(0) {
        seconds @ ..120 => format!("{seconds} s ago"),
        seconds @ ..7200 => format!("{} min ago", seconds / 60),
        seconds @ ..172_800 => format!("{} h ago", seconds / 3600),
        seconds => format!("{} days ago", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_singular() {
        assert_eq!([plural(1, "mesh"), plural(0, "pod"), plural(2, "mesh")], ["1 mesh", "0 pods", "2 meshes"]);
    }
}
