//! Virtual machines, by `virsh` of libvirt 7.1 or newer.
//!
//! libvirt keeps the state: the metadata of a domain has the labels of its workload. A running domain has those that it was
//! started with, which reveals an update that was interrupted between the new definition and the restart.

mod changes;
mod console;
mod disk;
mod domain;
mod files;
mod health;
mod host;
mod inventory;
mod network;
mod seed;
mod statistics;
mod tool;
mod update;
mod watch;
mod xml;

pub use host::Acceleration;

use super::mesh::MeshSource;
use super::{LogOptions, LogStream, OnProgress, Runtime, Usage};
use crate::store::Key;
use domain::{Definition, Machine, RECORD, REVISION, SPEC_HASH};
use futures::stream::BoxStream;
use health::Failing;
use host::Host;
use inventory::{Domain, Inventory};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{DOMAIN_REASON, Instance};
use peat_agent_core::record::{Data, Desired, Record};
use peat_agent_core::spec::{self, Interface, Spec, SpecHash};
use seed::Seed;
use statistics::ProcessorTime;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::fs;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};
use tool::Virsh;
use uuid::Uuid;

/// The file in a workload's folder with the output of the serial console.
const CONSOLE: &str = "console.log";

/// Exists if the host has SELinux, under which `virtlogd` may write only into libvirt's own folder.
const SELINUX: &str = "/sys/fs/selinux/enforce";
const LIBVIRT_LOGS: &str = "/var/log/libvirt/qemu";

/// A file in a workload's folder that is written at each start. The names of others about this run begin so too.
const STARTED: &str = "started";

/// The file in a workload's folder with the key of its record.
const KEY: &str = "record.key";

/// How often a guest that is shutting down is polled.
const SHUTDOWN_INTERVAL: Duration = Duration::from_secs(1);

/// How virtual machines are run.
#[derive(Debug, Clone)]
pub struct Config {
    /// The libvirt to use, such as `qemu:///system`. It must be on this machine.
    pub uri: String,
    /// The agent's node id. Domains of other nodes are foreign.
    pub node_id: String,
    /// Has a folder for each workload, with its volumes, seed image and console output. QEMU's user must be able to
    /// reach it.
    pub dir: PathBuf,
    /// How processors are run.
    pub acceleration: Acceleration,
    /// Has the images and files that come through the mesh.
    pub mesh: Arc<MeshSource>,
    /// The stable time of a spec that has a health check and sets none.
    pub health_check_period: Duration,
}

/// The virtual machines of this agent.
#[derive(Debug)]
pub struct Vm {
    virsh: Virsh,
    inventory: Inventory,
    config: Config,
    stop_grace: Duration,
    host: OnceCell<Host>,
    /// From the previous measurement of usage.
    processor_times: Mutex<HashMap<WorkloadId, ProcessorTime>>,
    failing: Arc<Failing>,
}

impl Vm {
    /// Connects with each call.
    pub fn new(config: Config) -> Self {
        let virsh = Virsh { uri: config.uri.clone() };
        let node_id = config.node_id.clone();
        let definitions = Arc::default();
        Self {
            inventory: Inventory { virsh: virsh.clone(), node_id, definitions },
            virsh,
            config,
            stop_grace: Duration::from_secs(60),
            host: OnceCell::new(),
            processor_times: Mutex::default(),
            failing: Arc::default(),
        }
    }

    /// Changes how long guests have to shut down before they are forced off. The default is 60 s.
    #[must_use]
    pub fn with_stop_grace(self, stop_grace: Duration) -> Self {
        Self { stop_grace, ..self }
    }

    /// What the host offers, found out at the first call.
    async fn host(&self) -> Result<&Host, Failure> {
        let Config { acceleration, dir, .. } = &self.config;
        let detect = async || {
            files::create_folder(dir).await?;
            Host::detect(&self.virsh, *acceleration, dir).await
        };
        self.host.get_or_try_init(detect).await
    }

    fn folder(&self, id: &WorkloadId) -> PathBuf {
        self.config.dir.join(id.as_str())
    }

