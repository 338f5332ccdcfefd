//! Starts the watches of the API server, and requeues the keys that a change affects.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::{Config, watcher};
use kube::{Api, Resource};
use peat_crds::names::label;
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use peat_operator_core::names::NamespacedName;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::managed_fields::keep_in_stored_version;
use super::{Context, Queues, status_interval};
use crate::authority::mesh::selector;
use crate::caches::Caches;
use crate::peers::PodPhase;
use crate::peers::Role;
use crate::readiness::Readiness;
use crate::records::{
    self, ClaimRecord, LimitRangeRecord, MeshRecord, NamespaceRecord, NodeRecord, PeerRecord, PodRecord, QuotaRecord,
    SecretRecord, UninjectedPodRecord,
};
use crate::reflector::{Cache, Change, Indexed, Uid, reflect};

/// The names of the caches in [`Readiness`].
pub const CACHE_NAMES: [&str; 10] = [
    MeshRecord::CACHE_NAME,
    NamespaceRecord::CACHE_NAME,
    NodeRecord::CACHE_NAME,
    PodRecord::CACHE_NAME,
    UninjectedPodRecord::CACHE_NAME,
    PeerRecord::CACHE_NAME,
    SecretRecord::CACHE_NAME,
    LimitRangeRecord::CACHE_NAME,
    QuotaRecord::CACHE_NAME,
    ClaimRecord::CACHE_NAME,
];
/// Delay before the objects of a deleted mesh are deleted. A PeatMesh that is replaced returns within a moment; all
/// replicas must then still know its authority, or they would inject pods with different UIDs.
const DELETION_DELAY: Duration = Duration::from_secs(5);

/// Delay before the sites of a mesh are reconciled, to combine the changes of many.
const SITES_DELAY: Duration = Duration::from_millis(200);

/// Interval at which the operator looks for the CRD of PeatDeliveries while that is missing.
const CRD_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The watches of the API server.
#[derive(Clone, Debug)]
pub struct Watches {
    /// The caches to fill and the queues to add keys to.
    pub context: Context,
    /// Namespace of the operator, which has the Secrets of the certificate authorities.
    pub operator_namespace: String,
    /// Notified when a cache has synced.
    pub readiness: Readiness,
    /// Tracks the tasks of the watches.
    pub tasks: TaskTracker,
    /// Stops the watches.
    pub stop: CancellationToken,
}

impl Watches {
    /// Starts all watches.
    pub fn start(&self) {
        let caches = &self.context.caches;
        let all = Config::default;
        let injected = all().labels(label::MESH_UID);
        let not_injected = all().labels(&format!("!{}", label::MESH_UID));
        let authorities = all().labels(&selector());
        let own_secrets =
            Api::<PartialObjectMeta<Secret>>::namespaced(self.context.client.clone(), &self.operator_namespace);
        self.watch(self.api(), all(), &caches.mesh_objects, records::mesh, mesh_changed);
        self.watch(self.api(), all(), &caches.namespaces, records::namespace, namespace_changed);
        // The operator reads a pod's zone here when the pod registers. Later changes do not matter.
        self.watch(self.api(), all(), &caches.nodes, records::node, |_, _, _| {});
        self.watch(self.api(), injected, &caches.pods, records::pod, pod_changed);
        let uninjected_pods = &caches.uninjected_pods;
        self.watch(self.api(), not_injected, uninjected_pods, records::uninjected_pod, uninjected_pod_changed);
        self.watch(self.api(), all(), &caches.peers, records::peat_peer, peer_changed);
        self.watch(own_secrets, authorities, &caches.secrets, records::secret, secret_changed);
        self.watch(self.api(), all(), &caches.limit_ranges, records::limit_range, affects_stores);
        self.watch(self.api(), all().labels(label::STORE), &caches.claims, records::claim, affects_stores);
        self.watch(self.api(), all(), &caches.quotas, records::quota, |_, _, _| {});
        self.spawn(self.clone().watch_deliveries());
        self.spawn(keep_in_stored_version::<PeatMesh>(self.context.client.clone()));
        self.spawn(keep_in_stored_version::<PeatPeer>(self.context.client.clone()));
        self.spawn(keep_in_stored_version::<PeatDelivery>(self.context.client.clone()));
    }

