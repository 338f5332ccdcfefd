//! Policies of collections. They are documents of the collection [`POLICY_COLLECTION`], which every node
//! replicates.

mod set;

pub(super) use set::set;

use super::documents::{Documents, parse_collection, parse_key};
use crate::status::OrStatus as _;
use buffa::EnumValue;
use connectrpc::ConnectError;
use peat_node_core::docs::rules::{InvalidRules, Rule, Rules};
use peat_node_core::docs::{Document, Kind};
use peat_node_core::event::RequestError;
use peat_node_core::ids::{Key, POLICY_COLLECTION};
use peat_node_core::policy::{DEFAULT_POLICIES, Deletion, Policy, PriorityClass, UNDO_TIME};
use peat_node_query::{INDEXES_SUFFIX, Index};
use peat_node_service::handle::HandleError;
use peat_node_service::indexes::Progress;
use peat_proto::sidecar::peat::sidecar::v1::{
    self as proto, CollectionConfig, CollectionPriority, DeletionPolicy, EffectiveConfig, GetCollectionConfigResponse,
    IndexState, IndexStatus, ListCollectionConfigsResponse, MergeKind, MergeRule, MergeRuleKind,
};
use peat_store::encryption::documents::Content;
use set::count_expiring;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// All settings of a collection.
type Settings = (Policy, Rules, Vec<Index>);

/// Returns the policy that was set, and what is in force.
pub(super) async fn get(
    documents: &Documents,
    collection: &str,
    try_expiry_secs: Option<u64>,
) -> Result<GetCollectionConfigResponse, ConnectError> {
    let collection = parse_collection(collection)?;
    let policy = read(documents, collection.as_str()).await?;
    let mut expiring = None;
    if let Some(seconds) = try_expiry_secs {
        expiring = Some(count_expiring(documents, &collection, Duration::from_secs(seconds), UNDO_TIME).await?);
    }
    Ok(GetCollectionConfigResponse {
        expiring: expiring.into(),
        config: policy.as_ref().map(|policy| to_config(collection.as_str(), policy)).into(),
        effective: Some(effective(documents, collection.as_str(), policy.map(|(policy, ..)| policy))?).into(),
        ..Default::default()
    })
}

/// Returns the policies that were set, and what is in force in these collections and in the special ones.
pub(super) async fn list(documents: &Documents) -> Result<ListCollectionConfigsResponse, ConnectError> {
    let contents = documents.handle.list_contents(&parse_collection(POLICY_COLLECTION)?).or_status()?;
    let mut all = BTreeMap::new();
    documents
        .for_each(contents, |(id, content): (String, Content)| {
            all.extend(content.into_document().map(|document| (id, document)));
        })
        .await?;
    let names = all.keys().map(|id| id.strip_suffix(INDEXES_SUFFIX).unwrap_or(id));
    let of = |name: &str| to_settings(name, all.get(name), all.get(&format!("{name}{INDEXES_SUFFIX}")));
    let policies: BTreeMap<_, _> = names.filter_map(|name| Some((name.to_owned(), of(name)?))).collect();
    let configs = policies.iter().map(|(collection, policy)| to_config(collection, policy)).collect();
    let special = DEFAULT_POLICIES
        .iter()
        .map(|(collection, _)| *collection)
        .chain(documents.handle.kinds().or_status()?.latest());
    let names: BTreeSet<&str> = special.chain(policies.keys().map(String::as_str)).collect();
    let effective =
        names.into_iter().map(|name| effective(documents, name, policies.get(name).map(|(policy, ..)| *policy)));
    let effective = effective.collect::<Result<_, _>>()?;
    Ok(ListCollectionConfigsResponse { configs, effective, ..Default::default() })
}

/// None if nothing was set.
async fn read(documents: &Documents, collection: &str) -> Result<Option<Settings>, ConnectError> {
    let policy = read_document(documents, parse_key(POLICY_COLLECTION, collection)?).await?;
    let indexes = read_document(documents, indexes_key(collection)?).await?;
    Ok(to_settings(collection, policy.as_ref(), indexes.as_ref()))
}

/// Reads a document with settings. One that is lost counts as absent.
async fn read_document(documents: &Documents, key: Key) -> Result<Option<Document>, ConnectError> {
    match documents.handle.get(key).await {
        // The built-in settings are in force then, and a user must be able to set others.
        Err(HandleError::Request(RequestError::Lost(_))) => Ok(None),
        read => read.or_status().map(|it| it.and_then(Content::into_document)),
    }
}