    /// The folder and the name of the file with the output of the serial console.
    fn console(&self, id: &WorkloadId) -> (PathBuf, String) {
        if Path::new(SELINUX).exists() {
            (LIBVIRT_LOGS.into(), format!("peat-{}-{CONSOLE}", domain::uuid(&self.config.node_id, id)))
        } else {
            (self.folder(id), CONSOLE.to_owned())
        }
    }

    /// The record of the last order that was carried out.
    fn record(&self, id: &WorkloadId, definition: &Definition) -> Option<Record> {
        self.open_label(id, definition.labels.get(RECORD)?)
    }

    fn open_label(&self, id: &WorkloadId, label: &str) -> Option<Record> {
        Record::from_label(label).or_else(|| Key::read(&self.folder(id).join(KEY)).ok()??.open(label.as_bytes()))
    }

    /// The label for a record. One without secrets needs no key, and so outlives the agent's folder.
    async fn label(&self, record: &Record) -> Result<String, Failure> {
        let is_plain = matches!(&record.intent.spec, Spec::Vm(vm) if vm.cloud_init.is_none() && vm.metadata.is_empty());
        if is_plain && record.intent.spec.mesh_files().is_empty() {
            return Ok(record.to_label());
        }
        let folder = self.folder(&record.id);
        let record = record.for_instance();
        files::create_folder(&folder).await?;
        let path = folder.join(KEY);
        let sealed = tokio::task::spawn_blocking(move || Key::read_or_create(&path)?.seal(&record)).await;
        sealed
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| files::failed("write", &folder.join(KEY), &error))
    }

    async fn find(&self, id: &WorkloadId) -> Result<Option<Domain>, Failure> {
        Ok(self.inventory.workloads("--state").await?.remove(id))
    }

    async fn instance(
        &self,
        id: &WorkloadId,
        domain: &Domain,
        addresses: &BTreeMap<String, BTreeSet<IpAddr>>,
    ) -> Instance {
        let Domain { statistics, definition, .. } = domain;
        let label = |name| definition.labels.get(name).cloned();
        let addresses: BTreeSet<_> = definition.macs.iter().filter_map(|mac| addresses.get(mac)).flatten().collect();
        let guest: Vec<_> = addresses.into_iter().copied().collect();
        let addresses: Vec<_> = guest.iter().map(IpAddr::to_string).collect();
        let details = [
            ("vm.domain_state", statistics.state().to_owned()),
            (DOMAIN_REASON, statistics.reason().to_owned()),
            ("vm.mac_addresses", definition.macs.join(",")),
            ("vm.ip_addresses", addresses.join(",")),
            ("vm.primary_ip", addresses.into_iter().next().unwrap_or_default()),
        ];
        let details = details.into_iter().filter(|(_, value)| !value.is_empty());
        let started = fs::metadata(self.folder(id).join(STARTED)).await;
        let record = self.record(id, definition);
        let is_lost = record.is_none() && !statistics.is_active();
        let drift = match () {
            // The seed image is lost with the key.
            () if is_lost => "its record is lost",
            () if self.folder(id).join(update::PREVIOUS).exists() => "an update was interrupted",
            () => "",
        };
        let mut instance = Instance {
            revision: label(REVISION).unwrap_or_default(),
            hash: label(SPEC_HASH).map(SpecHash),
            state: statistics.instance_state(),
            drift: drift.to_owned(),
            health_check_period: Default::default(),
            started_at: started.map_or(0, |file| file.mtime()),
            details: details.map(|(name, value)| (name.to_owned(), value)).collect(),
            record: record.map(Box::new),
        };
        self.add_health(id, domain, &guest, &mut instance).await;
        instance
    }

    /// Defines the domain of a record, unless it exists. A domain is restarted only if it runs with another spec.
    /// `before`: the spec that this one is an update of.
    async fn install(&self, record: &Record, before: Option<&spec::Vm>, domains: &[Domain]) -> Result<(), Failure> {
        let Spec::Vm(vm) = &record.intent.spec else {
            return Err(Failure::new(Cause::InvalidSpec, "the workload is not a virtual machine"));
        };
        let uuid = domain::uuid(&self.config.node_id, &record.id);
        let old = domains.iter().find(|domain| domain.workload.as_ref() == Some(&record.id));
        let vm = vm.on_node(&self.config.node_id, &record.id, old.map_or(&[], |old| &old.definition.macs));
        let vm = &disk::with_local_paths(vm, &self.config.mesh.folder(&record.id));
        if let Some(other) = domains.iter().find(|domain| is_in_the_way(domain, &record.id, uuid, &vm.name)) {
            let message = format!("the domain {} ({}) is in the way: rename it", other.statistics.name, other.uuid());
            return Err(Failure::new(Cause::Conflict, message));
        }

        let folder = self.folder(&record.id);
        let seed = Seed::new(vm, &folder)?;
        let seed_path = seed.as_ref().map(Seed::path);
        let (logs, console) = self.console(&record.id);
        let machine = Machine {
            node_id: &self.config.node_id,
            record,
            label: &self.label(record).await?,
            vm,
            host: self.host().await?,
            drives: &disk::drives(vm, &folder, seed_path.as_deref())?,
            links: &network::links(&self.virsh, &vm.networks).await?,
            console: &logs.join(console),
        };
        let is_current = old.is_some_and(|old| old.definition.labels.get(SPEC_HASH) == Some(&record.hash.0));
        let mut is_active = old.is_some_and(|old| old.statistics.is_active());
        if old.is_some_and(|old| old.statistics.name != vm.name) {
            // A new definition cannot rename a domain.
            self.shut_down(uuid, self.stop_grace).await?;
            self.undefine(uuid).await?;
            is_active = false;
        }
        // Define the domain before creating its files, so that a removal finds them.
        self.virsh.define(&machine.to_xml()?).await?;
        files::create_folder(&folder).await?;
        disk::create_missing(vm, &folder).await?;
        if let Some(seed) = &seed {
            seed.create().await?;
        }
        for interface in &vm.networks {
            network::reserve(&self.virsh, interface).await?;
        }

        let should_run = record.intent.desired == Desired::Running;
        if is_active && !(is_current && should_run) {
            self.shut_down(uuid, self.stop_grace).await?;
            is_active = false;
        }
        if !is_active && let Some(before) = before {
            changes::grow_disks(before, vm, &folder).await?;
        }
        if should_run && !is_active {
            if vm.health.is_some() {
                self.begin_health_check(&record.id).await?;
            }
            // Memory that was saved belongs to the machine as it was then.
            let options: &[_] = if is_current { &[] } else { &["--force-boot"] };
            self.boot(&record.id, uuid, options).await?;
        }

        // Remove what only the previous revision needed.
        for interface in &old.map(|old| self.interfaces(old)).unwrap_or_default() {
            if !vm.networks.iter().any(|new| new.mac == interface.mac && new.address.is_some()) {
                network::release(&self.virsh, interface).await;
            }
        }
        if let Err(failure) = files::remove_if(&folder, |path| is_old_seed(path, seed_path.as_deref())).await {
            tracing::warn!(%failure, "an old seed image stays");
        }
        Ok(())
    }

    fn interfaces(&self, domain: &Domain) -> Vec<Interface> {
        match domain
            .workload
            .as_ref()
            .and_then(|id| self.record(id, &domain.definition))
            .map(|record| (record.id, record.intent.spec))
        {
            Some((id, Spec::Vm(vm))) => vm.on_node(&self.config.node_id, &id, &domain.definition.macs).networks,
            _ => Vec::new(),
        }
    }

    async fn boot(&self, id: &WorkloadId, uuid: Uuid, options: &[&str]) -> Result<(), Failure> {
        self.virsh.control(&[&["start", &uuid.to_string()], options].concat()).await?;
        files::write(&self.folder(id).join(STARTED), "").await
    }

    /// Requests an ACPI shutdown, and forces the guest off if it still runs after the grace period.
    async fn shut_down(&self, uuid: Uuid, grace: Duration) -> Result<(), Failure> {
        let uuid = uuid.to_string();
        let is_active = async || Ok(self.virsh.query(&["list --uuid"]).await?.contains(&uuid));
        let deadline = Instant::now() + grace;
        while Instant::now() < deadline {
            if !is_active().await? {
                return Ok(());
            }
            // Repeat the request, because a guest that is still booting ignores it. Fails if the guest has just ended.
            let _ = self.virsh.query(&["shutdown", &uuid]).await;
            sleep(SHUTDOWN_INTERVAL).await;
        }
        match self.virsh.control(&["destroy", &uuid]).await {
            Err(failure) if is_active().await? => Err(failure),
            _ => Ok(()),
        }
    }

    async fn undefine(&self, uuid: Uuid) -> Result<(), Failure> {
        // The disks stay, and so must the entries by which UEFI boots from them.
        let leftovers = ["--managed-save", "--snapshots-metadata", "--checkpoints-metadata", "--keep-nvram"];
        self.virsh.query(&[&["undefine", &uuid.to_string()], &leftovers[..]].concat()).await.map(drop)
    }

    /// Records in the domain's metadata that it was stopped on purpose, in case the agent loses its state.
    async fn record_stop(&self, id: &WorkloadId, uuid: Uuid) -> Result<(), Failure> {
        let xml = self.virsh.query(&["dumpxml", &uuid.to_string(), "--inactive"]).await?;
        let definition = Definition::read(&xml)?.into_iter().next().unwrap_or_default();
        let Some(mut record) = self.record(id, &definition) else { return Ok(()) };
        record.intent.desired = Desired::Stopped;
        self.virsh.define(&xml.replace(&definition.labels[RECORD], &self.label(&record).await?)).await
    }
}

