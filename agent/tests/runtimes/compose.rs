//! Compose projects.

use bollard::models::{ContainerCreateBody, RestartPolicyNameEnum};
use bollard::query_parameters::{ListContainersOptions, RemoveContainerOptions};
use futures::StreamExt as _;
use futures::future::ready;
use peat_agent::runtime::collector::Collector;
use peat_agent::runtime::compose::{Compose, Config};
use peat_agent::runtime::{LogOptions, LogPart, Runtime as _};
use peat_agent_core::failure::Cause;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{Instance, InstanceState};
use peat_agent_core::record::{Data, Desired, Intent, Record, Time};
use peat_agent_core::spec::{self, Spec};
use peat_cluster::{apt, packages, wait_for};
use peat_test_kit::agent::SERVE;
use peat_test_kit::daemons::{BUSYBOX, Docker};
use std::collections::{BTreeMap, HashMap};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

/// Compose is slow on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The runtime under test, with a folder of its own.
struct Agent {
    compose: Compose,
    /// For what a test does beside the runtime.
    docker: bollard::Docker,
    dir: TempDir,
}

impl Agent {
    /// None, with a message, if this machine has no compose program.
    async fn new(docker: &Docker) -> Option<Self> {
        Self::with_program(docker, peat_cluster::or_skip(packages::compose().await)?)
    }

    /// The same with version 1 of compose, where the system has it. It crashes on Docker 26.
    async fn older() -> Option<Self> {
        let docker = Docker::older().await?;
        if !peat_cluster::docker::is_debian_12() {
            return Self::new(docker).await;
        }
        Self::with_program(docker, peat_cluster::or_skip(apt::tool("docker-compose").await)?.to_str()?.to_owned())
    }

    fn with_program(docker: &Docker, program: String) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            binary: Some(program),
            docker_host: docker.host(),
            node_id: "node-1".to_owned(),
            health_check_period: Duration::from_secs(2),
            collector: Collector::new(docker.host(), dir.path().join("images.json")).into(),
            mesh: crate::no_mesh().into(),
            docker_config: dir.path().join("docker"),
            dir: dir.path().join("compose"),
            files_dir: dir.path().join("files"),
        };
        Some(Self { compose: Compose::new(config), docker: docker.client(), dir })
    }

    fn folder(&self, id: &WorkloadId) -> PathBuf {
        self.dir.path().join("compose").join(id.as_str())
    }

    async fn observe(&self, id: &WorkloadId) -> Instance {
        self.compose.observe(id).await.unwrap().expect("a project")
    }

    async fn wait_until(&self, id: &WorkloadId, what: &str, condition: impl Fn(&Instance) -> bool) -> Instance {
        let check = async || {
            let instance = self.observe(id).await;
            if condition(&instance) { Ok(instance) } else { Err(format!("{instance:?}")) }
        };
        wait_for(TIMEOUT, what, check).await.unwrap()
    }

    /// Ids of the containers of a project, by service.
    async fn containers(&self, project: &str) -> BTreeMap<String, String> {
        let filters = HashMap::from([("label".to_owned(), vec![format!("com.docker.compose.project={project}")])]);
        let options = ListContainersOptions { all: true, filters: Some(filters), ..Default::default() };
        let containers = self.docker.list_containers(Some(options)).await.unwrap();
        let service = |labels: HashMap<String, String>| labels["com.docker.compose.service"].clone();
        containers.into_iter().map(|container| (service(container.labels.unwrap()), container.id.unwrap())).collect()
    }
}

fn id(text: &str) -> WorkloadId {
    WorkloadId::parse(text).unwrap()
}

/// A record for the project `<id>-project`.
fn record(id: &WorkloadId, revision: &str, yaml: impl Into<String>) -> Record {
    let project = format!("{id}-project");
    let spec = Spec::Compose(spec::Compose { project, yaml: yaml.into(), ..Default::default() });
    let intent = Intent { desired: Desired::Running, revision: revision.to_owned(), generation: 1, spec };
    Record::new(id.clone(), intent, Time(1))
}

fn service(name: &str, script: &str, more: &str) -> String {
    format!("  {name}: {{image: '{BUSYBOX}', command: [sh, -c, \"{script}\"], {more}}}\n")
}

#[tokio::test]
async fn an_update_touches_only_changed_services_and_keeps_volumes() {
    let Some(docker) = Docker::shared().await else { return };
    let Some(agent) = Agent::new(docker).await else { return };
    update_touches_only_changed_services(agent).await;
}

#[tokio::test]
#[ignore = "long"]
async fn older_docker_and_compose_update_a_project_alike() {
    let Some(agent) = Agent::older().await else { return };
    update_touches_only_changed_services(agent).await;
}

