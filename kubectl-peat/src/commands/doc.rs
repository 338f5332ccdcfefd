//! `kubectl peat doc`.

use std::fs::File;
use std::io;

use connectrpc::ErrorCode;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use peat_cli::output::printable;
use peat_client::{CallError, Client};
use peat_files::text;
use peat_proto::sidecar::peat::node::v1 as node;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit::Edit;
use peat_proto::sidecar::peat::sidecar::v1 as proto;
use serde_json::{Value, json};

use crate::cli::{DocCommand, DocumentArgs, Format, NodeArgs, WriteArgs};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::{forward, output};

/// Ids in one request: the largest page of a node.
const LIST_PAGE: u32 = 1_000;

const PARTIAL: &str =
    "the node is a partial replica, and may lack some of these documents: see peat.mesh/hold and spec.sidecar.hold";

pub(super) async fn run(cluster: &Cluster, format: Format, command: DocCommand) -> Result<(), Error> {
    match command {
        DocCommand::Get(args) => get(cluster, args).await,
        DocCommand::Put(args) => write(cluster, format, args, Edit::PutJson, "stored").await,
        DocCommand::Merge(args) => write(cluster, format, args, Edit::MergeJson, "merged").await,
        DocCommand::List { collection, node } => list(cluster, format, &collection, &node).await,
        DocCommand::Delete(args) => delete(cluster, format, args).await,
        DocCommand::Watch { collections, node } => {
            watch(cluster, format, peat_cli::value::collections(&collections), &node).await
        }
    }
}

/// A client of the pod or of any pod of the mesh that the flags name.
async fn connect(cluster: &Cluster, args: &NodeArgs) -> Result<Client, Error> {
    let pod = match &args.pod {
        Some(name) => {
            let found = cluster.within::<Pod>(&cluster.namespace).get(name).await;
            found.map_err(Error::api(format!("read pod {}/{name}", cluster.namespace)))?
        }
        None => cluster.any_pod_of(&cluster.mesh(args.mesh.as_deref()).await?).await?,
    };
    let client = forward::connect(cluster, &pod).await?;
    if client.lacks_documents().await.unwrap_or_default() {
        output::note(&format!("pod {} has not finished its initial sync, so it may lack documents", pod.name_any()));
    }
    Ok(client)
}

/// Documents are JSON in both formats, and printed as the node has them.
async fn get(cluster: &Cluster, args: DocumentArgs) -> Result<(), Error> {
    let DocumentArgs { collection, id, node } = args;
    let client = connect(cluster, &node).await?;
    let request =
        proto::GetDocumentRequest { collection: collection.clone(), doc_id: id.clone(), ..Default::default() };
    let call = client.sidecar.get_document_with_options(request, client.deadline());
    let found = client.call(call).await?.into_owned().json_data;
    output::line(&found.ok_or_else(|| Error::No(format!("no document {collection}/{id}")))?)
}

/// `action`: what the output says was done.
async fn write(
    cluster: &Cluster,
    format: Format,
    args: WriteArgs,
    edit: fn(String) -> Edit,
    action: &str,
) -> Result<(), Error> {
    let WriteArgs { collection, id, json, node } = args;
    let edit = edit(read_json(json)?);
    let is_merge = matches!(edit, Edit::MergeJson(_));
    let client = connect(cluster, &node).await?;
    let (text, value) = result(action, &collection, &id);
    let lost_ttl = client.ttl_secs(&collection, &id).await.unwrap_or_default();
    send(&client, collection.clone(), id, edit).await?;
    if let Some(seconds) = lost_ttl {
        output::note(&format!(
            "this write cancels the document's expiry after {seconds} s: see peat-node doc put --ttl"
        ));
    }
    note_settings(&client, &collection, is_merge).await;
    output::print(format, &value, || text)
}

/// Says what a write does beyond what was asked. It is done, so a call that fails here changes nothing.
async fn note_settings(client: &Client, collection: &str, is_merge: bool) {
    let request = proto::GetCollectionConfigRequest { collection: collection.to_owned(), ..Default::default() };
    let call = client.sidecar.get_collection_config_with_options(request, client.deadline());
    let Ok(settings) = client.call(call).await else { return };
    let proto::GetCollectionConfigResponse { config, effective, .. } = settings.into_owned();
    if is_merge && effective.merge_kind == proto::MergeKind::MERGE_KIND_LATEST {
        output::note(&format!(
            "documents of `{collection}` do not merge by field: concurrent writes are last-writer-wins"
        ));
    }
    if let Some(seconds) = effective.expires_after_secs.filter(|_| !config.is_set()) {
        output::note(&format!("documents of `{collection}` expire after {seconds} s: see peat-node collection set"));
    }
}

