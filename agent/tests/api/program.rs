//! The program: its configuration, its start and its end.

use super::TIMEOUT;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use peat_cluster::{Unsupported, apt, or_skip};
use peat_proto::agent::persys::agent::v1::HealthCheckRequest;
use peat_test_kit::agent::Client;
use peat_test_kit::wait_for;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

/// An agent without runtimes, whose files are in `folder`.
pub(super) fn program(folder: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_peat-agent"));
    command.env_clear().kill_on_drop(true);
    for (variable, value) in [
        ("DOCKER_ENABLED", "false"),
        ("COMPOSE_ENABLED", "false"),
        ("VM_ENABLED", "false"),
        ("GRPC_ADDR", "127.0.0.1"),
        ("GRPC_PORT", "0"),
        ("METRICS_ADDR", "127.0.0.1"),
        ("METRICS_PORT", "0"),
    ] {
        command.env(format!("PEAT_AGENT_{variable}"), value);
    }
    command.env("PEAT_AGENT_STATE_PATH", folder.join("data/state.db"));
    command.env("PEAT_AGENT_SOCKET", folder.join("agent.sock"));
    command
}

async fn output(command: &mut Command) -> Output {
    timeout(TIMEOUT, command.output()).await.unwrap().unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

#[tokio::test]
async fn agent_answers_until_sigterm() {
    let folder = tempfile::tempdir().unwrap();
    let mut agent: Child = program(folder.path()).args(["--tls-enabled", "false"]).spawn().unwrap();
    let socket = folder.path().join("agent.sock");
    let answer = async {
        while Client::unix(&socket).workloads.health_check(HealthCheckRequest::default()).await.is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, answer).await.unwrap();
    assert!(!fs::read_to_string(folder.path().join("data/node-id")).unwrap().is_empty());
    let stopped = Instant::now();
    kill(Pid::from_raw(agent.id().unwrap().cast_signed()), Signal::SIGTERM).unwrap();
    let status = timeout(TIMEOUT, agent.wait()).await.unwrap().unwrap();
    assert!(status.success() && stopped.elapsed() < Duration::from_secs(5), "{status} after {:?}", stopped.elapsed());
}

#[tokio::test]
async fn agent_in_a_mesh_gets_its_name_again_if_a_power_cut_left_the_file_empty() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data/node-id");
    fs::create_dir(folder.path().join("data")).unwrap();
    fs::write(&path, "").unwrap();
    let node = format!("--node-api=unix://{}/node.sock", folder.path().display());
    let _agent = program(folder.path()).args(["--tls-enabled=false", &node]).spawn().unwrap();
    let socket = folder.path().join("agent.sock");
    wait_for("the agent", async || Client::unix(&socket).workloads.health_check(HealthCheckRequest::default()).await)
        .await;
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    assert!(fs::read_to_string(path).unwrap().starts_with(host.trim()));
}

fn init(folder: &Path) -> Command {
    fs::write(folder.join("node.yaml"), format!("listen: unix://{}/node.sock", folder.display())).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_peat-agent"));
    command.env_clear().current_dir(folder).args(["init", "--dir=agent", "--node-config=node.yaml"]);
    command
}

#[tokio::test]
async fn simultaneous_runs_of_init_create_one_signing_key() {
    let folder = tempfile::tempdir().unwrap();
    let mut commands = [(); 8].map(|()| init(folder.path()));
    let outputs = futures::future::join_all(commands.iter_mut().map(output)).await;
    assert!(outputs.iter().all(|output| output.status.success()), "{outputs:?}");
    let keys: Vec<_> = outputs.iter().filter_map(|output| text(&output.stdout).split_once("--issuer '")).collect();
    assert_eq!(keys.len(), 1, "{keys:?}");
    let (_, printed) = keys[0];
    let issuers = fs::read_to_string(folder.path().join("agent/issuers")).unwrap();
    let lines = Vec::from_iter(issuers.lines()).join("' --issuer '");
    assert!(printed.starts_with(&lines), "{printed} {issuers}");
}

