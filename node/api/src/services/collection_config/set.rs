//! `SetCollectionConfig`: changes all settings of a collection, or those that the call names.

use super::{
    Settings, built_in, effective, indexes_key, invalid_rules, parse_deletion, parse_priority, parse_rules, read,
    to_deletion_policy, to_priority,
};
use crate::services::documents::{Documents, parse_collection, parse_key, reject_reserved};
use crate::status::{OrStatus as _, invalid_value};
use connectrpc::ConnectError;
use futures::StreamExt as _;
use peat_node_core::docs::Document;
use peat_node_core::docs::format::FormatChoice;
use peat_node_core::docs::rules::{Rule, RuleError, Rules};
use peat_node_core::event::{Condition, Edit, RequestError};
use peat_node_core::ids::{Collection, FILE_COLLECTION, POLICY_COLLECTION};
use peat_node_core::policy::{Deletion, Policy, Setting, UNDO_TIME};
use peat_node_query::Index;
use peat_node_service::handle::HandleError;
use peat_proto::sidecar::peat::sidecar::v1::{
    CollectionConfig, EffectiveConfig, Expiring, SetCollectionConfigRequest, SetCollectionConfigResponse,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// The name of the list of indexes in `settings`.
const INDEXES: &str = "indexes";

/// Most documents that are read to count those that would expire.
const MAX_COUNTED: usize = 1_000_000;

/// The longest undo time: ten years.
const MAX_UNDO_SECS: u64 = 10 * 365 * 86_400;

/// The settings that a call names.
#[derive(Default)]
struct Named {
    of_policy: Vec<Setting>,
    rules: BTreeSet<String>,
    has_indexes: bool,
}

impl Named {
    fn parse(names: Vec<String>) -> Result<Self, ConnectError> {
        let mut named = Self::default();
        for name in names {
            match name.as_str() {
                "deletion_policy" => named.of_policy.push(Setting::Deletion),
                "tombstone_ttl_secs" => named.of_policy.push(Setting::TombstoneTtl),
                "priority" => named.of_policy.push(Setting::Priority),
                INDEXES => named.has_indexes = true,
                path if path.starts_with('/') => drop(named.rules.insert(name)),
                _ => {
                    let known = "deletion_policy, tombstone_ttl_secs, priority, indexes, or the path of a merge rule";
                    return Err(invalid_value(format_args!("settings has a name that is none of {known}"), &name));
                }
            }
        }
        Ok(named)
    }

    /// Takes the named settings from `wanted`, and the others from `old`.
    fn apply(&self, (policy, rules, indexes): Settings, old: &Settings) -> Result<Settings, ConnectError> {
        let rules = old.1.with(&self.rules, &rules).map_err(invalid_rules)?;
        let mut document = old.0.to_document();
        document.merge(&self.patch(policy, &Rules::default()));
        Ok((Policy::from_document(&document).unwrap_or(policy), rules, indexes))
    }

    /// The merge patch of the policy that sets them to these values.
    fn patch(&self, policy: Policy, rules: &Rules) -> Document {
        let mut patch = rules.patch(self.rules.iter().map(String::as_str));
        patch.extend(self.of_policy.iter().flat_map(|setting| policy.patch(*setting)));
        Document::from_map(patch)
    }
}

pub(in crate::services) async fn set(
    documents: &Documents,
    request: SetCollectionConfigRequest,
) -> Result<SetCollectionConfigResponse, ConnectError> {
    let mut config = request.config.into_option().ok_or_else(|| ConnectError::invalid_argument("config is missing"))?;
    let collection = parse_collection(&config.collection)?;
    let name = collection.as_str();
    if name != FILE_COLLECTION {
        reject_reserved(name)?;
    }
    let undo_time = parse_undo_time(request.undo_secs)?;
    let named = (!request.settings.is_empty()).then(|| Named::parse(request.settings)).transpose()?;
    // Callers send the other rules too, for earlier releases.
    config.merge_rules.retain(|rule| named.as_ref().is_none_or(|named| named.rules.contains(&rule.path)));
    let earlier = read(documents, name).await.ok().flatten();
    let is_new = earlier.is_none();
    let old = earlier.unwrap_or_else(|| built_in(name));
    let wanted = parse_config(config, &old.1)?;
    if !wanted.1.is_empty() {
        documents.handle.check_merges_fields(&collection).or_status()?;
    }
    if adds_keyed_rule(&wanted.1, &old.1) {
        check_format(documents).or_status()?;
    }
    let (mut policy, rules, indexes) = match &named {
        Some(named) => named.apply(wanted, &old)?,
        None => wanted,
    };
    let mut expiring = None;
    let ends_undo_time =
        undo_time == Some(Duration::ZERO) && old.0.spared.is_some_and(|spared| spared.until > documents.handle.time());
    if let Some(lifetime) = policy.document_lifetime()
        && (policy.shortens(&old.0) || ends_undo_time)
    {
        expiring = Some(count_expiring(documents, &collection, lifetime, undo_time.unwrap_or(UNDO_TIME)).await?);
    }
    policy.spared = policy.sparing(&old.0, documents.handle.time(), undo_time);

    let changes_indexes = indexes != old.2 && named.as_ref().is_none_or(|named| named.has_indexes);
    // A call that is only about indexes must not repeat the policy: on an earlier release, its last write wins whole.
    let effect = |policy| {
        effective(documents, name, Some(policy)).map(|it| EffectiveConfig { indexes: vec![], undo_secs: 0, ..it })
    };
    let edit = match &named {
        Some(named) if named.of_policy.is_empty() && named.rules.is_empty() => None,
        Some(named) => Some(Edit::Merge { patch: named.patch(policy, &rules), limit: usize::MAX }),
        None if changes_indexes && rules == old.1 && effect(policy)? == effect(old.0)? => None,
        None => Some(Edit::Put(rules.add_to(policy.to_document()))),
    };
    if let Some(edit) = edit {
        documents.handle.write(parse_key(POLICY_COLLECTION, name)?, edit, Condition::Always).await.or_status()?;
    }
    if changes_indexes {
        documents.handle.put(indexes_key(name)?, Index::to_document(&indexes)).await.or_status()?;
    }
    if named.is_none() && !is_new {
        warn_of_dropped(name, &dropped(&old, &policy, &rules, &indexes));
    }
    Ok(SetCollectionConfigResponse { expiring: expiring.into(), ..Default::default() })
}

/// A rule that exists may be repeated on any node, because applications set their rules at each start.
fn adds_keyed_rule(wanted: &Rules, present: &Rules) -> bool {
    let mut keyed = wanted.iter().filter(|(_, rule)| matches!(rule, Rule::Keyed(_)));
    keyed.any(|rule| present.iter().all(|other| other != rule))
}

/// Checks that the node would store keyed lists as such.
fn check_format(documents: &Documents) -> Result<(), HandleError> {
    let view = documents.handle.view().ok_or(HandleError::Starting)?;
    // A new node begins to write format 2 when its initial sync ends, and its application need not wait for that.
    if view.stats.writes_format_2 || view.stats.format == FormatChoice::New {
        return Ok(());
    }
    Err(RequestError::Rule(RuleError::Format).into())
}

fn parse_config(config: CollectionConfig, present: &Rules) -> Result<Settings, ConnectError> {
    let policy = Policy {
        deletion: parse_deletion(&config.deletion_policy)?,
        soft_delete_ttl: config.soft_delete_ttl_secs,
        tombstone_ttl: config.tombstone_ttl_secs,
        priority: parse_priority(&config.priority)?,
        ..Policy::default()
    };
    let rules = parse_rules(config.merge_rules, present)?;
    let indexes = Index::list(config.indexes.into_iter().map(|index| index.paths).collect());
    Ok((policy, rules, indexes.map_err(|error| ConnectError::invalid_argument(format!("config.indexes: {error}")))?))
}

fn parse_undo_time(seconds: Option<u64>) -> Result<Option<Duration>, ConnectError> {
    match seconds {
        Some(seconds) if seconds > MAX_UNDO_SECS => {
            Err(ConnectError::invalid_argument(format!("undo_secs is {seconds}, over the limit of {MAX_UNDO_SECS}")))
        }
        seconds => Ok(seconds.map(Duration::from_secs)),
    }
}

/// The documents that this `lifetime` deletes within `undo_time`.
pub(super) async fn count_expiring(
    documents: &Documents,
    collection: &Collection,
    lifetime: Duration,
    undo_time: Duration,
) -> Result<Expiring, ConnectError> {
    let end = documents.handle.time() + undo_time;
    let mut expiring = Expiring::default();
    let mut counted = 0;
    let count = |written: Option<Duration>| {
        counted += 1;
        expiring.documents += u64::from(written.is_some_and(|written| written.saturating_add(lifetime) <= end));
    };
    documents.for_each(documents.handle.list_ages(collection).or_status()?.take(MAX_COUNTED), count).await?;
    // A node that holds none of the documents can still change their settings.
    expiring.at_least = counted == MAX_COUNTED || documents.handle.is_partial(collection, "").await.unwrap_or(true);
    Ok(expiring)
}

fn warn_of_dropped(collection: &str, dropped: &[String]) {
    if !dropped.is_empty() {
        let dropped = dropped.join(", ");
        tracing::warn!(
            collection,
            dropped,
            "SetCollectionConfig replaces all settings; `peat-node collection set` keeps them"
        );
    }
}

/// The earlier settings that the new ones leave out.
fn dropped((old, old_rules, old_indexes): &Settings, new: &Policy, rules: &Rules, indexes: &[Index]) -> Vec<String> {
    let has_default = old.deletion != Deletion::Soft && new.deletion == Deletion::Soft;
    let deletion = has_default.then(|| format!("{:?}", to_deletion_policy(old.deletion)));
    let priority =
        if new.priority.is_some() { None } else { old.priority.map(|class| format!("{:?}", to_priority(class))) };
    let paths = old_rules.iter().map(|(path, _)| path).filter(|path| rules.iter().all(|(other, _)| other != *path));
    let rules = paths.map(|path| format!("the merge rule of {path}"));
    let indexes = old_indexes.iter().filter(|old| !indexes.contains(old)).map(|old| format!("the index {old}"));
    deletion.into_iter().chain(priority).chain(rules).chain(indexes).collect()
}
