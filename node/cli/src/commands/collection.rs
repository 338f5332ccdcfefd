//! `peat-node collection`. An earlier release replaces all settings of a collection, so `set` reads them first.

use super::output::{Printer, enum_name, note, plural};
use super::{CommandError, check_collection, connect, first_page, sync_state};
use crate::collection::{CollectionCommand, Lifetime, Priority, Rule, SetArgs};
use crate::{CollectionArgs, Format};
use peat_cli::output::printable;
use peat_client::Client;
use peat_doc::condition::{check_field, pointer};
use peat_node_core::docs::rules::overlap;
use peat_node_core::policy::UNDO_TIME;
use peat_proto::sidecar::peat::sidecar::v1 as proto;
use proto::{CollectionConfig, CollectionPriority, DeletionPolicy, EffectiveConfig, MergeRuleKind};
use serde_json::json;

pub(super) async fn run(command: CollectionCommand) -> Result<(), CommandError> {
    match command {
        CollectionCommand::Get(CollectionArgs { collection, api }) => {
            let client = connect(&api)?;
            print(&client, &collection, api.output).await?;
            sync_state::note_first_sync(&client).await;
            Ok(())
        }
        CollectionCommand::Set(args) => set(args).await,
    }
}

async fn read(client: &Client, name: &str) -> Result<proto::GetCollectionConfigResponse, CommandError> {
    check_collection(name)?;
    Ok(peat_doc::collection::settings(client, name).await?)
}

async fn print(client: &Client, name: &str, format: Format) -> Result<(), CommandError> {
    let proto::GetCollectionConfigResponse { config, effective, .. } = read(client, name).await?;
    let rules = config.merge_rules.iter().map(rule_text);
    let indexes =
        effective.indexes.iter().map(|index| format!("{}={}", index.paths.join(","), enum_name(&index.state)));
    if effective.undo_secs > 0 {
        note(&format!(
            "documents from before the last change of the expiry stay for {} more seconds",
            effective.undo_secs
        ));
    }
    note_overlaps(&config.merge_rules);
    Printer::new(format).fields(&[
        ("mergeKind", json!(enum_name(&effective.merge_kind))),
        ("priority", json!(enum_name(&effective.priority))),
        ("allowDelete", json!(effective.deletion_policy != DeletionPolicy::DELETION_POLICY_IMMUTABLE)),
        ("expiresAfterSecs", json!(effective.expires_after_secs)),
        ("tombstoneTtlSecs", json!(effective.tombstone_ttl_secs)),
        ("rules", json!(Vec::from_iter(rules))),
        ("indexes", json!(Vec::from_iter(indexes))),
    ])
}

/// A rule as `--rule` takes it.
fn rule_text(rule: &proto::MergeRule) -> String {
    let text = format!("{}={}", rule.path, enum_name(&rule.kind));
    if rule.key.is_empty() { text } else { format!("{text}:{}", rule.key) }
}

/// No node accepts rules that overlap, but two nodes may each add one while they are apart.
fn note_overlaps(rules: &[proto::MergeRule]) {
    for (index, rule) in rules.iter().enumerate() {
        if let Some(other) = rules[..index].iter().find(|other| overlap(&other.path, &rule.path)) {
            let fact = format!("the rules of `{}` and `{}` overlap", printable(&other.path), printable(&rule.path));
            note(&format!("{fact}: remove one with --rule PATH=none"));
        }
    }
}

async fn set(args: SetArgs) -> Result<(), CommandError> {
    let client = connect(&args.api)?;
    let name = &args.collection;
    if client.lacks_documents().await? {
        let advice = "wait with `peat-node first-sync`";
        return Err(CommandError::Failed(format!("this node may not have the present settings yet: {advice}")));
    }
    if args.rule.iter().any(|(_, rule)| matches!(rule, Rule::Keyed(_))) {
        client.require_keyed_lists().await?;
    }
    let proto::GetCollectionConfigResponse { config, effective, .. } = read(&client, name).await?;
    let undo_time = args.undo_time.unwrap_or(UNDO_TIME.as_secs());
    let deleting = args
        .expire_after
        .and_then(|Lifetime(seconds)| seconds)
        .filter(|seconds| deletes_documents(*seconds, undo_time, &effective));
    if let Some(seconds) = deleting {
        if !args.yes {
            check_no_documents(&client, name, seconds).await?;
        }
        if undo_time > 0 && client.api_revision().await? == 0 {
            let fact = "the node runs a release that has no undo time";
            if args.undo_time.is_some() {
                return Err(CommandError::Failed(format!(
                    "nothing was changed: {fact}. Upgrade it, or set --undo-time 0"
                )));
            }
            note(&format!("{fact}, so older documents expire at once"));
        }
    }
    let old = config.into_option();
    let config = changed(old.clone().unwrap_or_else(|| built_in(&effective)), &args)?;
    if old.as_ref() == Some(&config) && deleting.is_none() {
        note(&format!("`{name}` has these settings already"));
    }
    let request = proto::SetCollectionConfigRequest {
        settings: named_settings(&args, old.as_ref(), &config),
        config: config.into(),
        undo_secs: args.expire_after.map(|_| undo_time),
        ..Default::default()
    };
    let call = client.sidecar.set_collection_config_with_options(request, client.deadline());
    let answer = client.call(call).await?.into_owned();
    if let Some(expiring) = answer.expiring.as_option().filter(|it| it.documents > 0 || it.at_least) {
        note(&undo_advice(expiring, name, undo_time, effective.expires_after_secs));
    }
    if !args.index.is_empty() && read(&client, name).await?.config.indexes.is_empty() {
        return Err(CommandError::Failed("the node runs a release that has no indexes: upgrade it".to_owned()));
    }
    print(&client, name, args.api.output).await
}

