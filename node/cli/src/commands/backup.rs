//! `peat-node backup` and `peat-node restore`.
//!
//! A backup is written under a temporary name, verified, and then renamed. Only a complete one has the key of the node,
//! with which others could impersonate it.

mod complete;
mod documents;

use super::output::{Printer, note, note_partial, plural};
use super::{CommandError, blocking, data_dir, owner};
use crate::value::{ConfigError, store_keys};
use crate::{BackupArgs, ClientArgs, DataArgs, Format, RestoreArgs};
use peat_archive::{Key, MAGIC, Reader, Summary};
use peat_cli::output::{ErrorChain, printable};
use peat_files::durable::{Mode, NewFile};
use peat_files::text::given;
use peat_node_core::ids::FILE_COLLECTION;
use peat_node_identity::{KEY_FILE, site_state};
use peat_store::backup::{self, BackupError, Counts};
use peat_store::encryption::at_rest::StoreKeys;
use serde_json::json;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

/// Suffix of a backup without the damaged documents, if an earlier backup exists.
const PARTIAL: &str = ".partial";

pub(super) async fn backup(args: BackupArgs) -> Result<(), CommandError> {
    let BackupArgs { file, complete, key_file, linger, node, api } = args;
    let keys = read_keys(key_file.as_deref())?;
    let failed = |source| CommandError::Write { path: file.clone(), source };
    let source = complete.then(|| complete::Source::new(&node, &api)).transpose()?;
    if let Some(source) = source.clone()
        && is_standard(&file)
    {
        // Not through the buffer of `stdout`, which looks for lines.
        let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let summary = blocking(move || source.write(out, keys.first())).await?;
        if linger {
            blocking(|| Ok(io::copy(&mut io::stdin(), &mut io::sink())?)).await?;
        }
        return check_left_out(file, summary.left_out);
    }
    let target = resolve(&file).map_err(failed)?;
    // Private, because it has all documents.
    let mut new = NewFile::begin(&target, Mode::PRIVATE).map_err(|error| failed(error.source))?;
    let Some(source) = source else {
        download(new.file(), &api, failed).await?;
        new.file().rewind().map_err(failed)?;
        let counts = backup::check_stream(BufReader::new(new.file()))?;
        let path = keep(new, target, counts.left_out).map_err(failed)?;
        print(api.output, counts)?;
        if counts.is_partial {
            note_partial();
        }
        note_files(&api).await?;
        return check_left_out(path, counts.left_out);
    };
    let mut out = new.file().try_clone().map_err(failed)?;
    let written = file.clone();
    let write = move || {
        source.write(&out, keys.first())?;
        let verified = out.rewind().and_then(|()| Reader::new(&out, &keys)?.finish());
        verified.map_err(|source| CommandError::Write { path: written, source })
    };
    let summary = blocking(write).await?;
    let path = keep(new, target, summary.left_out).map_err(failed)?;
    print_summary(api.output, summary)?;
    if summary.partial {
        note_partial();
    }
    check_left_out(path, summary.left_out)
}

fn check_left_out(path: PathBuf, left_out: u64) -> Result<(), CommandError> {
    if left_out == 0 { Ok(()) } else { Err(CommandError::DamagedEntries { path, left_out }) }
}

/// Says that the content of files is left out, if there are any.
async fn note_files(api: &ClientArgs) -> Result<(), CommandError> {
    let client = super::connect(api)?;
    if super::first_page(&client, FILE_COLLECTION).await.is_ok_and(|page| !page.documents.is_empty()) {
        writeln!(
            io::stderr(),
            "note: the backup has the names of files, but not their content: add --complete for that"
        )?;
    }
    Ok(())
}

pub(super) fn restore(args: &RestoreArgs) -> Result<(), CommandError> {
    if args.documents {
        return documents::restore(args);
    }
    let data_dir = data_dir(args.node.data_dir.as_deref());
    let failed = |source| CommandError::Restore { file: args.file.clone(), source };
    let key_dir = key_dir(&args.node);
    let is_partial = match Input::open(args)? {
        Input::Store(source) => {
            let counts = backup::restore_stream(source, &data_dir).map_err(failed)?;
            hand_over(&data_dir);
            note(
                "the backup has neither the key of its node nor the content of files: only a backup with --complete includes them",
            );
            print(args.api.output, counts).map(|()| counts.is_partial)
        }
        Input::Archive(reader) => {
            let summary = complete::restore(*reader, &data_dir, &key_dir).map_err(failed)?;
            hand_over(&data_dir);
            owner::hand_over(&key_dir, [KEY_FILE, site_state::FILE].map(|name| key_dir.join(name)));
            print_summary(args.api.output, summary).map(|()| summary.partial)
        }
    }?;
    if is_partial && let Some((part, _)) = peat_node_identity::hold::read(&data_dir) {
        let entries = printable(&part.hold.entries().join(","));
        writeln!(
            io::stderr(),
            "note: the backup is of a node with --hold '{entries}'. If you start the node with a wider --hold, it does an initial sync"
        )?;
    }
    Ok(())
}

