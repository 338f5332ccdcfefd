//! The hub: keeps the orders and reports that a store sends, and answers with new orders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use kube::ResourceExt as _;
use peat_crds::PeatPeerStatus;
use peat_crds::delivery::{PeatDeliveryStatus, SiteDelivery};
use peat_delivery::link::{Resolved, Tasks, Update};
use peat_delivery::{Id, Order, Report, Statement as _, open};
use peat_federation::{Key, Lineage};
use peat_operator_core::delivery::rollout::{Site, Step};
use peat_operator_core::delivery::spec::{Delivery, Labels, site_labels};
use peat_operator_core::delivery::status::{Verdict, conclude};
use peat_operator_core::federation::site::last_seen;
use tokio::time::Instant;

use super::Context;
use super::status::write_status;
use crate::error::ErrorChain;
use crate::records::PeerRecord;
use crate::reflector::Uid;
use crate::status::{apply_status, now};

/// Field manager of `status.deliveries` in PeatPeers.
const PEER_MANAGER: &str = "peat-operator-deliveries";
/// The least time between two writes of a status.
const INTERVAL: Duration = Duration::from_secs(1);
/// The most orders and PeatPeers that one answer writes. The others follow with the next.
const MAX_ORDERS: usize = 500;
const MAX_PEERS: usize = 50;

/// Of one delivery, by site.
type BySite<T> = BTreeMap<String, BTreeMap<String, T>>;

#[derive(Default)]
pub(super) struct Hub {
    /// The keys of the hub and of its clusters when the snapshot began. None before that.
    keys: Option<(Lineage, BTreeMap<String, Key>)>,
    /// The newest valid ones that the store has had.
    orders: BySite<Order>,
    reports: BySite<Report>,
    /// The deliveries and sites whose document is not that order, signed by the newest key.
    damaged: BTreeSet<(String, String)>,
    resolved: BTreeMap<String, Result<Resolved, String>>,
    /// What this stream has written. The cache may be behind.
    statuses: BTreeMap<Uid, PeatDeliveryStatus>,
    planned_at: Option<Instant>,
}

impl Hub {
    /// `is_first`: whether the store is the one that advances deliveries.
    pub(super) async fn answer(&mut self, context: Context<'_>, is_first: bool, update: Update) -> Tasks {
        let federation = &context.authority.federation;
        let sites = federation.site_table.iter().flat_map(|site_table| &site_table.sites);
        let clusters = sites.filter(|(_, site)| site.terms.is_cluster && !site.is_removed && !site.key.is_empty());
        let keys =
            (federation.lineage.clone(), clusters.map(|(name, site)| (name.clone(), site.key.clone())).collect());
        if update.begins {
            *self = Self {
                keys: Some(keys),
                statuses: std::mem::take(&mut self.statuses),
                planned_at: self.planned_at,
                ..Self::default()
            };
        } else if self.keys.as_ref() != Some(&keys) {
            return Tasks { restart: true, ..Tasks::default() };
        }
        update.documents.iter().for_each(|(id, json)| _ = self.receive(id, json.as_deref()));
        self.resolved.extend(update.resolved);
        if !is_first {
            (self.statuses, self.resolved) = Default::default();
        }
        if !is_first || !update.is_complete || !context.caches.has_deliveries.load(Ordering::Relaxed) {
            return Tasks::default();
        }
        if self.planned_at.is_some_and(|at| at.elapsed() < INTERVAL) {
            return Tasks::default();
        }
        let tasks = self.plan(context).await;
        self.planned_at = Some(Instant::now());
        tasks
    }

