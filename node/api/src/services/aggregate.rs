//! `Aggregate`: the number of the documents that match a query, and sums of their fields.

use super::cost;
use super::documents::{Documents, parse_collection};
use crate::status::OrStatus as _;
use connectrpc::ConnectError;
use peat_node_core::docs::encrypted;
use peat_node_query::{Aggregation, MAX_GROUP_BYTES, Strictness, Totals};
use peat_node_service::call_memory::Purpose;
use peat_proto::sidecar::peat::node::v1 as proto;
use peat_store::Position;
use std::ops::ControlFlow;

struct Progress {
    aggregation: Aggregation,
    undecrypted: u64,
}

pub(super) async fn aggregate(
    documents: &Documents,
    request: &proto::AggregateRequest,
) -> Result<proto::AggregateResponse, ConnectError> {
    let groups_bytes = if request.group_by.is_empty() { 0 } else { cost::answer(MAX_GROUP_BYTES) };
    let _memory =
        documents.memory.try_reserve(Purpose::Session, cost::query(&request.query) + groups_bytes).or_status()?;
    let query = peat_node_query::parse(request.query.as_option(), Strictness::Strict).or_status()?;
    let aggregation = Aggregation::new(query, &request.group_by, &request.sum).or_status()?;
    let collection = parse_collection(&request.collection)?;
    let range = Position::with_prefix(&collection, &request.id_prefix);
    let partial = documents.handle.is_partial(&collection, &request.id_prefix).await.or_status()?;
    let add = |progress: &mut Progress, _: &str, json: &str| {
        progress.undecrypted += u64::from(json.starts_with(encrypted::PREFIX));
        progress.aggregation.add(json).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    };
    match documents.fold_range(range, Progress { aggregation, undecrypted: 0 }, add).await? {
        ControlFlow::Continue(Progress { aggregation, undecrypted }) => {
            let groups = aggregation.finish().or_status()?.into_iter().map(to_group).collect();
            Ok(proto::AggregateResponse { groups, undecrypted, partial, ..Default::default() })
        }
        ControlFlow::Break(excess) => Err(ConnectError::resource_exhausted(excess.to_string())),
    }
}

fn to_group(Totals { value, count, sums }: Totals) -> proto::Group {
    proto::Group { value, count, sums, ..Default::default() }
}
