//! Sends each new version of a file below the roots to all nodes.

use super::folders::open_below;
use super::record::{Found, Record, Update};
use super::request::{AttachmentError, FileRequest, Request, Scope, at_most};
use super::sender::Sender;
use crate::handle::{FileError, HandleError};
use peat_cli::output::ErrorChain;
use peat_content::{Hash, PutError};
use peat_files::durable::{self, Mode};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// The file of the [`Record`] in the data directory.
const SENT_FILE: &str = "outbox-sent";

/// The result of one scan of the roots.
#[derive(Default)]
struct Scan {
    /// By [`Found::name`].
    files: BTreeMap<Hash, (Found, FileRequest)>,
    /// What cannot be sent, and why.
    problems: BTreeMap<String, String>,
}

/// Reads the files that a scan has found, and sends the versions that the record does not list as sent.
struct OutboxScanner {
    sender: Sender,
    record: Record,
    /// The file that stores `record`.
    path: PathBuf,
}

pub(super) async fn run(sender: Sender, data_dir: PathBuf) -> Result<(), FileError> {
    let Some(period) = sender.config().outbox_interval else { return Ok(()) };
    let mut scanner = OutboxScanner::open(sender, data_dir.join(SENT_FILE)).await?;
    let mut before = Scan::default();
    loop {
        let config = scanner.sender.config().clone();
        let data_dir = data_dir.clone();
        // Files of the inbox would go back and forth, and the data folder has keys.
        let scan = move || Scan::of(&config.roots, config.inbox.iter().chain([&data_dir]));
        let Scan { files, mut problems } = spawn_blocking(scan).await.map_err(|_| HandleError::Stopped)?;
        scanner.record.observe(&files);
        for (found, file) in files.values() {
            if before.files.get(&found.name).is_none_or(|(earlier, _)| earlier != found) {
                continue;
            }
            let result = match scanner.read(found, file).await {
                Ok(true) => scanner.send(found, file).await?,
                result => result.map(drop),
            };
            match result {
                Ok(()) => {}
                Err(error @ AttachmentError::Busy { .. }) => {
                    problems.insert("all further ones".to_owned(), error.to_string());
                    break;
                }
                Err(error) => _ = problems.insert(name(file), ErrorChain(&error).to_string()),
            }
        }
        scanner.save().await?;
        let mut new = problems.iter().filter(|(name, _)| !before.problems.contains_key(*name));
        if let Some((file, error)) = new.next() {
            warn!(file, error, others = new.count(), "cannot send a file of the outbox; the node goes on trying");
        }
        before = Scan { files, problems };
        tokio::time::sleep(period).await;
    }
}

impl OutboxScanner {
    /// Fails if the record cannot be read, because all files would be sent again without it.
    async fn open(sender: Sender, path: PathBuf) -> Result<Self, FileError> {
        let bytes = match tokio::fs::read(&path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|error| unusable(&path, &error))?,
        };
        let record = Record::parse(&String::from_utf8_lossy(&bytes)).map_err(|error| unusable(&path, &error))?;
        Ok(Self { sender, record, path })
    }

    /// Records the content of a file, unless that is known. Returns false if the file has changed since the scan.
    async fn read(&mut self, found: &Found, file: &FileRequest) -> Result<bool, AttachmentError> {
        if !self.record.must_read(found) {
            return Ok(true);
        }
        let config = self.sender.config();
        at_most(file.size, config.max_file_bytes, "its size is", "--attachment-max-file-bytes")?;
        let root = config.roots.get(&file.root).cloned().unwrap_or_default();
        let path = file.path.clone();
        let read = move || {
            let mut hash = Sha256::new();
            io::copy(&mut open_below(&root, &path)?, &mut hash)?;
            io::Result::Ok((Hash(hash.finalize().into()), fingerprint(&fs::symlink_metadata(root.join(path))?)))
        };
        let read = spawn_blocking(read).await.map_err(|_| HandleError::Stopped)?;
        let (sha256, after) = read.map_err(|error| AttachmentError::Invalid(error.to_string()))?;
        if after == found.fingerprint {
            self.record.set_content(found, sha256, rand::random());
        }
        Ok(after == found.fingerprint)
    }

    /// Sends a file if its version is pending. The outer error is that of the record.
    async fn send(&mut self, found: &Found, file: &FileRequest) -> Result<Result<(), AttachmentError>, FileError> {
        let Some((sha256, bundle)) = self.record.pending(found) else { return Ok(Ok(())) };
        // The id of the bundle is durable before it is used.
        self.save().await?;
        let files = vec![FileRequest { sha256: Some(sha256.0.to_vec()), ..file.clone() }];
        let bundle_id = format!("outbox-{bundle:016x}");
        let request = Request { bundle_id, files, scope: Scope::AllNodes, priority: None };
        let result = self.sender.send_within(request, true).await;
        match &result {
            Ok(bundle) => {
                self.record.set_sent(found);
                self.save().await?;
                info!(file = name(file), distribution = bundle.files[0].id, "a file of the outbox is on its way");
            }
            // It may have changed although its metadata have not.
            Err(AttachmentError::Invalid(_)) => self.record.invalidate(found),
            Err(_) => {}
        }
        Ok(result.map(drop))
    }

    async fn save(&mut self) -> Result<(), FileError> {
        let Some(update) = self.record.take_update() else { return Ok(()) };
        let path = self.path.clone();
        spawn_blocking(move || write_update(&path, update))
            .await
            .map_err(|_| HandleError::Stopped)?
            .map_err(|error| unusable(&self.path, &error))
    }
}

