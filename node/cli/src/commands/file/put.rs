//! `peat-node file put`.

use super::progress::Progress;
use super::{Failures, about, checked};
use crate::commands::output::{Printer, note, plural};
use crate::commands::{CommandError, connect, peers};
use crate::{ClientArgs, FilePutArgs};
use bytes::Bytes;
use peat_cli::output::{printable, size};
use peat_cli::value::list;
use peat_client::files::{FileInfo, PutOptions};
use peat_client::{CallError, Client};
use peat_content::names_node;
use peat_files::durable;
use peat_node_core::hold::Hold;
use peat_node_core::ids::Key;
use peat_proto::sidecar::peat::node::v1::Peer;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const READ_BYTES: u64 = 256 * 1024;

/// How long a failed put waits for the error of its reader, which says more.
const READER_TIME: Duration = Duration::from_millis(500);

pub(super) async fn run(args: &FilePutArgs, api: &ClientArgs) -> Result<(), CommandError> {
    let client = connect(api)?;
    let name = name_of(&args.source, args.name.as_deref().unwrap_or_default())?;
    let known = client.list_files(checked(&name)?).await?.into_iter();
    let known: BTreeMap<_, _> = known.map(|file| (file.name.clone(), file)).collect();
    let mut failures = Failures::new(args.source.is_dir());
    let sources = sources(&args.source, name, &mut failures)?;
    if sources.is_empty() {
        note(&format!("nothing was put: {} has no files", args.source.display()));
    }
    let existing = sources.iter().filter(|(_, name)| known.contains_key(name)).count() as u64;
    if existing > 0 {
        let files = plural(existing, "existing file", "existing files");
        note(&format!("this replaces {files}, including the earlier --to, --priority and --ttl"));
    }
    warn_of_targets(&client, &args.send.to, sources.iter().map(|(_, name)| name.as_str())).await;
    for (path, name) in sources {
        let options = PutOptions { content_type: args.content_type.clone(), ..(&args.send).into() };
        let stored = match keep(&client, &path, known.get(&name).filter(|file| file.state == "here"), &options).await {
            Some(kept) => Ok(kept),
            None => {
                let put = async |size, content| client.put_file(&name, &PutOptions { size, ..options }, content).await;
                send_file(&path, &name, put).await
            }
        };
        if let Some(stored) = failures.check(stored)? {
            Printer::new(api.output).line(&format!("put {name}, {}", size(stored.size)), || json!(stored))?;
        }
    }
    failures.finish("put")
}

/// The key of the description of a file. None if the name is not valid.
fn file_key(name: &str) -> Option<Key> {
    peat_client::files::check_name(name).ok()?;
    peat_content::file_key(name)
}

/// Warns of unknown targets, and once for each connected one that does not hold a file, and so would never fetch it.
pub(super) async fn warn_of_targets(client: &Client, targets: &[String], names: impl Iterator<Item = &str> + Clone) {
    if targets.is_empty() {
        return;
    }
    // A caller may be allowed to put files, and not to see peers.
    let Ok(answer) = peers::details(client).await else { return };
    for target in list(targets).filter(|target| *target != "*") {
        let mut known = answer.peers.iter().chain(&answer.absent_peers);
        if !known.any(|peer| names_node(target, &peer.name, &peer.endpoint_id)) {
            note(&format!("--to: `{target}` is no known peer of this node, so the name cannot be checked"));
        }
    }
    let is_target = |peer: &&Peer| list(targets).any(|target| names_node(target, &peer.name, &peer.endpoint_id));
    for peer in answer.peers.iter().filter(is_target) {
        let Ok(hold) = Hold::parse(peer.hold.iter().map(String::as_str)) else { continue };
        if let Some(key) = names.clone().filter_map(file_key).find(|key| !hold.has(key)) {
            let text = format!(
                "{} does not get {}: it does not hold `{}:{}`",
                peer.name,
                key.doc_id(),
                key.collection(),
                key.partition()
            );
            let _ = writeln!(io::stderr(), "warning: {}", printable(&text));
        }
    }
}

/// Puts a file without its bytes if the node has the same, so that it needs no room.
async fn keep(client: &Client, path: &Path, known: Option<&FileInfo>, options: &PutOptions) -> Option<FileInfo> {
    let known =
        known.filter(|known| path.metadata().is_ok_and(|found| found.is_file() && found.len() == known.size))?;
    let mut file = File::open(path).ok()?;
    let mut hash = Sha256::new();
    let hash = tokio::task::spawn_blocking(move || io::copy(&mut file, &mut hash).map(|_| hash.finalize()));
    let sha256 = Some(hex::encode(hash.await.ok()?.ok()?)).filter(|hash| *hash == known.sha256)?;
    let options = PutOptions { size: Some(0), sha256: Some(sha256), ..options.clone() };
    client.put_file(&known.name, &options, futures::stream::empty()).await.ok()
}

