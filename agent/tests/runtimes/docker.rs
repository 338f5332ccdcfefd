//! Containers.

pub mod registry;

use bollard::models::{ContainerConfig, ContainerInspectResponse, NetworkCreateRequest};
use bollard::query_parameters::{CommitContainerOptions, ListContainersOptions, RenameContainerOptions};
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use peat_agent::runtime::collector::Collector;
use peat_agent::runtime::docker::{Config, Docker, Files};
use peat_agent::runtime::{LogOptions, Runtime};
use peat_agent_core::failure::Cause;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{Instance, InstanceState};
use peat_agent_core::record::{Data, Desired, Intent, Record, Time};
use peat_agent_core::spec::{Container, Limits, Mount, Port, Protocol, Restart, Spec, Stability, Volume};
use peat_cluster::wait_for;
use peat_test_kit::daemons::{self, BUSYBOX};
use registry::{Fault, Registry};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs until SIGTERM.
const SERVICE: &str = "trap 'exit 0' TERM; while :; do sleep 1 & wait $!; done";

fn config(daemon: &daemons::Docker) -> Config {
    let credentials = daemon.sandbox.folder().join("config.json");
    let collector = Collector::new(daemon.host(), daemon.sandbox.folder().join("none/images.json")).into();
    Config {
        host: daemon.host(),
        node_id: "here".to_owned(),
        credentials,
        collector,
        mesh: crate::no_mesh().into(),
        nfs: None,
        files: Files { dir: daemon.sandbox.folder().join("files"), secrets: None },
        health_check_period: Duration::from_secs(2),
    }
}

fn runtime(daemon: &daemons::Docker) -> Docker {
    Docker::new(config(daemon)).unwrap()
}

/// For revisions that must fail: on a busy machine even `exit 1` takes seconds. A failure after `grace` seconds is final.
fn with_long_health_check_period(mut spec: Container, grace: u32) -> Container {
    spec.options.stability = Stability { stable_seconds: 60, deadline_seconds: 60 + grace };
    spec
}

fn id(text: &str) -> WorkloadId {
    WorkloadId::parse(text).unwrap()
}

/// A container that runs a shell script.
fn script(text: &str) -> Container {
    let command = ["sh", "-c", text].map(str::to_owned).into();
    Container { image: BUSYBOX.to_owned(), command, stop_seconds: 1, ..Container::default() }
}

fn record(id: &str, revision: &str, desired: Desired, spec: Container) -> Record {
    let intent = Intent { desired, revision: revision.to_owned(), generation: 1, spec: Spec::Container(spec) };
    Record::new(self::id(id), intent, Time(0))
}

fn running(id: &str, revision: &str, spec: Container) -> Record {
    record(id, revision, Desired::Running, spec)
}

fn tcp(host: u16, container: u16) -> Port {
    Port { host, container, protocol: Protocol::Tcp, address: None, further: 0 }
}

/// The names of all containers of a workload.
async fn names(daemon: &daemons::Docker, id: &str) -> Vec<String> {
    let filters = [("label".to_owned(), vec![format!("peat.workload={id}")])];
    let options = ListContainersOptions { all: true, filters: Some(filters.into()), ..Default::default() };
    let containers = daemon.client().list_containers(Some(options)).await.unwrap();
    containers.into_iter().flat_map(|container| container.names.unwrap()).collect()
}

async fn inspect(daemon: &daemons::Docker, name: &str) -> ContainerInspectResponse {
    daemon.client().inspect_container(name, None).await.unwrap()
}

/// Waits until the runtime reports a workload as `is_expected` says.
async fn wait_until(runtime: &Docker, id: &str, is_expected: impl Fn(&Instance) -> bool) -> Instance {
    wait_for(TIMEOUT, id, async || match runtime.observe(&self::id(id)).await {
        Ok(Some(instance)) if is_expected(&instance) => Ok(instance),
        other => Err(format!("{other:?}")),
    })
    .await
    .unwrap()
}

async fn wait_until_running(runtime: &Docker, id: &str) -> Instance {
    wait_until(runtime, id, |instance| instance.state == InstanceState::Running).await
}

