//! Compose projects, by the user's own `docker compose` or `docker-compose`.

mod container;
mod files;
mod folder;
mod model;
mod output;
mod program;
mod project;
pub(crate) mod sender;
mod startup;
mod state;
mod takeover;

use super::client::Client;
use super::collector::Collector;
use super::docker::retained::RetainedVolumes;
use super::docker::usage::Meter;
use super::mesh::MeshSource;
use super::{LogOptions, LogStream, OnProgress, Runtime, Usage};
use container::FOLDER;
use folder::Folder;
use futures::StreamExt as _;
use futures::future::ready;
use futures::stream::BoxStream;
use model::Model;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::Instance;
use peat_agent_core::record::{Data, Record, Refresh};
use peat_agent_core::spec::{MeshFile, MeshImage, Spec};
use program::{CONFIG, ComposeFile, PULL, Program};
use project::Project;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The events that may change the state of a project.
const CHANGES: [&str; 6] = ["start", "die", "destroy", "pause", "unpause", "health_status"];

/// How to run compose projects.
#[derive(Debug, Clone)]
pub struct Config {
    /// The compose program with its first arguments. None: `docker compose` if that works, else `docker-compose`.
    pub binary: Option<String>,
    /// The address of Docker, such as `unix:///var/run/docker.sock`.
    pub docker_host: String,
    /// The folder in which `docker login` stores credentials. It may be absent.
    pub docker_config: PathBuf,
    /// The id of this agent. Projects of other agents are left alone.
    pub node_id: String,
    /// Has a folder for each project.
    pub dir: PathBuf,
    /// The [directory](super::docker::Files::dir) of container workloads, whose volumes a project can mount too.
    pub files_dir: PathBuf,
    /// The stable time of a spec that sets none.
    pub health_check_period: Duration,
    /// Removes images that are no longer needed.
    pub collector: Arc<Collector>,
    /// Has the images and files that come through the mesh.
    pub mesh: Arc<MeshSource>,
}

/// Runs compose projects.
#[derive(Debug)]
pub struct Compose {
    config: Config,
    client: Client,
    program: Program,
    retained: RetainedVolumes,
    meter: Arc<Meter>,
}

impl Compose {
    /// Connects to nothing yet: Docker may start later.
    pub fn new(mut config: Config) -> Self {
        config.dir = normalize(&config.dir);
        folder::upgrade(&config.dir);
        let client = Client::new(&config.docker_host);
        let settings = vec![
            ("DOCKER_HOST", config.docker_host.clone().into()),
            ("DOCKER_CONFIG", normalize(&config.docker_config).into()),
            // By default buildx writes there too, which is read-only under the packaged unit and in the chart.
            ("BUILDX_CONFIG", config.dir.join(".buildx").into()),
        ];
        let program = Program::new(config.binary.clone(), settings);
        let retained = RetainedVolumes::new(&config.files_dir);
        Self { config, client, program, retained, meter: Arc::default() }
    }

    fn project(&self, id: &WorkloadId) -> Project<'_> {
        let folder = Folder::new(&self.config.dir, id);
        Project {
            client: &self.client,
            program: &self.program,
            retained: &self.retained,
            node: &self.config.node_id,
            health_check_period: self.config.health_check_period,
            folder,
            mesh_files: self.config.mesh.folder(id),
            taken_over: Vec::new(),
        }
    }
}

#[async_trait::async_trait]
impl Runtime for Compose {
    async fn ping(&self) -> Result<(), Failure> {
        self.client.ping().await?;
        self.program.find().await.map(drop)
    }

    async fn list(&self) -> Result<BTreeMap<WorkloadId, Instance>, Failure> {
        let (containers, run_id) = tokio::try_join!(container::list(&self.client, FOLDER), self.client.run_id())?;
        let ids = folder::list(&self.config.dir).await?;
        let mut projects: BTreeMap<_, Vec<_>> = ids.into_iter().map(|id| (id, Vec::new())).collect();
        for container in containers {
            if let Some(id) = workload(&self.config.dir, &container.folder) {
                projects.entry(id).or_default().push(container);
            }
        }
        let mut instances = BTreeMap::new();
        for (id, containers) in projects {
            if let Some(instance) = self.project(&id).instance(containers, &run_id, false).await? {
                instances.insert(id, instance);
            }
        }
        Ok(instances)
    }

    async fn observe(&self, id: &WorkloadId) -> Result<Option<Instance>, Failure> {
        self.project(id).observe().await
    }

    async fn put_file(&self, id: &WorkloadId, file: &MeshFile, offset: u64, data: &[u8]) -> Result<u64, Failure> {
        self.config.mesh.put(id, file, offset, data).await
    }

