//! Fetches the images and files of a workload from the local node of the mesh.
//!
//! Each workload has a folder with the files of its present and its previous revision, so that repairs and rollbacks
//! need no link.

pub(crate) mod delta;
mod images;
pub(crate) mod packing;
mod uploads;

use super::{OnProgress, storage};
use connectrpc::ErrorCode;
use packing::Verified;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::{Intent, Record};
use peat_agent_core::spec::MeshFile;
use peat_cli::output::size;
use peat_client::files::{Download, Fetched};
use peat_client::{CallError, Client, Options};
use peat_files::durable::{self, Mode, NewFile};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::fs;
use tokio::runtime::Handle;

/// The folder of the files of workloads in the mesh.
pub(crate) const FILES: &str = "workloads/";

/// How often the progress of a fetch changes. Each change is reported to all nodes, and a fetch may take days.
const PROGRESS_STEPS: u64 = 50;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The node of the mesh as a source of images and files.
#[derive(Debug)]
pub struct MeshSource {
    /// How to reach the node. None: the agent has none.
    pub node: Option<Options>,
    /// As in `DOCKER_HOST`.
    pub docker_host: String,
    /// Has a folder for each workload.
    pub dir: PathBuf,
}

/// A file to fetch.
#[derive(Debug, Clone)]
struct Wanted {
    /// The last part of its name in the mesh, and its name on disk.
    id: String,
    /// For people.
    label: String,
    /// What it must be. It is [`packing::pack`]ed unless `id` is its hash.
    content: MeshFile,
}

impl MeshSource {
    /// The folder in which each file of a workload has its [`MeshFile::id`].
    pub(super) fn folder(&self, id: &WorkloadId) -> PathBuf {
        self.dir.join(id.as_str())
    }

    /// Waits for the files of a record, however long the link takes.
    pub(super) async fn fetch_files(&self, record: &Record, progress: OnProgress<'_>) -> Result<(), Failure> {
        let files = record.intent.spec.mesh_files();
        for (label, file) in &files {
            self.take_upload(&record.id, file).await.map_err(|error| storage::failure(label, &error))?;
        }
        let wanted = files.into_iter().map(|(label, content)| Wanted { id: content.id(), label, content });
        self.fetch(FILES, wanted.collect(), &self.folder(&record.id), &|text| {
            progress(format!("fetching files: {text}"))
        })
        .await
    }

    /// Removes the files that neither a deployed record nor its previous revision has. At worst one stays.
    pub(super) async fn deployed(&self, record: &Record) {
        self.keep_files(record, None).await;
    }

    /// The same, but those of the revision that runs in place of the record stay too.
    pub(super) async fn keep_files(&self, record: &Record, running: Option<&Intent>) {
        let Ok(mut entries) = fs::read_dir(self.folder(&record.id)).await else { return };
        let revisions = [&record.intent].into_iter().chain(record.previous.as_deref()).chain(running);
        let kept: BTreeSet<_> = revisions.flat_map(|it| it.spec.mesh_files()).map(|(_, file)| file.id()).collect();
        while let Ok(Some(entry)) = entries.next_entry().await {
            if !kept.contains(&*entry.file_name().to_string_lossy()) {
                let _ = fs::remove_file(entry.path()).await;
            }
        }
    }

    /// Removes the files of a deleted workload.
    pub(super) async fn deleted(&self, id: &WorkloadId) {
        for folder in [self.folder(id), self.uploads(id)] {
            let _ = fs::remove_dir_all(folder).await;
        }
    }

    fn client(&self) -> Result<Client, Failure> {
        let lacks_node = || unavailable("it comes through the mesh, and the agent has no --node-api");
        Client::new(self.node.as_ref().ok_or_else(lacks_node)?).map_err(|error| unavailable(error.to_string()))
    }

