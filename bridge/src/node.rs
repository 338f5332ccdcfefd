//! The calls that the bridge makes to its node.

use crate::queue;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use peat_client::{CallError, Client, Options, StreamError};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit::{Condition, Edit as Change};
use peat_proto::sidecar::peat::node::v1::{
    Concern, Edit, FirstSync, ListRequest, ListResponse, ReadRequest, ReadResult, Reference, WatchEvent, WatchRequest,
    WriteRequest, WriteResult,
};
use peat_proto::sidecar::peat::sidecar::v1::GetCollectionConfigRequest;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio_util::task::AbortOnDropHandle;

/// The revision of the API that has mirrors, and the collections of the bridge.
const API_REVISION: u32 = 2;

/// Most edits of a call.
pub(crate) const MAX_EDITS: usize = 1000;

/// A response may have room for only a few batches, and the others are asked for again.
const MAX_READS: usize = 100;

/// Long enough for a slow disk.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a write waits for a copy on a volume.
const CONCERN_WAIT: Duration = Duration::from_secs(5);

/// The socket of a node that was installed from a package.
const PACKAGED_SOCKET: &str = "/run/peat-node/api.sock";

pub(crate) const NO_VOLUME: &str =
    "the node has no volume, and no peer with one has stored the write: give the mesh stores, or the pod a volume";

pub(crate) const NO_KEY: &str = "it is encrypted with a key that this node lacks";

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "The node")]
pub(crate) struct NodeFlags {
    /// Address of the node's API [default: unix:///run/peat-node/api.sock if that exists, or else
    /// http://127.0.0.1:50051]
    #[arg(long, env = "PEAT_NODE_API", value_name = "URL", global = true)]
    api: Option<String>,
    /// PEM file of the CA that signs the node's certificate
    #[arg(long, env = "PEAT_NODE_API_CA", value_name = "FILE", global = true)]
    api_ca: Option<String>,
    /// PEM file of the client certificate that the bridge presents to the node
    #[arg(long, env = "PEAT_NODE_API_CERT", value_name = "FILE", global = true)]
    api_cert: Option<String>,
    /// PEM file of the private key for --api-cert
    #[arg(long, env = "PEAT_NODE_API_KEY", value_name = "FILE", global = true)]
    api_key: Option<String>,
    /// File with a bearer token for the node
    #[arg(long, env = "PEAT_NODE_API_TOKEN_FILE", value_name = "FILE", global = true)]
    api_token_file: Option<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Node(Client);

/// What a session needs to know of the node.
#[derive(Debug, Clone)]
pub(crate) struct NodeInfo {
    pub(crate) endpoint_id: String,
    pub(crate) name: String,
    pub(crate) is_ephemeral: bool,
    pub(crate) belongs_to_site: bool,
    /// Whether it has peers, and lacks some of their documents because it is new.
    pub(crate) awaits_first_sync: bool,
}

/// The disk budget of the node, and its use, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Disk {
    pub(crate) budget: u64,
    pub(crate) used: u64,
}

/// A document that exists.
pub(crate) struct Document {
    pub(crate) json: String,
    pub(crate) version: Vec<u8>,
}

impl Node {
    pub(crate) fn new(flags: &NodeFlags) -> Result<Self> {
        let packaged = || Path::new(PACKAGED_SOCKET).exists().then(|| format!("unix://{PACKAGED_SOCKET}"));
        let options = Options {
            api: flags.api.clone().or_else(packaged),
            ca: flags.api_ca.clone(),
            certificate: flags.api_cert.clone(),
            key: flags.api_key.clone(),
            token_file: flags.api_token_file.clone(),
            timeout: CALL_TIMEOUT,
            ..Options::default()
        };
        Ok(Self(Client::new(&options)?))
    }

    /// Fails if the node is too old for the bridge, or still starts.
    pub(crate) async fn info(&self) -> Result<NodeInfo> {
        let Self(client) = self;
        let status = client.sidecar.get_status_with_options(Default::default(), client.deadline());
        let status = client.call(status).await?.into_owned();
        ensure!(status.api_revision >= API_REVISION, "the node runs an earlier release than the bridge: upgrade it");
        ensure!(status.ready, "the node is starting or stopping");
        let state = client.call(client.node.peers_with_options(Default::default(), client.deadline())).await?;
        let state = state.into_owned();
        Ok(NodeInfo {
            endpoint_id: status.endpoint_addr,
            name: status.node_id,
            is_ephemeral: state.ephemeral,
            belongs_to_site: state.not_at_hub.is_set(),
            awaits_first_sync: state.first_sync == FirstSync::FIRST_SYNC_WAITING
                || state.first_sync == FirstSync::FIRST_SYNC_RUNNING,
        })
    }

    pub(crate) async fn disk(&self) -> Result<Disk> {
        let Self(client) = self;
        let state = client.call(client.node.peers_with_options(Default::default(), client.deadline())).await?;
        let state = state.into_owned();
        ensure!(state.disk_budget_bytes > 0, "the node has not measured its disk yet");
        Ok(Disk { budget: state.disk_budget_bytes, used: state.disk_used_bytes })
    }

