//! `peat-node completions` and `peat-node man`: help for shells and for `man`, generated from the flags.

use super::CommandError;
use clap_complete::Shell;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

pub(super) fn print_completions(shell: Shell) -> Result<(), CommandError> {
    let command = crate::command();
    // The generators do not leave out hidden flags.
    let shown = command.get_arguments().filter(|arg| !arg.is_hide_set()).cloned();
    let mut shown = clap::Command::new("peat-node").version(env!("CARGO_PKG_VERSION")).args(shown);
    shown = shown.subcommands(command.get_subcommands().cloned());
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut shown, "peat-node", &mut script);
    Ok(io::stdout().write_all(&script)?)
}

pub(super) fn write_man_pages(folder: &Path) -> Result<(), CommandError> {
    let written = fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(crate::command(), folder));
    written.map_err(|source| CommandError::Write { path: folder.to_owned(), source })
}
