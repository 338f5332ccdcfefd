//! Files with keys and certificates.

use super::CommandError;
use peat_files::durable::{self, Mode, WriteError};
use std::path::Path;

/// Creates a file with these permissions. An existing one is never replaced.
pub(super) fn create(path: &Path, mode: u32, text: &str) -> Result<(), CommandError> {
    let created = durable::create(path, Mode::Masked(mode), text.as_bytes());
    created.map_err(|WriteError { path, source }| CommandError::Write { path, source })
}