#[tokio::test]
async fn init_names_the_signers_that_the_agent_follows() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("agent")).unwrap();
    fs::write(folder.path().join("agent/config.yaml"), "mesh-issuers: mine\n").unwrap();
    let output = output(&mut init(folder.path())).await;
    assert!(text(&output.stdout).contains("It follows only the signers in mine."), "{output:?}");
}

/// A power cut keeps only what was synced, so the order of these calls decides whether a key can be found empty.
#[tokio::test]
async fn key_is_on_the_disk_before_it_is_named_and_published() {
    let Some(strace) = or_skip(apt::tool("strace").await) else { return };
    let probe = output(Command::new(&strace).args(["-e", "trace=none", "true"])).await;
    if !probe.status.success() {
        or_skip::<()>(Err(Unsupported(text(&probe.stderr).to_owned()).into()));
        return;
    }
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path().canonicalize().unwrap();
    let log = folder.join("calls");
    let agent = program(&folder);
    let mut command = Command::new(strace);
    command.env_clear().kill_on_drop(true);
    command.envs(agent.as_std().get_envs().map(|(name, value)| (name, value.unwrap())));
    // With -D the child is the agent, and strace ends with it. With -y each descriptor has its path.
    command.args(["-D", "-f", "-y", "-e", "trace=/^(mkdir|write|fsync|rename|link)", "-o"]).arg(&log);
    command.arg(agent.as_std().get_program()).args(["--tls-enabled=false", "--node-id=edge", "--node-api"]);
    let _agent = command.arg(format!("unix://{}", folder.join("no-node.sock").display())).spawn().unwrap();
    let calls = wait_for("the public key", async || {
        let calls = fs::read_to_string(&log).unwrap_or_default();
        if calls.contains("seal.pub") { Ok(calls) } else { Err(calls) }
    })
    .await;

    let calls = calls.replace(folder.to_str().unwrap(), "");
    let mut rest = calls.lines();
    for (call, argument) in [
        ("mkdir", "\"/data\""),
        ("fsync(", "<>"),
        ("write(", "</data/.peat-new.0>"),
        ("fsync(", "</data/.peat-new.0>"),
        ("rename", "\"seal.key\", RENAME_NOREPLACE"),
        ("fsync(", "</data>"),
        // Only now is the public key written.
        ("write(", "\"edge "),
    ] {
        assert!(rest.any(|line| line.contains(call) && line.contains(argument)), "{call} {argument} in:\n{calls}");
    }
}

#[tokio::test]
async fn first_source_of_a_value_wins_and_is_shown() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("agent.yaml");
    let keys = "grpc_port: 1\nnode-id: file\nlibvirt-uri: qemu:///session\nnode-labels: {site: quay}\nvault_addr: x\n";
    fs::write(&file, keys).unwrap();
    let mut command = program(folder.path());
    command.args(["--print-config", "--metrics-port=4", "--config"]).arg(&file);
    for (variable, value) in [
        ("PEAT_AGENT_GRPC_PORT", "2"),
        ("PERSYS_GRPC_PORT", "3"),
        ("PERSYS_NODE_ID", "older"),
        ("PERSYS_TLS_CERT_PATH", "/certs/a"),
        ("PERSYS_VAULT_TOKEN", "hunter2"),
        ("PERSYS_SCHEDULER_ADDR", "scheduler:8085"),
        ("PEAT_AGENT_LOGLEVEL", "debug"),
        ("PEAT_AGENT_SERVICE_HOST", "10.0.0.1"),
        ("PEAT_AGENT_PORT", "tcp://10.0.0.1:50051"),
    ] {
        command.env(variable, value);
    }
    let output = output(&mut command).await;
    assert!(output.status.success(), "{}", text(&output.stderr));
    let printed = text(&output.stdout);
    let from_file = format!("libvirt-uri: qemu:///session # {}", file.display());
    for line in [
        "metrics-port: 4 # --metrics-port",
        "grpc-port: 2 # PEAT_AGENT_GRPC_PORT",
        "node-id: older # PERSYS_NODE_ID",
        "tls-cert: /certs/a # PERSYS_TLS_CERT_PATH",
        "# reconcile-interval: 30s (default)",
        &from_file,
    ] {
        assert!(printed.lines().any(|found| found == line), "{line} in {printed}");
    }
    for words in [
        &["PERSYS_VAULT_TOKEN", "Vault Agent"][..],
        &["PERSYS_SCHEDULER_ADDR", "--register-with"],
        &["LOGLEVEL", "--log-level"],
    ] {
        assert!(printed.lines().any(|line| words.iter().all(|word| line.contains(word))), "{words:?} in {printed}");
    }
    assert!(!printed.contains("hunter2") && !printed.contains("SERVICE_HOST") && !printed.contains("AGENT_PORT:"));
}

