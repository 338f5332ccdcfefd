//! A real `peat-node` process that tests can kill and restart.

use crate::{TIMEOUT, wait_for};
use peat_client::{Client, Options};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::{Edit, WriteRequest};
use peat_proto::sidecar::peat::sidecar::v1::{
    GetDocumentRequest, ListDocumentsRequest, StartSyncRequest, StopSyncRequest,
};
use serde_json::Value;
use std::io::Write as _;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// The mesh key of the tests: 32 bytes in base64.
const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// A node with a data folder and port of its own. Dropping it kills the process.
pub(crate) struct Node {
    program: PathBuf,
    dir: TempDir,
    /// `ID@HOST:PORT`
    address: String,
    port: u16,
    peers: Vec<String>,
    process: Option<Child>,
}

/// The program: that of `PEAT_NODE`, or of this build. None, and a word about it, if that has none.
fn program(test: &str) -> Option<PathBuf> {
    let folder = std::env::current_exe().unwrap().ancestors().nth(2).unwrap().to_owned();
    let program = std::env::var_os("PEAT_NODE").map_or_else(|| folder.join("peat-node"), PathBuf::from);
    if !program.exists() {
        let reason = "no peat-node: build it with `cargo build --bin peat-node`, or name one in PEAT_NODE";
        // Not by `eprintln`, which hides the output of passing tests.
        let _ = write!(std::io::stderr(), "\nleft out: {test}: {reason}\n");
        return None;
    }
    Some(program)
}

/// Starts a node for a hub and one for an agent, connected to each other. None: this machine has no such program.
pub(crate) fn pair(test: &str) -> Option<(Node, Node)> {
    let program = program(test)?;
    let hub = Node::start(program.clone(), Vec::new());
    let edge = Node::start(program, vec![hub.address.clone()]);
    Some((hub, edge))
}

impl Node {
    /// Starts a node that is connected to this one only.
    #[allow(dead_code, reason = "for the suite `runtimes`")]
    pub(crate) fn neighbour(&self) -> Self {
        Self::start(self.program.clone(), vec![self.address.clone()])
    }

    fn start(program: PathBuf, peers: Vec<String>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let id = Command::new(&program).env_clear().arg("id").arg("--data-dir").arg(dir.path()).output().unwrap();
        assert!(id.status.success(), "{id:?}");
        let port = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let address = format!("{}@127.0.0.1:{port}", String::from_utf8(id.stdout).unwrap().trim());
        let mut node = Self { program, dir, address, port, peers, process: None };
        node.restart();
        node
    }

    /// Kills the process if it runs, and starts it again.
    pub(crate) fn restart(&mut self) {
        self.kill();
        let mut command = Command::new(&self.program);
        command.env_clear().stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command.args(["--shared-key", KEY, "--listen", &self.url(), "--iroh-udp-port", &self.port.to_string()]);
        command.arg("--data-dir").arg(self.dir.path());
        for peer in &self.peers {
            command.args(["--peer", peer]);
        }
        self.process = Some(command.spawn().unwrap());
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("peat.sock")
    }

    pub(crate) fn url(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    pub(crate) fn options(&self) -> Options {
        Options { api: Some(self.url()), ..Options::default() }
    }

    /// A client of the running node.
    async fn client(&self) -> Client {
        let socket = self.socket();
        wait_for("the node to listen", async || tokio::net::UnixStream::connect(&socket).await.map(drop)).await;
        Client::new(&Options { timeout: TIMEOUT, ..self.options() }).unwrap()
    }

    pub(crate) async fn put(&self, collection: &str, id: &str, document: &Value) {
        self.put_all(collection, &[(id.to_owned(), document.clone())]).await;
    }

    pub(crate) async fn put_all(&self, collection: &str, documents: &[(String, Value)]) {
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

    pub(crate) async fn delete(&self, collection: &str, id: &str) {
        let client = self.client().await;
        let edit = Edit {
            collection: collection.to_owned(),
            doc_id: id.to_owned(),
            edit: Some(edit::Edit::Delete(Box::default())),
            ..Default::default()
        };
        let request = WriteRequest { edits: vec![edit], ..Default::default() };
        client.call(client.node.write_with_options(request, client.deadline())).await.unwrap();
    }

    /// The document, or null.
    pub(crate) async fn get(&self, collection: &str, id: &str) -> Value {
        let client = self.client().await;
        let request =
            GetDocumentRequest { collection: collection.to_owned(), doc_id: id.to_owned(), ..Default::default() };
        let found = client.call(client.sidecar.get_document_with_options(request, client.deadline())).await.unwrap();
        found.into_owned().json_data.map_or(Value::Null, |json| serde_json::from_str(&json).unwrap())
    }

    pub(crate) async fn count(&self, collection: &str) -> usize {
        let client = self.client().await;
        let request = ListDocumentsRequest { collection: collection.to_owned(), ..Default::default() };
        let found = client.call(client.sidecar.list_documents_with_options(request, client.deadline())).await.unwrap();
        found.into_owned().doc_ids.len()
    }

    /// Lets the node exchange documents with others, or not.
    pub(crate) async fn set_sync(&self, is_on: bool) {
        let Client { sidecar, .. } = self.client().await;
        if is_on {
            sidecar.start_sync(StartSyncRequest::default()).await.unwrap();
        } else {
            sidecar.stop_sync(StopSyncRequest::default()).await.unwrap();
        }
    }

    /// Waits until fields of a document have these values.
    pub(crate) async fn wait_for(&self, collection: &str, id: &str, fields: Value) -> Value {
        let what = format!("{collection}/{id} with {fields}");
        let check = async || {
            let document = self.get(collection, id).await;
            let is_expected = fields.as_object().unwrap().iter().all(|(name, value)| document[name] == *value);
            if is_expected { Ok(document) } else { Err(document) }
        };
        wait_for(&what, check).await
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
