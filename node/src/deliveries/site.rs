//! A store of a site: fetches the releases of its orders, and serves each when all stores have it.
//!
//! It needs neither the hub nor the operator for that. The operator only adds the report.

use super::operator::{INTERVAL, Operator, put};
use super::state::State;
use futures::{FutureExt as _, StreamExt as _};
use peat_cli::output::size;
use peat_content::{Contents, Delivered, Lock, Priority, Progress, View};
use peat_delivery::link::{Facts, Update};
use peat_delivery::{CURRENT, Id, Order, Release, Report, Statement as _};
use peat_federation::Lineage;
use peat_names::{STORE_COLLECTION, env::DISK_LIMIT};
use peat_node_core::ids::{Collection, DELIVERY_COLLECTION};
use peat_node_service::changes::{CollectionFilter, FeedEvent};
use peat_node_service::handle::NodeHandle;
use peat_node_transport::Sites;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

/// The kinds of the documents of [`STORE_COLLECTION`]: a [`State`] for each delivery, and a [`Store`] for each store.
const STATE: &str = "state";
const STORE: &str = "store";

/// How long a store that starts waits for another, which may have switched meanwhile.
const START_TIME: Duration = Duration::from_secs(10);

/// The most deliveries of one update.
const MAX_FACTS: usize = 16;

/// What one store has of the releases that it is ordered to fetch, by their locks.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Store {
    staged: BTreeSet<String>,
    obstacles: BTreeMap<String, String>,
}

struct Site<'a> {
    node: &'a NodeHandle,
    contents: &'a Contents,
    name: &'a str,
    pod: &'a str,
    /// Of both collections, by id.
    documents: BTreeMap<String, String>,
    /// By delivery.
    states: BTreeMap<String, State>,
    /// By their hashes, once they have arrived.
    locks: BTreeMap<String, (View, Option<Lock>)>,
    /// The hashes and priorities of the locks at the last call of `Contents::keep`, and whether each was read.
    kept: Option<Vec<(String, Priority, bool)>>,
    /// The locks that its registry serves. None until it does.
    served: Option<Vec<(String, bool)>>,
    started: Instant,
}

pub(super) async fn run(node: &NodeHandle, sites: &Sites, operator: &Operator, pod: &str) {
    let Ok(contents) = node.contents() else { return };
    let (facts, to_report) = watch::channel(Vec::new());
    let serve = async {
        loop {
            if let Some((name, _)) = standing(sites) {
                let (documents, states, locks, kept, served) = Default::default();
                let started = Instant::now();
                let site = Site { node, contents, name: &name, pod, documents, states, locks, kept, served, started };
                site.follow(sites, &facts).await;
            }
            sleep(INTERVAL).await;
        }
    };
    tokio::join!(serve, report(node, operator, to_report));
}

/// The name of the site, and the keys of its hub.
fn standing(sites: &Sites) -> Option<(String, Lineage)> {
    let state = sites.state.borrow().clone()?;
    Some((state.standing.site()?.name, state.standing.hub.lineage.clone()))
}

/// Passes the facts to the operator, and writes the reports that it answers with.
async fn report(node: &NodeHandle, operator: &Operator, facts: watch::Receiver<Vec<Facts>>) {
    loop {
        sleep(INTERVAL).await;
        let all = facts.borrow().clone();
        for chunk in all.chunks(MAX_FACTS) {
            let mut facts = chunk.to_vec();
            for facts in &mut facts {
                let id = Id { kind: Report::KIND, ..facts.order.id() }.to_string();
                let stored = async { node.get(super::operator::key(DELIVERY_COLLECTION, &id)?).await.ok()? }.await;
                facts.report = stored.map(|document| document.to_json()).filter(|json| json.len() < 4096);
            }
            let Some(tasks) = operator.ask(&Update { facts, ..Update::default() }).await else { break };
            for (id, json) in tasks.writes {
                put(node, DELIVERY_COLLECTION, &id, &json).await;
            }
        }
    }
}

