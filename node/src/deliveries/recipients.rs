//! Follows the orders that a node has, so that it gives the values of a release only to the sites that they name.

use super::operator::INTERVAL;
use futures::{FutureExt as _, StreamExt as _};
use peat_content::{Hash, Recipients};
use peat_delivery::{Id, Name, Order, Release, Statement as _, open};
use peat_federation::Lineage;
use peat_node_core::ids::{Collection, DELIVERY_COLLECTION};
use peat_node_service::changes::{CollectionFilter, FeedEvent};
use peat_node_service::handle::NodeHandle;
use peat_node_transport::Sites;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::sleep;

/// The digests of the artifacts that each order names, by its site and its delivery.
#[derive(Default)]
struct Orders {
    artifacts: BTreeMap<(String, String), Vec<Hash>>,
    has_snapshot: bool,
    has_changed: bool,
}

pub(crate) async fn run(node: NodeHandle, sites: Arc<Sites>) -> Option<()> {
    node.wait_for_files().await;
    let mut state = sites.state.subscribe();
    loop {
        let hub = state.wait_for(Option::is_some).await.ok()?.as_ref()?.trust.hub.lineage.clone();
        // With other keys of the hub, other orders are valid.
        let has_other_keys = state.wait_for(|state| state.as_ref().is_none_or(|it| it.trust.hub.lineage != hub));
        tokio::select! {
            _ = follow(&node, &hub) => {}
            () = has_other_keys.map(drop) => {}
        }
        sleep(INTERVAL).await;
    }
}

/// Returns when it needs a new snapshot.
async fn follow(node: &NodeHandle, hub: &Lineage) -> Option<()> {
    let contents = node.contents().ok()?;
    let mut feed = node.changes(None, CollectionFilter::new(Collection::parse(DELIVERY_COLLECTION), "")).ok()?;
    let mut orders = Orders { has_changed: true, ..Orders::default() };
    loop {
        orders.receive(feed.next().await?.ok()?, hub, node.time().as_secs());
        while let Some(event) = feed.next().now_or_never() {
            orders.receive(event?.ok()?, hub, node.time().as_secs());
        }
        if orders.has_snapshot && std::mem::take(&mut orders.has_changed) {
            contents.set_recipients(orders.recipients());
            // A rollout changes the orders of many sites in a row.
            sleep(INTERVAL).await;
        }
    }
}

impl Orders {
    /// A site may write anything into its partition, so only an order that the hub has signed counts.
    fn receive(&mut self, event: FeedEvent, hub: &Lineage, now: u64) {
        let FeedEvent::Change(change) = event else {
            self.has_snapshot = true;
            return;
        };
        let Some(id) = Id::parse(change.key.doc_id()).filter(|id| id.kind == Order::KIND) else { return };
        let key = (id.site.to_owned(), id.delivery.to_owned());
        match change.json.as_deref().and_then(|json| open::<Order>(id, json, hub, now)) {
            Some((order, _)) => {
                self.artifacts.insert(key, order.live.iter().chain(&order.next).filter_map(artifact_of).collect());
            }
            None => {
                self.artifacts.remove(&key);
            }
        }
        self.has_changed = true;
    }

    fn recipients(&self) -> Recipients {
        let mut recipients = Recipients::default();
        for ((site, _), artifacts) in &self.artifacts {
            for artifact in artifacts {
                recipients.add(*artifact, site);
            }
        }
        recipients
    }
}

fn artifact_of(release: &Release) -> Option<Hash> {
    Hash::try_from(Name::parse(&release.artifact, "").ok()?.digest?).ok()
}