    /// Any site may write anything into its partition, so only a valid and newer document replaces the known one.
    fn receive(&mut self, id: &str, json: Option<&str>) -> Option<()> {
        let id = Id::parse(id)?;
        let (hub, sites) = self.keys.as_ref()?;
        let now = Timestamp::now().as_second().unsigned_abs();
        let site_key = sites.get(id.site)?;
        let key = (id.delivery.to_owned(), id.site.to_owned());
        if id.kind == Report::KIND {
            let (new, _) = open::<Report>(id, json?, &Lineage::new(site_key.clone()), now)?;
            let known = self.reports.entry(key.0).or_default().entry(key.1).or_default();
            if (new.generation, new.at) >= (known.generation, known.at) {
                *known = new;
            }
        } else if id.kind == Order::KIND {
            let known = self.orders.get(id.delivery).and_then(|orders| orders.get(id.site)).map(|it| it.generation);
            let new = json.and_then(|json| open::<Order>(id, json, hub, now));
            let new = new.filter(|(order, _)| Some(order.generation) >= known);
            if new.as_ref().is_some_and(|(_, signer)| *signer == hub.newest()) {
                self.damaged.remove(&key);
            } else if known.is_some() || new.is_some() {
                self.damaged.insert(key.clone());
            }
            let (order, _) = new?;
            self.orders.entry(key.0).or_default().insert(key.1, order);
        }
        Some(())
    }

    async fn plan(&mut self, context: Context<'_>) -> Tasks {
        let Context { client, caches, mesh, authority } = context;
        let mut peers = caches.sites(&mesh.key);
        let clusters = self.keys.as_ref().map(|(_, clusters)| clusters);
        peers.retain(|it| it.namespace == mesh.key.namespace && clusters.is_some_and(|all| all.contains_key(&it.name)));
        peers.sort_by(|a, b| a.name.cmp(&b.name));
        let mut records = caches.deliveries.by_index(&mesh.key.to_string());
        records.sort_by_key(|it| (it.object.metadata.creation_timestamp.clone(), it.object.name_any()));
        let host = mesh.registry.as_ref().and_then(|registry| registry.host.as_deref()).unwrap_or_default();
        let parsed = Vec::from_iter(records.iter().map(|it| Delivery::of(&it.object, host)));
        let all = parsed
            .iter()
            .zip(&records)
            .filter_map(|(delivery, it)| delivery.as_ref().ok().zip(it.object.status.as_ref()));
        let all = Vec::from_iter(all);
        let labels = Vec::from_iter(peers.iter().map(|peer| site_labels(&peer.name, peer.object.labels())));
        let labels = Vec::from_iter(&labels);
        let mut tasks = Tasks::default();
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        let mut steps = Vec::new();
        let mut statuses = std::mem::take(&mut self.statuses);
        let mut resolved = std::mem::take(&mut self.resolved);
        for (index, record) in records.iter().enumerate() {
            let old = statuses.remove(&record.uid).or_else(|| record.object.status.clone()).unwrap_or_default();
            let mut new = old.clone();
            let mut older = parsed[..index].iter().flatten();
            let (verdict, step) = match &parsed[index] {
                Err(reason) => (("Invalid", reason.clone()), Step::default()),
                Ok(delivery) if let Some(conflict) = older.find_map(|it| delivery.conflict(it, &labels)) => {
                    (conflict, Step::default())
                }
                Ok(delivery) => {
                    let (mut verdict, step) =
                        self.advance(delivery, &mut new, &peers, &labels, &mut resolved, &mut tasks);
                    let warnings = step.warning().into_iter().chain(delivery.warning(&new, &all, &labels));
                    verdict.1.extend(warnings.map(|text| format!("; warning: {text}")));
                    (verdict, step)
                }
            };
            conclude(&mut new, verdict, record.object.metadata.generation, &now());
            for row in step.rows.into_iter().chain(step.unselected) {
                rows.entry(row.site).or_default().push(row.status);
            }
            steps.push((record, old, new, step.orders));
        }
        // Before the statuses, so that a person who has waited for one finds the sites up to date.
        write_peers(context, &peers, rows).await;
        let mut orders = Vec::new();
        for (record, old, new, changed) in steps {
            // No order follows from a state that a restart would forget.
            let written = write_status(client, &record.object, &old, &new).await;
            let written = written.inspect_err(|error| {
                tracing::warn!(delivery = record.object.name_any(), error = %ErrorChain(error), "cannot write the status of a PeatDelivery");
            });
            let is_written = written.unwrap_or(false);
            self.statuses.insert(record.uid.clone(), if is_written { new } else { old });
            if is_written {
                orders.extend(changed);
            }
        }
        let repairs = self.damaged.iter().filter_map(|(delivery, site)| self.orders.get(delivery)?.get(site).cloned());
        for order in Vec::from_iter(orders.into_iter().chain(repairs).take(MAX_ORDERS)) {
            let known = self.orders.entry(order.delivery.clone()).or_default().entry(order.site.clone()).or_default();
            if order.generation >= known.generation {
                tasks.writes.push((order.id().to_string(), authority.sign_statement(&order)));
                self.damaged.remove(&(order.delivery.clone(), order.site.clone()));
                *known = order;
            }
        }
        Tasks { keep: Some(self.locks()), ..tasks }
    }

