//! A machine that has upgraded itself with an earlier release keeps its revision and its record, and ends its trial.

use super::super::program::program;
use peat_test_kit::node::Node;
use peat_test_kit::{run, wait_for};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use tokio::process::{Child, Command};

/// The agent's directory on the machine that wrote the data.
const RECORDED_DIR: &str = "/var/lib/peat-agent";

/// The folder `machine` of every release that has one.
fn releases() -> Vec<PathBuf> {
    let released = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released")).unwrap();
    let releases: Vec<_> =
        released.map(|entry| entry.unwrap().path().join("machine")).filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty(), "no release has a machine");
    releases
}

#[tokio::test(flavor = "multi_thread")]
async fn upgraded_machines_keep_revision_and_labels_without_their_documents() {
    for release in releases() {
        let mut machine = Machine::unpack(&release, "upgraded");
        fs::remove_dir_all(machine.node.data()).unwrap();
        let current = machine.current();
        let _agent = machine.start().await;
        machine.wait_for_revision("r1").await;
        // One label is in the agent's copy of the record, and the other in the settings of the revision.
        wait_for("the labels", async || {
            let heartbeat = machine.node.get("platforms", "aurora").await.unwrap_or_default();
            if heartbeat.contains("canary") && heartbeat.contains("north") { Ok(()) } else { Err(heartbeat) }
        })
        .await;
        assert_eq!(machine.current(), current);
        assert!(!machine.system("requested").exists(), "it has asked for a restart");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_earlier_releases_fill_the_next_revision() {
    for release in releases() {
        let mut machine = Machine::unpack(&release, "upgraded");
        let _agent = machine.start().await;
        let record: Value = serde_json::from_slice(&fs::read(release.join("record.json")).unwrap()).unwrap();
        assert_eq!(machine.ask_headquarters(&["machine", "get"]).await, record);

        let _controller = machine.headquarters(&["rollout", "run"]).spawn().unwrap();
        machine.ask_headquarters(&["machine", "set", "aurora", "region=south", "--window=none"]).await;
        let attempt = wait_for("a trial", async || fs::read(machine.system("requested"))).await;
        let attempt: Value = serde_json::from_slice(&attempt).unwrap();
        assert_eq!(attempt["previous"], machine.current());
        let next = machine.system(attempt["revision"].as_str().unwrap());
        assert!(fs::read_to_string(next.join("peat-agent.env")).unwrap().contains(r#"NODE_REGION="south""#));
        // The node's settings have the secret of the record.
        for file in ["peat-agent", "peat-node", "peat-node.env", "issuers", "key"] {
            let [before, after] = [&machine.system("current"), &next].map(|dir| fs::read_to_string(dir.join(file)));
            assert_eq!(after.unwrap(), before.unwrap(), "{file}");
        }
    }
}

/// In every upgrade, the earlier agent begins the trial and the later one confirms it.
#[tokio::test(flavor = "multi_thread")]
async fn attempts_of_earlier_releases_are_confirmed() {
    for release in releases() {
        let mut machine = Machine::unpack(&release, "trial");
        let in_health_check_period = machine.current();
        let _agent = machine.start().await;
        let _controller = machine.headquarters(&["rollout", "run"]).spawn().unwrap();
        let status = machine.wait_for_rollout("complete").await;
        assert_eq!(status["revision"], "r2");
        machine.wait_for_revision("r2").await;
        assert_eq!(machine.current(), in_health_check_period);
        assert!(!machine.system("switched").exists(), "the guard would switch back");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_attempts_of_earlier_releases_switch_back() {
    for release in releases() {
        let mut machine = Machine::unpack(&release, "trial");
        let mut guard = machine.program();
        guard.arg("guard").arg(machine.system(""));
        assert!(tokio::time::timeout(super::TIMEOUT, guard.status()).await.unwrap().unwrap().success());
        assert!(fs::read_to_string(machine.system("current/revision")).unwrap().starts_with("r1+"));

        let _agent = machine.start().await;
        let _controller = machine.headquarters(&["rollout", "run"]).spawn().unwrap();
        let status = machine.wait_for_rollout("halted").await;
        assert!(status.to_string().contains("switched back: its trial was interrupted"), "{status}");
    }
}

/// The machine and headquarters share the node. Its directory has the files of both.
struct Machine {
    node: Node,
}

impl Machine {
    fn unpack(release: &Path, state: &str) -> Self {
        let node = Node::prepare(&["--files=all"]);
        let archive = release.join(state).with_extension("tar.gz");
        run(std::process::Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(node.dir()));
        fs::remove_dir_all(node.data()).unwrap();
        fs::rename(node.dir().join("node"), node.data()).unwrap();
        // After 30 days of downtime the node would ignore the clock, and the controller take its heartbeats for old ones.
        fs::write(node.data().join("clock"), "").unwrap();
        for file in ["hq.key", "agents.keys"] {
            fs::copy(release.join(file), node.dir().join(file)).unwrap();
        }
        fs::create_dir(node.dir().join("bin")).unwrap();
        symlink("/bin/true", node.dir().join("bin/systemctl")).unwrap();
        Self { node }
    }

    fn agent_dir(&self) -> PathBuf {
        self.node.dir().join("peat-agent")
    }

    /// A path in the directory of revisions.
    fn system(&self, name: &str) -> PathBuf {
        self.agent_dir().join("system").join(name)
    }

    fn current(&self) -> String {
        fs::read_link(self.system("current")).unwrap().display().to_string()
    }

    /// `peat-agent`, with a `PATH` by which it cannot reach the systemd of this machine.
    fn program(&self) -> Command {
        let mut command = program(self.node.dir());
        command.current_dir(self.node.dir()).env("PATH", self.node.dir().join("bin"));
        command
    }

    /// Starts the node, and the agent with the settings of the current revision, as its unit does.
    async fn start(&mut self) -> Child {
        self.node.start(&[]).await;
        let mut agent = self.program();
        let settings = fs::read_to_string(self.system("current/peat-agent.env")).unwrap();
        for line in settings.replace(RECORDED_DIR, self.agent_dir().to_str().unwrap()).lines() {
            let (name, value) = line.split_once('=').unwrap();
            agent.env(name, value.trim_matches('"'));
        }
        agent.env("PEAT_AGENT_STATE_PATH", self.agent_dir().join("state.db"));
        agent.env("PEAT_AGENT_SYSTEM_DIR", self.agent_dir().join("system"));
        agent.args(["--node-id=aurora", "--node-labels=kind=ship", "--node-api", &self.node.api_url()]);
        agent.args(["--tls-enabled=false", "--trial-time=1s", "--log-level=error"]).spawn().unwrap()
    }

    async fn wait_for_revision(&self, revision: &str) {
        let api = format!("--api=unix://{}", self.node.dir().join("agent.sock").display());
        wait_for(revision, async || {
            let output = self.program().args(["ps", "--output=json", &api]).output().await.unwrap();
            let list: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let workload = &list["workloads"][0];
            let is_running = workload["actualState"] == "ACTUAL_STATE_RUNNING";
            // A suffix stands for the values of the record.
            let is_wanted = workload["revisionId"].as_str().is_some_and(|id| id.starts_with(&format!("{revision}+")));
            if is_running && is_wanted { Ok(()) } else { Err(list) }
        })
        .await;
    }

    fn headquarters(&self, args: &[&str]) -> Command {
        let mut command = self.program();
        command.args(args).args(["--key=hq.key", "--known-agents=agents.keys", "--node", &self.node.api_url()]);
        command
    }

    /// The JSON of a command. The status of a halted rollout has an exit code, so that is not checked.
    async fn ask_headquarters(&self, args: &[&str]) -> Value {
        let output = self.headquarters(args).arg("--output=json").output().await.unwrap();
        let answer = serde_json::from_slice(&output.stdout);
        assert!(answer.is_ok(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        answer.unwrap()
    }

    async fn wait_for_rollout(&self, phase: &str) -> Value {
        wait_for(phase, async || {
            let status = self.ask_headquarters(&["rollout", "status", "peat-system", "--watch=false"]).await;
            if status["phase"] == phase { Ok(status) } else { Err(status) }
        })
        .await
    }
}
