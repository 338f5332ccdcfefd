//! Keyed lists: their merge rule, and edits of one element for [`Client::write`] and [`Client::transaction`].

use crate::{CallError, Client};
use connectrpc::ErrorCode;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::element_edit::Change;
use peat_proto::sidecar::peat::node::v1::{Edit, ElementEdit};
use peat_proto::sidecar::peat::sidecar::v1::{CollectionConfig, MergeRule, MergeRuleKind, SetCollectionConfigRequest};
use serde_json::Value;

/// The first API revision with keyed lists.
const REVISION: u32 = 3;

/// The edit that applies a merge `patch` to the element with this `key`, a string or an integer. `list` is a JSON
/// Pointer. The edit fails if the list has no such element.
pub fn merge_element(collection: &str, id: &str, list: &str, key: impl Into<Value>, patch: &Value) -> Edit {
    element_edit(collection, id, list, &key.into(), Change::MergeJson(patch.to_string()))
}

/// The edit that removes the element with this `key`. It succeeds if there is none.
pub fn remove_element(collection: &str, id: &str, list: &str, key: impl Into<Value>) -> Edit {
    element_edit(collection, id, list, &key.into(), Change::Remove(Box::default()))
}

fn element_edit(collection: &str, id: &str, list: &str, key: &Value, change: Change) -> Edit {
    let element =
        ElementEdit { path: list.to_owned(), key_json: key.to_string(), change: Some(change), ..Default::default() };
    Edit { collection: collection.to_owned(), doc_id: id.to_owned(), edit: Some(element.into()), ..Default::default() }
}

pub(crate) const fn is_element_edit(edit: &Edit) -> bool {
    matches!(edit.edit, Some(edit::Edit::Element(_)))
}

impl Client {
    /// Makes `list` a keyed list throughout a collection, on every node. Its other settings stay. `key` is the field that
    /// identifies an element. Both are JSON Pointers, such as `/items` and `/sku`.
    ///
    /// # Errors
    /// The node refused the rule, or did not answer. `Unimplemented` if it runs an earlier release.
    pub async fn set_keyed_rule(&self, collection: &str, list: &str, key: &str) -> Result<(), CallError> {
        // Without a slash, it could be the name of another setting, which the call would reset.
        if !list.starts_with('/') {
            let message = format!("the list {list:?} is not a JSON Pointer such as /items");
            return Err(CallError { code: ErrorCode::InvalidArgument, message });
        }
        self.require_keyed_lists().await?;
        let kind = MergeRuleKind::MERGE_RULE_KIND_KEYED.into();
        let rule = MergeRule { path: list.to_owned(), kind, key: key.to_owned(), ..Default::default() };
        let config =
            CollectionConfig { collection: collection.to_owned(), merge_rules: vec![rule], ..Default::default() };
        let request =
            SetCollectionConfigRequest { config: config.into(), settings: vec![list.to_owned()], ..Default::default() };
        self.call(self.sidecar.set_collection_config_with_options(request, self.deadline())).await.map(drop)
    }

    /// Checks that the node has keyed lists.
    ///
    /// # Errors
    /// `Unimplemented` if it runs an earlier release, or the error of the call.
    pub async fn require_keyed_lists(&self) -> Result<(), CallError> {
        if self.api_revision().await? < REVISION {
            let message = "the node runs an earlier release, which has no keyed lists: upgrade it".to_owned();
            return Err(CallError { code: ErrorCode::Unimplemented, message });
        }
        Ok(())
    }
}