/// Whether a file is a seed image other than the `present` one, so that only an earlier revision needed it.
fn is_old_seed(path: &Path, present: Option<&Path>) -> bool {
    begins_with(path, &[seed::PREFIX]) && Some(path) != present
}

/// Whether a domain that does not belong to the workload `id` has its UUID or its name. libvirt needs both to be
/// unique.
fn is_in_the_way(domain: &Domain, id: &WorkloadId, uuid: Uuid, name: &str) -> bool {
    domain.workload.as_ref() != Some(id) && (domain.uuid() == uuid || domain.statistics.name == name)
}

#[async_trait::async_trait]
impl Runtime for Vm {
    async fn ping(&self) -> Result<(), Failure> {
        self.virsh.query(&["list"]).await.map(drop)
    }

    async fn list(&self) -> Result<BTreeMap<WorkloadId, Instance>, Failure> {
        let domains = self.inventory.workloads("--state").await?;
        let addresses = self.inventory.addresses(domains.values()).await;
        let mut instances = BTreeMap::new();
        for (id, domain) in domains {
            let instance = self.instance(&id, &domain, &addresses).await;
            instances.insert(id, instance);
        }
        Ok(instances)
    }

    async fn observe(&self, id: &WorkloadId) -> Result<Option<Instance>, Failure> {
        let Some(domain) = self.find(id).await? else { return Ok(None) };
        let addresses = self.inventory.addresses([&domain].into_iter()).await;
        Ok(Some(self.instance(id, &domain, &addresses).await))
    }

