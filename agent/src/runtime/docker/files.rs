//! Reads the secrets of a container, and writes the files that are mounted into it.

use super::labels;
use crate::runtime::storage;
use bollard::models::{ContainerCreateBody, ContainerInspectResponse};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::{File, MAX_PROJECT_BYTES, Options};
use peat_files::durable::{self, Mode, NewFile};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::fchown;
use std::path::{Path, PathBuf};

/// The values of secrets by name.
type Secrets = BTreeMap<String, Vec<u8>>;

/// The folders of files and secrets.
#[derive(Debug, Clone, Default)]
pub struct Files {
    /// Has a folder for each workload, and in that one for each container. Docker must see it under the same path.
    pub dir: PathBuf,
    /// The folder of `--secrets-dir`.
    pub secrets: Option<PathBuf>,
}

impl Files {
    /// Adds the secret variables and the files of a spec to the request that creates its container.
    pub(super) async fn add(
        &self,
        id: &WorkloadId,
        options: &Options,
        body: &mut ContainerCreateBody,
    ) -> Result<(), Failure> {
        let secrets = self.read_secrets(options).await?;
        for (variable, name) in &options.secret_env {
            let text = str::from_utf8(&secrets[name]).ok().filter(|text| !text.contains('\0'));
            let text =
                text.ok_or_else(|| secret_failure(name, &"it is not text, so it cannot be an environment variable"))?;
            // Editors and templates end a file with a line break, and some begin it with a byte order mark.
            let text = text.trim_start_matches('\u{feff}');
            let value = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text);
            body.env.get_or_insert_default().push(format!("{variable}={value}"));
        }
        if !secrets.is_empty() {
            let hash = hash(&secrets, labels::key(body.env.as_ref()));
            body.labels.get_or_insert_default().insert(labels::SECRETS.to_owned(), hash);
        }
        if options.files.is_empty() {
            return Ok(());
        }
        // The previous container keeps its own files, for a rollback.
        let folder = self.dir.join(id.as_str()).join(uuid::Uuid::new_v4().to_string());
        let files = options.files.clone();
        let shown = folder.display().to_string();
        // `z` lets the container read the file under SELinux.
        let binds = files.iter().enumerate().map(|(index, file)| format!("{shown}/{index}:{}:ro,z", file.path));
        body.host_config.get_or_insert_default().binds.get_or_insert_default().extend(binds);
        let write = move || write_files(&folder, &files, &secrets);
        let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
        written.map_err(|error| storage::failure(format!("write the files of the container into {shown}"), &error))
    }

    /// Why a container must be created again before its next start. A secret that cannot be read is no reason.
    pub(super) async fn outdated(
        &self,
        options: &Options,
        container: &ContainerInspectResponse,
    ) -> Option<&'static str> {
        let secrets = self.read_secrets(options).await.ok()?;
        let key = labels::key(container.config.as_ref().and_then(|config| config.env.as_ref()));
        if !secrets.is_empty() && labels::get(container, labels::SECRETS) != Some(&hash(&secrets, key)) {
            return Some("a secret has changed");
        }
        sources(container).any(|path| self.is_lost(options, path)).then_some("a file is missing")
    }

    /// Whether the source of a mount is a file that the agent wrote for `options`, and that no longer exists.
    fn is_lost(&self, options: &Options, path: &Path) -> bool {
        !options.files.is_empty() && path.starts_with(&self.dir) && !path.is_file()
    }

    /// Whether a workload has any files.
    pub(super) fn exist(&self, id: &WorkloadId) -> bool {
        self.dir.join(id.as_str()).exists()
    }

    /// Removes the files of a workload that none of its containers has.
    pub(super) async fn prune(&self, id: &WorkloadId, containers: &[ContainerInspectResponse]) {
        let folder = self.dir.join(id.as_str());
        for path in fs::read_dir(&folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
            if !containers.iter().flat_map(sources).any(|source| source.starts_with(&path))
                && let Err(error) = tokio::fs::remove_dir_all(&path).await
            {
                tracing::warn!(path = %path.display(), %error, "the files of a removed container stay");
            }
        }
        // It stays unless it is empty.
        let _ = tokio::fs::remove_dir(folder).await;
    }

    async fn read_secrets(&self, options: &Options) -> Result<Secrets, Failure> {
        let mut secrets = Secrets::new();
        for name in options.secrets() {
            let Some(folder) = &self.secrets else {
                let failure = secret_failure(name, &"the agent has no --secrets-dir");
                return Err(Failure { is_final: true, ..failure });
            };
            secrets.insert(name.clone(), read(folder, name).await.map_err(|error| secret_failure(name, &error))?);
        }
        Ok(secrets)
    }
}

/// Writes the files of a container into `folder`. Each is named by its index, as the bind mounts expect.
fn write_files(folder: &Path, files: &[File], secrets: &Secrets) -> io::Result<()> {
    durable::create_folder(folder, 0o700)?;
    for (index, file) in files.iter().enumerate() {
        let mut new = NewFile::begin(&folder.join(index.to_string()), Mode::Exact(file.mode))?;
        new.file().write_all(&file.content.bytes(secrets))?;
        fchown(new.file(), Some(file.uid).filter(|id| *id > 0), Some(file.gid).filter(|id| *id > 0))?;
        new.create()?;
    }
    Ok(())
}

/// Follows links within the folder, as a mounted Secret of Kubernetes has them.
async fn read(folder: &Path, name: &str) -> io::Result<Vec<u8>> {
    let folder = tokio::fs::canonicalize(folder).await?;
    let path = tokio::fs::canonicalize(folder.join(name)).await?;
    if !path.starts_with(folder) {
        return Err(io::Error::other("it links to a file outside --secrets-dir"));
    }
    let metadata = tokio::fs::metadata(&path).await?;
    if !metadata.is_file() || metadata.len() > MAX_PROJECT_BYTES as u64 {
        return Err(io::Error::other("it is no file of at most 1 MiB"));
    }
    tokio::fs::read(path).await
}

fn secret_failure(name: &str, reason: &dyn std::fmt::Display) -> Failure {
    Failure::new(Cause::Internal, format!("read the secret {name:?}: {reason}"))
}

fn hash(secrets: &Secrets, key: &str) -> String {
    let hashes =
        secrets.values().fold(Sha256::new_with_prefix(key), |all, value| all.chain_update(Sha256::digest(value)));
    hex::encode(hashes.finalize())
}

fn sources(container: &ContainerInspectResponse) -> impl Iterator<Item = &Path> {
    container.mounts.iter().flatten().filter_map(|mount| mount.source.as_deref().map(Path::new))
}
