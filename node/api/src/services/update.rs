//! Parses the increments and appends of an edit, and the edit of an element of a keyed list.

use super::documents::Documents;
use connectrpc::ConnectError;
use peat_node_core::docs::Document;
use peat_node_core::docs::update::{InvalidUpdate, Update};
use peat_node_core::ids::Key;
use peat_proto::sidecar::peat::node::v1 as proto;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::element_edit::Change;
use std::fmt::Display;

/// Most increments and appends of one edit: each append to a set reads the whole set.
const MAX_STEPS: usize = 1_000;

pub(super) fn parse(documents: &Documents, key: &Key, request: proto::Update) -> Result<Update, ConnectError> {
    let steps = request.increments.len() + request.appends.len();
    if steps > MAX_STEPS {
        let text = format!("update has {steps} increments and appends, over the limit of {MAX_STEPS}");
        return Err(ConnectError::resource_exhausted(text));
    }
    let mut update = Update::default();
    if !request.merge_json.is_empty() {
        update.patch = documents.parse(key, "update.merge_json", &request.merge_json)?;
    } else if steps == 0 {
        return Err(ConnectError::invalid_argument(
            "update has none of merge_json, increments, appends: set at least one",
        ));
    }
    for (index, increment) in request.increments.into_iter().enumerate() {
        update.increment(increment.path, increment.by).map_err(|error| invalid("increments", index, error))?;
    }
    for (index, append) in request.appends.into_iter().enumerate() {
        let element = Document::parse_value(&append.json).map_err(|error| invalid("appends", index, error))?;
        update.append(append.path, element).map_err(|error| invalid("appends", index, error))?;
    }
    Ok(update)
}

pub(super) fn parse_element(
    documents: &Documents,
    key: &Key,
    request: proto::ElementEdit,
) -> Result<Update, ConnectError> {
    let patch = match &request.change {
        Some(Change::MergeJson(json)) => Some(documents.parse(key, "element.merge_json", json)?),
        Some(Change::Remove(_)) => None,
        None => {
            return Err(ConnectError::invalid_argument("element has neither merge_json nor remove: set one of them"));
        }
    };
    let element_key = Document::parse_value(&request.key_json).map_err(|error| {
        ConnectError::invalid_argument(format!("element.key_json: {error}; write an integer, or a string in quotes"))
    })?;
    Update::of_element(request.path, element_key, patch).map_err(|error| {
        let field = match error {
            InvalidUpdate::Path | InvalidUpdate::End => "path",
            InvalidUpdate::Key => "key_json",
            InvalidUpdate::Depth | InvalidUpdate::Overflow => "merge_json",
        };
        ConnectError::invalid_argument(format!("element.{field}: {error}"))
    })
}

fn invalid(field: &str, index: usize, error: impl Display) -> ConnectError {
    ConnectError::invalid_argument(format!("update.{field}[{index}]: {error}"))
}