    fn spawn(&self, watch: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(watch));
    }

    /// Waits for the CRD first, which an upgrade may not have installed.
    async fn watch_deliveries(self) {
        let api = self.api::<PeatDelivery>();
        let Context { caches, queues, .. } = &self.context;
        while api.list(&kube::api::ListParams::default().limit(1)).await.is_err() {
            tokio::time::sleep(CRD_POLL_INTERVAL).await;
        }
        let on_change = |change: Change<records::DeliveryRecord>| queues.deliveries.add(change.record().uid.clone());
        let on_synced = || caches.has_deliveries.store(true, std::sync::atomic::Ordering::Relaxed);
        let events = watcher(api, Config::default());
        let cache = Arc::clone(&caches.deliveries);
        reflect(events, cache, records::delivery, on_change, on_synced, self.stop.clone()).await;
    }

    /// The API of a kind in all namespaces.
    fn api<K: Resource<DynamicType = ()>>(&self) -> Api<K> {
        Api::all(self.context.client.clone())
    }

    /// Keeps a record of each object in `cache`, and calls `on_change` to requeue what depends on it.
    fn watch<K, R>(
        &self,
        api: Api<K>,
        config: Config,
        cache: &Arc<Cache<R>>,
        parse: fn(K) -> (Uid, Option<R>),
        on_change: fn(&Caches, &Queues, Change<R>),
    ) where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
        R: Indexed + PartialEq + Send + Sync + 'static,
    {
        let cache = Arc::clone(cache);
        let context = self.context.clone();
        let readiness = self.readiness.clone();
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            let on_change = |change| on_change(&context.caches, &context.queues, change);
            let on_synced = || {
                context.caches.rebuild_meshes();
                readiness.set_ready(R::CACHE_NAME);
            };
            reflect(watcher(api, config), cache, parse, on_change, on_synced, stop).await;
        });
    }
}

fn mesh_changed(caches: &Caches, queues: &Queues, change: Change<MeshRecord>) {
    caches.rebuild_meshes();
    let uids = caches.mesh_uids(&change.record().key);
    let delay = match &change {
        Change::Upserted(mesh, Some(earlier)) if mesh.has_spec_of(earlier) => {
            return uids.into_iter().for_each(|uid| queues.meshes.add_after(uid, status_interval(caches)));
        }
        Change::Upserted(..) => Duration::ZERO,
        Change::Removed(_) => DELETION_DELAY,
    };
    queues.federations.add(change.record().key.to_string());
    for uid in uids {
        caches.directory.wake_all(&uid);
        for pod in caches.pods.by_index(&uid) {
            update_role(caches, &pod.uid);
            queues.pods.add(pod.uid.clone());
            if pod.unstarted_owner.is_some() {
                queues.uninjected_pods.add(pod.uid.clone());
            }
        }
        queues.meshes.add_after(uid, delay);
    }
    for peer in caches.external_peers(&change.record().key) {
        queues.external_peers.add(peer.uid.clone());
    }
}

/// The labels of a namespace decide which meshes admit it.
fn namespace_changed(caches: &Caches, queues: &Queues, change: Change<NamespaceRecord>) {
    let name = &change.record().name;
    for mesh in caches.all_meshes() {
        queues.meshes.add_after(mesh.uid.clone(), status_interval(caches));
        for pod in caches.pods.by_index(&mesh.uid).into_iter().filter(|pod| pod.namespace == *name) {
            queues.pods.add(pod.uid.clone());
        }
        for peer in caches.external_peers(&mesh.key).into_iter().filter(|peer| peer.namespace == *name) {
            queues.external_peers.add(peer.uid.clone());
        }
    }
}

/// Stores depend on their claims and the LimitRanges of their namespace, by which these are indexed.
fn affects_stores<R: Indexed>(caches: &Caches, queues: &Queues, change: Change<R>) {
    for mesh in caches.all_meshes().iter().filter(|mesh| Some(&*mesh.key.namespace) == change.record().index_key()) {
        queues.meshes.add(mesh.uid.clone());
    }
}