    /// Makes up to [`MAX_EDITS`] edits, each with its own result.
    pub(crate) async fn write(&self, edits: Vec<Edit>) -> Result<Vec<WriteResult>> {
        let Self(client) = self;
        let request = WriteRequest { edits, ..Default::default() };
        Ok(client.call(client.node.write_with_options(request, client.deadline())).await?.into_owned().results)
    }

    /// The same, and waits until the edits are on a volume. None if they are made, but not on a volume yet.
    pub(crate) async fn write_durably(&self, info: &NodeInfo, edits: Vec<Edit>) -> Result<Option<Vec<WriteResult>>> {
        if !info.is_ephemeral {
            return self.write(edits).await.map(Some);
        }
        let Self(client) = self;
        let (wait, _) = client.wait_options(CONCERN_WAIT);
        let concern = Concern { peers: 1, volumes_only: true, wait: Some(wait).into(), ..Default::default() };
        let request = WriteRequest { edits, concern: Some(concern).into(), ..Default::default() };
        let results = client.call(client.node.write_with_options(request, client.deadline())).await?;
        let results = results.into_owned().results;
        // An edit without a version has failed, or has deleted nothing.
        let is_durable = results.iter().all(|result| result.concern_met || result.version.is_empty());
        Ok(is_durable.then_some(results))
    }

    /// Fails if the rights of the site or the pod, or `--hold`, rule out writing this document. It must not exist.
    pub(crate) async fn check_may_write(&self, collection: &str, id: String) -> Result<()> {
        let edit =
            Edit { condition: Some(Condition::IfExists(Box::default())), ..put(collection, id, "{}".to_owned()) };
        for result in self.write(vec![edit]).await? {
            let error = &result.error;
            ensure!(!["PERMISSION_DENIED", "FAILED_PRECONDITION"].contains(&error.code.as_str()), "{}", error.message);
        }
        Ok(())
    }

    /// The results for some of the first `ids`.
    async fn read_results(&self, collection: &str, ids: &[String]) -> Result<Vec<ReadResult>> {
        let Self(client) = self;
        let reference =
            |id: &String| Reference { collection: collection.to_owned(), doc_id: id.clone(), ..Default::default() };
        let documents = ids.iter().take(MAX_READS).map(reference).collect();
        let request = ReadRequest { documents, ..Default::default() };
        Ok(client.call(client.node.read_with_options(request, client.deadline())).await?.into_owned().results)
    }

    /// Reads the documents of some of the first `ids`, and at least one.
    pub(crate) async fn read_some(&self, collection: &str, ids: &[String]) -> Result<Vec<Option<Document>>> {
        let mut documents = Vec::new();
        for (id, result) in ids.iter().zip(self.read_results(collection, ids).await?) {
            match result.error.as_option() {
                Some(error) if documents.is_empty() => bail!("read {collection}/{id}: {}", error.message),
                Some(_) => break,
                None => {
                    documents.push(result.found.then_some(Document { json: result.json_data, version: result.version }))
                }
            }
        }
        Ok(documents)
    }

    /// The same with only the JSON, and none also for an invalid id, or for a document that the node has lost.
    pub(crate) async fn read_some_json(&self, collection: &str, ids: &[String]) -> Result<Vec<Option<String>>> {
        let mut documents = Vec::new();
        for (id, result) in ids.iter().zip(self.read_results(collection, ids).await?) {
            match result.error.as_option() {
                Some(error) if ["INVALID_ARGUMENT", "FAILED_PRECONDITION"].contains(&&*error.code) => {
                    documents.push(None)
                }
                Some(error) if documents.is_empty() => bail!("read {collection}/{id}: {}", error.message),
                Some(_) => break,
                None => documents.push(result.found.then_some(result.json_data)),
            }
        }
        Ok(documents)
    }

    pub(crate) async fn read(&self, collection: &str, id: &str) -> Result<Option<Document>> {
        Ok(self.read_some(collection, &[id.to_owned()]).await?.pop().flatten())
    }

    /// After how many seconds the documents of a collection expire, if they do.
    pub(crate) async fn lifetime(&self, collection: &str) -> Result<Option<u64>> {
        let Self(client) = self;
        let request = GetCollectionConfigRequest { collection: collection.to_owned(), ..Default::default() };
        let config = client.call(client.sidecar.get_collection_config_with_options(request, client.deadline())).await?;
        Ok(config.into_owned().effective.expires_after_secs)
    }

    /// A page of the ids of a collection that begin with `prefix`.
    pub(crate) async fn list(&self, collection: &str, prefix: &str, page_token: Vec<u8>) -> Result<ListResponse> {
        let Self(client) = self;
        let request = ListRequest {
            collection: collection.to_owned(),
            id_prefix: prefix.to_owned(),
            page_size: 1000,
            page_token,
            ..Default::default()
        };
        Ok(client.call(client.node.list_with_options(request, client.deadline())).await?.into_owned())
    }

