//! A valid query is deterministic, and its negation gives the opposite result.
//!
//! Input: a query as JSON and, after a line feed, an optional document; or a query as protobuf.

use buffa::Message as _;
use peat_node_core::docs::Document;
use peat_node_core::docs::value::Map;
use peat_node_query::{Query, Strictness};
use peat_proto::sidecar::peat::sidecar::v1::SubscriptionQuery;

/// Panics if the property above does not hold.
pub fn check(bytes: &[u8]) {
    if let Ok(query) = SubscriptionQuery::decode_from_slice(bytes) {
        check_query(&query, &Map::new());
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (query, document) = text.split_once('\n').unwrap_or((text, "{}"));
    if let (Ok(query), Ok(document)) = (serde_json::from_str(query), Document::parse(document)) {
        check_query(&query, document.members());
    }
}

fn check_query(query: &SubscriptionQuery, document: &Map) {
    if let Ok(query) = peat_node_query::parse(Some(query), Strictness::Released) {
        let matches = query.matches(document);
        assert_eq!(query.clone().matches(document), matches);
        assert_ne!(Query::Not(Box::new(query)).matches(document), matches);
    }
}