/// An image with further instructions of a Dockerfile.
async fn image_with(daemon: &daemons::Docker, name: &str, changes: &str) -> String {
    let client = daemon.client();
    let (image, cmd) = (Some(BUSYBOX.to_owned()), Some(vec!["true".to_owned()]));
    let body = bollard::models::ContainerCreateBody { image, cmd, ..Default::default() };
    let container = client.create_container(None, body).await.unwrap().id;
    let repo = format!("127.0.0.1:1/{name}");
    let options = CommitContainerOptions {
        container: Some(container.clone()),
        repo: Some(repo.clone()),
        changes: Some(changes.to_owned()),
        ..Default::default()
    };
    client.commit_container(options, ContainerConfig::default()).await.unwrap();
    client.remove_container(&container, None).await.unwrap();
    repo
}

fn volume(name: &str, path: &str, delete_with_workload: bool) -> Volume {
    let (name, path, driver) = (name.to_owned(), path.to_owned(), "local".to_owned());
    Volume { name, path, driver, size_gb: 1, read_only: false, delete_with_workload }
}

/// Reads a file of a container.
async fn read(daemon: &daemons::Docker, name: &str, path: &str) -> String {
    let client = daemon.client();
    let exec = bollard::models::ExecConfig {
        attach_stdout: Some(true),
        cmd: Some(vec!["cat".to_owned(), path.to_owned()]),
        ..Default::default()
    };
    let exec = client.create_exec(name, exec).await.unwrap().id;
    match client.start_exec(&exec, None).await.unwrap() {
        bollard::exec::StartExecResults::Attached { output, .. } => {
            output.map_ok(|part| part.to_string()).try_collect().await.unwrap()
        }
        bollard::exec::StartExecResults::Detached => panic!("detached"),
    }
}

#[tokio::test]
async fn container_has_every_setting_of_its_spec() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let version = daemon.client().version().await.unwrap().version.unwrap();
    assert!(version.as_str() >= "26", "{version}");
    has_every_setting(daemon).await;
}

#[tokio::test]
async fn older_docker_runs_and_updates_containers_alike() {
    let Some(daemon) = daemons::Docker::older().await else { return };
    has_every_setting(daemon).await;
    update_keeps_data(daemon).await;
}

#[tokio::test]
async fn older_docker_updates_a_crash_loop_and_returns_to_it() {
    let Some(daemon) = daemons::Docker::older().await else { return };
    let runtime = runtime(daemon);
    let waits_for_restart = |instance: &Instance| matches!(instance.state, InstanceState::Exited { restarts: 5.., .. });
    runtime.deploy(&running("loop", "r1", script("exit 3"))).await.unwrap();
    wait_until(&runtime, "loop", waits_for_restart).await;
    let failure =
        runtime.deploy(&running("loop", "r2", with_long_health_check_period(script("exit 4"), 1))).await.unwrap_err();
    assert!(failure.message.ends_with("exit code 4; the previous revision runs again"), "{failure}");
    assert_eq!(wait_until(&runtime, "loop", waits_for_restart).await.revision, "r1");
    runtime.deploy(&running("loop", "r3", script(SERVICE))).await.unwrap();
    assert_eq!(wait_until_running(&runtime, "loop").await.revision, "r3");
    assert_eq!(names(daemon, "loop").await, ["/loop"]);
    runtime.remove(&id("loop"), Data::ByPolicy).await.unwrap();
}

#[tokio::test]
async fn a_removal_for_a_deployment_keeps_all_volumes_for_the_next_apply() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let runtime = runtime(daemon);
    let spec = Container {
        image: image_with(daemon, "leaves", "VOLUME /anonymous").await,
        volumes: vec![volume("leaves", "/marked", true)],
        ..script(&format!("for f in marked anonymous; do echo ran >> /$f/lines; done; {SERVICE}"))
    };
    let record = Record { follows_deployment: true, ..running("leaves", "r1", spec) };
    let deleted = Record { intent: Intent { desired: Desired::Deleted, ..record.intent.clone() }, ..record.clone() };
    for expected in ["ran\n", "ran\nran\n"] {
        runtime.deploy(&record).await.unwrap();
        assert!(wait_until_running(&runtime, "leaves").await.record.unwrap().follows_deployment);
        let lines = async || {
            let lines =
                [read(daemon, "leaves", "/marked/lines").await, read(daemon, "leaves", "/anonymous/lines").await];
            if lines == [expected; 2] { Ok(()) } else { Err(format!("{lines:?}")) }
        };
        wait_for(TIMEOUT, "the data", lines).await.unwrap();
        runtime.remove(&record.id, deleted.data()).await.unwrap();
        runtime.remove_leftovers(&deleted).await.unwrap();
        assert_eq!(runtime.observe(&record.id).await.unwrap(), None);
    }
}

