//! A deployment of an earlier release goes on with today's agent and controller, and can still be undone and removed.

use super::super::program::program;
use super::{Upgraded, read, releases};
use peat_test_kit::node::{Node, peat_node};
use peat_test_kit::{run, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use tokio::process::Command;

fn releases_with_deployment() -> Vec<PathBuf> {
    let releases = Vec::from_iter(releases().into_iter().filter(|release| release.join("deployment").is_dir()));
    assert!(!releases.is_empty(), "no release has a deployment");
    releases
}

#[tokio::test(flavor = "multi_thread")]
async fn deployments_of_earlier_releases_go_on_and_are_undone() {
    for release in releases_with_deployment() {
        let mesh = Mesh::restore(&release).await;
        let assignment = mesh.node.get("desired", "sample:radar").await.unwrap();
        // The commands skip documents whose signatures do not verify.
        let history: Value = serde_json::from_str(&read(&release, "deployment/history.json")).unwrap();
        let shown = mesh.rollout(&["history", "radar"]).await;
        for field in ["revisions", "completed"] {
            assert_eq!(shown[field], history[field], "{field} of {}", release.display());
        }

        let agent = mesh.start_agent(&release).await;
        let _controller = mesh.command(&["run"]).spawn().unwrap();
        // Only a new heartbeat shows that today's agent has the recorded key, and reports the workload.
        wait_for("a new heartbeat", async || {
            let heartbeat = mesh.node.get("platforms", "sample").await;
            if heartbeat == mesh.recorded_heartbeat { Err("none") } else { Ok(()) }
        })
        .await;
        wait_for("the rollout", async || {
            let status = mesh.rollout(&["status", "radar", "--watch=false"]).await;
            let is_complete = status["phase"] == "complete" && status["counts"] == json!({ "healthy": 1 });
            if is_complete && status["revision"] == "r2" { Ok(()) } else { Err(status) }
        })
        .await;
        assert_eq!(mesh.node.get("desired", "sample:radar").await.unwrap(), assignment);
        agent.assert_no_change();

        // The controller must open the sealed spec of r1, and the agent must open the new assignment.
        mesh.rollout(&["undo", "radar"]).await;
        let hash = &history["revisions"][0]["hash"];
        wait_for("the spec of r1", async || {
            let radar = radar(&agent).await;
            if radar["metadata"]["spec_hash"] == *hash { Ok(()) } else { Err(radar) }
        })
        .await;
    }
}

/// A deployment removes only a workload whose record says that a deployment has installed it.
#[tokio::test(flavor = "multi_thread")]
async fn deployments_of_earlier_releases_remove_their_workload() {
    for release in releases_with_deployment() {
        let mesh = Mesh::restore(&release).await;
        let agent = mesh.start_agent(&release).await;
        let _controller = mesh.command(&["run"]).spawn().unwrap();
        mesh.rollout(&["delete", "radar"]).await;
        wait_for("the removal", async || {
            let changes = agent.changes.lock().unwrap().clone();
            let is_removed = changes.iter().any(|it| it.starts_with("DELETE") && it.contains("/containers/radar"));
            if is_removed { Ok(()) } else { Err(format!("{changes:?}")) }
        })
        .await;
    }
}

/// The workload `radar`, as `peat-agent ps` lists it.
async fn radar(agent: &Upgraded) -> Value {
    let answers = agent.call(&["ps"]).await.unwrap();
    answers[0]["workloads"].as_array().unwrap().iter().find(|workload| workload["id"] == "radar").unwrap().clone()
}

/// A node with the recorded documents. Its directory has the keys of headquarters.
struct Mesh {
    node: Node,
    recorded_heartbeat: Option<String>,
}

impl Mesh {
    async fn restore(release: &Path) -> Self {
        let node = Node::started(&[]).await;
        run(peat_node(&["import", "--api", &node.api_url()]).arg(release.join("deployment/mesh.jsonl")));
        for file in ["hub.key", "agents.keys"] {
            fs::copy(release.join("deployment").join(file), node.dir().join(file)).unwrap();
        }
        let recorded_heartbeat = node.get("platforms", "sample").await;
        Self { node, recorded_heartbeat }
    }

    async fn start_agent(&self, release: &Path) -> Upgraded {
        let node = format!("--node-api={}", self.node.api_url());
        let issuers = format!("--mesh-issuers={}", release.join("issuers").display());
        Upgraded::start(release, &[], &[&node, &issuers, "--node-labels=kind=ship"]).await
    }

    /// `peat-agent rollout ARGS` at headquarters.
    fn command(&self, args: &[&str]) -> Command {
        let mut command = program(self.node.dir());
        command.current_dir(self.node.dir()).arg("rollout").args(args);
        command.args(["--key=hub.key", "--known-agents=agents.keys", "--node", &self.node.api_url()]);
        command
    }

    /// Runs that command, and returns its JSON.
    async fn rollout(&self, args: &[&str]) -> Value {
        let output = self.command(args).arg("--output=json").output().await.unwrap();
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }
}