/// Whether a lifetime of `seconds` deletes documents. A shorter lifetime does, and so does the end of the undo time of
/// an earlier one.
fn deletes_documents(seconds: u64, undo_time: u64, effective: &EffectiveConfig) -> bool {
    let ends_undo_time = undo_time == 0 && effective.undo_secs > 0;
    ends_undo_time || effective.expires_after_secs.is_none_or(|old| seconds < old)
}

/// Refuses a shorter lifetime of so many `seconds` for a collection that has documents, and says what it would delete.
async fn check_no_documents(client: &Client, name: &str, seconds: u64) -> Result<(), CommandError> {
    let page = first_page(client, name).await?;
    if !page.partial && page.documents.is_empty() {
        return Ok(());
    }
    let request = proto::GetCollectionConfigRequest {
        collection: name.to_owned(),
        try_expiry_secs: Some(seconds),
        ..Default::default()
    };
    let answer = client.call(client.sidecar.get_collection_config_with_options(request, client.deadline())).await?;
    let effect = match answer.into_owned().expiring.as_option() {
        Some(expiring) => format!("Within a day, {} would be deleted on all nodes", count(expiring)),
        // An earlier release neither counts nor spares them.
        None => "Those that are older would be permanently deleted on all nodes".to_owned(),
    };
    Err(CommandError::Failed(format!("nothing was changed: `{name}` has documents. {effect}: add --yes to allow that")))
}

fn count(expiring: &proto::Expiring) -> String {
    let at_least = if expiring.at_least { "at least " } else { "" };
    format!("{at_least}{}", plural(expiring.documents, "document", "documents"))
}

/// The times are in seconds.
fn undo_advice(expiring: &proto::Expiring, name: &str, undo_time: u64, old_lifetime: Option<u64>) -> String {
    if undo_time == 0 {
        return format!("this deletes {} on all nodes", count(expiring));
    }
    let old = old_lifetime.map_or_else(|| "never".to_owned(), |seconds| format!("{seconds}s"));
    let undo = format!("`peat-node collection set {} --expire-after {old}`", printable(name));
    format!("{} will be deleted on all nodes in {undo_time} s. Until then, {undo} undoes this", count(expiring))
}

/// The settings that the flags name. Changes of others stay, also those that have not reached this node.
fn named_settings(args: &SetArgs, old: Option<&CollectionConfig>, new: &CollectionConfig) -> Vec<String> {
    let names_deletion = args.expire_after.is_some() || args.allow_delete.is_some();
    let moves_tombstone_time = old.is_some_and(|old| old.tombstone_ttl_secs != new.tombstone_ttl_secs);
    let settings = [
        ("deletion_policy", names_deletion),
        ("tombstone_ttl_secs", moves_tombstone_time),
        ("priority", args.priority.is_some()),
        ("indexes", !args.index.is_empty() || !args.drop_index.is_empty()),
    ];
    let named = settings.into_iter().filter(|(_, is_named)| *is_named).map(|(name, _)| name.to_owned());
    named.chain(args.rule.iter().map(|(field, _)| pointer(field))).collect()
}

/// The settings that have the same effect as none.
fn built_in(effective: &EffectiveConfig) -> CollectionConfig {
    let has_own_time = effective.deletion_policy == DeletionPolicy::DELETION_POLICY_TOMBSTONE;
    CollectionConfig {
        deletion_policy: effective.deletion_policy,
        soft_delete_ttl_secs: effective.expires_after_secs,
        tombstone_ttl_secs: has_own_time.then_some(effective.tombstone_ttl_secs),
        ..Default::default()
    }
}

