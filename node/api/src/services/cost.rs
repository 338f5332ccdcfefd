//! Estimates the memory that parts of requests and answers take.

use peat_node_core::memory::JsonShape;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit::Edit;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::element_edit::Change;
use peat_proto::sidecar::peat::node::v1::WatchRequest;
use peat_proto::sidecar::peat::sidecar::v1::__buffa::oneof::subscription_query::Q;
use peat_proto::sidecar::peat::sidecar::v1::SubscriptionQuery;
use peat_store::Position;

/// Beside the parsed document: its canonical text, its row, and the batch of the store.
const WRITTEN_COPIES: usize = 3;

/// A name of a path, for which a projection has a map.
const NAME_BYTES: usize = 768;

/// A clause or a value of a query, without its text.
const CLAUSE_BYTES: usize = 64;

/// Text in an answer, and its encoded form.
pub(super) const fn answer(bytes: usize) -> usize {
    2 * bytes
}

/// A document from when it is parsed until it is stored.
pub(super) fn write(json: &str) -> usize {
    JsonShape::of(json.as_bytes()).document_bytes() + WRITTEN_COPIES * json.len()
}

pub(super) fn edit(edit: &Edit) -> usize {
    match edit {
        Edit::PutJson(json) | Edit::MergeJson(json) => write(json),
        Edit::Update(update) => {
            write(&update.merge_json) + update.appends.iter().map(|append| write(&append.json)).sum::<usize>()
        }
        Edit::Element(element) => match &element.change {
            Some(Change::MergeJson(json)) => write(&element.key_json) + write(json),
            Some(Change::Remove(_)) | None => write(&element.key_json),
        },
        Edit::Delete(_) => 0,
    }
}

/// What a watch keeps of its request. The filter and the snapshot each have a range of keys for each collection.
pub(super) fn watch(request: &WatchRequest) -> usize {
    let ranges = request.collections.iter().map(|name| 4 * (CLAUSE_BYTES + name.len() + request.id_prefix.len()));
    let known = request.known.iter().map(|range| 2 * (size_of::<Position>() + range.last_id.len()));
    ranges.chain(known).sum::<usize>()
        + request.id_prefix.len()
        + path("", &request.view.order_by)
        + query(&request.query)
}

/// A parsed query with its projection. The decoder has limited its depth.
pub(super) fn query(clause: &SubscriptionQuery) -> usize {
    let own = match &clause.q {
        None | Some(Q::All(_)) => 0,
        Some(Q::Eq(it)) => path(&it.field, &it.path) + value(&it.value),
        Some(Q::Contains(it)) => path(&it.field, &it.path) + value(&it.value),
        Some(Q::Lt(it) | Q::Le(it) | Q::Gt(it) | Q::Ge(it)) => path(&it.field, &it.path) + value(&it.value),
        Some(Q::In(it)) => path(&it.field, &it.path) + it.values.iter().map(|json| value(json)).sum::<usize>(),
        Some(Q::Exists(it)) => path(&it.field, &it.path),
        Some(Q::And(it)) => it.clauses.iter().map(query).sum(),
        Some(Q::Or(it)) => it.clauses.iter().map(query).sum(),
        Some(Q::Not(it)) => query(it),
    };
    CLAUSE_BYTES + own
}

fn path(field: &str, pointer: &str) -> usize {
    2 * (field.len() + pointer.len()) + NAME_BYTES * pointer.matches('/').count()
}

/// It is parsed twice, to check its numbers.
fn value(json: &str) -> usize {
    CLAUSE_BYTES + 2 * JsonShape::of(json.as_bytes()).parsed_bytes()
}