/// Gives all that a restore has written to the owner of `data_dir`. The directory was empty but for `lost+found`.
fn hand_over(data_dir: &Path) {
    let entries = std::fs::read_dir(data_dir).into_iter().flatten().flatten();
    owner::hand_over(data_dir, entries.filter(|entry| entry.file_name() != "lost+found").map(|entry| entry.path()));
}

/// A backup to restore.
enum Input {
    Store(Box<dyn Read>),
    Archive(Box<Reader<Box<dyn Read>>>),
}

impl Input {
    fn open(args: &RestoreArgs) -> Result<Self, CommandError> {
        let keys = read_keys(args.key_file.as_deref())?;
        Self::detect(&args.file, &keys).map_err(|source| CommandError::Restore {
            file: args.file.clone(),
            source: BackupError::Read(source).into(),
        })
    }

    /// Only archives are encrypted, so a file that comes with keys is read as one.
    fn detect(file: &Path, keys: &[Key]) -> io::Result<Self> {
        let mut source: Box<dyn Read> =
            if is_standard(file) { Box::new(io::stdin()) } else { Box::new(BufReader::new(File::open(file)?)) };
        let mut start = Vec::new();
        source.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start)?;
        let is_archive = start == MAGIC || !keys.is_empty();
        let source: Box<dyn Read> = Box::new(io::Cursor::new(start).chain(source));
        Ok(if is_archive { Self::Archive(Box::new(Reader::new(source, keys)?)) } else { Self::Store(source) })
    }
}

fn is_standard(file: &Path) -> bool {
    file == Path::new("-")
}

fn read_keys(file: Option<&Path>) -> Result<Vec<Key>, CommandError> {
    let Some(file) = file else { return Ok(Vec::new()) };
    peat_archive::read_keys(file)
        .map_err(|error| CommandError::Usage(format!("--key-file {}: {error}", file.display())))
}

fn key_dir(node: &DataArgs) -> PathBuf {
    node.key_dir.as_deref().and_then(given).map_or_else(|| data_dir(node.data_dir.as_deref()), PathBuf::from)
}

fn keys_of_store(node: &DataArgs) -> Result<StoreKeys, CommandError> {
    store_keys(&node.store_key_file).map_err(usage)
}

fn usage(error: ConfigError) -> CommandError {
    CommandError::Usage(ErrorChain(&error).to_string())
}

fn print_summary(output: Format, summary: Summary) -> Result<(), CommandError> {
    let Summary { documents, files, files_missing, left_out, .. } = summary;
    let fields = [("documents", documents), ("files", files), ("filesMissing", files_missing), ("leftOut", left_out)];
    Printer::new(output).fields(&fields.map(|(name, count)| (name, json!(count))))?;
    if files_missing > 0 {
        let files = plural(files_missing, "file", "files");
        writeln!(io::stderr(), "note: the backup lacks the content of {files}, which its node did not have")?;
    }
    Ok(())
}

fn print(output: Format, Counts { rows, history, left_out, .. }: Counts) -> Result<(), CommandError> {
    let fields = [("rows", json!(rows)), ("historyRecords", json!(history)), ("leftOut", json!(left_out))];
    Printer::new(output).fields(&fields)
}

/// Gives a verified backup its name, and returns its path.
fn keep(mut new: NewFile, mut path: PathBuf, left_out: u64) -> io::Result<PathBuf> {
    // An earlier backup stays, since it may have the documents that this one lacks.
    if left_out > 0 && path.exists() {
        path = with_suffix(&path, PARTIAL);
        new.set_name(path.file_name().unwrap_or_default());
    }
    new.replace().map_err(|error| error.source)?;
    Ok(path)
}

/// Writes the backup of the node to `file`.
async fn download(
    file: &File,
    api: &ClientArgs,
    failed: impl Fn(io::Error) -> CommandError,
) -> Result<(), CommandError> {
    let client = super::connect(api)?;
    let mut backup = client.backup().await?;
    let mut out = BufWriter::new(file);
    while let Some(bytes) = backup.next().await? {
        out.write_all(&bytes).map_err(&failed)?;
    }
    out.flush().map_err(failed)
}

/// The file to write or replace, behind a symbolic link if `file` is one. Only regular files are replaced.
fn resolve(file: &Path) -> io::Result<PathBuf> {
    let refuse = |reason| Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
    if is_standard(file) {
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
