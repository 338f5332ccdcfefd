//! `peat-node doc list`.

use crate::ListArgs;
use crate::commands::condition::{self, Condition, Kind};
use crate::commands::output::{Printer, document_value, note_partial, plural};
use crate::commands::{CommandError, check_collection, connect};
use peat_cli::output::printable;
use peat_client::Client;
use peat_node_query::is_time;
use peat_proto::sidecar::peat::node::v1::{ListRequest, ListResponse};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write as _};

/// Documents in one request: the largest page of a node.
const PAGE: u64 = 1_000;

/// Reads and prints one page after another, so that memory does not grow with the collection.
pub(super) async fn list(args: ListArgs) -> Result<(), CommandError> {
    let ListArgs { collection, conditions, prefix, order_by, descending, limit, documents, explain, api } = args;
    check_collection(&collection)?;
    let conditions = Condition::parse_all(&conditions)?;
    let (mut paths, clauses): (Vec<_>, _) = conditions.iter().map(|it| (it.path.clone(), it.query.clone())).unzip();
    let order_by = order_by.as_deref().map(condition::pointer);
    paths.extend(order_by.clone());
    let range = ListRequest { collection, id_prefix: prefix.unwrap_or_default(), descending, ..Default::default() };
    let is_plain = paths.is_empty() && range.id_prefix.is_empty() && !descending;
    let (query, order_by) = (condition::all(clauses).into(), order_by.unwrap_or_default());
    let mut request = ListRequest { query, order_by, include_documents: documents, paged: true, ..range.clone() };
    let (client, mut printer) = (connect(&api)?, Printer::new(api.output));
    let (mut wanted, mut undecrypted, mut is_empty) = (limit.unwrap_or(u64::MAX), 0, true);
    let mut scanned = BTreeMap::<String, u64>::new();
    while wanted > 0 {
        let page = match call(&client, ListRequest { page_size: wanted.min(PAGE) as u32, ..request.clone() }).await {
            // This command sends no empty clause.
            Err(error) if error.to_string().contains(" has none of eq") => {
                return Err(CommandError::Failed("the node is of a release without `contains`: upgrade it".to_owned()));
            }
            page => page?,
        };
        if !is_plain && page.scanned == 0 && !page.documents.is_empty() {
            return Err(CommandError::Failed("the node is of a release that cannot filter or sort a list".to_owned()));
        }
        if page.left_out > 0 && wanted > PAGE {
            let text =
                format!("the node is of a release that sorts at most {PAGE} documents: add --limit, or upgrade it");
            return Err(CommandError::Failed(text));
        }
        *scanned.entry(page.index.clone()).or_default() += page.scanned;
        is_empty &= page.documents.is_empty();
        if page.partial && request.page_token.is_empty() {
            note_partial();
        }
        for listed in &page.documents {
            let id = printable(&listed.doc_id);
            match &listed.json_data {
                Some(json) => printer.line(
                    &format!("{id} {json}"),
                    || json!({"docId": listed.doc_id, "document": document_value(json)}),
                )?,
                None => printer.line(&id, || json!(listed.doc_id))?,
            }
        }
        wanted = if page.next_page_token.is_empty() { 0 } else { wanted.saturating_sub(page.documents.len() as u64) };
        (request.page_token, undecrypted) = (page.next_page_token, undecrypted + page.undecrypted);
    }
    for (index, count) in scanned.into_iter().filter(|_| explain) {
        let way = if index.is_empty() {
            "without an index".to_owned()
        } else {
            format!("by the index {}", printable(&index))
        };
        writeln!(io::stderr(), "the node has read {} {way}", plural(count, "document", "documents"))?;
    }
    crate::commands::sync_state::note_first_sync(&client).await;
    if undecrypted > 0 {
        let count = plural(undecrypted, "document", "documents");
        writeln!(io::stderr(), "note: the node has no key for {count}, and sees no fields there")?;
        return Ok(());
    }
    note_unknown_fields(&client, &range, &paths).await?;
    note_texts(&client, &range, &conditions).await?;
    note_mistakes(&client, &range, &conditions, is_empty).await
}

/// Names the conditions that do not fit the first document with their field.
async fn note_mistakes(
    client: &Client,
    range: &ListRequest,
    conditions: &[Condition],
    is_empty: bool,
) -> Result<(), CommandError> {
    for Condition { path, kind, value, .. } in conditions {
        // A year or a month compares rightly as a text.
        let names_time = ["", "-01", "-01-01"].iter().any(|rest| is_time(&format!("{value}{rest}")));
        if !matches!((kind, is_empty, names_time), (Kind::Equal | Kind::Contains, true, _) | (Kind::Text, _, false)) {
            continue;
        }
        let query = condition::exists(path).into();
        let page = call(client, ListRequest { query, page_size: 1, include_documents: true, ..range.clone() }).await?;
        let Some(found) = page.documents.first() else { continue };
        let document = document_value(found.json_data.as_deref().unwrap_or_default());
        let advice = match (document.pointer(path), kind) {
            (Some(Value::Array(_)), Kind::Equal) => "a list in PATH: find its elements with `contains`",
            (Some(Value::Array(_)), Kind::Contains) if value.contains(',') => {
                "a list in PATH, and `contains` takes one element: repeat --where for each"
            }
            (Some(Value::Array(_)), _) => continue,
            (_, Kind::Contains) => "no list in PATH, and `contains` finds only the elements of a list",
            (Some(Value::Bool(_)), _) if value.parse::<bool>().is_err() => "a boolean in PATH: write true or false",
            (Some(Value::String(text)), _) if is_time(text) && !names_time => {
                "a time in PATH, and your value is none: write it as 2026-05-01 or 2026-05-01T14:00:00Z"
            }
            (Some(Value::String(text)), _) if is_time(text) && !value.contains(':') && text.len() > value.len() => {
                "a time in PATH, and = finds one instant: give a range with >= and <"
            }
            _ => continue,
        };
        writeln!(io::stderr(), "note: {} has {}", printable(&found.doc_id), advice.replace("PATH", &printable(path)))?;
    }
    Ok(())
}

/// Names the fields that were compared with a number, although one of the first documents has a text there.
async fn note_texts(client: &Client, range: &ListRequest, conditions: &[Condition]) -> Result<(), CommandError> {
    for Condition { path, .. } in conditions.iter().filter(|it| it.kind == Kind::Number) {
        let request = ListRequest { query: condition::is_text(path).into(), page_size: 1, ..range.clone() };
        if let Some(found) = call(client, request).await?.documents.first() {
            let (id, path) = (printable(&found.doc_id), printable(path));
            writeln!(io::stderr(), "note: {id} has a text in {path}, and no text is more or less than a number")?;
        }
    }
    Ok(())
}

/// Names the fields that are probably misspelt: none of the first documents has them.
async fn note_unknown_fields(client: &Client, range: &ListRequest, paths: &[String]) -> Result<(), CommandError> {
    for path in paths {
        let page =
            call(client, ListRequest { query: condition::exists(path).into(), page_size: 1, ..range.clone() }).await?;
        if page.documents.is_empty() && (page.scanned > 0 || !page.index.is_empty()) {
            let which =
                if page.next_page_token.is_empty() { "the".to_owned() } else { format!("the first {}", page.scanned) };
            writeln!(io::stderr(), "note: none of {which} documents has the field {}", printable(path))?;
        }
    }
    Ok(())
}

async fn call(client: &Client, request: ListRequest) -> Result<ListResponse, CommandError> {
    Ok(client.call(client.node.list_with_options(request, client.deadline())).await?.into_owned())
}
