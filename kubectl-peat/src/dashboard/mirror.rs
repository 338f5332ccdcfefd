//! The objects that `check` reads, kept current by one watch for each kind, and how old they are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, Event, Namespace, Pod, ResourceQuota};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ListParams};
use kube::{Resource, ResourceExt as _};
use peat_crds::names::label;
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::feed::{Failure, Feed, Freshness, Kind, Query, SHORTEST_TIMEOUT, Signals, within};
use super::login::Login;
use crate::cluster::{Cluster, OPERATOR_NAME, OrNote as _};
use crate::objects::Objects;

/// A quiet watch looks like a dead one, so the mirror asks the API server for its version this often.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before credentials that have failed are read again. A credential plugin may ask the user each time.
const LOGIN_PAUSE: Duration = Duration::from_secs(10);
/// A longer time between two answers means that this machine has slept, and its connections may be gone.
const MAX_PROBE_GAP: SignedDuration = SignedDuration::from_secs(15);
/// How often the objects that have no watch are read.
const UNWATCHED_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The objects of a cluster. Dropping it ends its requests.
pub(crate) struct Mirror {
    scope: Option<String>,
    feeds: Feeds,
    named: Arc<Mutex<NamedState>>,
    probe: Arc<Mutex<Probe>>,
    watches: Watches,
}

struct Feeds {
    webhooks: Arc<Feed<MutatingWebhookConfiguration>>,
    namespaces: Arc<Feed<Namespace>>,
    endpoint_slices: Arc<Feed<EndpointSlice>>,
    meshes: Arc<Feed<PeatMesh>>,
    peers: Arc<Feed<PeatPeer>>,
    deliveries: Arc<Feed<PeatDelivery>>,
    pods: Arc<Feed<Pod>>,
    deployments: Arc<Feed<Deployment>>,
    stateful_sets: Arc<Feed<StatefulSet>>,
    daemon_sets: Arc<Feed<DaemonSet>>,
    replica_sets: Arc<Feed<ReplicaSet>>,
    jobs: Arc<Feed<Job>>,
    config_maps: Arc<Feed<ConfigMap>>,
    quotas: Arc<Feed<ResourceQuota>>,
    network_policies: Arc<Feed<NetworkPolicy>>,
    events: Arc<Feed<Event>>,
}

/// The objects that `check` reads by name. A watch of CRDs would fetch those of the whole cluster, which can be huge.
#[derive(Clone)]
struct Named {
    definitions: Option<Vec<CustomResourceDefinition>>,
    /// For a user who may not list namespaces.
    namespace: Option<Namespace>,
}

#[derive(Default)]
struct NamedState {
    /// None before they are first read.
    objects: Option<Named>,
    freshness: Freshness,
}

/// The outcome of the requests for the version of the API server.
#[derive(Debug, Clone)]
struct Probe {
    answered_at: Timestamp,
    /// Why the last one has failed.
    problem: Option<String>,
}

/// How old the objects are.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Contact {
    /// The milliseconds since all of them were known to be current. A browser behind a tunnel has another clock.
    age: i64,
    /// Why they are no longer current.
    problem: Option<String>,
}

/// The tasks of a mirror.
#[derive(Default)]
struct Watches {
    signals: Arc<Signals>,
    feeds: Vec<Arc<dyn AnyFeed>>,
    tasks: JoinSet<()>,
}

/// A feed of any kind.
trait AnyFeed: Send + Sync {
    fn freshness(&self) -> Freshness;
    fn is_loaded(&self) -> bool;
}

impl<K: Kind> AnyFeed for Feed<K> {
    fn freshness(&self) -> Freshness {
        Self::freshness(self)
    }

    fn is_loaded(&self) -> bool {
        Self::is_loaded(self)
    }
}

impl Watches {
    fn start<K: Kind>(&mut self, query: Query<K>) -> Arc<Feed<K>> {
        let feed = Arc::new(Feed::new(Arc::clone(&self.signals)));
        self.feeds.push(feed.clone());
        let running = Arc::clone(&feed);
        self.tasks.spawn(async move { running.run(query).await });
        feed
    }
}

