//! `peat-node backup` and `peat-node restore`.
//!
//! A backup is written under a temporary name, verified, and then renamed. It has no node key, which would let others
//! impersonate the node.

use super::output::{Printer, note_partial};
use super::{CommandError, data_dir};
use crate::{ClientArgs, Format, RestoreArgs};
use peat_cli::output::printable;
use peat_store::backup::{self, Counts};
use peat_store::sync;
use serde_json::json;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Suffix of a backup without the damaged documents, if an earlier backup exists.
const PARTIAL: &str = ".partial";

pub(super) async fn backup(file: &Path, api: &ClientArgs) -> Result<(), CommandError> {
    let failed = |source| CommandError::Write { path: file.to_owned(), source };
    let file = &resolve(file).map_err(failed)?;
    let temporary = TemporaryFile::beside(file).map_err(failed)?;
    download(&temporary, api, failed).await?;
    let counts = backup::verify(&temporary.0)?;
    // An earlier backup stays, since it may have the documents that this one lacks.
    let path = if counts.left_out > 0 && file.exists() { with_suffix(file, PARTIAL) } else { file.to_owned() };
    let renamed = fs::rename(&temporary.0, &path);
    renamed.and_then(|()| sync::parent(&std::path::absolute(file)?)).map_err(failed)?;
    print(api.output, counts)?;
    if counts.is_partial {
        note_partial();
    }
    match counts.left_out {
        0 => Ok(()),
        left_out => Err(CommandError::DamagedEntries { path, left_out }),
    }
}

pub(super) fn restore(args: &RestoreArgs) -> Result<(), CommandError> {
    let data_dir = data_dir(args.data_dir.as_deref());
    let restored = backup::restore(&args.file, &data_dir);
    let counts = restored.map_err(|source| CommandError::Restore { file: args.file.clone(), source })?;
    if let Some((part, _)) = peat_node_identity::hold::read(&data_dir).filter(|_| counts.is_partial) {
        let entries = printable(&part.hold.entries().join(","));
        writeln!(
            io::stderr(),
            "note: the backup is of a node with --hold '{entries}'. With more, a first sync follows"
        )?;
    }
    print(args.output, counts)
}

fn print(output: Format, Counts { rows, history, left_out, .. }: Counts) -> Result<(), CommandError> {
    let fields = [("rows", json!(rows)), ("historyRecords", json!(history)), ("leftOut", json!(left_out))];
    Printer::new(output).fields(&fields)
}

/// Writes the backup of the node to `file`, and flushes it to the disk.
async fn download(
    file: &TemporaryFile,
    api: &ClientArgs,
    failed: impl Fn(io::Error) -> CommandError,
) -> Result<(), CommandError> {
    let client = super::connect(api)?;
    let mut backup = client.backup().await?;
    let mut out = BufWriter::new(file.create().map_err(&failed)?);
    while let Some(bytes) = backup.next().await? {
        out.write_all(&bytes).map_err(&failed)?;
    }
    let out = out.into_inner().map_err(|error| failed(error.into_error()))?;
    out.sync_all().map_err(failed)
}

/// The file to write or replace, behind a symbolic link if `file` is one. Only regular files are replaced.
fn resolve(file: &Path) -> io::Result<PathBuf> {
    let refuse = |reason| Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
    if file == Path::new("-") {
        return refuse("a backup is verified after writing, so it needs a file; write ./- for a file of this name");
    }
    match fs::metadata(file) {
        Ok(found) if found.is_file() => fs::canonicalize(file),
        Ok(_) => refuse("it exists and is not a regular file"),
        // A link to a file that does not exist yet, or no file at all. `with_file_name` keeps an absolute target.
        Err(_) => Ok(fs::read_link(file).map_or_else(|_| file.to_owned(), |target| file.with_file_name(target))),
    }
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    file.with_file_name(name)
}

/// A file that is removed on drop, unless it was renamed.
struct TemporaryFile(PathBuf);

impl TemporaryFile {
    /// In the folder of `file`, so that it can be renamed to it.
    fn beside(file: &Path) -> io::Result<Self> {
        file.file_name().ok_or(io::ErrorKind::IsADirectory)?;
        Ok(Self(with_suffix(file, &format!(".unfinished-{}", std::process::id()))))
    }

    /// Only the owner can read the file, because it has all documents.
    fn create(&self) -> io::Result<File> {
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.0)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
