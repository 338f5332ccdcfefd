//! `doc unsent`.

use crate::args::UnsentArgs;
use crate::error::DocError;
use crate::output::Output;
use peat_cli::output::printable;
use peat_client::Client;
use peat_proto::sidecar::peat::node::v1::{ListUnsentRequest, Reference};
use serde_json::json;

/// Keys in one request: the largest page of a node.
const PAGE: u32 = 1_000;

pub(crate) async fn print(client: &Client, output: Output, args: UnsentArgs) -> Result<(), DocError> {
    crate::require_present_release(client, "`doc unsent`").await?;
    let mut request = ListUnsentRequest {
        collection: args.collection.unwrap_or_default(),
        not_at_hub: args.not_at_hub,
        page_size: PAGE,
        ..Default::default()
    };
    loop {
        let page =
            client.call(client.node.list_unsent_with_options(request.clone(), client.deadline())).await?.into_owned();
        for Reference { collection, doc_id, .. } in &page.documents {
            output.line(
                &printable(&format!("{collection}/{doc_id}")),
                || json!({"collection": collection, "docId": doc_id}),
            )?;
        }
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}
