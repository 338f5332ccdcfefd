//! Containers, by the API of Docker.

mod anonymous;
mod containers;
mod credentials;
mod deploy;
mod files;
mod images;
mod instance;
mod labels;
mod lifecycle;
mod networks;
pub(super) mod retained;
mod settings;
mod takeover;
pub(crate) mod usage;
mod volumes;

pub use files::Files;

use super::client::{Client, Volumes, filters};
use super::collector::Collector;
use super::mesh::MeshSource;
use super::{LogOptions, LogStream, OnProgress, Runtime, Usage, health_check_period};
use anonymous::AnonymousVolumes;
use containers::{Container, Containers};
use deploy::ContainerUpdate;
use futures::future::ready;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use images::Images;
use networks::Networks;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{Instance, InstanceState};
use peat_agent_core::record::{Data, Record, Refresh};
use peat_agent_core::secrets::with_output;
use peat_agent_core::spec::{MeshImage, Spec, Volume};
use retained::RetainedVolumes;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use usage::Meter;

/// Requests at a time while all containers are listed.
const PARALLEL_INSPECTIONS: usize = 8;

/// The past events that a new subscription replays.
const OVERLAP: Duration = Duration::from_secs(2);

/// Events after which a workload's state may differ. Health checks and `docker exec` cause many others.
const EVENTS: [&str; 8] = ["start", "die", "pause", "unpause", "rename", "update", "health_status", "destroy"];

/// How to reach Docker, and what it needs.
#[derive(Debug, Clone)]
pub struct Config {
    /// As in `DOCKER_HOST`: `unix:///var/run/docker.sock`.
    pub host: String,
    /// The name of this agent. Containers of another one are not touched.
    pub node_id: String,
    /// The file in which `docker login` stores credentials. It may be absent.
    pub credentials: PathBuf,
    /// Where volumes with the driver `nfs` are.
    pub nfs: Option<Nfs>,
    /// Where the files and secrets of containers are.
    pub files: Files,
    /// The stable time of a spec that sets none.
    pub health_check_period: Duration,
    /// Removes images that are no longer needed.
    pub collector: Arc<Collector>,
    /// Has the images and files that come through the mesh.
    pub mesh: Arc<MeshSource>,
}

/// An NFS export. Each volume is a folder of it, which must exist.
#[derive(Debug, Clone)]
pub struct Nfs {
    /// The name or address of the server.
    pub server: String,
    /// The exported path.
    pub export: String,
    /// Mount options, separated by commas.
    pub options: String,
}

/// The address of Docker cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("docker host {0:?}: write `unix://` and an absolute path; the agent reaches Docker only by a Unix socket")]
pub struct HostError(String);

/// A workload as it was last listed.
#[derive(Debug)]
struct Listed {
    containers: Containers,
    /// The inspected state of [`Containers::instance`].
    instance: Instance,
}

/// Runs containers.
#[derive(Debug)]
pub struct Docker {
    client: Client,
    node: String,
    images: Images,
    nfs: Option<Nfs>,
    files: Files,
    anonymous: AnonymousVolumes,
    retained: RetainedVolumes,
    networks: Networks,
    health_check_period: Duration,
    collector: Arc<Collector>,
    mesh: Arc<MeshSource>,
    meter: Arc<Meter>,
    /// The last list.
    listed: Mutex<BTreeMap<WorkloadId, Listed>>,
}

impl Docker {
    /// Does not connect yet: Docker may start later.
    ///
    /// # Errors
    /// [`HostError`]
    pub fn new(config: Config) -> Result<Self, HostError> {
        if !config.host.starts_with("unix:///") {
            return Err(HostError(config.host));
        }
        Ok(Self {
            client: Client::new(&config.host),
            node: config.node_id,
            images: Images::new(config.credentials),
            nfs: config.nfs,
            anonymous: AnonymousVolumes(config.files.dir.join(".volumes")),
            retained: RetainedVolumes::new(&config.files.dir),
            files: config.files,
            networks: Networks::default(),
            health_check_period: config.health_check_period,
            collector: config.collector,
            mesh: config.mesh,
            meter: Arc::default(),
            listed: Mutex::default(),
        })
    }

