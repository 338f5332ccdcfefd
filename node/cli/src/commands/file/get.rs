//! `peat-node file get`.

use super::progress::Progress;
use super::{Failures, about, below, checked};
use crate::commands::output::{Printer, note, plural};
use crate::commands::{CommandError, connect};
use crate::{ClientArgs, Format};
use connectrpc::ErrorCode;
use peat_cli::output::size;
use peat_client::Client;
use peat_client::files::{Download, Fetched, Missing};
use peat_files::durable::{self, DEFAULT_FOLDER_MODE, Mode, NewFile};
use serde_json::json;
use std::collections::VecDeque;
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long one request waits, before the progress is shown.
const POLL: Duration = Duration::from_millis(500);

/// So many files of a folder are on their way at a time, or so many bytes.
const AHEAD: (usize, u64) = (32, 4 << 20);

/// How often a read continues without a new byte. A node breaks it off when it finds a damaged chunk.
const RETRIES: u32 = 2;

pub(super) async fn run(
    name: &str,
    destination: &Path,
    wait: Option<Duration>,
    allows_stale: bool,
    api: &ClientArgs,
) -> Result<(), CommandError> {
    let end = wait.and_then(|wait| Instant::now().checked_add(wait));
    let getter = Getter { client: connect(api)?, end, allows_stale, output: api.output };
    let is_output = destination == Path::new("-");
    if name.ends_with('/') && !is_output {
        return getter.folder(name, destination).await;
    }
    let download = getter.open(checked(name)?, None).await?;
    if is_output {
        return getter.copy(name, download, &mut io::stdout(), CommandError::from).await.map(drop);
    }
    let is_folder = destination.is_dir() || destination.as_os_str().as_encoded_bytes().ends_with(b"/");
    let path =
        if is_folder { destination.join(name.rsplit('/').next().unwrap_or(name)) } else { destination.to_owned() };
    getter.save(name, download, &path).await
}

struct Getter {
    client: Client,
    end: Option<Instant>,
    allows_stale: bool,
    output: Format,
}

impl Getter {
    /// Writes the files below `prefix` as they arrive. The node fetches a few at a time, so that all need not fit.
    async fn folder(&self, prefix: &str, folder: &Path) -> Result<(), CommandError> {
        let mut rest: VecDeque<_> = below(&self.client, prefix).await?.into_iter().map(|file| file.name).collect();
        let mut failures = Failures::new(true);
        let mut progress = Progress::new(prefix);
        while !rest.is_empty() {
            let is_late = self.end.is_some_and(|end| Instant::now() >= end);
            let mut missing = Vec::new();
            let mut fetching = (0, 0);
            let mut all = (0, 0);
            while let Some(name) = rest.pop_front() {
                match failures.check(self.try_save(&name, prefix, folder).await)?.flatten() {
                    Some(Missing { message, .. }) if is_late => drop(failures.check::<()>(Err(late(&name, &message)))),
                    Some(Missing { state, bytes_here, size, .. }) => {
                        if state == "fetching" {
                            fetching = (fetching.0 + 1, fetching.1 + size);
                        }
                        all = (all.0 + bytes_here, all.1 + size);
                        missing.push(name);
                    }
                    None => {}
                }
                if fetching.0 >= AHEAD.0 || fetching.1 >= AHEAD.1 {
                    break;
                }
            }
            if !missing.is_empty() {
                progress.show(
                    &format!("waiting for {}", plural(missing.len() as u64, "file", "files")),
                    all.0,
                    Some(all.1),
                );
                tokio::time::sleep(if fetching.0 > 0 { POLL / 10 } else { POLL }).await;
            }
            missing.into_iter().rev().for_each(|name| rest.push_front(name));
        }
        failures.finish("written")
    }

    /// Writes a file of a folder if the node has it.
    async fn try_save(&self, name: &str, prefix: &str, folder: &Path) -> Result<Option<Missing>, CommandError> {
        // Another node wrote the name, and it must not lead out of the folder.
        let path = folder.join(checked(name)?.strip_prefix(prefix).unwrap_or(name));
        match self.fetch(name, Duration::ZERO, None).await? {
            Fetched::Here(download) => self.save(name, download, &path).await.map(|()| None),
            Fetched::Missing(missing) => Ok(Some(missing)),
        }
    }