async fn update_touches_only_changed_services(agent: Agent) {
    let shop = id("shop");
    let yaml = |web: &str| {
        let store = format!("test -e /data/first || echo $$SECRET > /data/first; {SERVE}");
        let mut yaml = "services:\n".to_owned();
        yaml += &service("db", &store, "environment: {SECRET: '${SECRET}'}, volumes: ['data:/data']");
        for name in ["cache", "queue", "mail"] {
            yaml += &service(name, SERVE, "");
        }
        yaml + &service("web", SERVE, web) + "volumes: {data: {}}\n"
    };
    let secret = "a b\nINJECTED=1 $HOME '\"`id`";
    let with_secret = |mut record: Record| {
        if let Spec::Compose(spec) = &mut record.intent.spec {
            spec.env.insert("SECRET".to_owned(), secret.to_owned());
        }
        Record::new(record.id, record.intent, Time(1))
    };

    let first = with_secret(record(&shop, "r1", yaml("")));
    agent.compose.prepare(&first, &drop).await.unwrap();
    assert!(!agent.folder(&shop).exists(), "changes nothing");
    agent.compose.deploy(&first).await.unwrap();
    let instance = agent.observe(&shop).await;
    assert_eq!((&instance.state, instance.drift.as_str()), (&InstanceState::Running, ""));
    assert_eq!((instance.revision.as_str(), instance.hash), ("r1", Some(first.hash)));
    assert_eq!(instance.details["compose.services"], "5/5");

    for (file, mode) in [("", 0o700), ("compose.yaml", 0o600), ("../.state/shop/record.json", 0o600)] {
        let permissions = agent.folder(&shop).join(file).metadata().unwrap().permissions();
        assert_eq!(permissions.mode() & 0o777, mode, "{file:?}");
    }

    let before = agent.containers("shop-project").await;
    let db = agent.docker.inspect_container(&before["db"], None).await.unwrap();
    let env = db.config.unwrap().env.unwrap();
    assert!(env.contains(&format!("SECRET={secret}")), "{env:?}");
    let volume = PathBuf::from(db.mounts.unwrap()[0].source.clone().unwrap()).join("first");
    let content = wait_for(TIMEOUT, "the file in the volume", async || std::fs::read(&volume)).await.unwrap();

    let second = with_secret(record(&shop, "r2", yaml("environment: {COLOUR: green}")));
    agent.compose.deploy(&second).await.unwrap();
    let mut after = agent.containers("shop-project").await;
    assert_ne!(after["web"], before["web"]);
    after.insert("web".to_owned(), before["web"].clone());
    assert_eq!(after, before, "the others are the same containers");

    let force = RemoveContainerOptions { force: true, ..Default::default() };
    agent.docker.remove_container(&before["mail"], Some(force)).await.unwrap();
    let instance = &agent.compose.list().await.unwrap()[&shop];
    assert_eq!(instance.drift, "service mail has 0 of 1 containers");
    assert_eq!(instance.details["compose.services"], "4/5");

    // What the agent knew about the project is lost.
    std::fs::write(agent.folder(&shop).join("../.state/shop/record.json"), "{").unwrap();
    agent.compose.remove(&shop, Data::ByPolicy).await.unwrap();
    assert_eq!(agent.compose.observe(&shop).await.unwrap(), None);
    assert_eq!(agent.containers("shop-project").await, BTreeMap::new());
    assert!(agent.docker.inspect_network("shop-project_default", None).await.is_err());
    assert!(!agent.folder(&shop).exists());
    assert_eq!(std::fs::read(&volume).unwrap(), content);
}

#[tokio::test]
async fn a_removal_for_a_deployment_keeps_all_data_for_the_next_apply() {
    let Some(docker) = Docker::shared().await else { return };
    let Some(agent) = Agent::new(docker).await else { return };
    let leaves = id("leaves");
    let script =
        format!("for f in named anonymous data; do echo $$f >> /$$f/lines; done; cat /*/lines | xargs; {SERVE}");
    let web = service("web", &script, "volumes: ['named:/named', /anonymous, './data:/data']");
    let record = record(&leaves, "r1", format!("services:\n{web}volumes: {{named: {{}}}}"));
    let record = Record { follows_deployment: true, ..record };
    for expected in ["anonymous data named\n", "anonymous anonymous data data named named\n"] {
        agent.compose.deploy(&record).await.unwrap();
        assert!(agent.observe(&leaves).await.record.unwrap().follows_deployment);
        let mut output =
            agent.compose.logs(&leaves, LogOptions { follow: true, ..LogOptions::default() }).await.unwrap();
        assert_eq!(output.next().await.unwrap().unwrap().data, expected);
        agent.compose.remove(&leaves, Data::Keep).await.unwrap();
        assert_eq!(agent.compose.observe(&leaves).await.unwrap(), None);
        assert!(!agent.folder(&leaves).join("compose.yaml").exists());
    }
}

