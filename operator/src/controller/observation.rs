//! Reads the state of a mesh's pods, peers and stores from the caches, for its status.

use std::collections::BTreeMap;
use std::sync::Arc;

use peat_crds::mesh::status::{PeerCounts, PodCounts};
use peat_operator_core::disk::DiskPressure;
use peat_operator_core::inject::pod_status::PodStatus;
use peat_operator_core::memory::MemoryPressure;
use peat_operator_core::mesh::ValidatedMesh;
use peat_operator_core::mesh::status::{AuthorityState, Observed, WebhookState};
use peat_operator_core::names::is_store;
use peat_operator_core::peer::status::condition::OF_LINKS;

use crate::caches::Caches;
use crate::records::{PeerRecord, PodRecord};
use crate::settings::NodeSettings;

/// Reads the state of a mesh from the caches.
///
/// The conditions for durability, connections to peers, disk and memory include the stores. The counts of pods and
/// peers leave the stores out, because these counts describe the pods that request a sidecar.
pub(super) fn observe(
    caches: &Caches,
    settings: &NodeSettings,
    mesh: &ValidatedMesh,
    authority: AuthorityState,
    webhook: WebhookState,
) -> Observed {
    let mut known = caches.pod_peers(&mesh.uid.0);
    let pod_name = |record: &PeerRecord| name_unless_terminating(caches, record);
    // `OF_LINKS` names the two conditions of a PeatPeer that describe its connections. `unlinked` has the pods that
    // reach none of their peers. `uncovered` has the partial replicas for which no connected node replicates all the
    // documents that they need.
    let [unlinked, uncovered] = OF_LINKS.map(|condition| {
        known.iter().filter(|record| record.is_unmet(condition)).filter_map(|record| pod_name(record)).collect()
    });
    let short = known.iter().filter_map(|record| Some((DiskPressure::of(record.conditions())?, pod_name(record)?)));
    let short_of_disk = short.collect();
    let short = known.iter().filter_map(|record| Some((MemoryPressure::of(record.conditions())?, pod_name(record)?)));
    let short_of_memory = short.collect();

    // The counts of peers leave out the stores.
    known.retain(|record| !record.is_store());
    let registered = known.iter().filter(|record| record.registered_node().is_some()).count();
    let mut pods = caches.pods.by_index(&mesh.uid.0);
    // The condition `Durable` reports whether the documents would outlast all pods. A pod's persistent volume makes
    // them durable only once the pod has joined the mesh, because the pod receives no documents before that.
    let has_pod_volumes = pods.iter().any(|pod| pod.has_ready_store_volume && caches.has_joined(&pod.uid));
    pods.retain(|pod| pod.is_live() && !is_store(&mesh.key, &pod.namespace, &pod.name));
    // The status counts each pod with a sidecar as a *known* peer, and as *registered* once its node has joined the
    // mesh. A pod may have no PeatPeer, because a quota has refused that object or the mesh no longer admits the pod's
    // namespace. Such a pod still counts as known, so that users see that it has not joined.
    let without_peer = pods.iter().filter(|pod| caches.peers.by_index(&pod.uid).is_empty()).count();
    Observed {
        authority,
        webhook,
        pods: count_pods(caches, settings, mesh, &pods),
        peers: PeerCounts { known: to_i32(known.len() + without_peer), registered: to_i32(registered) },
        joining: pods.iter().filter_map(|pod| caches.joining_pod(&pod.uid)).collect(),
        unlinked,
        uncovered,
        short_of_disk,
        short_of_memory,
        refused_config_maps: Vec::new(),
        stores: caches.stores(mesh),
        has_pod_volumes,
        sidecar_image: mesh.sidecar.image.clone().unwrap_or_else(|| settings.sidecar_image.clone()),
    }
}

/// `NAMESPACE/NAME` of the pod of a PeatPeer. Returns `None` if the pod is gone or terminating, because its problems
/// then need no action.
fn name_unless_terminating(caches: &Caches, record: &PeerRecord) -> Option<String> {
    let pod = caches.pods.get(&record.object.spec.pod_ref.as_ref()?.uid)?;
    if pod.meta.deletion_timestamp.is_some() {
        return None;
    }
    Some(format!("{}/{}", pod.namespace, pod.name))
}

/// Counts the mesh's pods by the state of their injection. `injected` has the live pods with a sidecar of the mesh. The
/// pods without a sidecar come from the caches.
fn count_pods(
    caches: &Caches,
    settings: &NodeSettings,
    mesh: &ValidatedMesh,
    injected: &[Arc<PodRecord>],
) -> PodCounts {
    let index = caches.mesh_index();
    let config = settings.inject_config();
    let uninjected = caches.uninjected_pods.all();
    let injected = injected.iter().map(|pod| (&pod.namespace, &pod.meta, true));
    let uninjected = uninjected.iter().map(|pod| (&pod.namespace, &pod.meta, false));
    // `PodStatus::of` builds and hashes a whole sidecar, so pods with equal metadata share one result.
    let mut statuses = BTreeMap::new();
    let mut counts = BTreeMap::new();
    for (namespace, meta, has_sidecar) in injected.chain(uninjected) {
        let template = (namespace, &meta.annotations, &meta.labels, meta.deletion_timestamp.is_some());
        let status = || {
            let status = PodStatus::of(meta, caches.namespace(namespace).view(), &index, &config);
            counted_status(status, has_sidecar, mesh)
        };
        statuses.entry(template).or_insert_with(status).count(&mut counts);
    }
    counts.remove(&mesh.key).unwrap_or_default()
}

/// The status under which `mesh` counts a pod.
fn counted_status(status: PodStatus, has_sidecar: bool, mesh: &ValidatedMesh) -> PodStatus {
    match status {
        // The pod has a sidecar, but its namespace no longer requests one. It counts as outdated, because a recreated
        // pod would not get that sidecar.
        PodStatus::Ignored if has_sidecar => PodStatus::Outdated(mesh.key.clone()),
        status => status,
    }
}

fn to_i32(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
