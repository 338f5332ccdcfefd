//! A node that keeps all files also keeps the blobs of every lock, so a release outlasts the deletion of its images.

use peat_content::{Contents, Hash, LOCKS, Lock, Priority, Role};
use peat_node_service::handle::NodeHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// Far more than a hub keeps.
pub(super) const MAX_LOCKS: usize = 100_000;

pub(super) async fn run(node: &NodeHandle, role: Option<Role>) {
    let mut locks = BTreeMap::<Hash, Lock>::new();
    // The locks and the skipped values at the last call of `keep`.
    let mut kept = None;
    loop {
        if let (Ok(files), Ok(contents)) = (node.list_files(LOCKS, "", MAX_LOCKS).await, node.contents()) {
            let mut old = std::mem::take(&mut locks);
            for view in files.into_iter().filter_map(|(_, file)| file.ok()?.view) {
                let lock = match old.remove(&view.sha256) {
                    Some(known) => Some(known),
                    None => node.read_lock(&view).await,
                };
                locks.extend(lock.map(|lock| (view.sha256, lock)));
            }
            let skipped = if role == Some(Role::Hub) { BTreeSet::new() } else { unordered_values(contents, &locks) };
            let present = Some((Vec::from_iter(locks.keys().copied()), skipped.clone()));
            if present != kept {
                keep(contents, &locks, &skipped);
                kept = present;
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The hashes of the values that no order on this node names. The hub would not give them to a site.
fn unordered_values(contents: &Contents, locks: &BTreeMap<Hash, Lock>) -> BTreeSet<Hash> {
    let recipients = contents.recipients();
    let values = || locks.values().flat_map(Lock::values);
    let mut unordered = BTreeSet::from_iter(values().map(|(spec, _)| spec.sha256));
    for (spec, _) in values().filter(|(_, artifact)| recipients.is_ordered(artifact)) {
        unordered.remove(&spec.sha256);
    }
    unordered
}

fn keep(contents: &Contents, locks: &BTreeMap<Hash, Lock>, skipped: &BTreeSet<Hash>) {
    let mut all = Vec::new();
    for (spec, _) in locks.values().flat_map(|lock| lock.contents(&[])) {
        let priority = if skipped.contains(&spec.sha256) { None } else { Some(Priority::Bulk) };
        all.push((spec, priority));
    }
    contents.keep(all, locks.values(), true);
}
