//! A signing key, the commands of `peat-agent` for a fleet, and the controller of its rollouts.

use crate::fleet::Node;
use crate::{program, wait_for};
use serde_json::Value;
use std::path::PathBuf;
use std::process::Stdio;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

/// Headquarters beside a node. Agents trust it by its file `issuers`.
#[derive(Debug)]
pub struct Headquarters {
    folder: TempDir,
    controller: Option<Child>,
}

impl Headquarters {
    /// Creates the key.
    pub async fn new(node: &Node) -> Self {
        let headquarters = Self { folder: tempfile::tempdir().unwrap(), controller: None };
        node.count("desired").await;
        let config = format!("{{node-api: '{}', order-key: hq.key, order-agent-keys: agents.keys}}", node.url());
        std::fs::write(headquarters.path("config.yaml"), config).unwrap();
        std::fs::write(headquarters.path("issuers"), headquarters.run("issuer-key hq.key").await.unwrap()).unwrap();
        headquarters
    }

    /// A file in its working directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Starts the controller, and kills an earlier one.
    pub fn start_controller(&mut self) {
        self.stop_controller();
        self.controller = Some(self.command("rollout run").stdout(Stdio::null()).spawn().unwrap());
    }

    /// Kills the controller.
    pub fn stop_controller(&mut self) {
        self.controller = None;
    }

    /// The output of a command with single blanks, as an error if the command fails.
    pub async fn run(&self, args: &str) -> Result<String, String> {
        let output = self.command(args).output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let text = Vec::from_iter(text.split(' ').filter(|word| !word.is_empty())).join(" ");
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Runs a command on a terminal, at which a person types `answer`. Returns whether it has succeeded, and its output.
    pub async fn answer(&self, args: &str, answer: &str) -> (bool, String) {
        let agent = format!("{} {args}", program("peat-agent").display());
        let mut script = Command::new("script");
        script.args(["--quiet", "--return", "--command", &agent, "/dev/null"]).current_dir(&self.folder);
        script.env("PEAT_AGENT_CONFIG", self.path("config.yaml")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut script = script.kill_on_drop(true).spawn().unwrap();
        let mut keyboard = script.stdin.take().unwrap();
        keyboard.write_all(format!("{answer}\n").as_bytes()).await.unwrap();
        let output = script.wait_with_output().await.unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    }

    /// Runs `deploy` for a manifest.
    pub async fn deploy(&self, manifest: &Value, flags: &str) -> Result<String, String> {
        std::fs::write(self.path("manifest.json"), manifest.to_string()).unwrap();
        self.run(&format!("deploy -f manifest.json {flags}")).await
    }

    /// Repeats a command until its output has a text.
    pub async fn sees(&self, args: &str, text: &str) {
        let has = |output| expect_text(output, text);
        wait_for(text, async || self.run(args).await.and_then(has)).await;
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(program("peat-agent"));
        command.env_clear().env("PEAT_AGENT_CONFIG", self.path("config.yaml")).current_dir(&self.folder);
        command.args(args.split(' ')).kill_on_drop(true);
        command
    }
}

/// Succeeds if `output` has `text`. Otherwise the output is the error, so that a timeout shows it.
fn expect_text(output: String, text: &str) -> Result<(), String> {
    if output.contains(text) { Ok(()) } else { Err(output) }
}
