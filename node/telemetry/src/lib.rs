//! What a node reports about itself: the log on standard error, [`traces`], and the [`labels`] of metrics.

pub mod labels;
pub mod traces;

pub use traces::{SpanMetrics, TraceError};

use peat_cli::log::{self, Filter, Format, Log, Program};
use std::sync::{Mutex, PoisonError};

/// Longest filter in bytes. The log repeats it.
const MAX_FILTER_BYTES: usize = 1_000;

/// The log on standard error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// `--log-level` as it was written.
    pub level: String,
    /// What that means.
    pub filter: Filter,
    /// The format of lines.
    pub format: Format,
}

/// Why a filter is rejected.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    /// It is neither a level nor a filter.
    #[error(transparent)]
    Parse(#[from] log::FilterError),
    /// It is empty or too long.
    #[error("a log level or filter must have 1 to {MAX_FILTER_BYTES} bytes")]
    Length,
    /// The log was not installed by [`init_log`].
    #[error("the log of this process does not belong to the node")]
    NotInstalled,
    /// The subscriber no longer exists.
    #[error("replace the filter of the log")]
    Reload(#[from] log::ReloadError),
}

/// The log of the process, and the text of its present filter.
static LOG: Mutex<Option<(Log, String)>> = Mutex::new(None);

/// Installs the log of the process.
///
/// # Errors
/// The process already has one.
pub fn init_log(config: &LogConfig) -> Result<(), log::StartError> {
    let log = Log::start_with(&config.filter, config.format, peat_cli::recent::Recorder)?;
    *LOG.lock().unwrap_or_else(PoisonError::into_inner) = Some((log, config.level.clone()));
    Ok(())
}

/// Sets the log level or filter until the process ends. Returns the previous one.
///
/// # Errors
/// [`FilterError`]; then the previous one still applies.
pub fn set_log_filter(filter: &str) -> Result<String, FilterError> {
    if filter.trim().is_empty() || filter.len() > MAX_FILTER_BYTES {
        return Err(FilterError::Length);
    }
    let parsed = Filter::parse(filter, Program::Node)?;
    let mut log = LOG.lock().unwrap_or_else(PoisonError::into_inner);
    let (log, current) = log.as_mut().ok_or(FilterError::NotInstalled)?;
    // Logged before the change, since the new filter may suppress it.
    tracing::info!(from = %current, to = filter, "the log level changes");
    log.set(&parsed)?;
    Ok(std::mem::replace(current, filter.to_owned()))
}