#[tokio::test]
async fn jobs_that_are_done_are_fine_and_failed_ones_are_named() {
    let Some(docker) = Docker::shared().await else { return };
    let Some(agent) = Agent::new(docker).await else { return };
    let batch = id("batch");
    let mut changes = agent.compose.watch().await.unwrap();
    let yaml = "services:\n".to_owned()
        + &service("web", SERVE, "")
        + &service("done", "echo out; echo err >&2", "")
        + &service("job", "if test -e /again; then echo again; else touch /again; exit 3; fi", "");
    agent.compose.deploy(&record(&batch, "r1", yaml)).await.unwrap();
    let changed = async { while changes.next().await.unwrap() != batch {} };
    tokio::time::timeout(TIMEOUT, changed).await.unwrap();

    let has_ended = |instance: &Instance| instance.details["compose.services"] == "2/3";
    let instance = agent.wait_until(&batch, "the end of the jobs", has_ended).await;
    let reason = "service job: failed with exit code 3".to_owned();
    assert_eq!(instance.state, InstanceState::Exited { code: 3, reason, restarts: 0 });
    assert_eq!(instance.drift, "");
    assert!(agent.compose.usage().await.unwrap()[&batch].memory_bytes > 0);

    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut output = agent.compose.logs(&batch, follow).await.unwrap();
    agent.compose.start(&batch).await.unwrap();
    let again = async { while output.next().await.unwrap().unwrap().data != "again\n" {} };
    tokio::time::timeout(TIMEOUT, again).await.unwrap();
    let is_running = |instance: &Instance| instance.details["compose.services"] == "3/3";
    assert_eq!(agent.wait_until(&batch, "the repair", is_running).await.state, InstanceState::Running);

    let parts = agent.compose.logs(&batch, LogOptions::default()).await.unwrap();
    let mut parts: Vec<_> = parts.map(Result::unwrap).filter(|part| ready(part.service == "done")).collect().await;
    parts.sort_by_key(|part| part.is_stderr);
    let part = |text: &'static str, is_stderr| LogPart { data: text.into(), is_stderr, service: "done".to_owned() };
    assert_eq!(parts, [part("out\n", false), part("err\n", true)], "the job that was done did not run again");
    agent.compose.remove(&batch, Data::ByPolicy).await.unwrap();
}

#[tokio::test]
async fn a_file_that_cannot_be_used_is_refused_with_the_message_of_compose() {
    let Some(docker) = Docker::shared().await else { return };
    let Some(agent) = Agent::new(docker).await else { return };
    for (yaml, cause, message) in [
        ("services: {web: {image: web, nonsense: 1}}", Cause::InvalidSpec, "nonsense"),
        ("services:\n  web:\n    image: web\n   command: [a]\n", Cause::InvalidSpec, "expected key"),
        ("services: {a: {image: a, depends_on: [b]}, b: {image: b, depends_on: [a]}}", Cause::InvalidSpec, "depend"),
        ("{}", Cause::InvalidSpec, "compose"),
        ("services: {web: {image: '127.0.0.1:1/none'}}", Cause::ImageMissing, "127.0.0.1:1"),
    ] {
        let failure = agent.compose.prepare(&record(&id("broken"), "r1", yaml), &drop).await.unwrap_err();
        assert_eq!(failure.cause, cause, "{failure}");
        assert!(failure.message.contains(message), "{failure}");
    }
}

#[tokio::test]
async fn an_update_that_cannot_start_brings_the_old_revision_back() {
    let Some(docker) = Docker::shared().await else { return };
    let Some(agent) = Agent::new(docker).await else { return };
    let web = id("web");
    let listener = docker.sandbox.in_network(|| TcpListener::bind("127.0.0.1:0")).unwrap();
    let port = listener.local_addr().unwrap().port();
    let yaml = |more: &str| "services:\n".to_owned() + &service("web", SERVE, more);
    agent.compose.deploy(&record(&web, "r1", yaml(""))).await.unwrap();

    let second = record(&web, "r2", yaml(&format!("ports: ['127.0.0.1:{port}:80']")));
    let failure = agent.compose.deploy(&second).await.unwrap_err();
    assert_eq!(failure.cause, Cause::PortInUse, "{failure}");
    assert!(failure.message.ends_with("revision \"r1\" is back"), "{failure}");
    let instance = agent.observe(&web).await;
    assert_eq!(
        (instance.revision.as_str(), instance.state, instance.drift.as_str()),
        ("r1", InstanceState::Running, "")
    );
    agent.compose.remove(&web, Data::ByPolicy).await.unwrap();
}

