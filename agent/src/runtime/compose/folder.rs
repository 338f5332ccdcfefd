//! The folder of a project, and beside it what the agent knows about the project.
//!
//! A service may mount the folder. So the record, which has secrets and says what to run, is kept outside, and
//! encrypted.

use super::container::{Container, FOLDER};
use super::files;
use super::model::KeptVolumes;
use crate::runtime::storage;
use crate::store::Key;
use bollard::models::RestartPolicy;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::{Desired, Record};
use peat_agent_core::spec::{Compose, ProjectFile};
use peat_files::durable::{self, Mode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The compose file as the caller sent it.
const COMPOSE_FILE: &str = "compose.yaml";
/// Has a folder for each project, with the files below. No workload can have this id.
const STATE_DIR: &str = ".state";
/// The override file of the agent.
const ADDITIONS_FILE: &str = ".peat-override.json";
const RECORD_FILE: &str = "record.json";
const KEY_FILE: &str = "record.key";
const ENDED_FILE: &str = "ended.json";
const VOLUMES_FILE: &str = "volumes.json";

/// The fields of [`Saved`] that its file has encrypted. Earlier releases wrote them as JSON.
const SEALED: [&str; 2] = ["record", "unfinished"];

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
    /// The number of networks that it declares. 0 from earlier releases.
    #[serde(default)]
    pub(super) networks: usize,
    /// The anonymous volumes that it had when the latest update began, by path.
    #[serde(default)]
    pub(super) volumes: BTreeMap<String, String>,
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
pub(super) struct Folder {
    path: PathBuf,
    /// For the files of the agent. It exists as long as `path`.
    state: PathBuf,
}

impl Folder {
    pub(super) fn new(dir: &Path, id: &WorkloadId) -> Self {
        Self { path: dir.join(id.as_str()), state: dir.join(STATE_DIR).join(id.as_str()) }
    }

    /// Whether an agent of any release keeps a project at `path`.
    pub(super) fn is_of_an_agent(path: &Path) -> bool {
        let state = path.with_file_name(STATE_DIR).join(path.file_name().unwrap_or_default());
        [&state, path].iter().any(|folder| folder.join(RECORD_FILE).exists())
    }

    /// Encrypts the records that earlier releases wrote.
    fn encrypt(&self) -> io::Result<()> {
        let path = self.state.join(RECORD_FILE);
        let saved: Option<Value> = std::fs::read(&path).ok().and_then(|json| serde_json::from_slice(&json).ok());
        match saved.filter(|saved| SEALED.iter().any(|field| saved[field].is_object())) {
            Some(saved) => Ok(durable::replace(&path, Mode::PRIVATE, &self.seal(saved)?)?),
            None => Ok(()),
        }
    }

    /// The content of the file for the JSON of a [`Saved`].
    fn seal(&self, mut saved: Value) -> io::Result<Vec<u8>> {
        let key = Key::read_or_create(&self.state.join(KEY_FILE))?;
        for field in SEALED {
            if let Some(record) = saved.get_mut(field).filter(|record| record.is_object()) {
                *record = key.seal(&serde_json::from_value(record.take())?)?.into();
            }
        }
        Ok(serde_json::to_vec(&saved)?)
    }

    /// Moves the agent's files out of the project's folder, where earlier releases kept them.
    fn upgrade(&self) -> io::Result<()> {
        if self.state.exists() || !self.path.is_dir() {
            return Ok(());
        }
        // An interrupted upgrade goes on with the same folder.
        let new = self.state.with_added_extension("~");
        durable::create_folder(&new, 0o700)?;
        for file in [files::HASHES_FILE, ADDITIONS_FILE, ENDED_FILE, RECORD_FILE] {
            unless_missing(std::fs::rename(self.path.join(file), new.join(file)))?;
        }
        durable::sync_folder(&new)?;
        Ok(durable::rename(&new, &self.state)?)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The label of the containers of the project.
    pub(super) fn label(&self) -> String {
        format!("{FOLDER}={}", self.path.display())
    }

    pub(super) async fn saved(&self) -> Result<Option<Saved>, Failure> {
        let Some(mut saved) = self.read::<Value>(RECORD_FILE).await? else { return Ok(None) };
        let key = Key::read(&self.state.join(KEY_FILE)).map_err(|error| self.failure(&error))?;
        for field in SEALED {
            if let Some(text) = saved.get_mut(field).filter(|record| record.is_string()) {
                let record = key.as_ref().and_then(|key| key.open(text.as_str()?.as_bytes()));
                *text = serde_json::to_value(record).unwrap_or_default();
            }
        }
        Ok(serde_json::from_value(saved).ok())
    }

    pub(super) async fn save(&self, saved: &Saved) -> Result<(), Failure> {
        let folder = self.clone();
        let saved = saved.clone();
        let sealed = tokio::task::spawn_blocking(move || folder.seal(serde_json::to_value(saved)?)).await;
        let sealed = sealed.unwrap_or_else(|error| Err(error.into())).map_err(|error| self.failure(&error))?;
        self.write(&self.state, RECORD_FILE, Ok(sealed)).await
    }

    pub(super) async fn kept_volumes(&self) -> Result<KeptVolumes, Failure> {
        Ok(self.read(VOLUMES_FILE).await?.unwrap_or_default())
    }

    pub(super) async fn save_kept_volumes(&self, volumes: &KeptVolumes) -> Result<(), Failure> {
        if volumes.is_empty() {
            let removed = tokio::fs::remove_file(self.state.join(VOLUMES_FILE)).await;
            return unless_missing(removed).map_err(|error| self.failure(&error));
        }
        self.write(&self.state, VOLUMES_FILE, serde_json::to_vec(volumes)).await
    }

    pub(super) async fn ended(&self) -> Result<Ended, Failure> {
        Ok(self.read(ENDED_FILE).await?.unwrap_or_default())
    }

    pub(super) async fn save_ended(&self, ended: &Ended) -> Result<(), Failure> {
        self.write(&self.state, ENDED_FILE, serde_json::to_vec(ended)).await
    }

    pub(super) async fn save_compose_file(&self, yaml: &str) -> Result<(), Failure> {
        self.write(&self.path, COMPOSE_FILE, Ok(yaml.as_bytes().to_vec())).await
    }

    /// Writes the agent's override file, and returns its path.
    pub(super) async fn save_additions(&self, additions: &serde_json::Value) -> Result<PathBuf, Failure> {
        self.write(&self.state, ADDITIONS_FILE, serde_json::to_vec(additions)).await?;
        Ok(self.state.join(ADDITIONS_FILE))
    }

    /// The paths of the compose file and its overrides.
    pub(super) fn compose_files(&self, spec: &Compose) -> Vec<PathBuf> {
        [COMPOSE_FILE]
            .into_iter()
            .chain(spec.overrides.iter().map(String::as_str))
            .map(|file| self.path.join(file))
            .collect()
    }

    /// See [`files::install`]. Does nothing if there is no folder.
    pub(super) async fn install(
        &self,
        files: &BTreeMap<String, ProjectFile>,
        forced: &[String],
        mesh_files: &Path,
    ) -> Result<Vec<String>, Failure> {
        let folder = self.clone();
        let files = files.clone();
        let mesh_files = mesh_files.to_owned();
        let forced = forced.to_vec();
        let install = move || folder.install_blocking(&files, &forced, &mesh_files);
        let kept = tokio::task::spawn_blocking(install).await.unwrap_or_else(|error| Err(error.into()));
        kept.map_err(|error| self.failure(&error))
    }

    /// The blocking part of [`Self::install`].
    fn install_blocking(
        &self,
        files: &BTreeMap<String, ProjectFile>,
        forced: &[String],
        mesh_files: &Path,
    ) -> io::Result<Vec<String>> {
        let Self { path, state } = self;
        if path.exists() && state.exists() {
            files::install(path, state, files, forced, mesh_files)
        } else {
            Ok(Vec::new())
        }
    }

    /// Removes the files of the agent, and the folder unless a service has data in it.
    pub(super) async fn remove(&self, mesh_files: &Path) -> Result<(), Failure> {
        self.install(&BTreeMap::new(), &[], mesh_files).await?;
        // Remove the record last, so that a crash leaves the workload visible and the removal is repeated.
        let own = [ADDITIONS_FILE, ENDED_FILE, KEY_FILE, RECORD_FILE].map(|file| self.state.join(file));
        for file in [self.path.join(COMPOSE_FILE)].into_iter().chain(own) {
            unless_missing(tokio::fs::remove_file(file).await).map_err(|error| self.failure(&error))?;
        }
        for folder in [&self.path, &self.state] {
            match unless_missing(tokio::fs::remove_dir(folder).await) {
                Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => break,
                removed => removed.map_err(|error| self.failure(&error))?,
            }
        }
        Ok(())
    }

    /// None: the file is missing or damaged.
    async fn read<T: DeserializeOwned>(&self, file: &str) -> Result<Option<T>, Failure> {
        let path = self.state.join(file);
        let content = match tokio::fs::read(&path).await {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
            content => content.map_err(|error| self.failure(&error))?,
        };
        let parsed = serde_json::from_slice(&content);
        Ok(parsed.inspect_err(|error| tracing::warn!(path = %path.display(), %error, "ignoring a damaged file")).ok())
    }

    /// Replaces a file in one of the two folders, and creates both.
    async fn write(&self, folder: &Path, file: &str, content: serde_json::Result<Vec<u8>>) -> Result<(), Failure> {
        for folder in [&self.state, &self.path] {
            storage::create_folder(folder, 0o700).await.map_err(|error| self.failure(&error))?;
        }
        storage::replace(folder.join(file), content).await.map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &io::Error) -> Failure {
        storage::failure(self.path.display(), error)
    }
}

/// Brings the folders of an earlier release up to date. One that fails is tried again at the next start.
pub(super) fn upgrade(dir: &Path) {
    let names = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.file_name());
    for id in names.filter_map(|name| WorkloadId::parse(name.to_str()?).ok()) {
        let folder = Folder::new(dir, &id);
        if let Err(error) = folder.upgrade().and_then(|()| folder.encrypt()) {
            tracing::warn!(workload = %id, %error, "cannot migrate the record of a project");
        }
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
