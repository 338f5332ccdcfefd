//! One node of the mesh, with the commands that its administrator runs.

use crate::faults::pair::node;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::{Delete, Edit, WriteRequest};
use peat_test_kit::node::{Node, admin_get};
use peat_test_kit::port::free_address;
use peat_test_kit::run;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The access policy that allows everything.
pub const OPEN: &str = "* both *";

pub struct Member {
    pub node: Node,
    /// The value of `--files`.
    pub files: &'static str,
    /// The address of the metrics, while the node runs.
    admin: Option<SocketAddr>,
}

impl Member {
    /// A stopped node with a new key and an empty disk. Its key, policy and backup are not on that disk.
    pub fn new(files: &'static str) -> Self {
        let mut node = node("127.0.0.1");
        fs::rename(node.data().join("endpoint.key"), node.dir().join("endpoint.key")).unwrap();
        let dir = node.dir().display().to_string();
        node.add_flags(&["--key-dir", &dir, "--access-policy-file", &format!("{dir}/policy")]);
        node.add_flags(&["--files", files, "--gc-interval-secs", "1"]);
        let member = Self { node, files, admin: None };
        member.set_access_policy(OPEN);
        member
    }

    pub fn is_running(&self) -> bool {
        self.admin.is_some()
    }

    /// `peers`: values of `--peer`.
    pub async fn start(&mut self, peers: &[String]) {
        let admin = free_address();
        self.node.start(&["--admin-listen", &admin.to_string(), "--peer", &peers.join(",")]).await;
        self.admin = Some(admin);
    }

    /// Sends SIGKILL. Returns the number of tombstones that the process has garbage-collected.
    pub async fn kill(&mut self) -> u64 {
        let metrics = admin_get(self.admin.take().unwrap(), "/metrics").await.unwrap();
        self.node.kill();
        let collected = metrics.lines().find_map(|line| line.strip_prefix("peat_node_deletes_collected_total "));
        collected.unwrap().parse().unwrap()
    }

    /// A subcommand for the running node.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.node.command(args);
        command.args(["--api", &self.node.api_url()]);
        command
    }

    /// Returns false if the node does not have the document. Such a delete has no effect.
    pub async fn delete(&self, collection: &str, id: &str) -> bool {
        let edit = Some(edit::Edit::from(Delete::default()));
        let edit = Edit { collection: collection.into(), doc_id: id.into(), edit, ..Default::default() };
        let request = WriteRequest { edits: vec![edit], ..Default::default() };
        let result = self.node.node_client().write(request).await.unwrap().into_owned().results.remove(0);
        assert!(result.error.is_unset(), "{result:?}");
        !result.version.is_empty()
    }

    pub fn put_file(&self, name: &str, content: &str) {
        fs::write(self.path("upload"), content).unwrap();
        run(self.command(&["file", "put"]).arg(self.path("upload")).arg(name));
    }

    /// A running node reads the file within five seconds.
    pub fn set_access_policy(&self, policy: &str) {
        fs::write(self.path("policy.next"), policy).unwrap();
        fs::rename(self.path("policy.next"), self.path("policy")).unwrap();
    }

    pub fn back_up(&self) {
        run(self.command(&["backup"]).arg(self.path("backup")));
    }

    pub fn has_backup(&self) -> bool {
        self.path("backup").exists()
    }

    pub fn remove_disk(&self) {
        fs::remove_dir_all(self.node.data()).unwrap();
    }

    /// Creates a disk from the last backup, which lacks the content of files.
    pub fn restore(&self) {
        run(self.node.command(&["restore"]).arg(self.path("backup")).arg("--data-dir").arg(self.node.data()));
    }

    /// Replaces the disk by the last backup, and keeps the content of files as the manual advises.
    pub fn restore_with_files(&self) {
        let (on_disk, saved) = (self.node.data().join("files"), self.path("files"));
        fs::rename(&on_disk, &saved).unwrap();
        self.remove_disk();
        self.restore();
        fs::rename(saved, on_disk).unwrap();
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.node.dir().join(name)
    }
}