impl Mirror {
    /// Starts to watch a cluster that has just answered.
    pub(crate) fn start(cluster: &Cluster, login: Login) -> Self {
        let cluster = &Cluster { client: login.client(&cluster.namespace), ..cluster.clone() };
        let mut watches = Watches::default();
        let scope = cluster.scope.as_deref();
        let of_operator = ListParams::default().labels(&format!("{}={OPERATOR_NAME}", label::NAME));
        let feeds = Feeds {
            peers: watches.start(in_scope(cluster)),
            webhooks: watches.start(everywhere(cluster)),
            namespaces: watches.start(everywhere(cluster)),
            endpoint_slices: watches.start(Query { params: of_operator, ..everywhere(cluster) }),
            meshes: watches.start(everywhere_or_in(cluster, Some(&cluster.namespace))),
            deliveries: watches.start(in_scope(cluster)),
            // These two also have the objects of the operator, which is in another namespace.
            pods: watches.start(everywhere_or_in(cluster, scope)),
            deployments: watches.start(everywhere_or_in(cluster, scope)),
            stateful_sets: watches.start(in_scope(cluster)),
            daemon_sets: watches.start(in_scope(cluster)),
            replica_sets: watches.start(in_scope(cluster)),
            jobs: watches.start(in_scope(cluster)),
            config_maps: watches
                .start(Query { params: ListParams::default().labels(label::MESH_UID), ..in_scope(cluster) }),
            quotas: watches.start(in_scope(cluster)),
            network_policies: watches.start(in_scope(cluster)),
            // A selector cannot name both reasons that the findings read.
            events: watches.start(Query { params: ListParams::default().fields("type=Warning"), ..in_scope(cluster) }),
        };
        let named = Arc::default();
        let probe = Arc::new(Mutex::new(Probe { answered_at: Timestamp::now(), problem: None }));
        watches.tasks.spawn(read_named(cluster.clone(), Arc::clone(&named), Arc::clone(&watches.signals)));
        watches.tasks.spawn(run_probe(cluster.clone(), login, Arc::clone(&probe), Arc::clone(&watches.signals)));
        Self { scope: cluster.scope.clone(), feeds, named, probe, watches }
    }

    /// A number that rises after each change of [`Self::objects`].
    pub(super) fn changes(&self) -> u64 {
        self.watches.signals.changes.load(Ordering::SeqCst)
    }

    pub(super) fn contact(&self, now: Timestamp) -> Contact {
        let probe = lock(&self.probe).clone();
        let named = lock(&self.named).freshness.clone();
        Contact::of(probe, self.watches.feeds.iter().map(|feed| feed.freshness()).chain([named]), now)
    }

    /// The objects as [`Cluster::objects`] would list them. None until each kind has been read once.
    pub(super) fn objects(&self) -> Option<Objects> {
        let named = lock(&self.named).objects.clone()?;
        if !self.watches.feeds.iter().all(|feed| feed.is_loaded()) {
            return None;
        }
        let Self { feeds, scope, .. } = self;
        let mut unreadable = BTreeSet::new();
        let mut meshes = unreadable.or_note("meshes", feeds.meshes.select_without_fallback(any));
        if unreadable.contains("meshes") {
            meshes = unreadable.or_note("meshes_of_the_namespace", feeds.meshes.select(any));
        }
        let mut namespaces = unreadable.or_note("namespaces", feeds.namespaces.select(any));
        if unreadable.contains("namespaces") {
            namespaces.extend(named.namespace);
        }
        let mut deliveries = Vec::new();
        if meshes.iter().any(|mesh| mesh.spec.registry.is_some()) {
            deliveries = unreadable.or_note("deliveries", feeds.deliveries.select(any));
        }
        let is_failure = |event: &Event| matches!(event.reason.as_deref(), Some("FailedCreate" | "FailedMount"));
        // Every field is named, so that a new one does not compile without its watch.
        Some(Objects {
            scope: scope.clone(),
            definitions: unreadable.or_note("definitions", named.definitions),
            webhooks: unreadable.or_note("webhooks", feeds.webhooks.select(any)),
            operators: unreadable.or_note("operators", feeds.deployments.select_without_fallback(is_of_operator)),
            operator_pods: unreadable.or_note("operator_pods", feeds.pods.select_without_fallback(is_of_operator)),
            endpoint_slices: unreadable.or_note("endpoint_slices", feeds.endpoint_slices.select(any)),
            namespaces,
            meshes,
            peers: unreadable.or_note("peers", feeds.peers.select(any)),
            deliveries,
            pods: unreadable.or_note("pods", feeds.pods.select(|pod| self.is_in_scope(pod))),
            deployments: unreadable.or_note("deployments", feeds.deployments.select(|it| self.is_in_scope(it))),
            stateful_sets: unreadable.or_note("stateful_sets", feeds.stateful_sets.select(any)),
            daemon_sets: unreadable.or_note("daemon_sets", feeds.daemon_sets.select(any)),
            replica_sets: unreadable.or_note("replica_sets", feeds.replica_sets.select(any)),
            jobs: unreadable.or_note("jobs", feeds.jobs.select(any)),
            config_maps: unreadable.or_note("config_maps", feeds.config_maps.select(any)),
            quotas: unreadable.or_note("quotas", feeds.quotas.select(any)),
            limits: BTreeMap::new(),
            network_policies: unreadable.or_note("network_policies", feeds.network_policies.select(any)),
            events: unreadable.or_note("events", feeds.events.select(is_failure)),
            unreadable,
        })
    }

    fn is_in_scope(&self, object: &impl Resource) -> bool {
        self.scope.is_none() || self.scope == object.meta().namespace
    }
}

impl Contact {
    /// The objects are as old as the oldest feed.
    fn of(probe: Probe, feeds: impl Iterator<Item = Freshness>, now: Timestamp) -> Self {
        let mut current_at = probe.answered_at;
        let mut problem = probe.problem;
        for freshness in feeds {
            if let Freshness::Stale { since, cause } = freshness {
                current_at = since.map_or(current_at, |since| since.min(current_at));
                problem.get_or_insert(cause);
            }
        }
        Self { age: (now.as_millisecond() - current_at.as_millisecond()).max(0), problem }
    }
}