fn changed(mut config: CollectionConfig, args: &SetArgs) -> Result<CollectionConfig, CommandError> {
    use DeletionPolicy::{DELETION_POLICY_IMMUTABLE, DELETION_POLICY_IMPLICIT_TTL, DELETION_POLICY_TOMBSTONE};
    config.collection.clone_from(&args.collection);
    if args.expire_after.is_some() || args.allow_delete.is_some() {
        let expires = config.deletion_policy == DELETION_POLICY_IMPLICIT_TTL;
        let old_lifetime = expires.then(|| config.soft_delete_ttl_secs.unwrap_or(0));
        let lifetime = args.expire_after.map_or(old_lifetime, |Lifetime(seconds)| seconds);
        // Under SOFT_DELETE, the other field has the time of tombstones.
        if config.deletion_policy == DeletionPolicy::DELETION_POLICY_SOFT_DELETE {
            config.tombstone_ttl_secs = config.soft_delete_ttl_secs;
        }
        let policy = match (args.allow_delete.unwrap_or(config.deletion_policy != DELETION_POLICY_IMMUTABLE), lifetime)
        {
            (false, Some(_)) => {
                let advice = "add --allow-delete true, or --expire-after never";
                return Err(CommandError::Usage(format!("documents that cannot be deleted cannot expire: {advice}")));
            }
            (false, None) => DELETION_POLICY_IMMUTABLE,
            (true, Some(_)) => DELETION_POLICY_IMPLICIT_TTL,
            (true, None) => DELETION_POLICY_TOMBSTONE,
        };
        config.deletion_policy = policy.into();
        config.soft_delete_ttl_secs = lifetime;
    }
    config.priority = match args.priority {
        Some(Priority::Urgent) => CollectionPriority::COLLECTION_PRIORITY_URGENT.into(),
        Some(Priority::High) => CollectionPriority::COLLECTION_PRIORITY_HIGH.into(),
        Some(Priority::Normal) => CollectionPriority::COLLECTION_PRIORITY_NORMAL.into(),
        Some(Priority::Bulk) => CollectionPriority::COLLECTION_PRIORITY_BULK.into(),
        None => config.priority,
    };
    for fields in &args.drop_index {
        let index = index("--drop-index", fields)?;
        if config.indexes.extract_if(.., |old| *old == index).count() == 0 {
            note(&format!("there is no index on `{}` to remove", printable(fields)));
        }
    }
    for fields in &args.index {
        config.indexes.extend(Some(index("--index", fields)?).filter(|new| !config.indexes.contains(new)));
    }
    for (field, rule) in &args.rule {
        if *rule != Rule::None && field.contains("[*]") {
            let advice = "write * for each member of an object, as in lines.*.count. Elements of lists have no rules";
            return Err(CommandError::Usage(format!("--rule `{}`: {advice}", printable(field))));
        }
        let path = &pointer(field);
        if *rule == Rule::None && config.merge_rules.iter().all(|old| old.path != *path) {
            note(&format!("there is no rule for `{path}` to remove"));
        }
        config.merge_rules.retain(|old| old.path != *path);
        let (kind, key) = match rule {
            Rule::Counter => (MergeRuleKind::MERGE_RULE_KIND_COUNTER, String::new()),
            Rule::Set => (MergeRuleKind::MERGE_RULE_KIND_SET, String::new()),
            Rule::Whole => (MergeRuleKind::MERGE_RULE_KIND_WHOLE, String::new()),
            Rule::Keyed(key) => (MergeRuleKind::MERGE_RULE_KIND_KEYED, pointer(key)),
            Rule::None => continue,
        };
        config.merge_rules.push(proto::MergeRule { path: path.clone(), kind: kind.into(), key, ..Default::default() });
    }
    Ok(config)
}

fn index(flag: &str, fields: &str) -> Result<proto::Index, CommandError> {
    let paths = fields.split(',').map(str::trim).map(index_path).collect::<Result<_, _>>();
    let paths = paths.map_err(|fault| CommandError::Usage(format!("{flag} `{}`: {fault}", printable(fields))))?;
    Ok(proto::Index { paths, ..Default::default() })
}

/// The JSON pointer of a field of an index. A sort direction, as in `-age` or `age desc`, is refused, because it would
/// be taken for a part of the name.
fn index_path(field: &str) -> Result<String, &'static str> {
    let last_word = field.rsplit_once([' ', ':']).map(|(_, word)| word.to_lowercase());
    let has_direction = field.starts_with('-') || last_word.is_some_and(|word| ["asc", "desc"].contains(&&*word));
    match field {
        "" => Err("a field is empty"),
        _ if has_direction && !field.starts_with('/') => {
            Err("an index serves both sort directions: name only the fields")
        }
        _ => check_field(field).map(|()| pointer(field)),
    }
}
