//! The flags of files.

use peat_content::{Config, Mode, Role};
use peat_images::platform;
use peat_names::flags::{FILES_MAX_BYTES, FILES_MODE, FILES_RATE};
use peat_node_cli::FileFlags;
use peat_node_cli::value::{ConfigError, boolean, choice, given, invalid, limit, list};
use std::num::NonZeroU64;

/// None for `--files none`.
pub(super) fn parse(
    flags: &FileFlags,
    has_registry: bool,
    has_attachments: bool,
    role: Option<Role>,
    warnings: &mut Vec<String>,
) -> Result<Option<Config>, ConfigError> {
    let mode = choice(FILES_MODE, &flags.files, [None, Some(Mode::Wanted), Some(Mode::All)])?;
    if mode.is_none() && has_attachments && given(&flags.files).is_some() {
        return Err(invalid(
            "files",
            "`none` stores no files, so attachments cannot work: use `wanted`, or leave the flag out",
        ));
    }
    let mode = mode.or_else(|| has_attachments.then_some(Mode::Wanted));
    let max_bytes = limit(FILES_MAX_BYTES, &flags.files_max_bytes)?;
    let rate = limit(FILES_RATE, &flags.files_rate)?;
    if mode.is_none() && has_registry {
        return Err(invalid("registry", "needs `--files wanted` or `--files all`"));
    }
    if role.is_some() && mode != Some(Mode::All) {
        return Err(invalid("deliveries", "needs `--files all`"));
    }
    if mode.is_none() && max_bytes.or(rate).is_some() {
        warnings.push("--files-max-bytes and --files-rate have no effect without `--files wanted` or `all`".to_owned());
    }
    let platforms = platforms(&flags.image_platforms, mode)?;
    let protects_tags = boolean("protect-tags", &flags.protect_tags, false)?;
    Ok(mode.map(|mode| Config {
        mode,
        max_bytes,
        rate: rate.and_then(NonZeroU64::new),
        platforms,
        protects_tags,
        role,
    }))
}

/// Empty: all.
fn platforms(texts: &[String], mode: Option<Mode>) -> Result<Vec<String>, ConfigError> {
    match list(texts).collect::<Vec<_>>()[..] {
        [] if mode != Some(Mode::All) => Ok(vec![platform::native()]),
        [] | ["all"] => Ok(Vec::new()),
        ref named => named.iter().copied().map(parse_platform).collect(),
    }
}

/// Parses one platform. `native` stands for that of this machine.
fn parse_platform(text: &str) -> Result<String, ConfigError> {
    if text == "native" {
        return Ok(platform::native());
    }
    platform::check(text).map(str::to_owned).map_err(|reason| invalid("image-platforms", format!("`{text}` {reason}")))
}
