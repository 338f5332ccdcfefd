//! A node that keeps all files also keeps the blobs of every lock, so a release outlasts the deletion of its images.

use peat_content::{LOCKS, Lock, Priority};
use peat_node_service::handle::NodeHandle;
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// Far more than a hub keeps.
pub(super) const MAX_LOCKS: usize = 100_000;

pub(super) async fn run(node: &NodeHandle) {
    let (mut locks, mut is_first) = (BTreeMap::<_, Lock>::new(), true);
    loop {
        if let (Ok(files), Ok(contents)) = (node.list_files(LOCKS, "", MAX_LOCKS).await, node.contents()) {
            let mut old = std::mem::take(&mut locks);
            let mut has_changed = std::mem::take(&mut is_first);
            for view in files.into_iter().filter_map(|(_, file)| file.ok()?.view) {
                let known = old.remove(&view.sha256);
                let new = if known.is_none() { node.read_lock(&view).await } else { None };
                has_changed |= new.is_some();
                locks.extend(known.or(new).map(|lock| (view.sha256, lock)));
            }
            if has_changed || !old.is_empty() {
                let all = locks.values().flat_map(|lock| lock.contents(&[]));
                contents.keep(all.map(|(spec, _)| (spec, Some(Priority::Bulk))), true);
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