/// Passes the length and the bytes of a file to `put`, or those of standard input if `path` is `-`.
pub(super) async fn send_file<T>(
    path: &Path,
    name: &str,
    put: impl AsyncFnOnce(Option<u64>, ReceiverStream<io::Result<Bytes>>) -> Result<T, CallError>,
) -> Result<T, CommandError> {
    let is_input = path == Path::new("-");
    let file = if is_input { io::stdin().as_fd().try_clone_to_owned().map(File::from) } else { File::open(path) };
    let file = file.map_err(unreadable(path))?;
    // Files of the kernel have the length 0, and standard input may be read in part.
    let length = file.metadata().ok().filter(|found| found.is_file() && !is_input).map(|found| found.len());
    let length = length.filter(|length| *length > 0);
    let (sender, parts) = mpsc::channel(2);
    let progress = Progress::new(name);
    let reader = tokio::task::spawn_blocking(move || {
        let result = read(&file, length, progress, &sender);
        // A stream that just ends would be stored as a whole file.
        result.inspect_err(|error| drop(sender.blocking_send(Err(error.kind().into()))))
    });
    let stored = put(length, ReceiverStream::new(parts)).await;
    // After a refusal, the reader may wait for input for ever.
    match tokio::time::timeout(READER_TIME, reader).await {
        Ok(Ok(Err(error))) => Err(unreadable(path)(error)),
        _ => stored.map_err(about(name)),
    }
}

/// Sends the bytes of `file`, as long as it does not change.
fn read(
    file: &File,
    length: Option<u64>,
    mut progress: Progress,
    parts: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let state = || file.metadata().and_then(|found| Ok((found.len(), found.modified()?)));
    let before = state()?;
    let mut done = 0;
    loop {
        let mut part = Vec::with_capacity(READ_BYTES as usize);
        let count = file.take(READ_BYTES).read_to_end(&mut part)? as u64;
        done += count;
        let is_last = count < READ_BYTES || length.is_some_and(|length| done >= length);
        if length.is_some_and(|length| is_last && done != length || state().ok() != Some(before)) {
            return Err(io::Error::other(
                "it changed while it was read, and is not stored. To put a growing file, use `- NAME < FILE`",
            ));
        }
        if parts.blocking_send(Ok(part.into())).is_err() || is_last {
            return Ok(());
        }
        progress.show("storing", done, length);
    }
}

/// The name in the mesh of what is at `source`.
fn name_of(source: &Path, name: &str) -> Result<String, CommandError> {
    Ok(match name {
        _ if !name.is_empty() && !name.ends_with('/') => name.to_owned(),
        _ if source == Path::new("-") => return Err(CommandError::Usage("standard input needs a NAME".to_owned())),
        // `.` and `..` have no last part.
        _ if source.file_name().is_none() => {
            name.to_owned() + last_part(&source.canonicalize().map_err(unreadable(source))?)?
        }
        _ => name.to_owned() + last_part(source)?,
    })
}

/// Each file to read, with its name.
fn sources(source: &Path, name: String, failures: &mut Failures) -> Result<Vec<(PathBuf, String)>, CommandError> {
    let mut files = Vec::new();
    let mut rest = vec![(source.to_owned(), name)];
    while let Some((path, name)) = rest.pop() {
        if path == Path::new("-") || !path.is_dir() {
            files.push((path, name));
            continue;
        }
        let entries = fs::read_dir(&path).and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(unreadable(&path));
        for entry in failures.check(entries)?.into_iter().flatten() {
            if durable::is_temporary(entry.file_name()) {
                let _ = writeln!(io::stderr(), "skipped {}: an unfinished download or backup", entry.path().display());
            } else if entry.file_type().is_ok_and(|kind| kind.is_file() || kind.is_dir()) {
                let name =
                    last_part(&entry.path()).and_then(|part| checked(&format!("{name}/{part}")).map(str::to_owned));
                rest.extend(failures.check(name)?.map(|name| (entry.path(), name)));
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
    part.ok_or_else(|| CommandError::Usage(format!("{} has no valid UTF-8 name: give it a NAME", path.display())))
}

pub(super) fn unreadable(path: &Path) -> impl Fn(io::Error) -> CommandError {
    move |source| CommandError::Read { from: path.display().to_string(), source }
}
