//! The flags of files.

use super::ConfigError;
use super::value::{choice, invalid, limit};
use crate::cli::FileFlags;
use peat_content::{Config, Mode};
use peat_names::flags::{FILES_MAX_BYTES, FILES_MODE, FILES_RATE};
use std::num::NonZeroU64;

/// None for `--files none`.
pub(super) fn parse(
    flags: &FileFlags,
    has_registry: bool,
    warnings: &mut Vec<String>,
) -> Result<Option<Config>, ConfigError> {
    let mode = choice(FILES_MODE, &flags.files, [None, Some(Mode::Wanted), Some(Mode::All)])?;
    let (max_bytes, rate) = (limit(FILES_MAX_BYTES, &flags.files_max_bytes)?, limit(FILES_RATE, &flags.files_rate)?);
    if mode.is_none() && has_registry {
        return Err(invalid("registry", "needs `--files wanted` or `--files all`"));
    }
    if mode.is_none() && max_bytes.or(rate).is_some() {
        warnings.push("--files-max-bytes and --files-rate have no effect without `--files wanted` or `all`".to_owned());
    }
    Ok(mode.map(|mode| Config { mode, max_bytes, rate: rate.and_then(NonZeroU64::new) }))
}
