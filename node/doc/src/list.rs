//! `doc list`.

use crate::args::ListArgs;
use crate::collection;
use crate::condition::{self, Condition, Kind};
use crate::error::DocError;
use crate::output::{Output, document_value, note_first_sync, plural};
use peat_cli::output::printable;
use peat_client::Client;
use peat_node_query::is_time;
use peat_proto::sidecar::peat::node::v1::{ListRequest, ListResponse};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write as _};

/// Documents in one request: the largest page of a node.
const PAGE: u64 = 1_000;

/// A checked `doc list`.
#[derive(Debug)]
pub(crate) struct Listing {
    /// The documents that the node looks at, without conditions.
    range: ListRequest,
    conditions: Vec<Condition>,
    /// A JSON Pointer.
    order_by: Option<String>,
    ignore_case: bool,
    only_conflicts: bool,
    limit: u64,
    with_documents: bool,
    explain: bool,
}

impl Listing {
    pub(crate) fn parse(args: ListArgs) -> Result<Self, DocError> {
        let ListArgs {
            collection,
            conditions,
            prefix,
            order_by,
            ignore_case,
            conflicts,
            descending,
            limit,
            documents,
            explain,
        } = args;
        collection::check_name(&collection)?;
        Ok(Self {
            range: ListRequest { collection, id_prefix: prefix.unwrap_or_default(), descending, ..Default::default() },
            conditions: Condition::parse_all(&conditions)?,
            order_by: order_by.as_deref().map(condition::pointer),
            ignore_case,
            only_conflicts: conflicts,
            limit: limit.unwrap_or(u64::MAX),
            with_documents: documents,
            explain,
        })
    }

    /// Reads and prints one page after another, so that memory does not grow with the collection.
    pub(crate) async fn print(self, client: &Client, output: Output) -> Result<(), DocError> {
        if self.ignore_case
            || self.only_conflicts
            || self.paths().iter().any(|path| path.split('/').any(|name| name == "*"))
        {
            crate::require_present_release(client, "--ignore-case, --conflicts and * in a field").await?;
        }
        let clauses = self.conditions.iter().map(|condition| condition.query.clone()).collect();
        let mut request = ListRequest {
            query: condition::all(clauses).into(),
            order_by: self.order_by.clone().unwrap_or_default(),
            include_documents: self.with_documents,
            paged: true,
            ignore_case: self.ignore_case,
            only_conflicts: self.only_conflicts,
            ..self.range.clone()
        };
        let mut wanted = self.limit;
        let mut is_empty = true;
        let mut undecrypted = 0;
        let mut scanned_by_index = BTreeMap::<String, u64>::new();
        while wanted > 0 {
            let page = self.read_page(client, &request, wanted).await?;
            *scanned_by_index.entry(page.index.clone()).or_default() += page.scanned;
            is_empty &= page.documents.is_empty();
            undecrypted += page.undecrypted;
            if page.partial && request.page_token.is_empty() {
                output.program.note_missing(client).await;
            }
            for listed in page.documents.iter().take(usize::try_from(wanted).unwrap_or(usize::MAX)) {
                match &listed.json_data {
                    Some(json) => output.line(
                        &format!("{} {json}", printable(&listed.doc_id)),
                        || json!({"docId": listed.doc_id, "document": document_value(json)}),
                    )?,
                    None => output.id(&listed.doc_id)?,
                }
            }
            if page.next_page_token.is_empty() {
                break;
            }
            wanted = wanted.saturating_sub(page.documents.len() as u64);
            request.page_token = page.next_page_token;
        }
        if self.explain {
            explain(&scanned_by_index)?;
        }
        note_first_sync(client).await;
        if undecrypted > 0 {
            // The notes below would blame the conditions for fields that the node cannot see.
            let count = plural(undecrypted, "document", "documents");
            writeln!(io::stderr(), "note: the node has no key for {count}, and sees no fields there")?;
            return Ok(());
        }
        note_unknown_fields(client, &self.range, &self.paths()).await?;
        note_texts(client, &self.range, &self.conditions).await?;
        note_mistakes(client, &self.range, &self.conditions, is_empty && !self.only_conflicts).await
    }

    /// Reads the next page. An earlier release ignores what it does not know, so this refuses its wrong answers.
    async fn read_page(&self, client: &Client, request: &ListRequest, wanted: u64) -> Result<ListResponse, DocError> {
        // The size of a page counts the documents without conflicts too.
        let page_size = if self.only_conflicts { PAGE } else { wanted.min(PAGE) } as u32;
        let page = match call(client, ListRequest { page_size, ..request.clone() }).await {
            // This command sends no empty clause.
            Err(error) if error.to_string().contains(" has none of eq") => {
                return Err(DocError::Failed("the node is of a release without `contains`: upgrade it".to_owned()));
            }
            page => page?,
        };
        let is_plain = self.paths().is_empty() && self.range.id_prefix.is_empty() && !self.range.descending;
        // Only releases that filter and sort count what they have read.
        if !is_plain && page.scanned == 0 && !page.documents.is_empty() {
            return Err(DocError::Failed("the node is of a release that cannot filter or sort a list".to_owned()));
        }
        if page.left_out > 0 && wanted > PAGE {
            let text =
                format!("the node is of a release that sorts at most {PAGE} documents: add --limit, or upgrade it");
            return Err(DocError::Failed(text));
        }
        Ok(page)
    }

    /// The fields of the conditions and of the order.
    fn paths(&self) -> Vec<String> {
        self.conditions.iter().map(|condition| condition.path.clone()).chain(self.order_by.clone()).collect()
    }
}

/// Says how many documents the node has read by each index. The empty name is no index.
fn explain(scanned_by_index: &BTreeMap<String, u64>) -> io::Result<()> {
    for (index, count) in scanned_by_index {
        let way =
            if index.is_empty() { "without an index".to_owned() } else { format!("by the index {}", printable(index)) };
        writeln!(io::stderr(), "the node has read {} {way}", plural(*count, "document", "documents"))?;
    }
    Ok(())
}

/// Names the conditions that do not fit the first document with their field.
async fn note_mistakes(
    client: &Client,
    range: &ListRequest,
    conditions: &[Condition],
    is_empty: bool,
) -> Result<(), DocError> {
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
async fn note_texts(client: &Client, range: &ListRequest, conditions: &[Condition]) -> Result<(), DocError> {
    for Condition { path, .. } in conditions.iter().filter(|it| it.kind == Kind::Number) {
        let request = ListRequest { query: condition::is_text(path).into(), page_size: 1, ..range.clone() };
        if let Some(found) = call(client, request).await?.documents.first() {
            let id = printable(&found.doc_id);
            let path = printable(path);
            writeln!(io::stderr(), "note: {id} has a text in {path}, and no text is more or less than a number")?;
        }
    }
    Ok(())
}

/// Names the fields that are probably misspelt: none of the first documents has them.
async fn note_unknown_fields(client: &Client, range: &ListRequest, paths: &[String]) -> Result<(), DocError> {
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

async fn call(client: &Client, request: ListRequest) -> Result<ListResponse, DocError> {
    Ok(client.call(client.node.list_with_options(request, client.deadline())).await?.into_owned())
}
