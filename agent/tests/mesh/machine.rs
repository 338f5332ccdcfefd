//! A machine with an agent, whose workloads run in memory only.

use peat_agent::manager::{self, Manager, Runtimes};
use peat_agent::mesh;
use peat_agent::store::Store;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::InstanceState;
use peat_agent_core::spec::{Kind, Spec};
use peat_client::Options;
use peat_fake_runtime::Fake;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

/// The name of the agent in the mesh.
pub(crate) const AGENT: &str = "aurora";

/// An agent with its state and its containers. Both outlive a restart of the agent.
pub(crate) struct Machine {
    folder: TempDir,
    containers: Fake,
    other_runtime: Option<(Kind, Fake)>,
    config: mesh::Config,
    agent: Option<(Arc<Manager>, CancellationToken)>,
}

impl Machine {
    /// Starts an agent beside a node.
    pub(crate) fn start(options: Options) -> Self {
        Self::with_issuers(options, None)
    }

    /// The same, but it follows only these issuers.
    pub(crate) fn with_issuers(options: Options, issuers: Option<PathBuf>) -> Self {
        Self::named(AGENT, options, issuers)
    }

    /// The same, with another name.
    pub(crate) fn named(name: &str, options: Options, issuers: Option<PathBuf>) -> Self {
        let config = mesh::Config {
            options,
            agent_id: name.to_owned(),
            labels: [("env".to_owned(), "test".to_owned())].into(),
            heartbeat: Duration::from_secs(1),
            issuers,
            order_key: None,
            known_agents: None,
            metrics: Default::default(),
            contact: Default::default(),
        };
        let mut machine = Self {
            folder: tempfile::tempdir().unwrap(),
            containers: Fake::new(),
            other_runtime: None,
            config,
            agent: None,
        };
        machine.start_agent();
        machine
    }

    /// Restarts the agent with the default interval of heartbeats, in place of a second.
    pub(crate) async fn beat_as_usual(&mut self) {
        self.config.heartbeat = Duration::from_secs(300);
        self.restart().await;
    }

    /// Restarts the agent with a runtime for this kind of workload.
    pub(crate) async fn enable(&mut self, kind: Kind) {
        self.other_runtime = Some((kind, Fake::new()));
        self.restart().await;
    }

    /// The spec of a workload in that runtime.
    pub(crate) fn spec(&self, workload: &str) -> Option<Spec> {
        let world = self.other_runtime.as_ref()?.1.world();
        Some(world.instances.get(&WorkloadId::parse(workload).unwrap())?.record.intent.spec.clone())
    }

    fn start_agent(&mut self) {
        let store = Store::open(&self.folder.path().join("state.db")).unwrap();
        let mut runtimes: Runtimes = [(Kind::Container, Arc::new(self.containers.clone()) as _)].into();
        if let Some((kind, runtime)) = &self.other_runtime {
            runtimes.insert(*kind, Arc::new(runtime.clone()));
        }
        // The disk of the machine that runs the tests may be full.
        let config = manager::Config { disk_reserve: 0, ..Duration::from_secs(30).into() };
        let manager = Manager::start(store, runtimes, config).unwrap();
        let stop = CancellationToken::new();
        mesh::start(self.config.clone(), Arc::clone(&manager), &stop).unwrap();
        self.agent = Some((manager, stop));
    }

    /// Ends the agent.
    pub(crate) async fn stop(&mut self) {
        if let Some((manager, stop)) = self.agent.take() {
            stop.cancel();
            manager.stop().await;
        }
    }

    /// Ends the agent and starts it again.
    pub(crate) async fn restart(&mut self) {
        self.stop().await;
        self.start_agent();
    }

    /// Starts the agent again with another value of the label `env`.
    pub(crate) async fn relabel(&mut self, env: &str) {
        self.config.labels.insert("env".to_owned(), env.to_owned());
        self.restart().await;
    }

    /// Starts the agent again with the name and the key of another machine.
    pub(crate) async fn become_copy_of(&mut self, original: &Self) {
        self.config.agent_id.clone_from(&original.config.agent_id);
        std::fs::copy(original.path("seal.key"), self.path("seal.key")).unwrap();
        self.restart().await;
    }

    /// Lets pulls wait, or go on.
    pub(crate) fn stall_pulls(&self, are_stalled: bool) {
        self.containers.stall_pulls(are_stalled);
    }

    /// Lets the health check of a workload fail.
    pub(crate) fn make_unhealthy(&self, workload: &str) {
        let (id, state) = (WorkloadId::parse(workload).unwrap(), InstanceState::Unhealthy(String::new()));
        self.containers.change(&id, |world| world.instances.get_mut(&id).unwrap().state = state);
    }

    /// A file beside the agent's state.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The revision of a workload's container, and whether it runs.
    pub(crate) fn container(&self, workload: &str) -> Option<(String, bool)> {
        let world = self.containers.world();
        let made = world.instances.get(&WorkloadId::parse(workload).unwrap())?;
        Some((made.record.intent.revision.clone(), made.state == InstanceState::Running))
    }

    /// The environment of a workload's container.
    pub(crate) fn env(&self, workload: &str) -> BTreeMap<String, String> {
        match &self.containers.world().instances[&WorkloadId::parse(workload).unwrap()].record.intent.spec {
            Spec::Container(container) => container.env.clone(),
            _ => BTreeMap::new(),
        }
    }

    /// Everything that was done to containers, such as `deploy web r1`.
    pub(crate) fn steps(&self) -> Vec<String> {
        self.containers.world().steps.clone()
    }

    /// The containers that were created, in the form of [`Self::steps`].
    pub(crate) fn deployed(&self) -> Vec<String> {
        self.steps().into_iter().filter(|step| step.starts_with("deploy")).collect()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Some((_, stop)) = &self.agent {
            stop.cancel();
        }
    }
}