fn pod_changed(caches: &Caches, queues: &Queues, change: Change<PodRecord>) {
    let pod = change.record();
    queues.pods.add(pod.uid.clone());
    queues.uninjected_pods.add(pod.uid.clone());
    let has_loss = match &change {
        Change::Upserted(pod, earlier) => pod.loss.is_some() && earlier.as_ref().is_none_or(|it| it.loss.is_none()),
        Change::Removed(pod) => pod.has_unreported_data,
    };
    if has_loss {
        queues.lost_writes.push(Arc::clone(pod));
    }
    queues.meshes.add_after(pod.mesh_uid.clone(), status_interval(caches));
    let phase = match &change {
        Change::Removed(_) => PodPhase::Absent,
        Change::Upserted(pod, _) if pod.is_finished => PodPhase::Absent,
        Change::Upserted(pod, _) if pod.meta.deletion_timestamp.is_some() => PodPhase::Stopping,
        Change::Upserted(pod, _) if pod.node.is_none() => PodPhase::Absent,
        Change::Upserted(pod, _) if !pod.may_have_documents => PodPhase::Unstarted,
        Change::Upserted(..) => PodPhase::Scheduled,
    };
    caches.directory.set_phase(&pod.mesh_uid, &pod.uid, phase);
    match &change {
        Change::Upserted(pod, None) => update_role(caches, &pod.uid),
        Change::Upserted(_, Some(_)) => {}
        Change::Removed(pod) => caches.sessions.close(&pod.uid),
    }
}

/// Any mesh may count the pod, depending on the annotations of pod and namespace.
fn uninjected_pod_changed(caches: &Caches, queues: &Queues, change: Change<UninjectedPodRecord>) {
    queues.uninjected_pods.add(change.record().uid.clone());
    for mesh in caches.all_meshes() {
        queues.meshes.add_after(mesh.uid.clone(), status_interval(caches));
    }
}

/// The mesh controller restores the Secret of an existing mesh, and deletes that of a deleted one.
fn secret_changed(caches: &Caches, queues: &Queues, change: Change<SecretRecord>) {
    caches.rebuild_meshes();
    let uid = &change.record().mesh_uid;
    queues.meshes.add_after(
        uid.clone(),
        if matches!(change, Change::Upserted(_, Some(_))) { SITES_DELAY } else { Duration::ZERO },
    );
    caches.directory.wake_all(uid);
    // Also for an authority that its mesh does not use.
    if let Some(key) = caches.mesh(uid).map(|mesh| mesh.key.clone()).or_else(|| change.record().mesh.clone()) {
        queues.federations.add_after(key.to_string(), routine_delay(caches));
    }
}

/// The delay of a hub's reconciliation after a site has enrolled, renewed or reported. That reads all sites, so the delay
/// grows with them, and the work per second does not.
fn routine_delay(caches: &Caches) -> Duration {
    SITES_DELAY.max(Duration::from_millis(4 * caches.peers.count() as u64))
}

fn peer_changed(caches: &Caches, queues: &Queues, change: Change<PeerRecord>) {
    let record = change.record();
    if record.is_external() {
        queues.external_peers.add(record.uid.clone());
    }
    let mesh = NamespacedName::new(&record.object.spec.mesh_ref.namespace, &record.object.spec.mesh_ref.name);
    let is_update = matches!(change, Change::Upserted(_, Some(_)));
    if record.is_site() && !is_update {
        caches.external_peers(&mesh).iter().for_each(|peer| queues.external_peers.add(peer.uid.clone()));
    }
    // A site reports whether it has pods, and a hub which stores run.
    let is_site = |uid: &String| caches.valid_mesh(uid).is_ok_and(|mesh| mesh.join.is_some());
    if record.is_site()
        || record.is_store()
        || !is_update && record.object.spec.mesh_ref.uid.as_ref().is_some_and(is_site)
    {
        let is_report =
            matches!(&change, Change::Upserted(_, Some(earlier)) if earlier.object.spec == record.object.spec);
        // The site table had this machine before it had a PeatPeer.
        let is_enrolment = matches!(change, Change::Upserted(_, None)) && record.has_enrolled();
        let is_routine = record.is_site() && (is_report || is_enrolment);
        queues.federations.add_after(mesh.to_string(), if is_routine { routine_delay(caches) } else { SITES_DELAY });
    }
    if let Some(mesh) = &record.object.spec.mesh_ref.uid {
        queues.meshes.add_after(mesh.clone(), status_interval(caches));
    }
    if let Some(pod) = &record.object.spec.pod_ref {
        queues.pods.add(pod.uid.clone());
        queues.uninjected_pods.add(pod.uid.clone());
    }
    if let Some(node) = record.registered_node() {
        let mesh = &node.mesh_uid;
        let pod = &node.pod_uid;
        let id = node.peer.id;
        match &change {
            Change::Upserted(..) => caches.directory.upsert(mesh, pod.clone(), node.peer.clone(), role(caches, record)),
            // A restarted watch reports existing objects first and deleted ones afterwards. Another PeatPeer may have
            // registered the same node in between.
            Change::Removed(_) if caches.is_registered(mesh, pod, &id) => {}
            Change::Removed(_) => {
                caches.directory.remove(mesh, pod, &id);
                caches.sessions.close_key(pod, &id);
            }
        }
    }
    requeue_peers_with_same_key(caches, queues, record);
}

