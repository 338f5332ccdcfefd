//! `peat-node file get`.

use super::progress::Progress;
use super::{about, checked};
use crate::cli::ClientArgs;
use crate::commands::link::size;
use crate::commands::output::Printer;
use crate::commands::{CommandError, connect};
use peat_client::Client;
use peat_client::files::{Download, Fetched};
use serde_json::json;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long one request waits, before the progress is shown.
const POLL: Duration = Duration::from_millis(500);

/// How often a read continues without a new byte. A node breaks it off when it finds a damaged chunk.
const RETRIES: u32 = 2;

pub(super) async fn run(
    name: &str,
    destination: &Path,
    wait: Option<Duration>,
    api: &ClientArgs,
) -> Result<(), CommandError> {
    let getter = Getter { client: connect(api)?, end: wait.and_then(|wait| Instant::now().checked_add(wait)) };
    if destination == Path::new("-") {
        return getter.copy(checked(name)?, &mut io::stdout(), CommandError::from).await.map(drop);
    }
    let files = if name.ends_with('/') {
        getter.folder(name, destination).await?
    } else if destination.is_dir() || destination.as_os_str().as_encoded_bytes().ends_with(b"/") {
        vec![(name.to_owned(), destination.join(checked(name)?.rsplit('/').next().unwrap_or(name)))]
    } else {
        vec![(checked(name)?.to_owned(), destination.to_owned())]
    };
    for (name, path) in files {
        let bytes = getter.save(&name, &path).await?;
        let text = format!("wrote {}, {}", path.display(), size(bytes));
        Printer::new(api.output)
            .line(&text, || json!({ "name": name, "path": path.to_string_lossy(), "size": bytes }))?;
    }
    Ok(())
}

struct Getter {
    client: Client,
    end: Option<Instant>,
}

impl Getter {
    /// The files below `prefix`, with their paths. The node begins to fetch them all.
    async fn folder(&self, prefix: &str, folder: &Path) -> Result<Vec<(String, PathBuf)>, CommandError> {
        let mut files = Vec::new();
        for file in self.client.list_files(prefix).await? {
            // Another node wrote the name, and it must not lead out of the folder.
            let path = folder.join(checked(&file.name)?.strip_prefix(prefix).unwrap_or(&file.name));
            if file.state == "elsewhere" {
                self.client.get_file(&file.name, Duration::ZERO, None).await.map_err(about(&file.name))?;
            }
            files.push((file.name, path));
        }
        if files.is_empty() {
            return Err(CommandError::Failed(format!(
                "no name begins with `{prefix}`; `peat-node file list` shows them"
            )));
        }
        Ok(files)
    }

    /// Writes a file, which appears when it is whole.
    async fn save(&self, name: &str, path: &Path) -> Result<u64, CommandError> {
        let failed = |source| CommandError::Write { path: path.to_owned(), source };
        // Such as /dev/null or a pipe, which must not be replaced.
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            return self.copy(name, &mut File::create(path).map_err(failed)?, failed).await;
        }
        let folder = path.parent().filter(|folder| *folder != Path::new("")).unwrap_or_else(|| Path::new("."));
        fs::create_dir_all(folder).map_err(failed)?;
        let mut temporary = tempfile::Builder::new();
        let temporary = temporary.prefix(".peat-").permissions(Permissions::from_mode(0o666)).tempfile_in(folder);
        let mut temporary = temporary.map_err(failed)?;
        let bytes = self.copy(name, temporary.as_file_mut(), failed).await?;
        temporary.as_file().sync_all().map_err(failed)?;
        temporary.persist(path).map_err(|error| failed(error.error))?;
        Ok(bytes)
    }

    async fn copy(
        &self,
        name: &str,
        out: &mut impl Write,
        failed: impl Fn(io::Error) -> CommandError,
    ) -> Result<u64, CommandError> {
        let (mut progress, mut done, mut retries) = (Progress::new(name), 0, 0);
        let mut download = self.open(name, None, &mut progress).await?;
        let (sha256, total) = (download.sha256.clone(), download.bytes);
        loop {
            match download.next().await {
                Ok(None) => return out.flush().map(|()| done).map_err(failed),
                Ok(Some(bytes)) => {
                    out.write_all(&bytes).map_err(&failed)?;
                    (done, retries) = (done + bytes.len() as u64, 0);
                    progress.show("writing", done, Some(total));
                }
                Err(error) if retries == RETRIES => return Err(about(name)(error)),
                Err(_) => {
                    (download, retries) = (self.open(name, Some((&sha256, done)), &mut progress).await?, retries + 1)
                }
            }
        }
    }

    /// Waits until the node has the file.
    async fn open(
        &self,
        name: &str,
        resume: Option<(&str, u64)>,
        progress: &mut Progress,
    ) -> Result<Download, CommandError> {
        loop {
            let wait = self.end.map_or(POLL, |end| POLL.min(end.saturating_duration_since(Instant::now())));
            match self.client.get_file(name, wait, resume).await.map_err(about(name))? {
                Fetched::Here(download) => return Ok(download),
                Fetched::Missing { message, .. } if wait < POLL => {
                    return Err(CommandError::Failed(format!("{name}: {message}")));
                }
                Fetched::Missing { state, bytes_here, size, .. } => {
                    let action = if state == "searching" { "no node in reach has it; waiting" } else { &state };
                    progress.show(action, bytes_here, Some(size));
                }
            }
        }
    }
}
