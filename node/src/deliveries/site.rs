//! A store of a site: fetches the releases of its orders, and serves each when all stores have it.
//!
//! It needs neither the hub nor the operator for that, once it knows when the site may switch.

use super::operator::{INTERVAL, Operator, put};
use super::owners::situations;
use super::reporting::{self, Exchange};
use super::state::{ALWAYS, Situation, State};
use futures::{FutureExt as _, StreamExt as _};
use peat_cli::output::size;
use peat_content::{Contents, Delivered, Lock, Priority, Progress, View};
use peat_delivery::link::{Facts, Held, Update};
use peat_delivery::{CURRENT, Consent, Id, Name, Order, Release, Report, Statement as _, open, root};
use peat_federation::Lineage;
use peat_images::Packed;
use peat_names::STORE_COLLECTION;
use peat_names::env::{DISK_LIMIT, IMAGE_PLATFORMS};
use peat_node_core::ids::{Collection, DELIVERY_COLLECTION, PeerId};
use peat_node_service::changes::{CollectionFilter, FeedEvent};
use peat_node_service::handle::NodeHandle;
use peat_node_transport::Sites;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

/// The kinds of the documents of [`STORE_COLLECTION`]: a [`State`] for each delivery, and a [`Store`] for each store.
const STATE: &str = "state";
const STORE: &str = "store";

/// How long a store that starts waits for another, which may have switched meanwhile.
const START_TIME: Duration = Duration::from_secs(10);

/// What one store has of the releases that it is ordered to fetch, by their locks.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Store {
    staged: BTreeSet<String>,
    obstacles: BTreeMap<String, String>,
    /// Why the site cannot run a release.
    misfits: BTreeMap<String, String>,
    /// The images that its registry has refused.
    refused: BTreeSet<String>,
    /// The last that it has got from the operator. Without any, it does not switch.
    consent: Option<Consent>,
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
    situations: BTreeMap<String, Situation>,
    /// By delivery: the last valid report of the site's operator.
    reports: BTreeMap<String, Report>,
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
    let exchange = Exchange::default();
    let serve = async {
        loop {
            if let Some((name, _)) = name_and_signers(sites) {
                Site::new(node, contents, &name, pod).follow(sites, &exchange).await;
            }
            sleep(INTERVAL).await;
        }
    };
    tokio::join!(serve, reporting::run(node, operator, &exchange));
}

/// The keys that sign orders and reports.
struct Signers {
    hub: Lineage,
    site: Lineage,
}

/// The name of the site, and the keys that it trusts.
fn name_and_signers(sites: &Sites) -> Option<(String, Signers)> {
    let state = sites.state.borrow().clone()?;
    let signers = Signers { hub: state.trust.hub.lineage.clone(), site: state.trust.own.clone() };
    Some((state.trust.site()?.name, signers))
}

/// Whether all of these stores have a release.
fn is_staged(stores: &[&Store], release: &Release) -> bool {
    stores.iter().all(|store| store.staged.contains(&release.lock))
}

/// Those of the names by which a pod can use the images of a lock.
fn fingerprints(lock: &Lock) -> BTreeSet<u32> {
    let mut all = BTreeSet::new();
    for image in lock.images.iter().filter(|image| image.subject.is_none()) {
        let Ok(repository) = image.repository.parse() else { continue };
        let by_digest = Name { repository, tag: None, digest: Some(image.manifest.sha256.to_string()) };
        all.insert(by_digest.fingerprint());
        if image.tag.is_some() {
            all.insert(Name { tag: image.tag.clone(), digest: None, ..by_digest }.fingerprint());
        }
    }
    all
}

impl<'a> Site<'a> {
    fn new(node: &'a NodeHandle, contents: &'a Contents, name: &'a str, pod: &'a str) -> Self {
        Self {
            node,
            contents,
            name,
            pod,
            documents: BTreeMap::new(),
            states: BTreeMap::new(),
            situations: BTreeMap::new(),
            reports: BTreeMap::new(),
            locks: BTreeMap::new(),
            kept: None,
            served: None,
            started: Instant::now(),
        }
    }