async fn has_every_setting(daemon: &daemons::Docker) {
    let runtime = runtime(daemon);
    for name in ["front", "back"] {
        let network = NetworkCreateRequest { name: name.to_owned(), ..Default::default() };
        daemon.client().create_network(network).await.unwrap();
    }
    let spec = Container {
        entrypoint: vec!["sh".to_owned(), "-c".to_owned()],
        command: vec![SERVICE.to_owned()],
        env: BTreeMap::from([("TEXT".to_owned(), "a b\n$c=".to_owned())]),
        mounts: vec![Mount {
            options: Vec::new(),
            host_path: daemon.sandbox.folder().display().to_string(),
            container_path: "/host".to_owned(),
            read_only: true,
        }],
        volumes: vec![volume("settings", "/data", false)],
        ports: vec![
            tcp(8000, 80),
            Port { address: Some("127.0.0.1".parse().unwrap()), ..tcp(8001, 80) },
            Port { protocol: Protocol::Udp, ..tcp(0, 53) },
        ],
        limits: Limits { cpu_shares: 512, memory_bytes: 64 << 20, memory_swap_bytes: 96 << 20 },
        restart: Restart::OnFailure { max_retries: 3 },
        labels: BTreeMap::from([("team".to_owned(), "a".to_owned())]),
        networks: vec!["front".to_owned(), "back".to_owned()],
        stop_seconds: 7,
        ..script("")
    };
    let record = running("settings", "r1", spec);
    runtime.deploy(&record).await.unwrap();

    let instance = wait_until_running(&runtime, "settings").await;
    assert_eq!((instance.revision.as_str(), instance.drift.as_str()), ("r1", ""));
    assert_eq!((instance.hash.as_ref(), instance.record.as_deref()), (Some(&record.hash), Some(&record)));
    assert!(instance.started_at > 1_700_000_000, "{instance:?}");
    assert_eq!(runtime.list().await.unwrap().get(&record.id), Some(&instance));

    let container = inspect(daemon, "settings").await;
    let (config, host) = (container.config.unwrap(), container.host_config.unwrap());
    assert_eq!((config.entrypoint.unwrap().len(), config.cmd.unwrap().len()), (2, 1));
    assert!(config.env.unwrap().contains(&"TEXT=a b\n$c=".to_owned()));
    assert_eq!(config.stop_timeout, Some(7));
    let labels = config.labels.unwrap();
    for (name, value) in [
        ("team", "a"),
        ("peat.workload", "settings"),
        ("peat.node", "here"),
        ("persys.managed", "true"),
        ("persys.workload_id", "settings"),
        ("persys.revision_id", "r1"),
    ] {
        assert_eq!(labels[name], value, "{name}");
    }
    assert_eq!(host.binds.unwrap()[1], "settings:/data");
    let ports = host.port_bindings.unwrap();
    let ports = ports["80/tcp"].iter().flatten().map(|port| (port.host_ip.clone(), port.host_port.clone()));
    let text = |text: &str| Some(text.to_owned());
    assert_eq!(ports.collect::<Vec<_>>(), [(text(""), text("8000")), (text("127.0.0.1"), text("8001"))]);
    assert_eq!((host.cpu_shares, host.memory, host.memory_swap), (Some(512), Some(64 << 20), Some(96 << 20)));
    assert_eq!(host.restart_policy.unwrap().maximum_retry_count, Some(3));
    assert_eq!(host.log_config.unwrap().config.unwrap()["max-size"], "10m");
    let mut networks: Vec<_> = container.network_settings.unwrap().networks.unwrap().into_keys().collect();
    networks.sort();
    assert_eq!(networks, ["back", "front"]);
    runtime.remove(&record.id, Data::ByPolicy).await.unwrap();
}

#[tokio::test]
async fn update_keeps_all_data_and_remove_deletes_only_what_is_marked() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    update_keeps_data(daemon).await;
}