fn indexes_key(collection: &str) -> Result<Key, ConnectError> {
    parse_key(POLICY_COLLECTION, &format!("{collection}{INDEXES_SUFFIX}"))
}

fn to_settings(collection: &str, policy: Option<&Document>, indexes: Option<&Document>) -> Option<Settings> {
    let indexes = indexes.map(Index::from_document).unwrap_or_default();
    match policy.and_then(|document| Some((Policy::from_document(document)?, Rules::of_policy(document)))) {
        Some((policy, rules)) => Some((policy, rules, indexes)),
        None => (!indexes.is_empty()).then(|| (Policy::built_in(collection), Rules::default(), indexes)),
    }
}

fn built_in(collection: &str) -> Settings {
    (Policy::built_in(collection), Rules::default(), Vec::new())
}

fn to_config(collection: &str, (policy, rules, indexes): &Settings) -> CollectionConfig {
    CollectionConfig {
        collection: collection.to_owned(),
        deletion_policy: to_deletion_policy(policy.deletion).into(),
        soft_delete_ttl_secs: policy.soft_delete_ttl,
        tombstone_ttl_secs: policy.tombstone_ttl,
        priority: policy.priority.map(to_priority).unwrap_or_default().into(),
        merge_rules: rules.iter().map(|(path, rule)| to_rule(path, rule)).collect(),
        indexes: indexes.iter().map(|index| proto::Index { paths: index.paths(), ..Default::default() }).collect(),
        ..Default::default()
    }
}

/// What is in force in `collection`. `policy`: the one that was set, if any.
fn effective(documents: &Documents, collection: &str, policy: Option<Policy>) -> Result<EffectiveConfig, ConnectError> {
    let policy = policy.unwrap_or_else(|| Policy::built_in(collection));
    let merge_kind = match documents.handle.kind_of(collection).or_status()? {
        Kind::Full => MergeKind::MERGE_KIND_FULL,
        Kind::Latest => MergeKind::MERGE_KIND_LATEST,
    };
    Ok(EffectiveConfig {
        collection: collection.to_owned(),
        merge_kind: merge_kind.into(),
        deletion_policy: to_deletion_policy(policy.deletion).into(),
        expires_after_secs: policy.document_lifetime().map(|lifetime| lifetime.as_secs()),
        undo_secs: policy.spared.map_or(0, |spared| spared.until.saturating_sub(documents.handle.time()).as_secs()),
        tombstone_ttl_secs: policy.tombstone_lifetime(documents.handle.tombstone_ttl().or_status()?).as_secs(),
        priority: to_priority(policy.priority.unwrap_or_else(|| PriorityClass::built_in(collection))).into(),
        indexes: documents.handle.indexes().or_status()?.status(collection).into_iter().map(to_status).collect(),
        ..Default::default()
    })
}

fn to_status((paths, progress, disk_bytes): (Vec<String>, Progress, u64)) -> IndexStatus {
    let state = match progress {
        Progress::Building => IndexState::INDEX_STATE_BUILDING,
        Progress::Ready => IndexState::INDEX_STATE_READY,
        Progress::NoSpace => IndexState::INDEX_STATE_NO_SPACE,
        Progress::Failed => IndexState::INDEX_STATE_FAILED,
        Progress::OverLimit => IndexState::INDEX_STATE_OVER_LIMIT,
    };
    IndexStatus { paths, state: state.into(), disk_bytes, ..Default::default() }
}

const fn to_deletion_policy(deletion: Deletion) -> DeletionPolicy {
    match deletion {
        Deletion::Soft => DeletionPolicy::DELETION_POLICY_SOFT_DELETE,
        Deletion::Tombstone => DeletionPolicy::DELETION_POLICY_TOMBSTONE,
        Deletion::ImplicitTtl => DeletionPolicy::DELETION_POLICY_IMPLICIT_TTL,
        Deletion::Immutable => DeletionPolicy::DELETION_POLICY_IMMUTABLE,
    }
}

fn parse_deletion(policy: &EnumValue<DeletionPolicy>) -> Result<Deletion, ConnectError> {
    match policy.as_known() {
        Some(DeletionPolicy::DELETION_POLICY_UNSPECIFIED | DeletionPolicy::DELETION_POLICY_SOFT_DELETE) => {
            Ok(Deletion::Soft)
        }
        Some(DeletionPolicy::DELETION_POLICY_TOMBSTONE) => Ok(Deletion::Tombstone),
        Some(DeletionPolicy::DELETION_POLICY_IMPLICIT_TTL) => Ok(Deletion::ImplicitTtl),
        Some(DeletionPolicy::DELETION_POLICY_IMMUTABLE) => Ok(Deletion::Immutable),
        None => {
            let text = format!("config.deletion_policy is {}: use a value from 0 to 4", policy.to_i32());
            Err(ConnectError::invalid_argument(text))
        }
    }
}