    /// Writes a file, which appears when it is whole. As with `cp`, a link or a mode at `path` stays.
    async fn save(&self, name: &str, download: Download, path: &Path) -> Result<(), CommandError> {
        let failed = |source| CommandError::Write { path: path.to_owned(), source };
        let is_replaced = path.is_file();
        let bytes = match path.metadata().ok() {
            // Such as /dev/null or a pipe, which must not be replaced.
            Some(found) if !found.is_file() => {
                self.copy(name, download, &mut File::create(path).map_err(failed)?, failed).await?
            }
            found => {
                let path = path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(failed)?;
                let mut temporary = create_beside(&path, found.map(|found| found.permissions())).map_err(failed)?;
                let bytes = self.copy(name, download, temporary.file(), failed).await?;
                temporary.replace().map_err(|error| failed(error.source))?;
                bytes
            }
        };
        if is_replaced {
            note(&format!("{} existed, and was replaced", path.display()));
        }
        let json = || json!({ "name": name, "path": path.to_string_lossy(), "size": bytes });
        Printer::new(self.output).line(&format!("wrote {}, {}", path.display(), size(bytes)), json)
    }

    async fn copy(
        &self,
        name: &str,
        mut download: Download,
        out: &mut impl Write,
        failed: impl Fn(io::Error) -> CommandError,
    ) -> Result<u64, CommandError> {
        let mut progress = Progress::new(name);
        let mut done = 0;
        let mut retries = 0;
        let sha256 = download.sha256.clone();
        let total = download.bytes;
        loop {
            match download.next().await {
                Ok(None) => return out.flush().map(|()| done).map_err(failed),
                Ok(Some(bytes)) => {
                    out.write_all(&bytes).map_err(&failed)?;
                    done += bytes.len() as u64;
                    retries = 0;
                    progress.show("writing", done, Some(total));
                }
                Err(error) if retries == RETRIES => return Err(about(name)(error)),
                Err(_) => (download, retries) = (self.open(name, Some((&sha256, done))).await?, retries + 1),
            }
        }
    }

    /// One request. The last one of a wait may give the previous version.
    async fn fetch(&self, name: &str, wait: Duration, resume: Option<(&str, u64)>) -> Result<Fetched, CommandError> {
        if !self.allows_stale || self.end.is_some_and(|end| Instant::now() + wait < end) {
            return self.client.get_file(name, wait, resume).await.map_err(about(name));
        }
        let fetched = self.client.get_file_or_previous(name, wait, resume).await.map_err(about(name))?;
        if resume.is_none() && matches!(fetched, Fetched::Here(Download { is_previous: true, .. })) {
            note(&format!("{name} has a newer version, which has not arrived: this is the previous one"));
        }
        Ok(fetched)
    }

    /// Waits until the node has the file.
    async fn open(&self, name: &str, resume: Option<(&str, u64)>) -> Result<Download, CommandError> {
        let mut progress = Progress::new(name);
        let mut retries = 0;
        loop {
            let wait = self.end.map_or(POLL, |end| POLL.min(end.saturating_duration_since(Instant::now())));
            let fetched = match self.fetch(name, wait, resume).await {
                // If the first chunk is damaged, the node may break off before the headers have left.
                Err(CommandError::Call(error)) if error.code == ErrorCode::Unavailable && retries < RETRIES => {
                    retries += 1;
                    continue;
                }
                fetched => fetched?,
            };
            match fetched {
                Fetched::Here(download) => return Ok(download),
                Fetched::Missing(Missing { message, .. }) if wait < POLL => return Err(late(name, &message)),
                Fetched::Missing(Missing { state, bytes_here, size, .. }) => {
                    let action = if state == "searching" { "no node in reach has it; waiting" } else { &state };
                    progress.show(action, bytes_here, Some(size));
                    if state == "disk-error" {
                        // The node does not wait in this state.
                        tokio::time::sleep(POLL).await;
                    }
                }
            }
        }
    }
}

fn late(name: &str, message: &str) -> CommandError {
    CommandError::Failed(format!("{name}: {message}"))
}

/// A temporary file in the folder of `path`, which is created if need be.
fn create_beside(path: &Path, present: Option<Permissions>) -> io::Result<NewFile> {
    let folder = path.parent().unwrap_or(path);
    if let Some(file) = folder.ancestors().find(|part| part.is_file()) {
        return Err(io::Error::other(format!("{} is a file, and would have to be a directory", file.display())));
    }
    let mode = present.map_or(Mode::DEFAULT, |present| Mode::Exact(present.mode()));
    let begun = durable::create_folder(folder, DEFAULT_FOLDER_MODE).and_then(|()| NewFile::begin(path, mode));
    begun.map_err(|error| error.source)
}
