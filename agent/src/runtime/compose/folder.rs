//! The folder of a project: its compose file, and what the agent knows about it.

use super::engine::{Container, FOLDER};
use super::files;
use bollard::models::RestartPolicy;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::{Desired, Record};
use peat_agent_core::spec::{Compose, ProjectFile};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The compose file as the caller sent it.
const COMPOSE_FILE: &str = "compose.yaml";
/// The override file of the agent.
const ADDITIONS_FILE: &str = ".peat-override.json";
pub(super) const RECORD_FILE: &str = "record.json";
const ENDED_FILE: &str = "ended.json";

/// A project as the agent left it. Only the workload's reconciler writes it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Saved {
    /// The id of the agent that it belongs to.
    pub(super) node: String,
    /// The record of the latest deployment that succeeded. Its desired state is that of the latest start or stop.
    pub(super) record: Option<Record>,
    /// The record that is being deployed. Outside a deployment, it shows that the last one was interrupted.
    pub(super) unfinished: Option<Record>,
    /// The services that the latest deployment left.
    pub(super) services: BTreeMap<String, Service>,
    /// When it was last started, in seconds since the Unix epoch.
    pub(super) started_at: i64,
    /// The files of the latest deployment that were not replaced, because they have data.
    #[serde(default)]
    pub(super) kept_files: Vec<String>,
}

/// A service of a project.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Service {
    pub(super) containers: usize,
    /// Of its containers. While the project is stopped, they have none.
    pub(super) restart: RestartPolicy,
    /// The name of its image, and the id that this name had.
    #[serde(default)]
    pub(super) image: Option<(String, String)>,
    /// See [`super::model::Service::build_hash`].
    #[serde(default)]
    pub(super) build_hash: Option<String>,
    /// See [`super::model::Service::runs_once`].
    #[serde(default)]
    pub(super) runs_once: bool,
}

/// Why containers have ended. Docker's state does not tell a finished job from a service that was stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ended {
    /// The run of Docker in which they were seen. Others that have ended in another run were stopped with Docker.
    pub(super) run_id: String,
    /// Those that ended by themselves.
    pub(super) containers: BTreeSet<String>,
    /// Those that were stopped.
    pub(super) stopped: BTreeSet<String>,
    /// The services that are done. They stay so if their containers are removed.
    pub(super) jobs: BTreeSet<String>,
}

impl Saved {
    /// A project without containers.
    pub(super) fn new(node: &str) -> Self {
        Self { node: node.to_owned(), ..Self::default() }
    }

    /// The record whose containers are there, at least in part.
    pub(super) fn latest(&self) -> Result<&Record, Failure> {
        let missing = || Failure::new(Cause::Internal, "compose: this agent has not deployed the project");
        self.unfinished.as_ref().or(self.record.as_ref()).ok_or_else(missing)
    }

    /// Records whether it was last started or stopped.
    pub(super) fn order(&mut self, desired: Desired) {
        for record in [&mut self.record, &mut self.unfinished].into_iter().flatten() {
            record.intent.desired = desired;
        }
    }

    /// Whether it was stopped on purpose.
    pub(super) fn is_stopped(&self) -> bool {
        self.latest().is_ok_and(|record| record.intent.desired == Desired::Stopped)
    }
}

impl Ended {
    /// Whether this container, which has ended, did so by itself.
    pub(super) fn has(&self, container: &Container, run_id: &str) -> bool {
        self.run_id == run_id && !self.stopped.contains(&container.id) || self.containers.contains(&container.id)
    }
}

/// The folder of a project.
#[derive(Debug, Clone)]
pub(super) struct Folder(PathBuf);

