//! `peat-node completions` and `peat-node man`: help for shells and for `man`, generated from the flags.

use super::CommandError;
use clap_complete::Shell;
use peat_cli::hidden;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

pub(super) fn print_completions(shell: Shell) -> Result<(), CommandError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut hidden::visible_part(&crate::command()), "peat-node", &mut script);
    Ok(io::stdout().write_all(&script)?)
}

pub(super) fn write_man_pages(folder: &Path) -> Result<(), CommandError> {
    let written = fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(crate::command(), folder));
    written.map_err(|source| CommandError::Write { path: folder.to_owned(), source })
}