async fn update_keeps_data(daemon: &daemons::Docker) {
    let runtime = runtime(daemon);
    let image = image_with(daemon, "cache", "VOLUME /cache").await;
    let spec = |line: &str, delete| Container {
        image: image.clone(),
        volumes: vec![
            volume("marked", "/marked", true),
            volume("kept", "/kept", false),
            volume("changed", "/changed", delete),
        ],
        ports: vec![tcp(8010, 80)],
        ..script(&format!("for f in marked kept changed cache; do echo {line} >> /$f/lines; done; {SERVICE}"))
    };
    runtime.deploy(&running("data", "r1", spec("one", true))).await.unwrap();
    runtime.deploy(&running("data", "r2", spec("two", false))).await.unwrap();
    for folder in ["marked", "kept", "changed", "cache"] {
        assert_eq!(read(daemon, "data", &format!("/{folder}/lines")).await, "one\ntwo\n", "{folder}");
    }
    assert_eq!(names(daemon, "data").await, ["/data"]);
    assert_eq!(runtime.observe(&id("data")).await.unwrap().unwrap().drift, "");

    let mounts = inspect(daemon, "data").await.mounts.unwrap();
    runtime.remove(&id("data"), Data::ByPolicy).await.unwrap();
    assert_eq!(runtime.observe(&id("data")).await.unwrap(), None);
    for mount in mounts {
        let (name, path) = (mount.name.unwrap(), mount.destination.unwrap());
        let is_left = daemon.client().inspect_volume(&name).await.is_ok();
        assert_eq!(is_left, path == "/kept" || path == "/changed", "{path}");
    }
}

#[tokio::test]
async fn failed_update_leaves_the_old_container_running() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let runtime = runtime(daemon);
    let sick = image_with(daemon, "sick", "HEALTHCHECK --interval=1s --retries=1 CMD echo no table; false").await;
    let failures = [
        ("crashes", script("echo starting; echo no table >&2; exit 3"), Cause::Crashed, "output: no table"),
        (
            "unhealthy",
            Container { image: sick, ..script(SERVICE) },
            Cause::Crashed,
            "is unhealthy; the previous revision runs again; output: no table",
        ),
        ("no-command", Container { command: vec!["none".to_owned()], ..script("") }, Cause::Crashed, "not found"),
        ("no-image", Container { image: "127.0.0.1:1/none".to_owned(), ..script("") }, Cause::ImageMissing, "none"),
    ];
    let update = async |(name, spec, cause, reason): (&str, Container, Cause, &str)| {
        runtime.deploy(&running(name, "r1", script(SERVICE))).await.unwrap();
        let old = inspect(daemon, name).await.id;
        let failure = runtime.deploy(&running(name, "r2", with_long_health_check_period(spec, 8))).await.unwrap_err();
        assert_eq!(failure.cause, cause, "{failure}");
        assert!(failure.message.contains(reason), "{failure}");
        let instance = wait_until_running(&runtime, name).await;
        assert_eq!((instance.revision.as_str(), instance.drift.as_str()), ("r1", ""), "{name}");
        assert_eq!(inspect(daemon, name).await.id, old);
        runtime.remove(&id(name), Data::ByPolicy).await.unwrap();
    };
    join_all(failures.map(update)).await;
}

#[tokio::test]
async fn update_that_was_interrupted_at_any_time_is_completed_by_the_next_call() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    // The old container ignores SIGTERM, so that its stop takes a second.
    let old = script("while :; do sleep 1; done");
    let update = async |step: u64| {
        let (name, works) = (format!("interrupted-{step}"), step.is_multiple_of(2));
        let runtime = runtime(daemon);
        runtime.deploy(&running(&name, "r1", old.clone())).await.unwrap();
        let update = running(
            &name,
            "r2",
            if works { script(SERVICE) } else { with_long_health_check_period(script("exit 1"), 1) },
        );
        let _ = tokio::time::timeout(Duration::from_millis(step * 300), runtime.deploy(&update)).await;
        assert!(runtime.observe(&id(&name)).await.unwrap().is_some(), "{name}");
        match runtime.deploy(&update).await {
            Ok(()) => assert!(works, "{name}"),
            Err(failure) => assert!(!works && failure.message.ends_with("runs again"), "{name}: {failure}"),
        }
        let instance = wait_until_running(&runtime, &name).await;
        assert_eq!((instance.revision == "r2", instance.drift.as_str()), (works, ""), "{name}");
        assert_eq!(names(daemon, &name).await, [format!("/{name}")]);
        runtime.remove(&id(&name), Data::ByPolicy).await.unwrap();
    };
    join_all((0..12).map(update)).await;
}