    /// Inspects the container of a listed workload, unless the last result is still valid. None if it is gone by now.
    async fn refresh(&self, containers: Containers, last: Option<&Listed>) -> Result<Option<Listed>, Failure> {
        let Some(container) = containers.instance() else { return Ok(None) };
        let last = last.filter(|last| last.containers.instance().is_some_and(|last| is_same_run(last, container)));
        let instance = match last {
            Some(last) => Some(last.instance.clone()),
            None => self.inspect(container).await?,
        };
        Ok(instance.map(|instance| Listed { containers, instance }))
    }

    /// The instance of a container. None if it is gone by now.
    async fn inspect(&self, container: &Container) -> Result<Option<Instance>, Failure> {
        let Some(inspected) = self.client.inspect(&container.id).await? else { return Ok(None) };
        let mut instance = instance::instance(&inspected);
        instance.health_check_period.length = self.health_check_period;
        if instance.health_check_period.restarts > 0
            && matches!(instance.state, InstanceState::Running | InstanceState::Starting)
        {
            instance.health_check_period.last_exit_code = self.client.last_exit_code(&container.id).await;
        }
        if let InstanceState::Exited { code, reason, .. } = &mut instance.state
            && *code != 0
        {
            let output = instance::redact(&self.client.last_errors(&container.id).await, &inspected);
            if reason.is_empty() {
                *reason = with_output("", output.lines().last().unwrap_or_default());
            }
            instance.details.insert("container.stderr".to_owned(), output);
        }
        if let Some(old) = labels::get(&inspected, labels::REPLACES)
            && self.client.inspect(old).await?.is_some()
        {
            instance.drift = "a takeover was interrupted".to_owned();
        }
        // A container that runs keeps its secrets until its next start.
        if let Some(Spec::Container(spec)) = instance.record.as_ref().map(|record| &record.intent.spec)
            && inspected.state.as_ref().is_some_and(|state| state.running != Some(true))
            && let Some(reason) = self.files.outdated(&spec.options, &inspected).await
        {
            instance.drift = reason.to_owned();
        }
        Ok(Some(instance))
    }

    /// Removes the files of a workload, and the networks, that no container has any more.
    async fn prune(&self, id: &WorkloadId) -> Result<(), Failure> {
        if self.files.exist(id) {
            let mut inspected = Vec::new();
            for container in Container::list(&self.client, &self.node, Some(id)).await? {
                inspected.extend(self.client.inspect(&container.id).await?);
            }
            self.files.prune(id, &inspected).await;
        }
        self.networks.prune(&self.client, &self.node).await;
        Ok(())
    }
}

#[async_trait::async_trait]
impl Runtime for Docker {
    async fn ping(&self) -> Result<(), Failure> {
        self.client.ping().await
    }

    async fn list(&self) -> Result<BTreeMap<WorkloadId, Instance>, Failure> {
        let mut workloads = BTreeMap::<_, Containers>::new();
        for container in Container::list(&self.client, &self.node, None).await? {
            workloads.entry(container.workload.clone()).or_default().add(container);
        }
        let last = std::mem::take(&mut *self.listed.lock().unwrap_or_else(PoisonError::into_inner));
        let refreshed = workloads.into_iter().map(|(id, containers)| {
            let last = last.get(&id);
            async move { Ok::<_, Failure>((id, self.refresh(containers, last).await?)) }
        });
        let refreshed: Vec<_> = stream::iter(refreshed).buffered(PARALLEL_INSPECTIONS).try_collect().await?;
        let listed: BTreeMap<_, _> = refreshed.into_iter().filter_map(|(id, listed)| Some((id, listed?))).collect();
        let instances =
            listed.iter().map(|(id, listed)| (id.clone(), listed.containers.with_drift(listed.instance.clone())));
        let instances = instances.collect();
        *self.listed.lock().unwrap_or_else(PoisonError::into_inner) = listed;
        Ok(instances)
    }