    async fn prepare(&self, record: &Record, progress: OnProgress<'_>) -> Result<(), Failure> {
        let spec = spec(record)?;
        // Earlier releases stored files without this check.
        model::check_limits(&spec.yaml)?;
        let project = self.project(&record.id);
        if project.is_repair(record).await? {
            return Ok(());
        }
        // Not in the folder of the project: that has the files of the running containers.
        let temporary = tempfile::tempdir().map_err(internal)?;
        let staged = Folder::new(temporary.path(), &record.id);
        staged.save_compose_file(&spec.yaml).await?;
        // Compose reads none of the files that come through the mesh before it starts a service.
        let inline = spec.files.iter().filter(|(_, file)| file.in_mesh.is_none());
        staged
            .install(&inline.map(|(path, file)| (path.clone(), file.clone())).collect(), &[], &project.mesh_files)
            .await?;
        let folder = if spec.files.is_empty() { project.folder.path() } else { staged.path() };
        let file = ComposeFile { spec, name: project.name(record).await?, paths: staged.compose_files(spec), folder };

        let model = Model::parse(&self.program.run(&CONFIG, &file, &[]).await?)?.with_images(spec);
        if model.services.is_empty() {
            return Err(Failure::new(Cause::InvalidSpec, "compose.compose_yaml: it has no services"));
        }
        // Images that are built, and those of profiles, which may be disabled, are left to `up`.
        self.config.collector.want(record, model.services.values().filter_map(|it| it.image.clone()).collect()).await;
        let Config { mesh, collector, .. } = &self.config;
        for service in model.services.values() {
            if let Some((name, image)) = service.image.as_ref().and_then(|name| Some((name, MeshImage::parse(name)?))) {
                collector.pull(name, mesh.load_image(&record.id, image, &service.platform, progress)).await?;
            }
        }
        mesh.fetch_files(record, progress).await?;
        let mut pulls = BTreeMap::new();
        for (name, service) in
            model.services.iter().filter(|(_, it)| it.profiles.is_empty() && it.pull_policy != "never")
        {
            if let Some(image) = service.image.as_ref().filter(|image| !is_built(&model, image)) {
                let is_needed = record.refresh == Some(Refresh::Pull) || self.client.image(image).await?.is_none();
                if is_needed || service.pulls_again() {
                    pulls.entry(image).or_insert((name, is_needed));
                }
            }
        }
        for (number, (image, (service, is_needed))) in (1..).zip(&pulls) {
            progress(format!("pulling image {number} of {}, for the service {service}", pulls.len()));
            match self.config.collector.pull(image, self.program.run(&PULL, &file, &[service])).await {
                Err(failure) if *is_needed => return Err(failure),
                Err(failure) => tracing::warn!(workload = %record.id, %failure, "using the image that the machine has"),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    async fn deploy(&self, record: &Record) -> Result<(), Failure> {
        let project = self.project(&record.id);
        let is_repair = project.is_repair(record).await?;
        project.deploy(record).await?;
        if let Some(saved) = project.folder.saved().await?
            && !is_repair
        {
            let names: Vec<_> = saved.services.into_values().filter_map(|service| Some(service.image?.0)).collect();
            self.config.collector.deployed(&record.id, names).await;
            self.config.mesh.deployed(record).await;
        }
        Ok(())
    }

    async fn start(&self, id: &WorkloadId) -> Result<(), Failure> {
        self.project(id).start().await
    }

    async fn stop(&self, id: &WorkloadId) -> Result<(), Failure> {
        self.project(id).stop().await
    }

    async fn remove(&self, id: &WorkloadId, data: Data) -> Result<(), Failure> {
        self.project(id).remove(data).await
    }

    async fn remove_leftovers(&self, record: &Record) -> Result<(), Failure> {
        self.config.collector.deleted(&record.id).await;
        self.config.mesh.deleted(&record.id).await;
        Ok(())
    }

    async fn watch(&self) -> Result<BoxStream<'static, WorkloadId>, Failure> {
        let dir = self.config.dir.clone();
        let events = container::events(&self.client, FOLDER, crate::clock::since_epoch(), &CHANGES)?;
        Ok(events.filter_map(move |event| ready(workload(&dir, &event.folder))).boxed())
    }

    async fn logs(&self, id: &WorkloadId, options: LogOptions) -> Result<LogStream, Failure> {
        output::logs(&self.client, &Folder::new(&self.config.dir, id).label(), options).await
    }

    async fn usage(&self) -> Result<BTreeMap<WorkloadId, Usage>, Failure> {
        let containers =
            container::list(&self.client, FOLDER).await?.into_iter().filter(|container| container.state.is_up());
        let workload = |folder: &str| workload(&self.config.dir, folder);
        let containers = containers.filter_map(|container| Some((container.id, workload(&container.folder)?)));
        let meter = self.meter.clone();
        let containers = containers.collect();
        tokio::task::spawn_blocking(move || meter.read(containers)).await.map_err(internal)
    }
}

/// Whether some service builds `image`. Other services may use that image too, and must not pull it.
fn is_built(model: &Model, image: &String) -> bool {
    model.services.values().any(|other| other.build.is_some() && other.image.as_ref() == Some(image))
}

/// The spec of a compose project.
fn spec(record: &Record) -> Result<&peat_agent_core::spec::Compose, Failure> {
    match &record.intent.spec {
        Spec::Compose(spec) => Ok(spec),
        other => Err(Failure::new(Cause::Internal, format!("{} is a {} workload", record.id, other.kind()))),
    }
}

/// The workload with this folder.
fn workload(dir: &Path, folder: &str) -> Option<WorkloadId> {
    let name = Path::new(folder).strip_prefix(dir).ok()?.to_str()?;
    WorkloadId::parse(name).ok()
}

/// The path as compose writes it into labels: absolute, without `..`.
fn normalize(dir: &Path) -> PathBuf {
    let mut path = PathBuf::new();
    for component in std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()).components() {
        if component == Component::ParentDir {
            path.pop();
        } else {
            path.push(component);
        }
    }
    path
}

fn internal(error: impl std::fmt::Display) -> Failure {
    Failure::new(Cause::Internal, format!("compose: {error}"))
}
