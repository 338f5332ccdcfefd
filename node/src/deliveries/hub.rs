//! A store of the hub: passes on orders and reports, locks releases, and removes what nothing needs.

use super::keeper::MAX_LOCKS;
use super::operator::{INTERVAL, Operator, put};
use super::state::LOCKS_FIELD;
use futures::{StreamExt as _, future::join_all};
use peat_content::{ImageError, LOCKS, Lock, Locked};
use peat_delivery::link::{Resolve, Resolved, Update};
use peat_delivery::{Name, Order};
use peat_node_core::ids::{Collection, DELIVERY_COLLECTION};
use peat_node_service::changes::{CollectionFilter, FeedEvent};
use peat_node_service::handle::{FileError, ManifestError, NodeHandle};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

/// The operator takes messages of 128 KiB, and JSON within JSON doubles.
const MAX_BATCH_BYTES: usize = 32 << 10;
const MAX_NEW_RELEASES: usize = 2;

/// An order or a report is far smaller.
const MAX_DOCUMENT_BYTES: usize = 12 << 10;

/// The most missing names that an error lists.
const MAX_ERRORS: usize = 5;

const COLLECT_INTERVAL: Duration = Duration::from_secs(60);

/// How long an image without a tag stays, unless a release has it.
const UNTAGGED_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

pub(super) async fn run(node: &NodeHandle, operator: &Operator) {
    loop {
        follow(node, operator).await;
        sleep(INTERVAL).await;
    }
}

/// Returns when the operator needs a new snapshot.
async fn follow(node: &NodeHandle, operator: &Operator) -> Option<()> {
    let mut feed = node.changes(None, CollectionFilter::new(Collection::parse(DELIVERY_COLLECTION), "")).ok()?;
    let mut update = Update { begins: true, ..Update::default() };
    let mut has_snapshot = false;
    let mut collected_at = Instant::now();
    let mut unneeded = BTreeSet::new();
    let mut end = Instant::now() + INTERVAL;
    loop {
        let mut bytes = 0;
        while bytes < MAX_BATCH_BYTES
            && let Ok(event) = timeout_at(end, feed.next()).await
        {
            let FeedEvent::Change(change) = event?.ok()? else {
                has_snapshot = true;
                continue;
            };
            let json = change.json.filter(|json| json.len() <= MAX_DOCUMENT_BYTES);
            bytes += change.key.doc_id().len() + json.as_ref().map_or(0, String::len);
            update.documents.push((change.key.doc_id().to_owned(), json));
        }
        update.is_complete = has_snapshot && bytes < MAX_BATCH_BYTES;
        let tasks = operator.ask(&update).await.filter(|tasks| !tasks.restart)?;
        end = Instant::now() + INTERVAL;
        let writes = join_all(tasks.writes.iter().map(|(id, json)| put_order(node, id, json))).await;
        writes.iter().all(|is_written| *is_written).then_some(())?;
        update = Update { resolved: resolve_all(node, tasks.resolve).await, ..Update::default() };
        if collected_at.elapsed() >= COLLECT_INTERVAL
            && let Some(needed) = tasks.keep
        {
            collected_at = Instant::now();
            if let Err(error) = collect(node, &needed, &mut unneeded).await {
                warn!(%error, "cannot remove old releases and images");
            }
        }
    }
}

/// Adds the descriptions of its locks, so that a node which forwards it needs no right to write files.
async fn put_order(node: &NodeHandle, id: &str, json: &str) -> bool {
    let Ok(mut document @ Value::Object(_)) = serde_json::from_str(json) else { return false };
    let order: Order = serde_json::from_str(document["body"].as_str().unwrap_or_default()).unwrap_or_default();
    for release in order.live.iter().chain(&order.next) {
        document[LOCKS_FIELD][&release.lock] = json!(node.find_lock(&release.lock).await);
    }
    put(node, DELIVERY_COLLECTION, id, &document.to_string()).await
}

async fn resolve_all(
    node: &NodeHandle,
    requests: BTreeMap<String, Resolve>,
) -> BTreeMap<String, Result<Resolved, String>> {
    let mut answers = BTreeMap::new();
    let mut new = 0;
    for (key, request) in requests {
        let answer = resolve(node, request).await;
        let is_new = answer.as_ref().is_ok_and(|answer| !answer.digests.is_empty());
        new += usize::from(is_new);
        answers.extend((!is_new || new <= MAX_NEW_RELEASES).then_some((key, answer)));
    }
    answers
}

async fn resolve(node: &NodeHandle, Resolve { names, host, base }: Resolve) -> Result<Resolved, String> {
    let known = async { node.read_lock(&node.find_lock(base.as_ref()?).await?).await }.await;
    let (mut lock, digests) = if let Some(lock) = known {
        (Lock { host, ..lock }, Vec::new())
    } else {
        let images = lock_images(node, &names).await?;
        let digests = match base {
            Some(_) => Default::default(),
            None => images.iter().map(|image| image.manifest.sha256.to_string()).collect(),
        };
        (Lock { format: Lock::FORMAT, host, images }, digests)
    };
    node.contents().map_err(|error| error.to_string())?.add_referrers(&mut lock);
    let sizes: BTreeMap<_, _> = lock.images.iter().flat_map(Locked::views).map(|it| (it.sha256, it.size)).collect();
    let lock = node.put_lock(&lock).await.map_err(|error| format!("the hub cannot store the release: {error}"))?;
    Ok(Resolved { lock, digests, size: sizes.values().sum() })
}

/// The error names those that the hub lacks.
async fn lock_images(node: &NodeHandle, names: &[String]) -> Result<Vec<Locked>, String> {
    let mut images = Vec::new();
    let mut errors = Vec::new();
    for text in names {
        let name = Name::parse(text, "").map_err(|reason| format!("{text}: {reason}"))?;
        match node.lock_image(&name.reference()).await {
            Ok(image) => images.push(Locked { tag: name.tag, ..image }),
            Err(ManifestError::Image(ImageError::NotFound(_))) => errors.push(text.clone()),
            Err(error) => errors.push(format!("{text} ({error})")),
        }
    }
    let more =
        errors.len().checked_sub(MAX_ERRORS + 1).map(|more| format!(" and {} more", more + 1)).unwrap_or_default();
    errors.truncate(MAX_ERRORS);
    if errors.is_empty() { Ok(images) } else { Err(format!("the hub's registry lacks {}{more}", errors.join(", "))) }
}

/// Deletes the locks that were `unneeded` at the last call too. The operator does not list a new one at once.
async fn collect(
    node: &NodeHandle,
    needed: &BTreeSet<String>,
    unneeded: &mut BTreeSet<String>,
) -> Result<(), FileError> {
    let before = std::mem::take(unneeded);
    for (key, _) in node.list_files(LOCKS, "", MAX_LOCKS).await? {
        let hash = key.doc_id()[LOCKS.len()..].to_owned();
        match (needed.contains(&hash), before.contains(&hash)) {
            (true, _) => {}
            (false, true) => node.delete(key).await?,
            (false, false) => drop(unneeded.insert(hash)),
        }
    }
    let contents = node.contents()?;
    let limit = node.certainly_ago(UNTAGGED_TIME);
    for repository in contents.repositories("", usize::MAX) {
        node.apply(&contents.plan_prune(&repository, limit).plan).await?;
    }
    Ok(())
}