#[tokio::test]
async fn an_interrupted_deployment_is_repeated() {
    let Some(docker) = Docker::shared().await else { return };
    let Some(agent) = Agent::new(docker).await else { return };
    let half = id("half");
    let record = record(&half, "r1", "services:\n".to_owned() + &service("web", SERVE, ""));
    let has_begun = wait_for(TIMEOUT, "the record", async || {
        std::fs::metadata(agent.folder(&half).join("../.state/half/record.json"))
    });
    tokio::select! {
        result = agent.compose.deploy(&record) => panic!("{result:?} before it was interrupted"),
        begun = has_begun => drop(begun.unwrap()),
    }
    let instance = agent.observe(&half).await;
    assert_eq!(instance.drift, "its last change was not completed");
    assert_eq!(instance.record.as_deref(), Some(&record));

    agent.compose.deploy(&record).await.unwrap();
    let instance = agent.observe(&half).await;
    assert_eq!((instance.state, instance.drift.as_str()), (InstanceState::Running, ""));
    agent.compose.remove(&half, Data::ByPolicy).await.unwrap();
}

#[tokio::test]
async fn a_project_of_somebody_else_is_left_alone() {
    let Some(docker) = Docker::shared().await else { return };
    let Some(agent) = Agent::new(docker).await else { return };
    let taken = id("taken");
    let label = |name: &str, value: &str| (format!("com.docker.compose.{name}"), value.to_owned());
    let labels = [label("project", "taken-project"), label("project.working_dir", "/home/a"), label("service", "web")];
    let body = ContainerCreateBody {
        image: Some(BUSYBOX.to_owned()),
        cmd: Some(vec!["true".to_owned()]),
        labels: Some(labels.into()),
        ..Default::default()
    };
    agent.docker.create_container(None, body).await.unwrap();
    let before = agent.containers("taken-project").await;

    let record = record(&taken, "r1", "services:\n".to_owned() + &service("web", SERVE, ""));
    let failure = agent.compose.deploy(&record).await.unwrap_err();
    assert_eq!(failure.cause, Cause::Conflict);
    assert!(failure.message.contains("/home/a"), "{failure}");
    agent.compose.remove(&taken, Data::ByPolicy).await.unwrap();
    assert_eq!(agent.compose.list().await.unwrap(), BTreeMap::new());
    assert_eq!(agent.containers("taken-project").await, before);
}

#[tokio::test]
async fn a_restart_of_docker_starts_what_ran_and_nothing_else() {
    let Some(mut docker) = Docker::own().await else { return };
    let Some(agent) = Agent::new(&docker).await else { return };
    let site = id("site");
    let yaml = "services:\n".to_owned()
        + &service("db", SERVE, "restart: always")
        + &service("web", SERVE, "")
        + &service("job", "exit 0", "");
    let record = record(&site, "r1", yaml);
    agent.compose.deploy(&record).await.unwrap();
    let has_ended = |instance: &Instance| instance.details["compose.service.job"] == "completed";
    assert_eq!(agent.wait_until(&site, "the end of the job", has_ended).await.drift, "");

    docker.signal("TERM");
    docker.restart().await;
    agent.wait_until(&site, "the stopped service", |instance| instance.drift == "service web was stopped").await;
    agent.compose.deploy(&record).await.unwrap();
    let instance = agent.observe(&site).await;
    assert_eq!((instance.state, instance.drift.as_str()), (InstanceState::Running, ""));

    agent.compose.stop(&site).await.unwrap();
    docker.signal("TERM");
    docker.restart().await;
    let instance = agent.observe(&site).await;
    assert!(matches!(instance.state, InstanceState::Exited { .. }), "{instance:?}");
    assert_eq!(instance.record.unwrap().intent.desired, Desired::Stopped);

    agent.compose.start(&site).await.unwrap();
    let instance = agent.observe(&site).await;
    assert_eq!((instance.state, instance.drift.as_str()), (InstanceState::Running, ""));
    let db = &agent.containers("site-project").await["db"];
    let config = agent.docker.inspect_container(db, None).await.unwrap().host_config.unwrap();
    assert_eq!(config.restart_policy.unwrap().name, Some(RestartPolicyNameEnum::ALWAYS));
}