    /// Copies files below `prefix` into `folder`, unless they are there.
    async fn fetch(
        &self,
        prefix: &str,
        wanted: Vec<Wanted>,
        folder: &Path,
        progress: OnProgress<'_>,
    ) -> Result<(), Failure> {
        let mut missing: BTreeMap<_, _> =
            wanted.into_iter().map(|file| (format!("{prefix}{}", file.id), file)).collect();
        missing.retain(|_, file| !folder.join(&file.id).exists());
        if missing.is_empty() {
            return Ok(());
        }
        let client = self.client()?;
        // QEMU's user must be able to pass.
        storage::create_folder(folder, 0o711).await.map_err(|error| storage::failure(folder.display(), &error))?;
        let mut done = 0;
        let mut reported = None;
        loop {
            let listed = client.list_held_files(prefix).await.map_err(refused)?;
            let mut here = 0;
            let mut rest = 0;
            let mut searching = None;
            let mut too_large = None;
            let mut undescribed: BTreeSet<_> = missing.keys().cloned().collect();
            for info in listed.files.into_iter().filter(|info| undescribed.remove(&info.name)) {
                // The node goes on with these by itself, also when space comes free.
                let is_asked_for = ["fetching", "searching", "no-space"].contains(&info.state.as_str());
                if !is_asked_for
                    && let Some(download) = download(&client, &info.name).await?
                    && let Some(file) = missing.remove(&info.name)
                {
                    save(download, file, folder).await?;
                    done += info.size;
                    continue;
                }
                here += info.bytes_here;
                rest += info.size;
                match info.state.as_str() {
                    "searching" => searching = searching.or(Some(info.name)),
                    "no-space" => too_large = too_large.or(Some(info.name)),
                    _ => {}
                }
            }
            if missing.is_empty() {
                return Ok(());
            }
            if listed.complete
                && let Some(name) = undescribed.first()
            {
                let advice = "put an image that has it, and send the order again";
                let text = format!("the image was put into the mesh without its {}: {advice}", missing[name].label);
                return Err(Failure::new(Cause::InvalidSpec, text));
            }
            let obstacle = match (too_large, undescribed.first(), searching) {
                (Some(name), ..) => {
                    let advice = "see its disk and --disk-limit-bytes (or --files-max-bytes, if set)";
                    format!("; the node has no space for {}: {advice}", missing[&name].label)
                }
                (_, Some(name), _) => format!("; the mesh has no {} yet", missing[name].label),
                (.., Some(name)) => format!("; no node in reach has {}", missing[&name].label),
                (None, None, None) => String::new(),
            };
            let here = done + here;
            let all = done + rest;
            let state = Some((here * PROGRESS_STEPS / all.max(1), all, obstacle.clone()));
            if std::mem::replace(&mut reported, state.clone()) != state {
                progress(format!("{} of {}{obstacle}", size(here), size(all)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn unavailable(reason: impl Into<String>) -> Failure {
    Failure::new(Cause::ImageMissing, reason)
}

fn refused(error: CallError) -> Failure {
    unavailable(format!("fetch from the node of the mesh: {error}"))
}

/// Makes the node fetch a file. None until it has it.
async fn download(client: &Client, name: &str) -> Result<Option<Download>, Failure> {
    match client.get_file(name, Duration::ZERO, None).await {
        Ok(Fetched::Here(download)) => Ok(Some(download)),
        Ok(Fetched::Missing(_)) | Err(CallError { code: ErrorCode::ResourceExhausted, .. }) => Ok(None),
        Err(error) => Err(refused(error)),
    }
}

async fn save(mut download: Download, file: Wanted, folder: &Path) -> Result<(), Failure> {
    let runtime = Handle::current();
    let folder = folder.to_owned();
    let label = file.label.clone();
    let write = move || write_download(&runtime, &mut download, file, &folder);
    let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
    written.map_err(|error| storage::failure(format!("fetch {label} from the mesh"), &error))
}

/// Writes a download into `folder`, and unpacks it if its id is not the hash of its content. Blocks the thread.
fn write_download(runtime: &Handle, download: &mut Download, file: Wanted, folder: &Path) -> io::Result<()> {
    let received =
        packing::Parts::new(|| Ok(runtime.block_on(download.next()).map_err(io::Error::other)?.map(Vec::from)));
    let is_packed = file.id != file.content.sha256;
    let plain: Box<dyn io::Read> =
        if is_packed { Box::new(packing::unpack(received, &file.content)?) } else { Box::new(received) };
    write_checked(plain, file.content, &folder.join(&file.id))
}

/// Writes a file, which gets its name when it is whole, checked and durable. Blocks of zeros take no space.
fn write_checked(plain: impl io::Read, content: MeshFile, path: &Path) -> io::Result<()> {
    let mut plain = io::BufReader::with_capacity(1 << 16, Verified::new(plain, content));
    let mut new = NewFile::begin(path, Mode::PRIVATE)?;
    let temporary = new.file();
    while let block @ [_, ..] = plain.fill_buf()? {
        let count = block.len();
        if block.iter().all(|byte| *byte == 0) {
            temporary.seek_relative(count as i64)?
        } else {
            temporary.write_all(block)?
        }
        plain.consume(count);
    }
    let size = temporary.stream_position()?;
    temporary.set_len(size)?;
    // Another fetch may have been faster, and a guest may already use that file.
    match new.create() {
        Err(error) if error.source.kind() == io::ErrorKind::AlreadyExists => Ok(durable::sync_parent(path)?),
        created => Ok(created?),
    }
}