impl Folder {
    pub(super) fn new(dir: &Path, id: &WorkloadId) -> Self {
        Self(dir.join(id.as_str()))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// The label of the containers of the project.
    pub(super) fn label(&self) -> String {
        format!("{FOLDER}={}", self.0.display())
    }

    pub(super) async fn saved(&self) -> Result<Option<Saved>, Failure> {
        self.read(RECORD_FILE).await
    }

    pub(super) async fn save(&self, saved: &Saved) -> Result<(), Failure> {
        self.write(RECORD_FILE, serde_json::to_vec(saved)).await
    }

    pub(super) async fn ended(&self) -> Result<Ended, Failure> {
        Ok(self.read(ENDED_FILE).await?.unwrap_or_default())
    }

    pub(super) async fn save_ended(&self, ended: &Ended) -> Result<(), Failure> {
        self.write(ENDED_FILE, serde_json::to_vec(ended)).await
    }

    pub(super) async fn save_compose_file(&self, yaml: &str) -> Result<(), Failure> {
        self.write(COMPOSE_FILE, Ok(yaml.as_bytes().to_vec())).await
    }

    /// Writes the agent's override file, and returns its path.
    pub(super) async fn save_additions(&self, additions: &serde_json::Value) -> Result<PathBuf, Failure> {
        self.write(ADDITIONS_FILE, serde_json::to_vec(additions)).await.map(|()| self.0.join(ADDITIONS_FILE))
    }

    /// The paths of the compose file and its overrides.
    pub(super) fn compose_files(&self, spec: &Compose) -> Vec<PathBuf> {
        [COMPOSE_FILE]
            .into_iter()
            .chain(spec.overrides.iter().map(String::as_str))
            .map(|file| self.0.join(file))
            .collect()
    }

    /// See [`files::install`]. Does nothing if there is no folder.
    pub(super) async fn install(&self, files: &BTreeMap<String, ProjectFile>) -> Result<Vec<String>, Failure> {
        let (folder, files) = (self.0.clone(), files.clone());
        let install = move || if folder.exists() { files::install(&folder, &files) } else { Ok(Vec::new()) };
        let kept = tokio::task::spawn_blocking(install).await.unwrap_or_else(|error| Err(error.into()));
        kept.map_err(|error| self.failure(&error))
    }

    /// Removes the files of the agent, and the folder unless a service has data in it.
    pub(super) async fn remove(&self) -> Result<(), Failure> {
        self.install(&BTreeMap::new()).await?;
        // Remove the record last, so that a crash leaves the workload visible and the removal is repeated.
        for file in [COMPOSE_FILE, ADDITIONS_FILE, ENDED_FILE, RECORD_FILE] {
            unless_missing(tokio::fs::remove_file(self.0.join(file)).await).map_err(|error| self.failure(&error))?;
        }
        match unless_missing(tokio::fs::remove_dir(&self.0).await) {
            Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(self.failure(&error)),
            _ => Ok(()),
        }
    }

    /// None: the file is missing or damaged.
    async fn read<T: DeserializeOwned>(&self, file: &str) -> Result<Option<T>, Failure> {
        let path = self.0.join(file);
        let content = match tokio::fs::read(&path).await {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
            content => content.map_err(|error| self.failure(&error))?,
        };
        let parsed = serde_json::from_slice(&content);
        Ok(parsed.inspect_err(|error| tracing::warn!(path = %path.display(), %error, "ignoring a damaged file")).ok())
    }

    /// Replaces a file durably. After a crash it has the old or the new content.
    async fn write(&self, file: &str, content: serde_json::Result<Vec<u8>>) -> Result<(), Failure> {
        let content = content.map_err(|error| self.failure(&error.into()))?;
        let (folder, path) = (self.0.clone(), self.0.join(file));
        let write = move || {
            DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
            // Temporary files have mode 0600.
            let mut file = tempfile::NamedTempFile::new_in(&folder)?;
            file.write_all(&content)?;
            file.as_file().sync_all()?;
            file.persist(path)?;
            File::open(folder)?.sync_all()
        };
        let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
        written.map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &io::Error) -> Failure {
        let cause = if error.kind() == ErrorKind::StorageFull { Cause::NoSpace } else { Cause::Internal };
        Failure::new(cause, format!("{}: {error}", self.0.display()))
    }
}

/// The ids of all workloads that have a folder.
pub(super) async fn list(dir: &Path) -> Result<BTreeSet<WorkloadId>, Failure> {
    let failure = |error: io::Error| Failure::new(Cause::Internal, format!("{}: {error}", dir.display()));
    let mut ids = BTreeSet::new();
    let mut entries = match tokio::fs::read_dir(dir).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(ids),
        entries => entries.map_err(failure)?,
    };
    while let Some(entry) = entries.next_entry().await.map_err(failure)? {
        ids.extend(entry.file_name().to_str().and_then(|name| WorkloadId::parse(name).ok()));
    }
    Ok(ids)
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