const fn to_priority(class: PriorityClass) -> CollectionPriority {
    match class {
        PriorityClass::Urgent => CollectionPriority::COLLECTION_PRIORITY_URGENT,
        PriorityClass::High => CollectionPriority::COLLECTION_PRIORITY_HIGH,
        PriorityClass::Normal => CollectionPriority::COLLECTION_PRIORITY_NORMAL,
        PriorityClass::Bulk => CollectionPriority::COLLECTION_PRIORITY_BULK,
    }
}

fn parse_priority(priority: &EnumValue<CollectionPriority>) -> Result<Option<PriorityClass>, ConnectError> {
    let unknown = || format!("config.priority is {}: use a value from 0 to 4", priority.to_i32());
    let known = priority.as_known().ok_or_else(|| ConnectError::invalid_argument(unknown()))?;
    let classes = [PriorityClass::Urgent, PriorityClass::High, PriorityClass::Normal, PriorityClass::Bulk];
    Ok(classes.into_iter().find(|class| to_priority(*class) == known))
}

fn to_rule(path: &str, rule: &Rule) -> MergeRule {
    let (kind, key) = match rule {
        Rule::Whole => (MergeRuleKind::MERGE_RULE_KIND_WHOLE, ""),
        Rule::Set => (MergeRuleKind::MERGE_RULE_KIND_SET, ""),
        Rule::Counter => (MergeRuleKind::MERGE_RULE_KIND_COUNTER, ""),
        Rule::Keyed(key) => (MergeRuleKind::MERGE_RULE_KIND_KEYED, &**key),
    };
    MergeRule { path: path.to_owned(), kind: kind.into(), key: key.to_owned(), ..Default::default() }
}

/// `present`: the rules that the collection has.
fn parse_rules(rules: Vec<MergeRule>, present: &Rules) -> Result<Rules, ConnectError> {
    let mut parsed = Vec::with_capacity(rules.len());
    for (index, rule) in rules.into_iter().enumerate() {
        let known = parse_rule(&rule, present)
            .map_err(|fault| ConnectError::invalid_argument(format!("config.merge_rules[{index}].{fault}")))?;
        parsed.push((rule.path, known));
    }
    Rules::new(parsed).map_err(invalid_rules)
}

/// The error begins with the name of a field.
fn parse_rule(rule: &MergeRule, present: &Rules) -> Result<Rule, &'static str> {
    use MergeRuleKind::{
        MERGE_RULE_KIND_COUNTER, MERGE_RULE_KIND_KEYED, MERGE_RULE_KIND_SET, MERGE_RULE_KIND_UNSPECIFIED,
        MERGE_RULE_KIND_WHOLE,
    };
    let kind = rule.kind.as_known();
    // A client with earlier protos may drop the key, and the kind too, from a rule that it reads and writes back.
    if rule.key.is_empty()
        && matches!(kind, Some(MERGE_RULE_KIND_KEYED | MERGE_RULE_KIND_UNSPECIFIED))
        && let Some((_, keyed @ Rule::Keyed(_))) = present.iter().find(|(path, _)| *path == rule.path)
    {
        return Ok(keyed.clone());
    }
    match kind {
        Some(MERGE_RULE_KIND_UNSPECIFIED) | None => Err("kind must be MERGE_RULE_KIND_WHOLE, _SET, _COUNTER or _KEYED"),
        Some(MERGE_RULE_KIND_KEYED) if rule.key.is_empty() => {
            Err("key is missing: name the field that identifies an element, such as /sku")
        }
        Some(MERGE_RULE_KIND_KEYED) => Ok(Rule::Keyed(rule.key.as_str().into())),
        Some(_) if !rule.key.is_empty() => Err("key is set, but only MERGE_RULE_KIND_KEYED has one"),
        Some(MERGE_RULE_KIND_WHOLE) => Ok(Rule::Whole),
        Some(MERGE_RULE_KIND_SET) => Ok(Rule::Set),
        Some(MERGE_RULE_KIND_COUNTER) => Ok(Rule::Counter),
    }
}

fn invalid_rules(error: InvalidRules) -> ConnectError {
    ConnectError::invalid_argument(format!("config.merge_rules: {error}"))
}
