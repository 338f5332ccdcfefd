//! `doc refused`.

use crate::args::RefusedArgs;
use crate::error::DocError;
use crate::output::{Output, note, plural};
use connectrpc::ErrorCode;
use peat_cli::output::printable;
use peat_client::Client;
use peat_client::lines::write_line;
use peat_node_core::ids::{FILE_COLLECTION, is_reserved};
use peat_proto::sidecar::peat::node::v1::{DiscardRefusedRequest, ListRefusedRequest, RefusedWrite};
use serde_json::json;
use std::io::{self, Write as _};

#[derive(Debug, Default)]
struct Counts {
    listed: u64,
    /// Deletes and settings, which an export cannot hold. It leaves them as they are.
    unexportable: u64,
    /// The files that are left as they are.
    files: u64,
    discarded: u64,
}

pub(crate) async fn run(client: &Client, output: Output, args: RefusedArgs) -> Result<(), DocError> {
    let mut request =
        ListRefusedRequest { collection: args.collection.clone().unwrap_or_default(), ..Default::default() };
    let mut counts = Counts::default();
    loop {
        let page = match client.call(client.node.list_refused_with_options(request.clone(), client.deadline())).await {
            Err(error) if error.code == ErrorCode::Unimplemented => {
                return Err(DocError::Failed("the node is of a release without `doc refused`: upgrade it".to_owned()));
            }
            page => page?.into_owned(),
        };
        let mut writes = page.writes;
        writes.retain(|write| args.id.as_ref().is_none_or(|id| *id == write.doc_id));
        for write in &writes {
            print(write, output, args.export)?;
        }
        // No export saves their content, so they go only when a user names them.
        if args.export || args.collection.as_deref() != Some(FILE_COLLECTION) {
            counts.files += writes.extract_if(.., |write| is_file(write)).count() as u64;
        }
        if args.export {
            counts.unexportable += writes.extract_if(.., |write| !is_exportable(write)).count() as u64;
        }
        counts.listed += writes.len() as u64;
        // A write is discarded only after it is printed.
        io::stdout().flush()?;
        if args.discard && !writes.is_empty() {
            counts.discarded += discard(client, writes).await?;
        }
        if page.next_page_token.is_empty() {
            return finish(&counts, &args);
        }
        request.page_token = page.next_page_token;
    }
}

fn is_file(write: &RefusedWrite) -> bool {
    write.collection == FILE_COLLECTION && write.json_data.is_some()
}

fn is_exportable(write: &RefusedWrite) -> bool {
    write.json_data.is_some() && !is_reserved(&write.collection)
}

fn print(write: &RefusedWrite, output: Output, is_export: bool) -> io::Result<()> {
    let RefusedWrite { collection, doc_id, json_data, .. } = write;
    match json_data {
        _ if is_export && !is_exportable(write) => Ok(()),
        Some(json) if is_export => write_line(&mut io::stdout(), collection, doc_id, json),
        Some(_) | None => {
            let is_deleted = json_data.is_none();
            let text = format!("{collection}/{doc_id}{}", if is_deleted { " (deleted)" } else { "" });
            output.line(&printable(&text), || json!({"collection": collection, "docId": doc_id, "deleted": is_deleted}))
        }
    }
}

async fn discard(client: &Client, writes: Vec<RefusedWrite>) -> Result<u64, DocError> {
    let writes = writes.into_iter().map(|write| RefusedWrite { json_data: None, ..write }).collect();
    let request = DiscardRefusedRequest { writes, ..Default::default() };
    let response = client.call(client.node.discard_refused_with_options(request, client.deadline())).await?;
    Ok(response.into_owned().discarded.into())
}

fn finish(&Counts { listed, unexportable, files, discarded }: &Counts, args: &RefusedArgs) -> Result<(), DocError> {
    if listed + unexportable + files == 0 {
        note(
            "this node knows of no such write that its hub or its peers refuse. In a cluster, ask one of its stores too",
        );
    }
    if unexportable > 0 {
        let writes = plural(unexportable, "write", "writes");
        note(&format!(
            "an export has no deletes and no settings, so this leaves out {writes}. List or discard those without --export"
        ));
    }
    if files > 0 && (args.export || args.discard) {
        note(&format!(
            "this leaves out {}. Save each with `peat-node file get`, and then run `doc refused {FILE_COLLECTION} --discard`",
            plural(files, "file", "files")
        ));
    }
    if args.discard && listed > 0 {
        note(&format!("discarded {}", plural(discarded, "write", "writes")));
    }
    if args.discard && discarded < listed {
        let kept = listed - discarded;
        return Err(DocError::Failed(format!("{kept} have changed meanwhile, or the hub accepts them now")));
    }
    Ok(())
}