/// Writes an update of the record, and returns once it is on disk.
fn write_update(path: &Path, update: Update) -> io::Result<()> {
    match update {
        Update::Replace(text) => durable::replace(path, Mode::PRIVATE, text.as_bytes()).map_err(|error| error.source),
        Update::Append(text) => {
            let mut file = File::options().append(true).open(path)?;
            file.write_all(text.as_bytes()).and_then(|()| file.sync_data())
        }
    }
}

fn name(file: &FileRequest) -> String {
    format!("{}/{}", file.root, file.path)
}

fn unusable(record: &Path, error: &dyn std::error::Error) -> FileError {
    PutError::Disk(io::Error::other(format!("{}: {error}", record.display()))).into()
}

/// Changes with each write or replacement of a file, since no program can set the status change time.
fn fingerprint(file: &Metadata) -> u64 {
    let place = [file.dev(), file.ino(), file.len()].map(u64::to_be_bytes);
    let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()].map(i64::to_be_bytes);
    let hash = Sha256::new().chain_update(place.as_flattened()).chain_update(times.as_flattened()).finalize();
    u64::from_be_bytes(std::array::from_fn(|index| hash[index]))
}

impl Scan {
    /// Leaves out hidden files, links, and the folders `excluded`.
    fn of<'a>(roots: &BTreeMap<String, PathBuf>, excluded: impl Iterator<Item = &'a PathBuf>) -> Self {
        let excluded: Vec<_> = excluded.flat_map(fs::metadata).map(|found| (found.dev(), found.ino())).collect();
        let mut scan = Self::default();
        let mut folders: Vec<_> = roots.iter().map(|(root, folder)| (root, folder.clone(), String::new())).collect();
        while let Some((root, folder, prefix)) = folders.pop() {
            if fs::metadata(&folder).is_ok_and(|found| excluded.contains(&(found.dev(), found.ino()))) {
                scan.problems.insert(format!("{root}/{prefix}"), "it is the inbox or the data directory".to_owned());
                continue;
            }
            let entries = fs::read_dir(&folder).inspect_err(|error| {
                scan.problems.insert(format!("{root}/{prefix}"), error.to_string());
            });
            for entry in entries.into_iter().flatten().flatten() {
                let name = entry.file_name();
                let path = format!("{prefix}{}", name.to_string_lossy());
                match entry.metadata() {
                    _ if name.as_encoded_bytes().starts_with(b".") => {}
                    _ if name.to_str().is_none() => {
                        scan.problems.insert(format!("{root}/{path}"), "its name is not UTF-8".to_owned());
                    }
                    Ok(found) if found.is_dir() => folders.push((root, entry.path(), path + "/")),
                    Ok(found) if found.is_file() => {
                        let size = found.len();
                        let modified = (found.mtime(), found.mtime_nsec());
                        let found = Found::new(root, &path, size, modified, fingerprint(&found));
                        let file = FileRequest { root: root.clone(), path, size, ..FileRequest::default() };
                        scan.files.insert(found.name, (found, file));
                    }
                    Ok(_) | Err(_) => {}
                }
            }
        }
        scan
    }
}
