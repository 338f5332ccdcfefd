//! A collection as a whole: its name, its settings, and `doc digest`.

use crate::error::DocError;
use crate::output::{Output, enum_name, note_first_sync};
use peat_client::{CallError, Client};
use peat_node_core::ids::Collection;
use peat_proto::sidecar::peat::node::v1::DigestRequest;
use peat_proto::sidecar::peat::sidecar::v1::{GetCollectionConfigRequest, GetCollectionConfigResponse};
use serde_json::json;

/// Checks a name before the call, because only here can the error show what was typed.
///
/// # Errors
/// No collection can have this name.
pub fn check_name(name: &str) -> Result<(), DocError> {
    Collection::parse(name).map(drop).map_err(|error| {
        let rule = "a name has 1 to 255 bytes, without `:` and control characters";
        DocError::Failed(format!("`{name}`: {error}; {rule}"))
    })
}

/// What was set, and what is in force. Earlier releases do not say the latter.
///
/// # Errors
/// The node refused the call, or did not answer.
pub async fn settings(client: &Client, name: &str) -> Result<GetCollectionConfigResponse, CallError> {
    let request = GetCollectionConfigRequest { collection: name.to_owned(), ..Default::default() };
    Ok(client.call(client.sidecar.get_collection_config_with_options(request, client.deadline())).await?.into_owned())
}

pub(crate) async fn print_digest(client: &Client, output: Output, name: &str) -> Result<(), DocError> {
    let request = DigestRequest { collection: name.to_owned(), ..Default::default() };
    let response = client.call(client.node.digest_with_options(request, client.deadline())).await?.into_owned();
    let mut fields = vec![
        ("documents", json!(response.document_count)),
        ("jsonBytes", json!(response.json_bytes)),
        ("digest", json!(hex::encode(&response.digest))),
    ];
    if let Some(effective) = settings(client, name).await?.effective.into_option() {
        fields.push(("mergeKind", json!(enum_name(&effective.merge_kind))));
        fields.push(("deletionPolicy", json!(enum_name(&effective.deletion_policy))));
        fields.extend(effective.expires_after_secs.map(|seconds| ("expiresAfterSecs", json!(seconds))));
        fields.push(("tombstoneTtlSecs", json!(effective.tombstone_ttl_secs)));
    }
    if response.partial {
        output.program.note_missing(client).await;
    }
    note_first_sync(client).await;
    Ok(output.fields(&fields)?)
}
