//! `peat-node export`: documents as lines of JSON.

use super::CommandError;
use super::output::{Progress, note, note_missing};
use crate::ClientArgs;
use peat_cli::output::printable;
use peat_client::Client;
use peat_client::lines::write_expiring_line;
use peat_node_core::ids::FILE_COLLECTION;
use peat_proto::sidecar::peat::node::v1::{AggregateRequest, ListRequest};
use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write as _};

/// Most files that a note names.
const NAMED_FILES: u32 = 10;

pub(super) async fn export(api: &ClientArgs, collections: Vec<String>) -> Result<(), CommandError> {
    collections.iter().try_for_each(|name| super::check_collection(name))?;
    let client = super::connect(api)?;
    // A whole list such as `a,b` is among the names too.
    let mut empty: Vec<_> = collections.iter().filter(|name| !name.contains(',')).cloned().collect();
    let is_whole_node = collections.is_empty();
    let mut documents = client.export(collections).await?;
    let mut exported = BTreeSet::new();
    let mut out = BufWriter::new(io::stdout());
    let mut progress = Progress::new("exported");
    while let Some(document) = documents.next().await? {
        // None for a delete, which an export never has.
        let Some(json) = &document.json_data else { continue };
        write_expiring_line(&mut out, &document.collection, &document.doc_id, json, document.expires.as_option())?;
        empty.retain(|name| *name != document.collection);
        if !exported.contains(&document.collection) {
            exported.insert(document.collection.clone());
        }
        progress.add(1);
    }
    out.flush()?;
    progress.finish();
    if documents.is_partial {
        note_missing(&client).await;
    }
    empty.iter().for_each(|name| note(&format!("this node has no documents in `{name}`")));
    note_settings(&client, &exported).await;
    if is_whole_node {
        note_files(&client).await;
    }
    super::sync_state::note_first_sync(&client).await;
    Ok(())
}

/// Names the `exported` collections that have settings. The export is done, so a call that fails here changes nothing.
async fn note_settings(client: &Client, exported: &BTreeSet<String>) {
    let call = client.sidecar.list_collection_configs_with_options(Default::default(), client.deadline());
    let Ok(answer) = client.call(call).await else { return };
    let configs = answer.into_owned().configs.into_iter().filter(|config| exported.contains(&config.collection));
    let names: Vec<String> = configs.map(|config| format!("`{}`", config.collection)).collect();
    if !names.is_empty() {
        note(&format!(
            "an export leaves out the policies, merge rules and indexes of {}: set them before the import with \
             `peat-node collection set`, or use `peat-node backup --complete`",
            names.join(", ")
        ));
    }
}

/// Names the files, which no export has. It reads their descriptions, because a node with `--files none` lists no files.
async fn note_files(client: &Client) {
    let collection = FILE_COLLECTION.to_owned();
    let request = ListRequest { collection: collection.clone(), page_size: NAMED_FILES, ..Default::default() };
    let Ok(page) = client.call(client.node.list_with_options(request, client.deadline())).await else { return };
    let page = page.into_owned();
    let names: Vec<String> = page.documents.iter().map(|file| format!("`{}`", printable(&file.doc_id))).collect();
    if names.is_empty() {
        return;
    }
    let mut names = names.join(", ");
    if !page.next_page_token.is_empty() {
        let request = AggregateRequest { collection, ..Default::default() };
        let answer = client.call(client.node.aggregate_with_options(request, client.deadline())).await;
        let count = answer.ok().and_then(|answer| Some(answer.into_owned().groups.first()?.count));
        match count.map(|count| count.saturating_sub(NAMED_FILES.into())) {
            Some(0) => {}
            Some(more) => names += &format!(" and {more} more"),
            None => names += " and others",
        }
    }
    note(&format!(
        "an export leaves out all files, here {names}: save them with `peat-node file get`, or use `peat-node backup \
         --complete`"
    ));
}