    async fn observe(&self, id: &WorkloadId) -> Result<Option<Instance>, Failure> {
        let containers = Containers::find(&self.client, &self.node, id).await?;
        let Some(container) = containers.instance() else { return Ok(None) };
        Ok(self.inspect(container).await?.map(|instance| containers.with_drift(instance)))
    }

    async fn prepare(&self, record: &Record, progress: OnProgress<'_>) -> Result<(), Failure> {
        let image = &spec(record)?.image;
        let refreshes = record.refresh == Some(Refresh::Pull);
        self.collector.want(record, [image.clone()].into()).await;
        match MeshImage::parse(image) {
            Some(in_mesh) => self.collector.pull(image, self.mesh.load_image(&record.id, in_mesh, "", progress)).await,
            None => self.collector.pull(image, self.images.ensure(&self.client, image, refreshes, progress)).await,
        }
    }

    async fn deploy(&self, record: &Record) -> Result<(), Failure> {
        let Self { client, node, nfs, files, anonymous, retained, networks, health_check_period, .. } = self;
        let update = ContainerUpdate {
            client,
            node,
            nfs: nfs.as_ref(),
            files,
            anonymous,
            retained,
            networks,
            health_check_period: *health_check_period,
            record,
            spec: spec(record)?,
        };
        let deployed = update.run().await;
        if !matches!(deployed, Err(Failure { cause: Cause::Timeout | Cause::Unreachable, .. })) {
            // The next deployment or delete removes what stays.
            let _ = self.prune(&record.id).await;
        }
        deployed?;
        self.collector.deployed(&record.id, [spec(record)?.image.clone()]).await;
        self.mesh.deployed(record).await;
        Ok(())
    }

    async fn start(&self, id: &WorkloadId) -> Result<(), Failure> {
        match Containers::find(&self.client, &self.node, id).await?.instance() {
            Some(container) => {
                if container.status.contains("(unhealthy)") {
                    lifecycle::stop(&self.client, &container.id).await?;
                }
                lifecycle::start(&self.client, &container.id).await
            }
            None => Err(missing(id)),
        }
    }

    async fn stop(&self, id: &WorkloadId) -> Result<(), Failure> {
        for container in Containers::find(&self.client, &self.node, id).await?.all() {
            lifecycle::stop(&self.client, &container.id).await?;
        }
        Ok(())
    }

    async fn remove(&self, id: &WorkloadId, data: Data) -> Result<(), Failure> {
        match data {
            Data::ByPolicy => lifecycle::remove(&self.client, &self.retained, &self.node, id).await?,
            Data::Keep => {
                for container in Containers::find(&self.client, &self.node, id).await?.all() {
                    self.anonymous.add(id, &self.client.inspect(&container.id).await?.unwrap_or_default()).await?;
                    lifecycle::stop(&self.client, &container.id).await?;
                    self.client.remove(&container.id, Volumes::Keep).await?;
                }
            }
        }
        self.files.prune(id, &[]).await;
        Ok(())
    }

    async fn remove_leftovers(&self, record: &Record) -> Result<(), Failure> {
        lifecycle::give_back(&self.client, &record.id).await?;
        self.collector.deleted(&record.id).await;
        self.mesh.deleted(&record.id).await;
        self.prune(&record.id).await?;
        let volumes = &spec(record)?.volumes;
        // An earlier release may have deployed this workload, and has not recorded its volumes.
        volumes::record_uses(&self.client, &self.retained, &record.id, volumes).await?;
        if record.data() == Data::Keep {
            return Ok(());
        }
        self.anonymous.remove(&self.client, &record.id).await?;
        let may_remove = |name: &String| is_deleted_with_workload(volumes, name);
        volumes::remove(&self.client, &self.retained, &self.node, &record.id, may_remove).await
    }

