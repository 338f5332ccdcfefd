//! `doc count`.

use crate::args::CountArgs;
use crate::collection;
use crate::condition::{self, Condition};
use crate::error::DocError;
use crate::output::{Output, document_value, note, note_first_sync, plural};
use peat_cli::output::printable;
use peat_client::Client;
use peat_proto::sidecar::peat::node::v1::{AggregateRequest, Group};
use serde_json::{Map, Value, json};

/// A checked `doc count`.
#[derive(Debug)]
pub(crate) struct Count {
    request: AggregateRequest,
    /// The fields to add up, as the user wrote them.
    sums: Vec<String>,
}

impl Count {
    pub(crate) fn parse(args: CountArgs) -> Result<Self, DocError> {
        let CountArgs { collection, conditions, prefix, sum, group_by } = args;
        collection::check_name(&collection)?;
        for field in sum.iter().chain(&group_by) {
            condition::check_field(field)
                .map_err(|fault| DocError::Usage(format!("`{}`: {fault}", printable(field))))?;
        }
        let clauses = Condition::parse_all(&conditions)?.into_iter().map(|condition| condition.query).collect();
        let request = AggregateRequest {
            collection,
            id_prefix: prefix.unwrap_or_default(),
            query: condition::all(clauses).into(),
            sum: sum.iter().map(|field| condition::pointer(field)).collect(),
            group_by: group_by.as_deref().map(condition::pointer).unwrap_or_default(),
            ..Default::default()
        };
        Ok(Self { request, sums: sum })
    }

    /// Prints a line for each group: its value if there are groups, its count, and its sums.
    pub(crate) async fn print(self, client: &Client, output: Output) -> Result<(), DocError> {
        crate::require_present_release(client, "`doc count`").await?;
        let has_groups = !self.request.group_by.is_empty();
        let answer =
            client.call(client.node.aggregate_with_options(self.request, client.deadline())).await?.into_owned();
        for Group { value, count, sums, .. } in &answer.groups {
            let label = has_groups.then(|| printable(value.as_deref().unwrap_or("-")));
            let words: Vec<String> = label.into_iter().chain([count.to_string()]).chain(sums.iter().cloned()).collect();
            output.line(&words.join(" "), || {
                let sums: Map<String, Value> =
                    self.sums.iter().cloned().zip(sums.iter().map(|sum| document_value(sum))).collect();
                let mut group = json!({"count": count, "sums": sums});
                if let Some(value) = value {
                    group["value"] = document_value(value);
                }
                group
            })?;
        }
        if answer.undecrypted > 0 {
            let count = plural(answer.undecrypted, "document", "documents");
            note(&format!("the node has no key for {count}, and sees no fields there"));
        }
        if answer.partial {
            output.program.note_missing(client).await;
        }
        note_first_sync(client).await;
        Ok(())
    }
}
