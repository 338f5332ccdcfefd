//! The one reason to skip a test: this machine lacks a tool or a right, and is not CI.

use std::io::Write as _;

use anyhow::Result;

use crate::retry::Retryable;

/// Begins the line that reports a skipped test, which `cargo xtask test` counts.
pub const SKIPPED: &str = "skipped: ";

/// This machine lacks something that cannot be installed here.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unsupported(pub String);

/// The value of a set-up, or `None` and a report if it is [`Unsupported`].
///
/// # Errors
/// Every other error of the set-up, and with `CI=true` that one too.
pub fn unless_unsupported<T>(what: &str, set_up: Result<T>) -> Result<Option<T>> {
    let error = match set_up {
        Ok(value) => return Ok(Some(value)),
        Err(error) => error.context(what.to_owned()),
    };
    let reason = reason_to_skip(error, std::env::var("CI").is_ok_and(|value| value == "true"))?;
    skip(&reason).map(|()| None)
}

/// Reports a test as skipped, also with `CI=true`: for one that another job runs.
///
/// # Errors
/// Standard error cannot be written.
pub fn skip(reason: &str) -> Result<()> {
    // Not by `eprintln!`: the test harness hides that for a test that passes.
    Ok(write!(std::io::stderr(), "\n{SKIPPED}{reason}\n")?)
}

/// [`unless_unsupported`] for the running test, which fails at an error.
#[expect(clippy::panic, reason = "this fails the test")]
pub fn or_skip<T>(set_up: Result<T>) -> Option<T> {
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    unless_unsupported(&test, set_up).unwrap_or_else(|error| panic!("{error:#}"))
}

fn reason_to_skip(error: anyhow::Error, is_ci: bool) -> Result<String> {
    match (error.is::<Unsupported>(), is_ci) {
        (true, false) => Ok(format!("{error:#}").replace('\n', " ")),
        (true, true) => Err(error.context("nothing is skipped with CI=true")),
        (false, _) => Err(error.context(Retryable::SetUp)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_tool_outside_ci_is_a_reason_to_skip() {
        let missing = || anyhow::Error::new(Unsupported("no go".to_owned())).context("install");
        assert_eq!(reason_to_skip(missing(), false).unwrap(), "install: no go");
        assert!(reason_to_skip(missing(), true).is_err());
        assert!(reason_to_skip(anyhow::anyhow!("the daemon did not start"), false).is_err());
    }
}
