//! `doc watch`.

use crate::args::WatchArgs;
use crate::collection;
use crate::condition::{self, Condition};
use crate::error::DocError;
use crate::output::{Output, document_value, enum_name};
use peat_cli::output::printable;
use peat_client::Client;
use peat_proto::sidecar::peat::node::v1::{WatchEvent, WatchRequest};
use peat_proto::sidecar::peat::sidecar::v1::{ChangeType, SubscriptionQuery};
use serde_json::{Value, json};
use std::collections::HashSet;

/// A checked `doc watch`.
#[derive(Debug)]
pub(crate) struct Watch {
    /// Empty for all.
    collections: Vec<String>,
    query: Option<SubscriptionQuery>,
}

impl Watch {
    pub(crate) fn parse(args: WatchArgs) -> Result<Self, DocError> {
        let collections = peat_cli::value::collections(&[args.collection, args.collections].concat());
        for name in &collections {
            collection::check_name(name)?;
        }
        let mut clauses = Vec::new();
        for text in &args.query_eq {
            clauses.push(condition::equality(text)?);
        }
        for condition in Condition::parse_all(&args.conditions)? {
            clauses.push(condition.query);
        }
        Ok(Self { collections, query: condition::all(clauses) })
    }

    pub(crate) async fn print(self, client: &Client, output: Output) -> Result<(), DocError> {
        let Self { collections, query } = self;
        let has_query = query.is_some();
        let request = WatchRequest { collections, query: query.into(), report_unmatched: true, ..Default::default() };
        let mut events = client.watch(request).await?;
        // The documents that were printed and still match. Without a query all match, and remembering them would only
        // cost memory.
        let mut matching = HashSet::new();
        loop {
            let WatchEvent { collection, doc_id, change_type, json_data, snapshot_complete, partial, .. } =
                events.next().await?;
            if partial {
                output.program.note_missing(client).await;
            }
            if snapshot_complete {
                continue;
            }
            let key = (collection.clone(), doc_id.clone());
            let has_matched = matching.remove(&key);
            if has_query && json_data.is_some() {
                matching.insert(key);
            }
            // The node also reports changes of documents that never matched.
            if change_type == ChangeType::CHANGE_TYPE_UNMATCHED && !has_matched {
                continue;
            }
            let change = enum_name(&change_type);
            let json = json_data.as_deref();
            let text = format!("{change} {collection}/{} {}", printable(&doc_id), json.unwrap_or_default());
            output.line(text.trim_end(), || {
                json!({
                    "change": change,
                    "collection": collection,
                    "docId": doc_id,
                    "document": json.map_or(Value::Null, document_value),
                })
            })?;
        }
    }
}
