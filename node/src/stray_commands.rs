//! Reports commands whose ids keep them from their targets.
//!
//! A site that holds its part gets the commands of its own partition, and those of `all`. A sender that chooses another id
//! is not heard there, and only the nodes in between can tell.

use futures::TryStreamExt as _;
use peat_names::command::{COMMANDS, EVERYBODY, partition_for};
use peat_node_core::ids::{Collection, Key};
use peat_node_service::changes::{Change, CollectionFilter, FeedEvent};
use peat_node_service::handle::{HandleError, NodeHandle};
use prometheus_client::metrics::counter::Counter;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::warn;

const PAUSE: Duration = Duration::from_secs(5);

/// Least time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Follows the commands from the first time that this node or a neighbour has a part.
pub(crate) async fn run(node: NodeHandle, count: Counter) {
    let has_part = |peer: &peat_node_core::PeerView| peer.access.as_ref().is_some_and(|access| !access.is_plain());
    while !node.view().is_some_and(|view| view.peers.iter().any(has_part)) {
        sleep(PAUSE).await;
    }
    while !matches!(follow(&node, &count).await, Ok(()) | Err(HandleError::Stopped)) {
        sleep(PAUSE).await;
    }
}

async fn follow(node: &NodeHandle, count: &Counter) -> Result<(), HandleError> {
    let mut events = node.changes(None, CollectionFilter::new(Collection::parse(COMMANDS), ""))?;
    let mut warned: Option<Instant> = None;
    while let Some(event) = events.try_next().await? {
        let FeedEvent::Change(Change { key, json: Some(json), .. }) = event else { continue };
        let Some(target) = missed_target(&key, &json) else { continue };
        count.inc();
        if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            warned = Some(Instant::now());
            warn!(
                id = ?key.doc_id(),
                ?target,
                "a site that is a partial replica does not get this command: begin its id with `TARGET:`, or write no \
                 `:` in it, or let the site hold all of `commands`"
            );
        }
    }
    Ok(())
}

/// The target of a command that waits, if it is in neither of the partitions that the target holds.
fn missed_target(key: &Key, json: &str) -> Option<String> {
    if key.partition() == EVERYBODY {
        return None;
    }
    let command: serde_json::Value = serde_json::from_str(json).ok()?;
    if command["status"].as_i64().unwrap_or(0) > 1 {
        return None;
    }
    let target = command["target_id"].as_str()?;
    (partition_for(target) != key.partition()).then(|| target.chars().take(255).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_id_of_another_partition_keeps_a_command_from_its_target() {
        for (id, target, is_missed) in [
            ("0b1f-4c", "aurora", false),
            ("aurora:1", "aurora", false),
            ("all:1", "label:a=b", false),
            ("job:1", "aurora", true),
            ("aurora:1", "*", true),
        ] {
            let key = Key::new(&Collection::parse(COMMANDS).unwrap(), id).unwrap();
            assert_eq!(missed_target(&key, &format!(r#"{{"target_id":"{target}"}}"#)).is_some(), is_missed, "{id}");
        }
    }
}