#[tokio::test]
async fn what_others_do_to_a_container_is_reported_and_repaired() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let (runtime, client) = (runtime(daemon), daemon.client());
    let record = running("touched", "r1", Container { restart: Restart::No, ..script(SERVICE) });
    runtime.deploy(&record).await.unwrap();

    client.pause_container("touched").await.unwrap();
    wait_until(&runtime, "touched", |instance| instance.state == InstanceState::Paused).await;
    client.unpause_container("touched").await.unwrap();
    client.kill_container("touched", None).await.unwrap();
    let killed = |instance: &Instance| matches!(instance.state, InstanceState::Exited { code: 137, .. });
    assert_eq!(wait_until(&runtime, "touched", killed).await.details["container.exit_code"], "137");
    runtime.start(&record.id).await.unwrap();
    wait_until_running(&runtime, "touched").await;

    client.rename_container("touched", RenameContainerOptions { name: "other".to_owned() }).await.unwrap();
    assert_eq!(runtime.observe(&record.id).await.unwrap().unwrap().drift, "renamed to other");
    runtime.deploy(&record).await.unwrap();
    assert_eq!(names(daemon, "touched").await, ["/touched"]);

    let policy = bollard::models::RestartPolicyNameEnum::ALWAYS;
    let policy = bollard::models::RestartPolicy { name: Some(policy), maximum_retry_count: None };
    let edit = bollard::models::ContainerUpdateBody { restart_policy: Some(policy), ..Default::default() };
    client.update_container("touched", edit).await.unwrap();
    assert_eq!(runtime.observe(&record.id).await.unwrap().unwrap().drift, "restart policy");
    runtime.deploy(&record).await.unwrap();
    assert_eq!(runtime.observe(&record.id).await.unwrap().unwrap().drift, "");

    let force = bollard::query_parameters::RemoveContainerOptions { force: true, ..Default::default() };
    client.remove_container("touched", Some(force)).await.unwrap();
    assert_eq!(runtime.observe(&record.id).await.unwrap(), None);
    runtime.deploy(&record).await.unwrap();
    wait_until_running(&runtime, "touched").await;
    runtime.remove(&record.id, Data::ByPolicy).await.unwrap();
}

#[tokio::test]
async fn start_restarts_a_container_that_is_unhealthy() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let image = image_with(daemon, "hangs", "HEALTHCHECK --interval=200ms --retries=5 CMD test -e /again").await;
    let hangs_once = script(&format!("test -e /first && touch /again; touch /first; {SERVICE}"));
    let (runtime, record) = (runtime(daemon), running("hangs", "r1", Container { image, ..hangs_once }));
    runtime.deploy(&record).await.unwrap();
    wait_until(&runtime, "hangs", |instance| matches!(instance.state, InstanceState::Unhealthy(_))).await;
    runtime.start(&record.id).await.unwrap();
    wait_until_running(&runtime, "hangs").await;
    runtime.remove(&record.id, Data::ByPolicy).await.unwrap();
}

#[tokio::test]
async fn foreign_containers_are_not_touched() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let (runtime, record) = (runtime(daemon), running("foreign", "r1", script(SERVICE)));
    let elsewhere = Docker::new(Config { node_id: "elsewhere".to_owned(), ..config(daemon) }).unwrap();
    elsewhere.deploy(&record).await.unwrap();
    let before = inspect(daemon, "foreign").await;

    let failure = runtime.deploy(&record).await.unwrap_err();
    assert_eq!(failure.cause, Cause::Conflict, "{failure}");
    assert!(failure.message.contains("\"/foreign\" is already in use"), "{failure}");
    runtime.stop(&record.id).await.unwrap();
    runtime.remove(&record.id, Data::ByPolicy).await.unwrap();
    assert_eq!(runtime.observe(&record.id).await.unwrap(), None);
    assert!(!runtime.list().await.unwrap().contains_key(&record.id));
    let after = inspect(daemon, "foreign").await;
    assert_eq!((after.id, after.state), (before.id, before.state));
    elsewhere.remove(&record.id, Data::ByPolicy).await.unwrap();
}

