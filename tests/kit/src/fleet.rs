//! Nodes of a fleet, for tests of the workload agent: their documents are JSON values.

use crate::node::{self, KEY};
use crate::{TIMEOUT, wait_for};
use peat_agent_core::fleet::report::{Heartbeat, Report, sign};
use peat_client::{Client, Options};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::{Edit, PeersRequest, WriteRequest};
use peat_proto::sidecar::peat::sidecar::v1::{StartSyncRequest, StopSyncRequest};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// A node whose calls wait until it listens. Dropping it kills the process.
pub struct Node(node::Node);

/// Starts a node for a hub and one for an agent, connected to each other.
pub fn pair() -> (Node, Node) {
    let hub = Node::alone();
    let edge = hub.neighbour();
    (hub, edge)
}

impl Node {
    /// Starts a node without peers.
    pub fn alone() -> Self {
        Self::start(&[])
    }

    /// The same, with `--access-policy-file`.
    pub fn with_access_policy(file: &Path) -> Self {
        Self::start(&["--access-policy-file", file.to_str().unwrap()])
    }

    /// Starts a node without peers, with a clock that is off by `offset` from the start. None if the test is skipped.
    pub async fn with_clock(offset: &str) -> Option<Self> {
        let library = peat_cluster::or_skip(peat_cluster::apt::tool("faketime/libfaketimeMT.so.1").await)?;
        let mut node = node::Node::prepare(&["--shared-key", KEY]);
        node.with_clock(&library);
        node.set_clock(offset);
        node.start(&[]).await;
        Some(Self(node))
    }

    /// Sets the clock of such a node.
    pub fn set_clock(&self, offset: &str) {
        self.0.set_clock(offset);
    }

    /// Restarts the node with a peer.
    pub fn join(&mut self, peer: &Self) {
        self.kill();
        self.0.spawn(&["--peer", &peer.0.address()]);
    }

    /// Starts a node that is connected to this one only.
    pub fn neighbour(&self) -> Self {
        Self::start(&["--peer", &self.0.address()])
    }

    /// The same, with `--hold`.
    pub fn neighbour_holding(&self, entries: &str) -> Self {
        Self::start(&["--peer", &self.0.address(), "--hold", entries])
    }

    fn start(flags: &[&str]) -> Self {
        let mut node = Self(node::Node::prepare(&[&["--shared-key", KEY], flags].concat()));
        node.restart();
        node
    }

    /// Kills the process if it runs, and starts it again.
    pub fn restart(&mut self) {
        self.kill();
        self.0.spawn(&[]);
    }

    pub fn kill(&mut self) {
        self.0.kill();
    }

    /// Writes a complete backup.
    pub fn back_up(&self, file: &Path) {
        let mut backup = self.0.command(&["backup", "--complete", "--api", &self.url(), "--data-dir"]);
        assert!(backup.arg(self.0.data()).arg(file).status().unwrap().success());
    }

    /// Loses its data directory, and starts from such a backup.
    pub fn restore(&mut self, file: &Path) {
        self.replace_data(file);
        self.restart();
    }

    /// The same without a trace of the restore, as if from a snapshot of its disk.
    pub fn revert(&mut self, file: &Path) {
        self.replace_data(file);
        std::fs::remove_file(self.0.data().join("restored-at")).unwrap();
        self.restart();
    }

    fn replace_data(&mut self, file: &Path) {
        self.kill();
        std::fs::remove_dir_all(self.0.data()).unwrap();
        assert!(self.0.command(&["restore", "--data-dir"]).arg(self.0.data()).arg(file).status().unwrap().success());
    }

    pub fn socket(&self) -> PathBuf {
        self.0.socket()
    }

    pub fn url(&self) -> String {
        self.0.api_url()
    }

    pub fn options(&self) -> Options {
        Options { api: Some(self.url()), ..Options::default() }
    }

    /// A client of the running node.
    async fn client(&self) -> Client {
        let socket = self.socket();
        wait_for("the node to listen", async || tokio::net::UnixStream::connect(&socket).await.map(drop)).await;
        Client::new(&Options { timeout: TIMEOUT, ..self.options() }).unwrap()
    }

    pub async fn put(&self, collection: &str, id: &str, document: &Value) {
        self.put_all(collection, &[(id.to_owned(), document.clone())]).await;
    }

