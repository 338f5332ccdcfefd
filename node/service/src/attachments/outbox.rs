//! Sends each new or changed file below the roots to all nodes.

use super::request::{AttachmentError, FileRequest, Request, Scope};
use super::sender::Sender;
use crate::handle::{FileError, HandleError};
use peat_cli::output::ErrorChain;
use peat_content::{Hash, PutError};
use peat_node_identity::write_private_file;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// The file in the data folder with the versions that were sent, one on each line.
const SENT_FILE: &str = "outbox-sent";

/// Files between two saves of [`SENT_FILE`]. After a crash that many are offered again, and inboxes compare their hash.
const BATCH: usize = 64;

/// What a look at the roots has found.
#[derive(Default)]
struct Scan {
    /// By their version: the hash of place, size and time.
    files: BTreeMap<Hash, FileRequest>,
    /// What cannot be sent, and why.
    problems: BTreeMap<String, String>,
    /// Whether a folder could not be read, so that files may be missing that still exist.
    is_partial: bool,
}

pub(super) async fn run(sender: Sender, data_dir: PathBuf) -> Result<(), FileError> {
    let Some(period) = sender.config().outbox_interval else { return Ok(()) };
    let path = data_dir.join(SENT_FILE);
    let text = tokio::fs::read_to_string(&path).await.unwrap_or_default();
    let mut sent: BTreeSet<Hash> = text.lines().flat_map(|line| line.to_owned().try_into()).collect();
    let mut before = Scan::default();
    loop {
        let (config, data_dir) = (sender.config().clone(), data_dir.clone());
        // Files of the inbox would go back and forth, and the data folder has keys.
        let scan = move || Scan::of(&config.roots, config.inbox.iter().chain([&data_dir]));
        let Scan { files, mut problems, is_partial } = spawn_blocking(scan).await.map_err(|_| HandleError::Stopped)?;
        let count = sent.len();
        sent.retain(|version| is_partial || files.contains_key(version));
        let mut unsaved = count - sent.len();
        for (version, file) in files.iter().filter(|(version, _)| before.files.contains_key(version)) {
            if sent.contains(version) {
                continue;
            }
            let (bundle_id, name) = (uuid::Uuid::new_v4().to_string(), format!("{}/{}", file.root, file.path));
            let request = Request { bundle_id, files: vec![file.clone()], scope: Scope::AllNodes, priority: None };
            match sender.send_within(request, true).await {
                Ok(bundle) => {
                    info!(file = name, distribution = bundle.files[0].id, "a file of the outbox is on its way");
                    unsaved += usize::from(sent.insert(*version));
                }
                Err(error @ AttachmentError::Busy { .. }) => {
                    problems.insert("all further ones".to_owned(), error.to_string());
                    break;
                }
                Err(error) => drop(problems.insert(name, ErrorChain(&error).to_string())),
            }
            if unsaved >= BATCH {
                unsaved = save(&path, &sent).await.map(|()| 0)?;
            }
        }
        if unsaved > 0 {
            save(&path, &sent).await?;
        }
        let mut new = problems.iter().filter(|(name, _)| !before.problems.contains_key(*name));
        if let Some((file, error)) = new.next() {
            warn!(file, error, others = new.count(), "cannot send a file of the outbox; the node goes on trying");
        }
        before = Scan { files, problems, is_partial };
        tokio::time::sleep(period).await;
    }
}

async fn save(path: &Path, sent: &BTreeSet<Hash>) -> Result<(), FileError> {
    let (path, text) = (path.to_owned(), sent.iter().map(|version| format!("{version}\n")).collect::<String>());
    let saved = spawn_blocking(move || write_private_file(&path, text.as_bytes())).await;
    Ok(saved.map_err(|_| HandleError::Stopped)?.map_err(PutError::Disk)?)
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
                scan.is_partial = true;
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
                        let version = format!("{root}/{path}/{}/{}.{}", found.len(), found.mtime(), found.mtime_nsec());
                        let file =
                            FileRequest { root: root.clone(), path, size: found.len(), ..FileRequest::default() };
                        scan.files.insert(Hash(Sha256::digest(version).into()), file);
                    }
                    Ok(_) | Err(_) => {}
                }
            }
        }
        scan
    }
}