/// Makes one edit. Returns false for a delete that found no document.
async fn send(client: &Client, collection: String, doc_id: String, edit: Edit) -> Result<bool, Error> {
    let edits = vec![node::Edit { collection, doc_id, edit: Some(edit), ..Default::default() }];
    let request = node::WriteRequest { edits, ..Default::default() };
    let response = client.call(client.node.write_with_options(request, client.deadline())).await?.into_owned();
    let node::WriteResult { version, error, .. } = response.results.into_iter().next().unwrap_or_default();
    if let Some(error) = error.into_option() {
        let code = error.code.to_ascii_lowercase().parse().unwrap_or(ErrorCode::Unknown);
        return Err(CallError { code, message: error.message }.into());
    }
    Ok(!version.is_empty())
}

async fn list(cluster: &Cluster, format: Format, collection: &str, node: &NodeArgs) -> Result<(), Error> {
    let client = connect(cluster, node).await?;
    let mut page_token = Vec::new();
    loop {
        let (collection, is_first) = (collection.to_owned(), page_token.is_empty());
        let request = node::ListRequest { collection, page_size: LIST_PAGE, page_token, ..Default::default() };
        let page = client.call(client.node.list_with_options(request, client.deadline())).await?.into_owned();
        if page.partial && is_first {
            output::note(PARTIAL);
        }
        for document in page.documents {
            line(format, &json!(document.doc_id), || printable(&document.doc_id))?;
        }
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(());
        }
    }
}

async fn delete(cluster: &Cluster, format: Format, args: DocumentArgs) -> Result<(), Error> {
    let DocumentArgs { collection, id, node } = args;
    let client = connect(cluster, &node).await?;
    let (text, value) = result("deleted", &collection, &id);
    if !send(&client, collection, id, Edit::Delete(Box::default())).await? {
        output::note("nothing was deleted: the node has no such document");
    }
    output::print(format, &value, || text)
}

async fn watch(cluster: &Cluster, format: Format, collections: Vec<String>, node: &NodeArgs) -> Result<(), Error> {
    let client = connect(cluster, node).await?;
    let mut changes = client.subscribe(proto::SubscribeRequest { collections, ..Default::default() }).await?;
    let peers = client.call(client.node.peers_with_options(node::PeersRequest::default(), client.deadline())).await;
    if peers.is_ok_and(|peers| !peers.view().hold.is_empty()) {
        output::note("the node is a partial replica, and reports changes only of the documents that it holds");
    }
    loop {
        let proto::DocumentChange { collection, doc_id, change_type, json_data, .. } = changes.next().await?;
        let change = change_type.to_string();
        let change = change.strip_prefix("CHANGE_TYPE_").unwrap_or(&change).to_lowercase();
        // Ciphertext is no JSON.
        let document =
            json_data.as_deref().map(|json| serde_json::from_str(json).unwrap_or_else(|_| Value::from(json)));
        let value = json!({"change": change, "collection": collection, "docId": doc_id, "document": document});
        line(format, &value, || {
            format!("{change} {collection}/{} {}", printable(&doc_id), json_data.as_deref().unwrap_or_default())
        })?;
    }
}

/// The JSON of the argument, of standard input (`-`) or of a file (`@FILE`).
fn read_json(argument: String) -> Result<String, Error> {
    let (from, json) = match argument.strip_prefix('@') {
        Some(path) => (path.to_owned(), File::open(path).and_then(text::read)),
        None if argument == "-" => ("standard input".to_owned(), text::read(io::stdin())),
        None => ("the document".to_owned(), Ok(argument)),
    };
    let json = json.map_err(|source| Error::Read { from: from.clone(), source })?;
    match serde_json::from_str::<Value>(&json) {
        Ok(_) => Ok(json),
        Err(error) => Err(Error::Usage(format!("{from} is not valid JSON: {error}"))),
    }
}

/// One line of a stream of results.
fn line(format: Format, value: &Value, text: impl FnOnce() -> String) -> Result<(), Error> {
    output::line(&match format {
        Format::Text => text(),
        Format::Json => value.to_string(),
    })
}

fn result(action: &str, collection: &str, id: &str) -> (String, Value) {
    (format!("{action} {collection}/{id}"), json!({"collection": collection, "docId": id}))
}