#[tokio::test]
async fn restart_policies_mean_what_docker_means() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let runtime = runtime(daemon);
    let policies =
        [Restart::No, Restart::OnFailure { max_retries: 2 }, Restart::Always, Restart::UnlessStopped].into_iter();
    let cases = policies.enumerate().flat_map(|(index, restart)| [0, 1, 137].map(|code| (index, restart, code)));
    let check = async |(index, restart, code): (usize, Restart, i64)| {
        let name = format!("policy-{index}-{code}");
        let spec = Container { restart, ..script(&format!("exit {code}")) };
        runtime.deploy(&running(&name, "r1", spec)).await.unwrap();
        let expected = match restart {
            Restart::No => 0,
            Restart::OnFailure { .. } if code == 0 => 0,
            _ => 2,
        };
        let ends = matches!(restart, Restart::No | Restart::OnFailure { .. });
        let is_expected = |instance: &Instance| match instance.state {
            InstanceState::Exited { code: last, restarts, .. } if ends => {
                last == code && restarts == expected && instance.details["container.state"] == "exited"
            }
            InstanceState::Exited { code: last, restarts, .. } => last == code && restarts >= expected,
            _ => false,
        };
        wait_until(&runtime, &name, is_expected).await;
        runtime.remove(&id(&name), Data::ByPolicy).await.unwrap();
    };
    join_all(cases.map(check)).await;
}

#[tokio::test]
async fn port_in_use_is_reported_with_its_owner_and_only_one_of_two_gets_it() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let runtime = runtime(daemon);
    let with_port = |name: &str, host| running(name, "r1", Container { ports: vec![tcp(host, 80)], ..script(SERVICE) });

    let _process = daemon.sandbox.in_network(|| std::net::TcpListener::bind("0.0.0.0:8020")).unwrap();
    let failure = runtime.deploy(&with_port("port-process", 8020)).await.unwrap_err();
    assert_eq!(failure.cause, Cause::PortInUse, "{failure}");
    assert!(failure.message.ends_with("a process outside of Docker has it"), "{failure}");

    let (a, b) = (with_port("port-a", 8021), with_port("port-b", 8021));
    let (winner, failure) = match tokio::join!(runtime.deploy(&a), runtime.deploy(&b)) {
        (Ok(()), Err(failure)) => ("port-a", failure),
        (Err(failure), Ok(())) => ("port-b", failure),
        other => panic!("{other:?}"),
    };
    assert_eq!(failure.cause, Cause::PortInUse, "{failure}");
    for id in ["port-process", "port-a", "port-b"] {
        let instance = runtime.observe(&self::id(id)).await.unwrap().unwrap();
        assert_eq!(instance.state == InstanceState::Running, id == winner, "{id}: {instance:?}");
    }
    let failure = runtime.deploy(&with_port("port-late", 8021)).await.unwrap_err();
    assert!(failure.message.ends_with(&format!("owner: {winner}")), "{failure}");
    for name in ["port-process", "port-a", "port-b", "port-late"] {
        runtime.remove(&id(name), Data::ByPolicy).await.unwrap();
    }
}

#[tokio::test]
async fn calls_can_be_repeated_and_stop_kills_after_the_grace_period() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let runtime = runtime(daemon);
    let stubborn = running("stubborn", "r1", script("trap '' TERM; while :; do sleep 1; done"));
    for _ in 0..2 {
        runtime.deploy(&stubborn).await.unwrap();
    }
    let container = inspect(daemon, "stubborn").await.id;
    for _ in 0..2 {
        runtime.stop(&stubborn.id).await.unwrap();
        let instance = runtime.observe(&stubborn.id).await.unwrap().unwrap();
        assert!(matches!(instance.state, InstanceState::Exited { code: 137, .. }), "{instance:?}");
        assert_eq!((instance.record.unwrap().intent.desired, instance.drift.as_str()), (Desired::Stopped, ""));
    }
    for _ in 0..2 {
        runtime.start(&stubborn.id).await.unwrap();
        let instance = wait_until_running(&runtime, "stubborn").await;
        assert_eq!((instance.record.unwrap().intent.desired, instance.drift.as_str()), (Desired::Running, ""));
    }
    assert_eq!(inspect(daemon, "stubborn").await.id, container);
    let removals = join_all((0..3).map(|_| runtime.remove(&stubborn.id, Data::ByPolicy))).await;
    assert!(removals.iter().all(Result::is_ok), "{removals:?}");
    runtime.remove(&stubborn.id, Data::ByPolicy).await.unwrap();
    runtime.stop(&stubborn.id).await.unwrap();

    let stopped = record("stubborn", "r2", Desired::Stopped, script(SERVICE));
    runtime.deploy(&stopped).await.unwrap();
    let instance = runtime.observe(&stopped.id).await.unwrap().unwrap();
    assert!(matches!(instance.state, InstanceState::Exited { code: 0, .. }), "{instance:?}");
    assert_eq!(instance.started_at, 0);
    runtime.remove(&stopped.id, Data::ByPolicy).await.unwrap();
}