    /// Also tries KVM, the first time.
    async fn prepare(&self, record: &Record, progress: OnProgress<'_>) -> Result<(), Failure> {
        self.host().await?;
        self.config.mesh.fetch_files(record, progress).await
    }

    async fn deploy(&self, record: &Record) -> Result<(), Failure> {
        self.update(record).await
    }

    async fn start(&self, id: &WorkloadId) -> Result<(), Failure> {
        let domains = self.inventory.domains("--state").await?;
        let domain = domains.iter().find(|domain| domain.workload.as_ref() == Some(id)).ok_or_else(|| missing(id))?;
        match self.record(id, &domain.definition) {
            // QEMU repeats the write that has failed, so the guest loses nothing.
            _ if domain.statistics.reason() == statistics::IO_ERROR => {
                self.virsh.control(&["resume", &domain.uuid().to_string()]).await
            }
            // An interrupted deployment may have left out something.
            Some(mut record) => {
                if self.failing.is_unhealthy(id) {
                    self.shut_down(domain.uuid(), self.stop_grace).await?;
                }
                record.intent.desired = Desired::Running;
                self.install(&record, None, &self.inventory.domains("--state").await?).await
            }
            None if domain.statistics.is_active() => Ok(()),
            None => self.boot(id, domain.uuid(), &[]).await,
        }
    }