    async fn watch(&self) -> Result<BoxStream<'static, WorkloadId>, Failure> {
        let mut wanted = labels::own(&self.node, None);
        wanted.extend(filters(EVENTS.map(|event| ("event", event))));
        let events = self.client.events(wanted, crate::clock::since_epoch().saturating_sub(OVERLAP), None)?;
        let ids = events
            .take_while(|event| ready(event.is_ok()))
            .filter_map(async |event| WorkloadId::parse(event.ok()?.actor?.attributes?.get(labels::WORKLOAD)?).ok());
        Ok(ids.boxed())
    }

    async fn logs(&self, id: &WorkloadId, options: LogOptions) -> Result<LogStream, Failure> {
        let containers = Containers::find(&self.client, &self.node, id).await?;
        let container = containers.instance().ok_or_else(|| missing(id))?;
        self.client.logs(&container.id, options)
    }

    async fn usage(&self) -> Result<BTreeMap<WorkloadId, Usage>, Failure> {
        let running = Container::list(&self.client, &self.node, None).await?.into_iter().filter(Container::is_running);
        let running = running.map(|container| (container.id, container.workload)).collect();
        let meter = self.meter.clone();
        let usage = tokio::task::spawn_blocking(move || meter.read(running)).await;
        usage.map_err(|error| Failure::new(Cause::Internal, format!("read the usage of containers: {error}")))
    }
}

/// Whether a named volume is deleted with its workload. It holds the user's data, so the spec must ask for that.
fn is_deleted_with_workload(volumes: &[Volume], name: &str) -> bool {
    volumes.iter().any(|volume| volume.delete_with_workload && volume.name == name)
}

/// Whether a container has neither started nor ended between two lists. An unchanged status such as `Up 3 hours`
/// proves that, but `Up 2 seconds` does not.
fn is_same_run(before: &Container, now: &Container) -> bool {
    health_check_period::is_settled(&now.status) && (&before.id, &before.status) == (&now.id, &now.status)
}

fn spec(record: &Record) -> Result<&peat_agent_core::spec::Container, Failure> {
    match &record.intent.spec {
        Spec::Container(spec) => Ok(spec),
        other => Err(Failure::new(Cause::Internal, format!("{} is a {} workload", record.id, other.kind()))),
    }
}

fn missing(id: &WorkloadId) -> Failure {
    Failure::new(Cause::Internal, format!("{id} has no container"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::ContainerSummaryStateEnum;

    #[test]
    fn containers_are_inspected_again_unless_their_status_proves_that_nothing_happened() {
        let container = |status: &str| Container {
            id: String::new(),
            name: String::new(),
            workload: WorkloadId::parse("web").unwrap(),
            state: ContainerSummaryStateEnum::RUNNING,
            status: status.to_owned(),
        };
        for (before, now, is_same) in [
            ("Up 3 hours (healthy)", "Up 3 hours (healthy)", true),
            ("Exited (1) 2 days ago", "Exited (1) 2 days ago", true),
            ("Up 3 hours (healthy)", "Up 3 hours (unhealthy)", false),
            ("Up 3 hours", "Up 2 minutes", false),
            ("Up 2 seconds", "Up 2 seconds", false),
            ("Created", "Created", false),
        ] {
            assert_eq!(is_same_run(&container(before), &container(now)), is_same, "{before}, {now}");
        }
    }

    #[test]
    fn only_unix_sockets_are_taken() {
        for (host, is_taken) in [
            ("unix:///var/run/docker.sock", true),
            ("tcp://127.0.0.1:2375", false),
            ("unix://docker.sock", false),
            ("/var/run/docker.sock", false),
        ] {
            let config = Config {
                host: host.to_owned(),
                node_id: String::new(),
                credentials: PathBuf::new(),
                nfs: None,
                files: Files::default(),
                health_check_period: Duration::ZERO,
                collector: Arc::new(Collector::new(host.to_owned(), PathBuf::new())),
                mesh: Arc::new(MeshSource { node: None, docker_host: host.to_owned(), dir: PathBuf::new() }),
            };
            assert_eq!(Docker::new(config).is_ok(), is_taken, "{host}");
        }
    }
}