fn everywhere<K: Kind>(cluster: &Cluster) -> Query<K> {
    Query { api: Api::all(cluster.client.clone()), fallback: None, params: ListParams::default() }
}

fn everywhere_or_in<K>(cluster: &Cluster, namespace: Option<&str>) -> Query<K>
where
    K: Kind + Resource<Scope = NamespaceResourceScope>,
{
    Query { fallback: namespace.map(|namespace| cluster.within(namespace)), ..everywhere(cluster) }
}

fn in_scope<K: Kind + Resource<Scope = NamespaceResourceScope>>(cluster: &Cluster) -> Query<K> {
    Query { api: cluster.listed(), fallback: None, params: ListParams::default() }
}

fn any<K>(_: &K) -> bool {
    true
}

fn is_of_operator<K: Resource>(object: &K) -> bool {
    object.labels().get(label::NAME).is_some_and(|name| name == OPERATOR_NAME)
}

async fn read_named(cluster: Cluster, named: Arc<Mutex<NamedState>>, signals: Arc<Signals>) {
    let namespaces = Api::<Namespace>::all(cluster.client.clone());
    let mut is_server_lost = signals.is_server_lost.subscribe();
    let mut read_at = None;
    while is_server_lost.wait_for(|is_lost| !is_lost).await.is_ok() {
        let read = async { tokio::join!(cluster.definitions(), namespaces.get(&cluster.namespace)) };
        let Ok((Ok(definitions), namespace)) = timeout(SHORTEST_TIMEOUT, read).await else {
            let cause = "The API server does not send the CRDs of Peat.".to_owned();
            lock(&named).freshness = Freshness::Stale { since: read_at, cause };
            sleep(PROBE_INTERVAL).await;
            continue;
        };
        read_at = Some(Timestamp::now());
        let objects = Some(Named { definitions, namespace: namespace.ok() });
        *lock(&named) = NamedState { objects, freshness: Freshness::Current };
        signals.changes.fetch_add(1, Ordering::SeqCst);
        sleep(UNWATCHED_POLL_INTERVAL).await;
    }
}

async fn run_probe(cluster: Cluster, login: Login, probe: Arc<Mutex<Probe>>, signals: Arc<Signals>) {
    loop {
        let failure = match within(PROBE_TIMEOUT, cluster.client.apiserver_version()).await {
            // A refusal is an answer too, and some clusters hide their version.
            Err(failure) if matches!(failure.code(), Some(403 | 404)) => None,
            answer => answer.err(),
        };
        lock(&probe).record(failure.as_ref(), &signals, Timestamp::now());
        if failure.is_some_and(|failure| failure.needs_login()) {
            sleep(LOGIN_PAUSE).await;
            login.renew().await;
        } else {
            sleep(PROBE_INTERVAL).await;
        }
    }
}

impl Probe {
    fn record(&mut self, failure: Option<&Failure>, signals: &Signals, now: Timestamp) {
        signals.is_server_lost.send_replace(failure.is_some());
        if failure.is_some() || now.duration_since(self.answered_at) > MAX_PROBE_GAP {
            signals.distrust.notify_waiters();
        }
        if failure.is_none() {
            self.answered_at = now;
        }
        self.problem = failure.map(|failure| failure.cause("read its version"));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn objects_are_as_old_as_the_oldest_feed() {
        let probe = Probe { answered_at: at(99), problem: None };
        let stale = |second, cause: &str| Freshness::Stale { since: Some(at(second)), cause: cause.to_owned() };
        let current = Contact::of(probe.clone(), [Freshness::Current].into_iter(), at(100));
        assert_eq!(current, Contact { age: 1_000, problem: None });
        let feeds = [Freshness::Current, stale(90, "pods"), stale(70, "jobs")];
        assert_eq!(
            Contact::of(probe, feeds.into_iter(), at(100)),
            Contact { age: 30_000, problem: Some("pods".into()) }
        );
    }

    #[test]
    fn watches_are_distrusted_after_this_machine_has_slept() {
        for (gap, is_distrusted) in [(MAX_PROBE_GAP.as_secs(), false), (MAX_PROBE_GAP.as_secs() + 1, true)] {
            let signals = Signals::default();
            let distrust = signals.distrust.notified();
            Probe { answered_at: at(0), problem: None }.record(None, &signals, at(gap));
            assert_eq!(futures::FutureExt::now_or_never(distrust).is_some(), is_distrusted);
        }
    }

    #[test]
    fn quiet_feeds_are_not_current_without_an_answer_to_the_probe() {
        let probe = Probe { answered_at: at(90), problem: Some("silence".to_owned()) };
        let contact = Contact::of(probe, [Freshness::Current].into_iter(), at(100));
        assert_eq!(contact, Contact { age: 10_000, problem: Some("silence".into()) });
    }
}
