//! Policies of collections. They are documents of the collection [`POLICY_COLLECTION`], which every node
//! replicates.

use super::documents::{Documents, parse_collection, parse_key, reject_reserved};
use crate::status::OrStatus as _;
use buffa::EnumValue;
use connectrpc::ConnectError;
use peat_node_core::docs::Kind;
use peat_node_core::docs::rules::{Rule, Rules};
use peat_node_core::ids::{FILE_COLLECTION, POLICY_COLLECTION};
use peat_node_core::policy::{DEFAULT_POLICIES, Deletion, Policy, PriorityClass};
use peat_node_query::Index;
use peat_node_service::indexes::Progress;
use peat_proto::sidecar::peat::sidecar::v1::{
    self as proto, CollectionConfig, CollectionPriority, DeletionPolicy, EffectiveConfig, GetCollectionConfigResponse,
    IndexState, IndexStatus, ListCollectionConfigsResponse, MergeKind, MergeRule, MergeRuleKind,
};
use peat_store::encryption::documents::Content;
use std::collections::{BTreeMap, BTreeSet};

/// All that a policy document has.
type Settings = (Policy, Rules, Vec<Index>);

pub(super) async fn set(documents: &Documents, config: Option<CollectionConfig>) -> Result<(), ConnectError> {
    let config = config.ok_or_else(|| ConnectError::invalid_argument("config is missing"))?;
    let collection = parse_collection(&config.collection)?;
    if collection.as_str() != FILE_COLLECTION {
        reject_reserved(collection.as_str())?;
    }
    let policy = Policy {
        deletion: parse_deletion(&config.deletion_policy)?,
        soft_delete_ttl: config.soft_delete_ttl_secs,
        tombstone_ttl: config.tombstone_ttl_secs,
        priority: parse_priority(&config.priority)?,
    };
    let rules = parse_rules(config.merge_rules)?;
    if !rules.is_empty() {
        documents.handle.check_merges_fields(&collection).or_status()?;
    }
    let indexes = Index::list(config.indexes.into_iter().map(|index| index.paths).collect());
    let indexes = indexes.map_err(|error| ConnectError::invalid_argument(format!("config.indexes: {error}")))?;
    let key = parse_key(POLICY_COLLECTION, collection.as_str())?;
    let earlier = documents.handle.get(key.clone()).await.ok().flatten().and_then(to_policy);
    let dropped = earlier.map(|earlier| dropped(&earlier, &policy, &rules, &indexes)).unwrap_or_default();
    documents.handle.put(key, Index::add_to(&indexes, rules.add_to(policy.to_document()))).await.or_status()?;
    if !dropped.is_empty() {
        let (collection, dropped) = (collection.as_str(), dropped.join(", "));
        tracing::warn!(
            collection,
            dropped,
            "SetCollectionConfig replaces all settings; `peat-node collection set` keeps them"
        );
    }
    Ok(())
}

/// The earlier settings that the new ones leave out.
fn dropped((old, old_rules, old_indexes): &Settings, new: &Policy, rules: &Rules, indexes: &[Index]) -> Vec<String> {
    let has_default = old.deletion != Deletion::Soft && new.deletion == Deletion::Soft;
    let deletion = has_default.then(|| format!("{:?}", to_deletion_policy(old.deletion)));
    let priority = old.priority.filter(|_| new.priority.is_none()).map(|class| format!("{:?}", to_priority(class)));
    let paths = old_rules.iter().map(|(path, _)| path).filter(|path| rules.iter().all(|(other, _)| other != *path));
    let rules = paths.map(|path| format!("the merge rule of {path}"));
    let indexes = old_indexes.iter().filter(|old| !indexes.contains(old)).map(|old| format!("the index {old}"));
    deletion.into_iter().chain(priority).chain(rules).chain(indexes).collect()
}

/// Returns the policy that was set, and what is in force.
pub(super) async fn get(documents: &Documents, collection: &str) -> Result<GetCollectionConfigResponse, ConnectError> {
    let collection = parse_collection(collection)?;
    let content = documents.handle.get(parse_key(POLICY_COLLECTION, collection.as_str())?).await.or_status()?;
    let policy = content.and_then(to_policy);
    Ok(GetCollectionConfigResponse {
        config: policy.as_ref().map(|policy| to_config(collection.as_str(), policy)).into(),
        effective: Some(effective(documents, collection.as_str(), policy.map(|(policy, ..)| policy))?).into(),
        ..Default::default()
    })
}

/// Returns the policies that were set, and what is in force in these collections and in the special ones.
pub(super) async fn list(documents: &Documents) -> Result<ListCollectionConfigsResponse, ConnectError> {
    let contents = documents.handle.list_contents(&parse_collection(POLICY_COLLECTION)?).or_status()?;
    let mut policies = BTreeMap::new();
    documents
        .for_each(contents, |(collection, content): (String, Content)| {
            policies.extend(to_policy(content).map(|policy| (collection, policy)));
        })
        .await?;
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

/// The policy in a document of [`POLICY_COLLECTION`].
fn to_policy(content: Content) -> Option<Settings> {
    let document = content.into_document()?;
    Some((Policy::from_document(&document)?, Rules::of_policy(&document), Index::of_policy(&document)))
}

fn to_config(collection: &str, (policy, rules, indexes): &Settings) -> CollectionConfig {
    let rule = |(path, rule): &(String, Rule)| MergeRule {
        path: path.clone(),
        kind: to_rule_kind(*rule).into(),
        ..Default::default()
    };
    CollectionConfig {
        collection: collection.to_owned(),
        deletion_policy: to_deletion_policy(policy.deletion).into(),
        soft_delete_ttl_secs: policy.soft_delete_ttl,
        tombstone_ttl_secs: policy.tombstone_ttl,
        priority: policy.priority.map(to_priority).unwrap_or_default().into(),
        merge_rules: rules.iter().map(rule).collect(),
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

const fn to_rule_kind(rule: Rule) -> MergeRuleKind {
    match rule {
        Rule::Whole => MergeRuleKind::MERGE_RULE_KIND_WHOLE,
        Rule::Set => MergeRuleKind::MERGE_RULE_KIND_SET,
        Rule::Counter => MergeRuleKind::MERGE_RULE_KIND_COUNTER,
    }
}

fn parse_rules(rules: Vec<MergeRule>) -> Result<Rules, ConnectError> {
    let rule = |(index, rule): (usize, MergeRule)| {
        let is_named = |known: &Rule| rule.kind.as_known() == Some(to_rule_kind(*known));
        let unknown = || format!("config.merge_rules[{index}].kind is none of MERGE_RULE_KIND_WHOLE, _SET, _COUNTER");
        let known = [Rule::Whole, Rule::Set, Rule::Counter].into_iter().find(is_named);
        Ok((rule.path, known.ok_or_else(|| ConnectError::invalid_argument(unknown()))?))
    };
    let rules = rules.into_iter().enumerate().map(rule).collect::<Result<_, ConnectError>>()?;
    Rules::new(rules).map_err(|error| ConnectError::invalid_argument(format!("config.merge_rules: {error}")))
}