impl Site<'_> {
    /// Returns when the store fails, or the site has another name.
    async fn follow(mut self, sites: &Sites, facts: &watch::Sender<Vec<Facts>>) -> Option<()> {
        let collections = [DELIVERY_COLLECTION, STORE_COLLECTION].into_iter().flat_map(Collection::parse);
        let mut feed = self.node.changes(None, CollectionFilter::new(collections, &format!("{}:", self.name))).ok()?;
        while self.receive(feed.next().await?.ok()?) {}
        loop {
            let (_, hub) = standing(sites).filter(|(name, _)| name == self.name)?;
            facts.send_replace(self.reconcile(&hub).await);
            let mut next = timeout(INTERVAL, feed.next()).await.ok();
            while let Some(event) = next {
                self.receive(event?.ok()?);
                next = feed.next().now_or_never();
            }
        }
    }

    /// Returns false at the end of the snapshot.
    fn receive(&mut self, event: FeedEvent) -> bool {
        let FeedEvent::Change(change) = event else { return false };
        let (id, is_local) = (change.key.doc_id(), change.key.collection() == STORE_COLLECTION);
        if Id::parse(id)
            .is_some_and(|id| if is_local { [STATE, STORE].contains(&id.kind) } else { id.kind == Order::KIND })
        {
            self.documents.remove(id);
            self.documents.extend(change.json.map(|json| (id.to_owned(), json)));
        }
        true
    }

    async fn reconcile(&mut self, hub: &Lineage) -> Vec<Facts> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        for (id, json) in self.documents.iter().filter_map(|(id, json)| Some((Id::parse(id)?, json))) {
            let mut state = self.states.remove(id.delivery).unwrap_or_default();
            match id.kind {
                Order::KIND => state.accept(id, json, hub, now),
                STATE => state.merge(Id { kind: Order::KIND, ..id }, json, hub),
                _ => {}
            }
            self.states.extend(state.order().is_some().then(|| (id.delivery.to_owned(), state)));
        }
        self.fetch().await;
        let (own, others) = (self.own_store(), self.other_stores());
        let is_staged = |it: &Release| {
            others.iter().map(|(store, _)| store).chain([&own]).all(|store| store.staged.contains(&it.lock))
        };
        // Until then, it may not know the others, or what they have switched to.
        let is_alone = self.documents.keys().filter_map(|id| Id::parse(id)).filter(|id| id.kind == STORE).count() <= 1;
        let has_started =
            is_alone || others.iter().any(|(_, is_current)| *is_current) || self.started.elapsed() >= START_TIME;
        let has_started = has_started || self.served.is_some();
        for (delivery, mut state) in self.states.clone().into_iter().filter(|_| has_started) {
            let before = state.switched();
            state.advance(|release| {
                self.locks.get(&release.lock).filter(|_| is_staged(release)).map(|(view, _)| view.clone())
            });
            // A restart must find what was served.
            if self.write(STATE, &delivery, state.document()).await {
                if state.switched() != before {
                    let release = state.releases().next_back().map_or("none", |(release, _)| &release.id);
                    info!(delivery, release, "the site serves another release");
                }
                self.states.insert(delivery, state);
            }
        }
        self.write(STORE, &self.node.status().endpoint.to_string(), json!(own)).await;
        if !has_started || !self.serve() {
            return Vec::new();
        }
        let facts = |state: &State| {
            let order = state.order()?.clone();
            let ordered = || order.live.iter().chain(&order.next);
            let stores = [&own].into_iter().chain(others.iter().map(|(store, _)| store));
            let obstacle = stores.flat_map(|store| ordered().filter_map(|it| store.obstacles.get(&it.lock))).next();
            Some(Facts {
                serving: state.releases().next_back().map(|(release, _)| release.clone()),
                is_staged: order.newest().is_some_and(is_staged),
                missing: self.progress(ordered()).missing,
                obstacle: obstacle.cloned(),
                report: None,
                order,
            })
        };
        self.states.values().filter_map(facts).collect()
    }

    /// Reads the locks that have arrived, and tells the content what to fetch and to keep.
    async fn fetch(&mut self) {
        let (mut wanted, mut old) = (Vec::new(), std::mem::take(&mut self.locks));
        for state in self.states.values() {
            let served = state.releases().rev().enumerate();
            let priority = |age| if age == 0 { Priority::Routine } else { Priority::Bulk };
            wanted
                .extend(served.map(|(age, (release, view))| (release.lock.clone(), Some(view.clone()), priority(age))));
            let ordered =
                state.order().into_iter().flat_map(|it| [(&it.live, Priority::Routine), (&it.next, Priority::Low)]);
            wanted.extend(ordered.filter_map(|(release, priority)| {
                release.as_ref().map(|it| (it.lock.clone(), state.lock(&it.lock), priority))
            }));
        }
        for (hash, view, _) in &wanted {
            let (view, lock) = match (self.locks.remove(hash).or_else(|| old.remove(hash)), view) {
                (Some(known @ (_, Some(_))), _) => known,
                (_, Some(view)) => (view.clone(), None),
                (Some(known), None) => known,
                (None, None) => {
                    let Some(view) = self.node.find_lock(hash).await else { continue };
                    (view, None)
                }
            };
            let lock = if lock.is_none() { self.node.read_lock(&view).await } else { lock };
            self.locks.insert(hash.clone(), (view, lock));
        }
        let known = wanted.iter().filter_map(|(hash, _, priority)| Some((hash, self.locks.get(hash)?, *priority)));
        let kept =
            Vec::from_iter(known.clone().map(|(hash, (_, lock), priority)| (hash.clone(), priority, lock.is_some())));
        // A release that has not arrived may need the layers of one that it replaces.
        let knows_all = kept.len() == wanted.len() && kept.iter().all(|(.., is_read)| *is_read);
        if self.kept.replace(kept.clone()) != Some(kept) {
            let contents = known.flat_map(|(_, (view, lock), priority)| {
                let blobs = lock.iter().flat_map(|lock| lock.contents(self.contents.platforms()));
                let blobs = blobs.map(move |(spec, is_needed)| (spec, is_needed.then_some(priority)));
                blobs.chain([(view.content, Some(Priority::Priority))])
            });
            self.contents.keep(contents, knows_all);
        }
    }

    /// While a lock is missing, it is not complete, and the missing bytes are unknown.
    fn progress<'r>(&self, releases: impl Iterator<Item = &'r Release>) -> Progress {
        let locks: Vec<_> = releases.map(|release| self.locks.get(&release.lock)).collect();
        let blobs = locks.iter().flatten().flat_map(|(view, lock)| {
            let blobs = lock.iter().flat_map(|lock| lock.contents(self.contents.platforms()));
            blobs.filter_map(|(spec, is_needed)| is_needed.then_some(spec)).chain([view.content])
        });
        let progress = self.contents.progress(blobs);
        let has_locks = locks.iter().all(|lock| lock.is_some_and(|(_, lock)| lock.is_some()));
        if has_locks { progress } else { Progress { is_complete: false, missing: 0, ..progress } }
    }

    fn own_store(&self) -> Store {
        let mut store = Store::default();
        for release in self.states.values().filter_map(State::order).flat_map(|it| it.live.iter().chain(&it.next)) {
            let Progress { is_complete, excess, has_disk_error, .. } = self.progress([release].into_iter());
            let (lock, pod) = (release.lock.clone(), self.pod);
            if is_complete {
                store.staged.insert(lock);
            } else if has_disk_error {
                store.obstacles.insert(lock, format!("the disk of {pod} has failed: see its log"));
            } else if excess > 0 {
                let advice = format!("raise spec.persistence.size at the site, and {DISK_LIMIT} if you have set it");
                store.obstacles.insert(lock, format!("{pod} lacks {}: {advice}", size(excess)));
            }
        }
        store
    }

    /// The stores that are connected, and whether this one has their documents. One that is down holds up no release.
    fn other_stores(&self) -> Vec<(Store, bool)> {
        let store = |peer: peat_node_core::peers::PeerView| {
            let id = Id { site: self.name, kind: STORE, delivery: &peer.peer.to_string() }.to_string();
            Some((
                serde_json::from_str(self.documents.get(&id).filter(|_| peer.connected.is_some())?).ok()?,
                peer.is_up_to_date,
            ))
        };
        self.node.peers().into_iter().filter_map(store).collect()
    }

    /// Updates the registry. Returns false while a lock has yet to come from another store.
    fn serve(&mut self) -> bool {
        let mut states: Vec<_> = self.states.values().collect();
        states.sort_by_key(|state| state.switched());
        let earlier =
            states.iter().flat_map(|state| state.releases().rev().skip(1).collect::<Vec<_>>().into_iter().rev());
        let present = states.iter().filter_map(|state| state.releases().next_back());
        let all = earlier.map(|(it, _)| (it.lock.clone(), false)).chain(present.map(|(it, _)| (it.lock.clone(), true)));
        let lock = |hash: &String| self.locks.get(hash)?.1.as_ref();
        let (all, missing): (Vec<_>, Vec<_>) = all.partition(|(hash, _)| lock(hash).is_some());
        if self.served.as_ref() != Some(&all) {
            let mut delivered = Delivered::default();
            all.iter().for_each(|(hash, is_present)| {
                lock(hash).into_iter().for_each(|it| delivered.add(it, is_present.then_some(CURRENT)))
            });
            self.contents.set_delivered(delivered);
            self.served = Some(all);
        }
        missing.iter().all(|(_, is_present)| !is_present)
    }

    /// Writes a document of the stores unless it is so already. Returns whether it is durable.
    async fn write(&mut self, kind: &str, name: &str, document: Value) -> bool {
        let id = Id { site: self.name, kind, delivery: name }.to_string();
        if self.documents.get(&id).and_then(|json| serde_json::from_str::<Value>(json).ok()).as_ref() == Some(&document)
        {
            return true;
        }
        let is_written = put(self.node, STORE_COLLECTION, &id, &document.to_string()).await;
        self.documents.extend(is_written.then(|| (id, document.to_string())));
        is_written
    }
}