/// What the node of a pod is to its mesh. Its PeatPeer, its pod and its PeatMesh decide that.
fn role(caches: &Caches, peer: &PeerRecord) -> Role {
    let spec = &peer.object.spec;
    let meshes = caches.mesh_index();
    let mesh = meshes.find(&NamespacedName::new(&spec.mesh_ref.namespace, &spec.mesh_ref.name));
    let pod = spec.pod_ref.as_ref().and_then(|pod| caches.pods.get(&pod.uid));
    if peer.is_store() {
        Role::Store
    } else if let (Some(Ok(mesh)), Some(pod)) = (mesh, pod)
        && mesh.pod_rights.restriction(&pod.namespace, &pod.service_account, &pod.name).is_some()
    {
        Role::Restricted
    } else if peer.is_partial() {
        Role::Partial
    } else {
        Role::Full
    }
}

/// Gives the node of a pod its present role.
fn update_role(caches: &Caches, pod_uid: &str) {
    for peer in caches.peers.by_index(pod_uid) {
        if let Some(node) = peer.registered_node() {
            caches.directory.set_role(&node.mesh_uid, node.peer, role(caches, &peer));
        }
    }
}

/// Requeues external nodes with the key of a changed peer: the key may now be in use, or free.
fn requeue_peers_with_same_key(caches: &Caches, queues: &Queues, record: &PeerRecord) {
    let spec = &record.object.spec;
    let registered = record.object.status.as_ref().and_then(|status| status.endpoint_id.as_ref());
    let Some(key) = spec.external.as_ref().map(|external| &external.endpoint_id).or(registered) else { return };
    for other in caches.external_peers(&NamespacedName::new(&spec.mesh_ref.namespace, &spec.mesh_ref.name)) {
        if other.object.spec.external.as_ref().is_some_and(|external| external.endpoint_id == *key) {
            queues.external_peers.add(other.uid.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use kube::core::DeserializeGuard;
    use kube::runtime::watcher::Event;
    use peat_crds::PeatPeer;
    use peat_operator_core::names::EndpointId;

    use super::*;

    const KEY: EndpointId = EndpointId([0xcd; 32]);

    /// A PeatPeer that registers `KEY` for the pod `ferry-0`.
    fn peat_peer(uid: &str) -> Event<DeserializeGuard<PeatPeer>> {
        let text = format!(
            "{{apiVersion: peat.mesh/v1alpha1, kind: PeatPeer, metadata: {{name: ferry-0, namespace: coast, uid: {uid}}}, \
             spec: {{type: Pod, meshRef: {{namespace: coast, name: harbour, uid: mesh}}, podRef: {{name: ferry-0, uid: pod}}}}, \
             status: {{endpointID: {KEY}}}}}"
        );
        Event::InitApply(DeserializeGuard(Ok(serde_yaml::from_str(&text).unwrap())))
    }

    #[tokio::test]
    async fn peer_recreated_during_an_interruption_stays_a_member() {
        let (caches, queues) = (Caches::default(), Queues::default());
        let watch = async |events: Vec<Event<DeserializeGuard<PeatPeer>>>| {
            let events = stream::iter(events.into_iter().map(Ok));
            let on_change = |change| peer_changed(&caches, &queues, change);
            let peers = Arc::clone(&caches.peers);
            reflect(events, peers, records::peat_peer, on_change, || {}, CancellationToken::new()).await;
        };
        watch(vec![Event::Init, peat_peer("first"), Event::InitDone]).await;
        watch(vec![Event::Init, peat_peer("second"), Event::InitDone]).await;
        assert_eq!(caches.directory.retain_members("mesh", vec![KEY]), [KEY]);
        watch(vec![Event::Init, Event::InitDone]).await;
        assert_eq!(caches.directory.retain_members("mesh", vec![KEY]), []);
    }
}