#[tokio::test]
async fn images_are_pulled_only_if_they_are_missing_and_with_credentials() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let runtime = runtime(daemon);
    let prepare = async |image: &str| {
        runtime.prepare(&running("image", "r1", Container { image: image.to_owned(), ..script("") }), &drop).await
    };
    // Nothing listens at the address of its registry.
    prepare(BUSYBOX).await.unwrap();
    let failure = prepare("127.0.0.1:1/missing").await.unwrap_err();
    assert_eq!(failure.cause, Cause::ImageMissing, "{failure}");
    assert!(failure.message.contains("connection refused"), "{failure}");
    assert_eq!(prepare("127.0.0.1:1/UPPER").await.unwrap_err().cause, Cause::InvalidSpec);

    let registry = Registry::start(&daemon.sandbox, Fault::None);
    let (a, b) = tokio::join!(prepare(&registry.image), prepare(&registry.image));
    a.and(b).unwrap();
    prepare(&registry.image).await.unwrap();
    assert_eq!(registry.pulls.load(Ordering::Relaxed), 1);

    let incomplete = Registry::start(&daemon.sandbox, Fault::MissingLayer);
    let failure = prepare(&incomplete.image).await.unwrap_err();
    assert_eq!(failure.cause, Cause::ImageMissing, "{failure}");
    assert!(failure.message.contains("unknown blob"), "the error comes after the status 200: {failure}");

    let locked = Registry::start(&daemon.sandbox, Fault::Locked);
    let login_file = daemon.sandbox.folder().join("config.json");
    std::fs::write(&login_file, r#"{"credsStore": "keyring"}"#).unwrap();
    let failure = prepare(&locked.image).await.unwrap_err();
    assert_eq!(failure.cause, Cause::ImageAccess, "{failure}");
    assert!(failure.message.contains("credential helper \"keyring\""), "{failure}");
    let login =
        base64::Engine::encode(&base64::engine::general_purpose::STANDARD, format!("peat:{}", Registry::PASSWORD));
    let address = locked.image.split_once('/').unwrap().0;
    let config = serde_json::json!({"auths": {address: {"auth": login}}}).to_string();
    std::fs::write(login_file, config).unwrap();
    prepare(&locked.image).await.unwrap();
}

#[tokio::test]
async fn slow_pull_reports_its_progress() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let image = Registry::start(&daemon.sandbox, Fault::Slow).image;
    let reports = std::sync::Mutex::new(Vec::new());
    let record = running("slow", "r1", Container { image, ..script("") });
    runtime(daemon).prepare(&record, &|text| reports.lock().unwrap().push(text)).await.unwrap();
    let reports = reports.into_inner().unwrap();
    assert!(reports.iter().any(|text| text.ends_with(" of 3.0 MB, 0 of 1 layers done")), "{reports:?}");
}

#[tokio::test]
async fn stalled_pull_does_not_hold_up_other_workloads() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let runtime = runtime(daemon);
    let stalled = Registry::start(&daemon.sandbox, Fault::StalledLayer);
    let stalled = running("stalled", "r1", Container { image: stalled.image, ..script("") });
    let other = running("not-stalled", "r1", script(SERVICE));
    let others = async {
        runtime.prepare(&other, &drop).await.unwrap();
        runtime.deploy(&other).await.unwrap();
        runtime.remove(&other.id, Data::ByPolicy).await.unwrap();
    };
    tokio::select! {
        result = runtime.prepare(&stalled, &drop) => panic!("{result:?}"),
        () = others => {}
    }
}