    /// Advances one delivery. Adds its request to `tasks`. `labels`: those of each of `peers`.
    fn advance(
        &self,
        delivery: &Delivery,
        status: &mut PeatDeliveryStatus,
        peers: &[Arc<PeerRecord>],
        labels: &[&Labels],
        resolved: &mut BTreeMap<String, Result<Resolved, String>>,
        tasks: &mut Tasks,
    ) -> (Verdict, Step) {
        let error = match resolved.remove(&delivery.request(status).0) {
            Some(Ok(answer)) => {
                delivery.resolved(status, answer);
                None
            }
            Some(Err(error)) => Some(error),
            None => None,
        };
        tasks.resolve.extend([delivery.request(status)]);
        let orders = self.orders.get(&delivery.name);
        let reports = self.reports.get(&delivery.name);
        let time = now();
        let sites = peers.iter().zip(labels).map(|(peer, labels)| Site {
            name: &peer.name,
            labels,
            last_seen: last_seen(&peer.object, &time),
            order: orders.and_then(|orders| orders.get(&peer.name)),
            report: reports.and_then(|reports| reports.get(&peer.name)),
        });
        let now = Timestamp::now().as_millisecond().unsigned_abs();
        let step = delivery.advance(status, &Vec::from_iter(sites), now);
        (delivery.verdict(status, &step, error.as_ref()), step)
    }

    /// The locks that a delivery has, or that a site serves or was sent.
    fn locks(&self) -> BTreeSet<String> {
        let own = self
            .statuses
            .values()
            .flat_map(|status| status.release.iter().chain(&status.history).chain(&status.mandatory));
        let sent = self.orders.values().flat_map(BTreeMap::values).flat_map(|it| it.live.iter().chain(&it.next));
        let served = self.reports.values().flat_map(BTreeMap::values).flat_map(|report| &report.serving);
        own.map(|release| &release.lock).chain(sent.chain(served).map(|release| &release.lock)).cloned().collect()
    }
}

/// `rows`: by site.
async fn write_peers(context: Context<'_>, peers: &[Arc<PeerRecord>], mut rows: BTreeMap<String, Vec<SiteDelivery>>) {
    let changed = peers.iter().filter_map(|peer| {
        let old = &peer.object.status.as_ref()?.deliveries;
        let new = rows.remove(&peer.name).unwrap_or_default();
        (*old != new).then(|| (peer, PeatPeerStatus { deliveries: new, ..PeatPeerStatus::default() }))
    });
    let mut changed: Vec<_> = changed.collect();
    // The progress of the first sites must not starve the others.
    rand::seq::SliceRandom::shuffle(&mut changed[..], &mut rand::rng());
    changed.truncate(MAX_PEERS);
    let writes: Vec<_> =
        changed.iter().map(|(peer, status)| apply_status(context.client, &peer.object, status, PEER_MANAGER)).collect();
    if let Some(error) = join_all(writes).await.into_iter().find_map(Result::err) {
        tracing::warn!(error = %ErrorChain(&error), "cannot write the deliveries of a site");
    }
}