    /// Returns when the store fails, or the site has another name.
    async fn follow(mut self, sites: &Sites, exchange: &Exchange) -> Option<()> {
        let collections = [DELIVERY_COLLECTION, STORE_COLLECTION].into_iter().flat_map(Collection::parse);
        let mut feed = self.node.changes(None, CollectionFilter::new(collections, &format!("{}:", self.name))).ok()?;
        while self.receive(feed.next().await?.ok()?) {}
        loop {
            let (_, signers) = name_and_signers(sites).filter(|(name, _)| name == self.name)?;
            let consent =
                exchange.consent.borrow().clone().or_else(|| self.store(self.node.status().endpoint)?.consent);
            exchange.update.send_replace(self.reconcile(&signers, consent).await);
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
        let id = change.key.doc_id();
        let is_local = change.key.collection() == STORE_COLLECTION;
        let kinds = if is_local { [STATE, STORE] } else { [Order::KIND, Report::KIND] };
        if Id::parse(id).is_some_and(|id| kinds.contains(&id.kind)) {
            self.documents.remove(id);
            self.documents.extend(change.json.map(|json| (id.to_owned(), json)));
        }
        true
    }

    /// Takes the orders, switches and reports from the documents.
    fn read_documents(&mut self, signers: &Signers) {
        let now = self.now();
        for (id, json) in self.documents.iter().filter_map(|(id, json)| Some((Id::parse(id)?, json))) {
            let mut state = self.states.remove(id.delivery).unwrap_or_default();
            match id.kind {
                Order::KIND => state.accept(id, json, &signers.hub, now),
                STATE => state.merge(Id { kind: Order::KIND, ..id }, json, &signers.hub),
                Report::KIND => {
                    let report = open::<Report>(id, json, &signers.site, ALWAYS);
                    self.reports.extend(report.map(|(report, _)| (id.delivery.to_owned(), report)));
                }
                _ => {}
            }
            self.states.extend(state.order().is_some().then(|| (id.delivery.to_owned(), state)));
        }
        self.situations = situations(&self.states, &self.reports);
    }

    /// In seconds. The machine's clock may have been set back, which would shift windows and revive a retired key.
    fn now(&self) -> u64 {
        self.node.time().as_secs()
    }

    /// Each delivery. Both maps have the same keys.
    fn deliveries(&self) -> impl Iterator<Item = (&State, &Situation)> {
        self.states.values().zip(self.situations.values())
    }

    fn lock(&self, hash: &str) -> Option<&Lock> {
        self.locks.get(hash)?.1.as_ref()
    }

    /// What the store with this endpoint id has last written about itself.
    fn store(&self, peer: PeerId) -> Option<Store> {
        let id = Id { site: self.name, kind: STORE, delivery: &peer.to_string() }.to_string();
        serde_json::from_str(self.documents.get(&id)?).ok()
    }

    async fn reconcile(&mut self, signers: &Signers, consent: Option<Consent>) -> Update {
        self.read_documents(signers);
        self.fetch().await;
        let own = Store { consent, ..self.own_store() };
        let others = self.other_stores();
        let stores = Vec::from_iter([&own].into_iter().chain(others.iter().map(|(store, _)| store)));
        // Until then, it may not know the others, or what they have switched to.
        let is_alone = self.documents.keys().filter_map(|id| Id::parse(id)).filter(|id| id.kind == STORE).count() <= 1;
        let has_started =
            is_alone || others.iter().any(|(_, is_current)| *is_current) || self.started.elapsed() >= START_TIME;
        let has_started = has_started || self.served.is_some();
        let states = if has_started { self.states.clone() } else { Default::default() };
        for (delivery, mut state) in states {
            let before = state.switched();
            let Some(situation) = self.situations.get(&delivery) else { continue };
            let present = state.present(situation).map(|release| release.id.clone());
            state.advance(situation, |release| {
                // A signature that comes late changes the lock, and not what runs.
                let is_allowed = present.as_ref() == Some(&release.id)
                    || own
                        .consent
                        .as_ref()
                        .is_some_and(|it| it.objection(&delivery, &release.id, self.now()).is_none());
                let (view, _) = self.locks.get(&release.lock)?;
                (is_allowed && is_staged(&stores, release)).then(|| view.clone())
            });
            // A restart must find what was served.
            if self.write(STATE, &delivery, state.document()).await {
                if state.switched() != before {
                    let live = state.last_switch().and_then(|order| order.live.as_ref());
                    let release = live.map_or("none", |release| &release.id);
                    info!(delivery, release, "the site serves another release");
                }
                self.states.insert(delivery, state);
            }
        }
        self.situations = situations(&self.states, &self.reports);
        self.write(STORE, &self.node.status().endpoint.to_string(), json!(own)).await;
        if !has_started || !self.serve() {
            return Update::default();
        }
        Update {
            facts: self.deliveries().filter_map(|(state, situation)| self.facts(state, situation, &stores)).collect(),
            refused: stores.iter().flat_map(|store| &store.refused).cloned().collect(),
            ..Update::default()
        }
    }

    /// `stores`: this one, and those that are connected.
    fn facts(&self, state: &State, situation: &Situation, stores: &[&Store]) -> Option<Facts> {
        let order = state.order()?;
        let ordered = || order.live.iter().chain(&order.next);
        let held = |(release, _): (&Release, &View)| Held {
            release: release.clone(),
            images: self.lock(&release.lock).map(fingerprints).unwrap_or_default(),
        };
        let last_lock = state.held(situation).filter_map(|(release, _)| self.lock(&release.lock)).last();
        let newest = order.newest().map(|release| &release.lock);
        Some(Facts {
            order: order.clone(),
            serving: state.present(situation).cloned(),
            held: state.held(situation).map(held).collect(),
            host: last_lock.map(|lock| lock.host.clone()).unwrap_or_default(),
            rival: if newest.is_some() { situation.outranked_by.clone() } else { situation.replaced_by.clone() },
            misfit: stores.iter().find_map(|store| store.misfits.get(newest?)).cloned(),
            is_staged: order.newest().is_some_and(|release| is_staged(stores, release)),
            missing: self.progress(ordered()).missing,
            obstacle: stores.iter().find_map(|store| ordered().find_map(|it| store.obstacles.get(&it.lock))).cloned(),
            report: None,
        })
    }

    /// Reads the locks that have arrived, and tells the content what to fetch and to keep.
    async fn fetch(&mut self) {
        let mut wanted = Vec::new();
        let mut old = std::mem::take(&mut self.locks);
        for (state, situation) in self.deliveries() {
            for (release, view) in state.held(situation) {
                let is_present = state.present(situation) == Some(release);
                let priority = if is_present { Priority::Routine } else { Priority::Bulk };
                wanted.push((release.lock.clone(), Some(view.clone()), priority));
            }
            let Some(order) = state.valid_order(situation) else { continue };
            for (release, priority) in [(&order.live, Priority::Routine), (&order.next, Priority::Low)] {
                wanted.extend(release.as_ref().map(|it| (it.lock.clone(), state.lock(&it.lock), priority)));
            }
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
            let locks = self.locks.values().filter_map(|(_, lock)| lock.as_ref());
            self.contents.keep(contents, locks, knows_all);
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
        let mut store = Store { refused: self.contents.refused_images(), ..Store::default() };
        let orders = self.deliveries().filter_map(|(state, situation)| state.valid_order(situation));
        for release in orders.flat_map(|it| it.live.iter().chain(&it.next)) {
            let Progress { is_complete, excess, has_disk_error, .. } = self.progress([release].into_iter());
            let lock = release.lock.clone();
            let pod = self.pod;
            let platforms = self.contents.platforms();
            if let Some(image) = self.lock(&lock).and_then(|lock| lock.foreign_image(platforms)) {
                let advice = format!("push one, or add the site's other platforms to {IMAGE_PLATFORMS}");
                let platforms = platforms.join(" or ");
                store.misfits.insert(lock, format!("{} has no build for {platforms}: {advice}", image.repository));
            } else if is_complete {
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
        let connected = self.node.peers().into_iter().filter(|peer| peer.connected.is_some());
        connected.filter_map(|peer| Some((self.store(peer.peer)?, peer.is_up_to_date))).collect()
    }

    /// Updates the registry. Returns false while a lock has yet to come from another store.
    fn serve(&mut self) -> bool {
        let mut deliveries = Vec::from_iter(self.deliveries());
        deliveries.sort_by_key(|(state, _)| state.switched());
        let mut all = Vec::new();
        for (state, situation) in deliveries {
            let present = state.present(situation);
            all.extend(state.held(situation).map(|(release, _)| (release.lock.clone(), present == Some(release))));
        }
        // The tags of present releases replace those of all others.
        all.sort_by_key(|(_, is_present)| *is_present);
        let lock = |hash: &String| self.lock(hash);
        let (all, missing): (Vec<_>, Vec<_>) = all.into_iter().partition(|(hash, _)| lock(hash).is_some());
        if self.served.as_ref() != Some(&all) {
            let mut delivered = Delivered::default();
            all.iter().for_each(|(hash, is_present)| {
                lock(hash).into_iter().for_each(|it| delivered.add(it, is_present.then_some(CURRENT)))
            });
            let mut switches = Vec::new();
            for (state, situation) in self.deliveries() {
                switches.extend(state.last_release().map(|order| (order, state.present(situation).is_some())));
            }
            switches.sort_by_key(|(order, is_present)| (*is_present, order.generation));
            let files = root::files(switches.into_iter());
            if let (Ok(name), Ok(artifact)) =
                (format!("{}:{CURRENT}", root::REPOSITORY).parse(), Packed::of_files(&files))
            {
                delivered.set_made(name, artifact);
            }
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