#[tokio::test]
async fn tls_that_the_older_variable_switches_off_leaves_the_port_open() {
    let folder = tempfile::tempdir().unwrap();
    let warning = async |variable: &str| {
        let mut command = program(folder.path());
        let output =
            output(command.env_remove("PEAT_AGENT_GRPC_ADDR").env(variable, "false").arg("--print-config")).await;
        text(&output.stdout).lines().find(|line| line.contains("TLS IS OFF")).unwrap().to_owned()
    };
    assert!(warning("PEAT_AGENT_TLS_ENABLED").await.contains("127.0.0.1:0"));
    assert!(warning("PERSYS_TLS_ENABLED").await.contains("0.0.0.0:0"));
}

#[tokio::test]
async fn unusable_configuration_names_the_flag_on_one_line() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("agent.yaml");
    fs::write(&file, "grpc-prot: 1\n").unwrap();
    let file = file.to_str().unwrap();
    let missing = folder.path().join("missing");
    let missing = missing.to_str().unwrap();
    for (args, variables, words) in [
        (&["--grpc-port", "x"][..], &[][..], &["--grpc-port: `x`: "][..]),
        (&[], &[("PERSYS_GRPC_PORT", "x"), ("PEAT_AGENT_GRPC_PORT", "")], &["in PERSYS_GRPC_PORT: --grpc-port: `x`: "]),
        (&["--reconcile-interval", "soon"], &[], &["--reconcile-interval: `soon`: ", "30s"]),
        (&["--grpc-prot", "1"], &[], &["--grpc-prot", "--grpc-port"]),
        (&["--config", file], &[], &[file, "`grpc-prot`", "did you mean `grpc-port`?"]),
        (&["--config", missing], &[], &["--config: read ", missing]),
        (&["--tls-cert", missing], &[], &["--tls-cert: read ", missing]),
    ] {
        let output = output(program(folder.path()).args(args).envs(variables.iter().copied())).await;
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{args:?}: {error}");
        assert!(error.lines().count() == 1 && words.iter().all(|word| error.contains(word)), "{args:?}: {error}");
    }
}

#[tokio::test]
async fn port_of_another_process_is_named_with_its_flag() {
    let folder = tempfile::tempdir().unwrap();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port().to_string();
    let mut command = program(folder.path());
    command.args(["--tls-enabled", "false", "--grpc-port", &port]).stdout(Stdio::null());
    let output = output(&mut command).await;
    let error = text(&output.stderr).lines().last().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(error.contains("--grpc-port: ") && error.contains("Peat node") && error.contains(&port), "{error}");

    let mut command = program(folder.path());
    let output =
        self::output(command.args(["--tls-enabled=false", "--metrics-required", "--metrics-port", &port])).await;
    let error = text(&output.stderr).lines().last().unwrap();
    assert!(output.status.code() == Some(1) && error.contains("--metrics-port: ") && error.contains(&port), "{error}");
}