    /// Writes an order for revision `r1` of a workload. The command has the id of the workload.
    pub async fn order(&self, target: &str, command_type: &str, id: &str, spec: &Value) {
        let now = UNIX_EPOCH.elapsed().unwrap();
        let payload = json!({ "workload_id": id, "revision_id": "r1", "generation": now.as_millis(), "spec": spec });
        let command = json!({
            "target_id": target,
            "command_type": command_type,
            "status": 1,
            "created_at": now.as_secs(),
            "payload_json": payload.to_string(),
        });
        self.put("commands", id, &command).await;
    }

    pub async fn put_all(&self, collection: &str, documents: &[(String, Value)]) {
        let client = self.client().await;
        for documents in documents.chunks(1_000) {
            let put = |(id, document): &(String, Value)| Edit {
                collection: collection.to_owned(),
                doc_id: id.clone(),
                edit: Some(edit::Edit::PutJson(document.to_string())),
                ..Default::default()
            };
            let request = WriteRequest { edits: documents.iter().map(put).collect(), ..Default::default() };
            let written = client.call(client.node.write_with_options(request, client.deadline())).await.unwrap();
            for result in written.into_owned().results {
                assert!(result.error.as_option().is_none(), "{result:?}");
            }
        }
    }

    pub async fn delete(&self, collection: &str, id: &str) {
        self.client().await;
        self.0.delete(collection, id).await;
    }

    /// The document, or null.
    pub async fn get(&self, collection: &str, id: &str) -> Value {
        self.client().await;
        self.0.get(collection, id).await.map_or(Value::Null, |json| serde_json::from_str(&json).unwrap())
    }

    pub async fn count(&self, collection: &str) -> usize {
        self.client().await;
        self.0.list(collection).await.len()
    }

    /// The bytes that the node has sent and received on its links.
    pub async fn link_bytes(&self) -> u64 {
        let client = self.client().await;
        let call = client.node.peers_with_options(PeersRequest::default(), client.deadline());
        let peers = client.call(call).await.unwrap().into_owned().peers;
        peers.iter().map(|peer| peer.connection.bytes_sent + peer.connection.bytes_received).sum()
    }

    /// Lets the node exchange documents with others, or not.
    pub async fn set_sync(&self, is_on: bool) {
        let Client { sidecar, .. } = self.client().await;
        if is_on {
            sidecar.start_sync(StartSyncRequest::default()).await.unwrap();
        } else {
            sidecar.stop_sync(StopSyncRequest::default()).await.unwrap();
        }
    }

    /// Waits until fields of a document have these values.
    pub async fn wait_for(&self, collection: &str, id: &str, fields: Value) -> Value {
        let what = format!("{collection}/{id} with {fields}");
        let check = async || self.get_with_fields(collection, id, &fields).await;
        wait_for(&what, check).await
    }

    /// The document, if it has these fields. Otherwise it is the error, so that a timeout shows it.
    async fn get_with_fields(&self, collection: &str, id: &str, fields: &Value) -> Result<Value, Value> {
        let document = self.get(collection, id).await;
        let is_expected = fields.as_object().unwrap().iter().all(|(name, value)| document[name] == *value);
        if is_expected { Ok(document) } else { Err(document) }
    }
}

/// The present heartbeat of a machine with these reports. Its key is Alice's of RFC 7748.
pub fn signed_heartbeat(agent: &str, reports: &[&Value]) -> Value {
    const PRIVATE: &str = "77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a";
    let reports = reports.iter().map(|report| serde_json::from_value::<Report>((*report).clone()).unwrap());
    let mut document = json!({
        "agent_id": agent,
        "platform_type": "peat-agent",
        "seal_key": "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=",
        "labels": { "10": "b", "9": "a", "env": "test" },
        "last_seen": UNIX_EPOCH.elapsed().unwrap().as_secs(),
        "heartbeat_s": 300,
        "reports": reports.map(|report| (report.id.clone(), report.digest())).collect::<Value>(),
    });
    let text = serde_json::from_value::<Heartbeat>(document.clone()).unwrap().signed_text();
    document["sig"] = sign(&hex::decode(PRIVATE).unwrap().try_into().unwrap(), &text, [0; 32]).into();
    document
}
