//! `peat-node file put`.

use super::progress::Progress;
use super::{about, checked};
use crate::cli::{ClientArgs, FilePutArgs};
use crate::commands::link::size;
use crate::commands::output::Printer;
use crate::commands::{CommandError, connect};
use bytes::Bytes;
use peat_client::files::PutOptions;
use serde_json::json;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const READ_BYTES: u64 = 256 * 1024;

pub(super) async fn run(args: &FilePutArgs, api: &ClientArgs) -> Result<(), CommandError> {
    let client = connect(api)?;
    for (path, name) in sources(&args.source, args.name.as_deref().unwrap_or_default())? {
        let is_input = path == Path::new("-");
        let file = if is_input { io::stdin().as_fd().try_clone_to_owned().map(File::from) } else { File::open(&path) };
        let file = file.map_err(unreadable(&path))?;
        // Files of the kernel have the length 0, and standard input may be read in part.
        let length = file.metadata().ok().filter(|found| found.is_file() && !is_input).map(|found| found.len());
        let options = PutOptions {
            size: length.filter(|length| *length > 0),
            content_type: args.content_type.clone(),
            priority: Some(args.priority.clone()),
            targets: args.to.clone(),
            ttl_secs: args.ttl,
        };
        let ((sender, parts), progress) = (mpsc::channel(2), Progress::new(&name));
        let reader = tokio::task::spawn_blocking(move || {
            let result = read(&file, options.size, progress, &sender);
            // A stream that just ends would be stored as a whole file.
            result.inspect_err(|error| drop(sender.blocking_send(Err(error.kind().into()))))
        });
        let stored = match client.put_file(&name, &options, ReceiverStream::new(parts)).await {
            Ok(stored) => stored,
            Err(error) => {
                // The reader may wait for input for ever.
                let read = tokio::time::timeout(client.timeout() / 100, reader).await;
                return Err(if let Ok(Ok(Err(error))) = read { unreadable(&path)(error) } else { about(&name)(error) });
            }
        };
        Printer::new(api.output).line(&format!("put {name}, {}", size(stored.size)), || json!(stored))?;
    }
    Ok(())
}

/// Sends the bytes of `file`. The last ones follow only if the file has not changed meanwhile.
fn read(
    file: &File,
    length: Option<u64>,
    mut progress: Progress,
    parts: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let state = || file.metadata().and_then(|found| Ok((found.len(), found.modified()?)));
    let (before, mut done) = (state()?, 0);
    loop {
        let mut part = Vec::with_capacity(READ_BYTES as usize);
        let count = file.take(READ_BYTES).read_to_end(&mut part)? as u64;
        done += count;
        let is_last = count < READ_BYTES || length.is_some_and(|length| done >= length);
        if is_last && length.is_some_and(|length| done != length || state().ok() != Some(before)) {
            return Err(io::Error::other("it changed while it was read, and is not stored: put it again"));
        }
        if parts.blocking_send(Ok(part.into())).is_err() || is_last {
            return Ok(());
        }
        progress.show("storing", done, length);
    }
}

/// Each file to read, with its name. All names are checked before the first file is put.
fn sources(source: &Path, name: &str) -> Result<Vec<(PathBuf, String)>, CommandError> {
    let is_input = source == Path::new("-");
    let name = match name {
        _ if !name.is_empty() && !name.ends_with('/') => name.to_owned(),
        _ if is_input => return Err(CommandError::Usage("standard input needs a NAME".to_owned())),
        // `.` and `..` have no last part.
        _ if source.file_name().is_none() => {
            name.to_owned() + last_part(&source.canonicalize().map_err(unreadable(source))?)?
        }
        _ => name.to_owned() + last_part(source)?,
    };
    let (mut files, mut rest) = (Vec::new(), vec![(source.to_owned(), name)]);
    while let Some((path, name)) = rest.pop() {
        checked(&name)?;
        if is_input || !path.is_dir() {
            files.push((path, name));
            continue;
        }
        for entry in fs::read_dir(&path).map_err(unreadable(&path))? {
            let entry = entry.map_err(unreadable(&path))?;
            if entry.file_type().is_ok_and(|kind| kind.is_file() || kind.is_dir()) {
                rest.push((entry.path(), format!("{name}/{}", last_part(&entry.path())?)));
            } else {
                let _ = writeln!(io::stderr(), "skipped {}: a link or a special file", entry.path().display());
            }
        }
    }
    files.sort();
    Ok(files)
}

fn last_part(path: &Path) -> Result<&str, CommandError> {
    let part = path.file_name().and_then(|part| part.to_str());
    part.ok_or_else(|| CommandError::Usage(format!("{} has no name in UTF-8: put it with a NAME", path.display())))
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> CommandError {
    move |source| CommandError::Read { from: path.display().to_string(), source }
}