#[tokio::test]
async fn events_logs_and_usage_are_those_of_the_workload() {
    let Some(daemon) = daemons::Docker::shared().await else { return };
    let runtime = runtime(daemon);
    let mut events = runtime.watch().await.unwrap();
    let spec = script("echo one; echo two >&2; echo three; while :; do :; done");
    let record = running("busy", "r1", Container { labels: BTreeMap::new(), ..spec });
    runtime.deploy(&record).await.unwrap();
    let seen = tokio::time::timeout(TIMEOUT, async { while events.next().await != Some(record.id.clone()) {} });
    seen.await.unwrap();

    let tail = LogOptions { tail: Some(2), ..LogOptions::default() };
    let text = wait_for(TIMEOUT, "the output", async || {
        let parts: Vec<_> = runtime.logs(&record.id, tail).await.unwrap().try_collect().await.unwrap();
        let text: Vec<_> =
            parts.iter().map(|part| (String::from_utf8_lossy(&part.data).into_owned(), part.is_stderr)).collect();
        if text.len() == 2 { Ok(text) } else { Err(format!("{text:?}")) }
    });
    assert!(text.await.unwrap().contains(&("three\n".to_owned(), false)));
    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut log = runtime.logs(&record.id, follow).await.unwrap();
    let mut errors = Vec::new();
    for _ in 0..3 {
        let part = log.next().await.unwrap().unwrap();
        errors.extend(part.is_stderr.then_some(part.data));
    }
    assert_eq!(errors, ["two\n"]);

    let usage = wait_for(TIMEOUT, "a busy processor", async || {
        let usage = runtime.usage().await.unwrap()[&record.id];
        if usage.cpu_percent > 1.0 { Ok(usage) } else { Err(format!("{usage:?}")) }
    });
    let usage = usage.await.unwrap();
    assert!(usage.memory_bytes > 10_000 && usage.cpu_percent < 250.0, "{usage:?}");
    runtime.remove(&record.id, Data::ByPolicy).await.unwrap();
    assert!(tokio::time::timeout(TIMEOUT, log.next()).await.unwrap().is_none(), "the log ends with the container");
}

#[tokio::test]
async fn workloads_outlive_a_killed_docker_and_stopped_ones_stay_stopped() {
    let Some(mut daemon) = daemons::Docker::own().await else { return };
    let runtime = runtime(&daemon);
    for name in ["lives", "stops"] {
        runtime.deploy(&running(name, "r1", Container { restart: Restart::Always, ..script(SERVICE) })).await.unwrap();
    }
    runtime.stop(&id("stops")).await.unwrap();
    runtime
        .deploy(&record("created", "r1", Desired::Stopped, Container { restart: Restart::Always, ..script(SERVICE) }))
        .await
        .unwrap();
    let events = runtime.watch().await.unwrap();

    // Docker is killed while it creates a container, and while it updates another one.
    let (new, update) = (running("new", "r1", script(SERVICE)), running("lives", "r2", script(SERVICE)));
    let (created, updated, ()) = tokio::join!(runtime.deploy(&new), runtime.deploy(&update), async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        daemon.signal("KILL");
    });
    assert!(created.is_err() && updated.is_err());
    events.collect::<Vec<_>>().await;
    assert_eq!(runtime.observe(&new.id).await.unwrap_err().cause, Cause::Unreachable);
    assert_eq!(runtime.list().await.unwrap_err().cause, Cause::Unreachable);

    daemon.restart().await;
    for record in [&new, &update] {
        // Docker may find remains of the container that it was starting. The agent tries again then.
        wait_for(TIMEOUT, "the deployment", async || runtime.deploy(record).await).await.unwrap();
        wait_until_running(&runtime, record.id.as_str()).await;
        assert_eq!(names(&daemon, record.id.as_str()).await, [format!("/{}", record.id)]);
    }
    for name in ["stops", "created"] {
        let instance = runtime.observe(&id(name)).await.unwrap().unwrap();
        assert!(matches!(instance.state, InstanceState::Exited { .. }), "{instance:?}");
    }
}

#[tokio::test]
async fn docker_that_hangs_or_has_not_started_is_an_error_and_no_absence() {
    let Some(daemon) = daemons::Docker::own().await else { return };
    let runtime = runtime(&daemon);
    daemon.signal("STOP");
    let web = id("web");
    let (ping, observed) = tokio::join!(runtime.ping(), runtime.observe(&web));
    assert_eq!((ping.unwrap_err().cause, observed.unwrap_err().cause), (Cause::Timeout, Cause::Timeout));
    daemon.signal("CONT");
    runtime.ping().await.unwrap();

    let config = Config {
        host: "unix:///there/is/no.sock".to_owned(),
        node_id: "here".to_owned(),
        credentials: "/there/is/no/file".into(),
        health_check_period: Duration::ZERO,
        collector: Collector::new(String::new(), "/there/is/no/file".into()).into(),
        mesh: crate::no_mesh().into(),
        nfs: None,
        files: Files::default(),
    };
    let failure = Docker::new(config).unwrap().ping().await.unwrap_err();
    assert_eq!(failure.cause, Cause::Unreachable, "{failure}");
}