    /// All ids of a collection that begin with `prefix`.
    pub(crate) async fn ids(&self, collection: &str, prefix: &str) -> Result<Vec<String>> {
        let mut ids = Vec::new();
        let mut token = Vec::new();
        loop {
            let page = self.list(collection, prefix, token).await?;
            ids.extend(page.documents.into_iter().map(|document| document.doc_id));
            token = page.next_page_token;
            if token.is_empty() {
                return Ok(ids);
            }
        }
    }

    /// Starts a watch that is read ahead of its caller.
    pub(crate) async fn watch(&self, request: WatchRequest) -> Result<Watch> {
        let mut watch = self.0.watch(request).await?;
        let (sender, events) = queue::channel();
        let reader = tokio::spawn(async move {
            loop {
                let event = match watch.next().await {
                    Ok(event) => event,
                    Err(error) => return error,
                };
                let bytes = 2 * event.doc_id.len() + event.json_data.as_ref().map_or(0, String::len);
                sender.send(event, bytes).await;
            }
        });
        Ok(Watch { events, reader: AbortOnDropHandle::new(reader) })
    }

    /// Calls `take` with each document that a watch begins with.
    pub(crate) async fn snapshot(&self, request: WatchRequest, mut take: impl FnMut(WatchEvent)) -> Result<()> {
        let mut watch = self.0.watch(request).await?;
        loop {
            match watch.next().await? {
                event if event.snapshot_complete => return Ok(()),
                event => take(event),
            }
        }
    }

    /// Writes any number of edits in their order, and fails after the first call with a refused one.
    pub(crate) async fn write_all(&self, edits: &[Edit]) -> Result<()> {
        for edits in edits.chunks(MAX_EDITS) {
            if let Some(reason) = self.write(edits.to_vec()).await?.iter().find_map(refusal) {
                anyhow::bail!("{reason}");
            }
        }
        Ok(())
    }

    /// What a mirror would report of one document, which may be its delete or its expiry.
    pub(crate) async fn last_event(&self, collection: &str, id: &str) -> Result<Option<WatchEvent>> {
        let collections = vec![collection.to_owned()];
        let request = WatchRequest { collections, id_prefix: id.to_owned(), mirror: true, ..Default::default() };
        let first = self.0.watch(request).await?.next().await?;
        Ok((first.doc_id == id).then_some(first))
    }

    /// Resumes a mirror, which answers with its progress at once. None if the node refuses the token.
    pub(crate) async fn resume(&self, request: WatchRequest) -> Result<Option<(Watch, Vec<WatchEvent>)>> {
        let started = async {
            let mut watch = self.watch(request).await?;
            let first = watch.next().await?;
            anyhow::Ok((watch, first))
        };
        match started.await {
            Err(error) if is_refused(&error) => Ok(None),
            started => started.map(Some),
        }
    }
}

fn is_refused(error: &anyhow::Error) -> bool {
    let call = match error.downcast_ref::<StreamError>() {
        Some(StreamError::Call(call)) => Some(call),
        Some(StreamError::Ended) | None => error.downcast_ref::<CallError>(),
    };
    call.is_some_and(|call| call.code == connectrpc::ErrorCode::FailedPrecondition)
}

pub(crate) struct Watch {
    events: queue::Receiver<WatchEvent>,
    reader: AbortOnDropHandle<StreamError>,
}

impl Watch {
    /// The events that have arrived, and at least one. Safe to cancel. Do not call it again after an error.
    pub(crate) async fn next(&mut self) -> Result<Vec<WatchEvent>> {
        let events = self.events.receive_all().await;
        if events.is_empty() {
            return Err(anyhow!((&mut self.reader).await?)).context("watch the node");
        }
        Ok(events)
    }
}

pub(crate) fn put(collection: &str, id: String, json: String) -> Edit {
    Edit { collection: collection.to_owned(), doc_id: id, edit: Some(Change::PutJson(json)), ..Default::default() }
}

/// The document of a put.
pub(crate) fn json_of(edit: &Edit) -> Option<&str> {
    if let Some(Change::PutJson(json)) = &edit.edit { Some(json) } else { None }
}

/// When the document of an event was last written or deleted.
pub(crate) fn written_at(event: &WatchEvent) -> SystemTime {
    let seconds = event.written.seconds.max(0).cast_unsigned();
    UNIX_EPOCH + Duration::new(seconds, event.written.nanos.max(0).cast_unsigned())
}

/// `version`: the one that the document must still have on this node.
pub(crate) fn delete(collection: &str, id: String, version: Option<Vec<u8>>) -> Edit {
    Edit {
        collection: collection.to_owned(),
        doc_id: id,
        edit: Some(Change::Delete(Box::default())),
        condition: version.map(Condition::IfVersion),
        ..Default::default()
    }
}

/// Why the node has refused an edit.
pub(crate) fn refusal(result: &WriteResult) -> Option<&str> {
    result.error.as_option().map(|error| error.message.as_str())
}

/// A node that lacks the key of a document answers with its ciphertext.
pub(crate) fn is_encrypted(json: &str) -> bool {
    json.starts_with("ENC:")
}