    async fn stop(&self, id: &WorkloadId) -> Result<(), Failure> {
        let uuid = self.find(id).await?.ok_or_else(|| missing(id))?.uuid();
        if let Err(failure) = self.record_stop(id, uuid).await {
            tracing::warn!(workload = %id, %failure, "if the agent loses its state, this machine starts again");
        }
        self.shut_down(uuid, self.stop_grace).await
    }

    async fn remove(&self, id: &WorkloadId, data: Data) -> Result<(), Failure> {
        let domain = self.find(id).await?;
        if let Some(domain) = &domain {
            // The guest writes to its disks first, because they stay. Callers wait a minute for a removal.
            self.shut_down(domain.uuid(), self.stop_grace / 2).await?;
            for interface in &self.interfaces(domain) {
                network::release(&self.virsh, interface).await;
            }
        }
        self.failing.forget(id);
        let folder = self.folder(id);
        if data == Data::ByPolicy {
            disk::remove_volumes(&folder).await?;
        }
        files::remove(&folder.join(KEY)).await?;
        files::remove_if(&folder, |path| {
            begins_with(path, &[seed::PREFIX, CONSOLE, STARTED, update::PREVIOUS, changes::SIZES])
        })
        .await?;
        let (logs, console) = self.console(id);
        files::remove_if(&logs, |path| begins_with(path, &[&console])).await?;
        // It stays if there are volumes to keep.
        let _ = fs::remove_dir(&folder).await;
        match domain {
            // Last, so that an interrupted removal is repeated.
            Some(domain) => self.undefine(domain.uuid()).await,
            None => Ok(()),
        }
    }

    async fn remove_leftovers(&self, record: &Record) -> Result<(), Failure> {
        // A deployment that failed early has left a key, but no domain.
        let folder = self.folder(&record.id);
        files::remove(&folder.join(KEY)).await?;
        self.failing.forget(&record.id);
        let _ = fs::remove_dir(folder).await;
        // The guest has written to the disks that came through the mesh.
        if record.data() == Data::ByPolicy {
            self.config.mesh.deleted(&record.id).await;
        }
        Ok(())
    }

    async fn watch(&self) -> Result<BoxStream<'static, WorkloadId>, Failure> {
        watch::watch(self.inventory.clone(), Arc::clone(&self.failing)).await
    }

    async fn logs(&self, id: &WorkloadId, options: LogOptions) -> Result<LogStream, Failure> {
        let (logs, console) = self.console(id);
        console::read(logs.join(console), options).await
    }

    async fn usage(&self) -> Result<BTreeMap<WorkloadId, Usage>, Failure> {
        let groups = "--state --cpu-total --balloon --interface --block --nowait";
        let domains = self.inventory.workloads(groups).await?;
        let now = Instant::now();
        let running = domains.into_iter().filter(|(_, domain)| domain.statistics.is_active());
        let mut times = self.processor_times.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::take(&mut *times);
        let mut usage = BTreeMap::new();
        for (id, Domain { statistics, .. }) in running {
            let time = ProcessorTime { read_at: now, nanos: statistics.processor_nanos() };
            let cpu_percent = before.get(&id).map_or(0.0, |before| time.percent_since(before));
            times.insert(id.clone(), time);
            usage.insert(id, Usage { cpu_percent, ..statistics.usage() });
        }
        Ok(usage)
    }
}

fn missing(id: &WorkloadId) -> Failure {
    Failure::new(Cause::Internal, format!("there is no virtual machine of workload {id}"))
}

fn begins_with(path: &Path, beginnings: &[&str]) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    beginnings.iter().any(|beginning| name.starts_with(beginning))
}
