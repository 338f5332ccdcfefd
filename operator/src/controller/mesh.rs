//! The mesh controller: provides the certificate authority, the ConfigMaps, the stores and the status of each PeatMesh.
//!
//! A reconciliation has these steps. Paths that begin with `core/` are in `operator/core/src`, and do no I/O.
//!
//! 1. **Validate.** Each PeatMesh is validated as it enters the cache (`records.rs`, `core/mesh/validate.rs`).
//! 2. **CA.** The controller reads or creates the Secret of the mesh's CA, which signs the certificates of the nodes
//!    (`authority/mesh.rs`).
//! 3. **ConfigMaps.** It builds one for each namespace with pods of the mesh (`core/mesh/build.rs`), and applies them
//!    (`config_maps.rs`). They tell the nodes how to reach the operator, and list *bootstrap peers*, to which a
//!    restarted node connects before the operator answers.
//! 4. **Observe.** It reads the pods, peers and stores of the mesh from the caches (`observation.rs`).
//! 5. **Stores.** It plans a change to their StatefulSet that loses no document (`core/mesh/store_plan.rs`), and
//!    applies it (`stores.rs`).
//! 6. **Status.** It computes the conditions (`core/mesh/status.rs`), and writes them.
//!
//! The controller uses no finalizer, so that a mesh can be deleted without the operator. It keeps the CA and the
//! ConfigMaps of a deleted mesh until the last of its pods has terminated. If a user recreates the PeatMesh under the
//! same name before that, the new mesh *adopts* the UID of the deleted one, and with it the CA, the ConfigMaps and the
//! pods. In this file, `record.uid` and `mesh.uid` are then the adopted UID, and differ from `metadata.uid`.
//!
//! A mesh can join a mesh in another cluster, with an invitation from that mesh. The joining mesh is then a *site*, and
//! the other one is its *hub*. The controller never deletes the CA of a site or a hub, because the other cluster trusts
//! that CA.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::Resource as _;
use kube::runtime::events::{Event, EventType, Recorder};
use peat_crds::mesh::status::{AuthorityCertificate, PeatMeshStatus};
use peat_crds::{PeatMesh, names};
use peat_operator_core::delivery::report::RELEASES_HEALTHY;
use peat_operator_core::federation::condition::{EXPOSED, HUB_CONNECTED, HUB_STORES_WRITES, JOINED};
use peat_operator_core::inject::Limits;
use peat_operator_core::mesh::status::condition::{DURABLE, RECONCILING, STALLED};
use peat_operator_core::mesh::status::{AUTHORITY_LOST, AuthorityState, Observed, WebhookState, rejected};
use peat_operator_core::mesh::{BootstrapPeer, ConfigMapContent, Stores, ValidatedMesh, Written, build, status};
use peat_operator_core::names::MeshUid;
use peat_operator_core::resources::{Applied, Resources};
use peat_operator_core::store;
use tokio::sync::watch;
use tokio::time::Instant;

use super::config_maps::{ApplyError, ConfigMapApplier};
use super::observation::observe;
use super::stores::{REPAIR_INTERVAL, StoreApplier};
use super::upgrade::Site;
use super::{Context, Reconciler, status_interval};
use crate::authority::CertificateAuthority;
use crate::authority::mesh::{MeshAuthorities, PreviousAuthority};
use crate::authority::secret::SecretError;
use crate::error::ErrorChain;
use crate::metrics::Metrics;
use crate::records::{MeshRecord, MeshState};
use crate::reflector::Uid;
use crate::settings::NodeSettings;
use crate::status::{apply_status, now};
use crate::workqueue::{Action, WorkQueue};

/// Field manager of the status.
pub(crate) const STATUS_MANAGER: &str = "peat-operator-mesh-status";
/// Minimum time between changes of the bootstrap peers. After each change, the kubelets must update the ConfigMap's
/// volume in every pod of the mesh.
const MIN_BOOTSTRAP_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Interval of reconciliations without a change. They repair ConfigMaps that others have changed or deleted.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How often the operator polls the StatefulSet of the stores while the mesh has one of these conditions. The operator
/// does not watch StatefulSets.
const STORE_POLL_INTERVALS: [(&str, Duration); 2] =
    [(RECONCILING, Duration::from_secs(2)), (STALLED, Duration::from_secs(15))];
/// How long after the last member has terminated the controller still publishes `LastCopyEnded`, the Event that warns
/// of lost documents. Every replica of the operator records that termination, but only the leader publishes the Event.
/// Without this limit, a new leader would repeat an Event that its predecessor has published.
const LAST_COPY_MAX_AGE: Duration = Duration::from_secs(30);

/// A mesh could not be reconciled.
#[derive(Debug, thiserror::Error)]
pub enum MeshError {
    /// The certificate authority is not available.
    #[error("cannot provide the CA of the mesh")]
    Authority(#[from] SecretError),
    /// A ConfigMap could not be written.
    #[error("cannot apply the ConfigMaps of the mesh")]
    Apply(#[from] ApplyError),
    /// The status could not be written.
    #[error("cannot write the status of the mesh")]
    Status(#[source] kube::Error),
    /// An Event could not be published.
    #[error("cannot publish an Event for the mesh")]
    Event(#[source] kube::Error),
}

/// The bootstrap peers in the ConfigMaps of a mesh.
struct Bootstrap {
    peers: Vec<BootstrapPeer>,
    selected_at: Instant,
}

/// The CA of a mesh, and the result of applying its ConfigMaps.
struct CaAndConfigMaps {
    authority: Arc<CertificateAuthority>,
    config_maps: Resources<Applied>,
    /// One error for each ConfigMap that could not be written or deleted. The other ConfigMaps were still applied.
    refusals: Vec<ApplyError>,
}

/// The mesh controller.
pub struct MeshController {
    context: Context,
    authorities: Arc<MeshAuthorities>,
    settings: NodeSettings,
    webhook_state: watch::Receiver<WebhookState>,
    config_maps: ConfigMapApplier,
    stores: StoreApplier,
    bootstrap: Mutex<BTreeMap<Uid, Bootstrap>>,
    recorder: Recorder,
    metrics: Arc<Metrics>,
    /// The deleted meshes for which the controller has published the Event `DeletedWithMembers`.
    reported_deletions: Mutex<BTreeSet<Uid>>,
}

impl std::fmt::Debug for MeshController {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MeshController").finish_non_exhaustive()
    }
}

impl Reconciler for MeshController {
    type Error = MeshError;
    const NAME: &'static str = "mesh";

    fn queue(&self) -> &WorkQueue<Uid> {
        &self.context.queues.meshes
    }

    async fn reconcile(&self, uid: &str) -> Result<Action, MeshError> {
        let Some(record) = self.context.caches.mesh(uid) else {
            self.reconcile_deleted(uid).await?;
            return Ok(Action::AwaitChange);
        };
        self.lock_reported_deletions().remove(uid);
        match &record.state {
            // Without a parsed object, there is no way to write a status.
            MeshState::Unreadable(error) => {
                tracing::warn!(mesh = %record.key, error, "cannot parse a PeatMesh, waiting for a change");
                Ok(Action::AwaitChange)
            }
            // The controller writes only the status, so that a mistake in the spec changes neither the CA, nor the
            // ConfigMaps, nor the stores.
            MeshState::Invalid(object, error) => {
                let generation = object.metadata.generation;
                self.write_status(object, rejected(error, generation, object.status.as_ref(), &now())).await?;
                Ok(Action::AwaitChange)
            }
            MeshState::Valid(object, mesh) => self.reconcile_valid(&record, object, mesh).await,
        }
    }
}

impl MeshController {
    /// Creates the controller. It reports `webhook_state` in the condition `InjectionReady` of every mesh.
    pub fn new(
        context: Context,
        authorities: Arc<MeshAuthorities>,
        settings: NodeSettings,
        webhook_state: watch::Receiver<WebhookState>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let config_maps = ConfigMapApplier::new(context.client.clone());
        let stores = StoreApplier::new(context.client.clone());
        let recorder = super::recorder(&context);
        let bootstrap = Mutex::default();
        let reported_deletions = Mutex::default();
        Self {
            context,
            authorities,
            settings,
            webhook_state,
            config_maps,
            stores,
            bootstrap,
            recorder,
            metrics,
            reported_deletions,
        }
    }

    /// Cleans up after a deleted mesh, but only once its last pod has terminated. Until then the CA and the ConfigMaps
    /// stay, so that a user can still recreate the mesh, and an Event warns of the remaining pods.
    async fn reconcile_deleted(&self, uid: &str) -> Result<(), MeshError> {
        let pods = self.context.caches.pods.by_index(uid);
        if pods.iter().all(|pod| pod.is_finished) {
            return self.clean_up(uid).await;
        }
        // A pod that is being deleted still delays the clean-up, but the Event does not count it.
        let members = pods.iter().filter(|pod| pod.is_live()).count();
        self.report_deletion(uid, members).await
    }

    /// Runs steps 2 to 6. If a step fails, this still writes the status before it returns the error, because users see
    /// errors in the status.
    async fn reconcile_valid(
        &self,
        record: &MeshRecord,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
    ) -> Result<Action, MeshError> {
        let Context { client, queues, .. } = &self.context;
        // Publishes an Event for each pod that has terminated before a peer confirmed all of its writes. Those writes
        // may be lost.
        let published =
            queues.lost_writes.publish(client, (&record.uid, object), &self.metrics).await.map_err(MeshError::Event);
        // With `spec.paused`, the user stops the operator from changing the mesh's objects. Only the status is updated.
        if mesh.paused {
            let observed = self.observe(mesh, self.authority_of_paused(record, object));
            self.write_status(object, status(mesh, None, observed, conditions(object), &now())).await?;
            return published.map(|()| Action::AwaitChange);
        }

        let ensured = self.ensure_ca_and_config_maps(record, object, mesh).await;
        let mut observed = self.observe(mesh, authority_state(&ensured, object));
        let now = now();
        let mut config_maps = None;
        if let Ok(ensured) = &ensured {
            config_maps = Some(&ensured.config_maps);
            observed.refused_config_maps = ensured.refusals.iter().map(ApplyError::message).collect();
        }
        observed.stores.written = self.apply_stores(object, mesh, &observed.stores).await;

        let until_late = self.until_a_pod_is_late(&observed, &now);
        let status = status(mesh, config_maps, observed, conditions(object), &now);
        let interval = self.poll_interval(mesh, &status);
        self.write_status(object, status).await?;
        self.report_last_copy(object, mesh).await?;

        // An error makes the work queue retry the mesh.
        published?;
        if let Some(refusal) = ensured?.refusals.pop() {
            return Err(refusal.into());
        }
        Ok(Action::RequeueAfter(until_late.map_or(interval, |until_late| until_late.min(interval))))
    }

    /// The time until the next pod exceeds its timeout for joining the mesh. The condition `PodsJoined` changes then,
    /// and no watch would trigger that.
    fn until_a_pod_is_late(&self, observed: &Observed, now: &Time) -> Option<Duration> {
        let earliest = observed.joining.iter().filter_map(|pod| pod.time_left(now)).min()?;
        // Computing a status reads all pods. So the next reconciliation waits at least `status_interval`, which grows
        // with the number of pods.
        Some(earliest.max(status_interval(&self.context.caches)))
    }

    /// The time until the next reconciliation if no watch triggers one. The operator watches neither StatefulSets nor
    /// ConfigMaps, so that it needs no permission to list them across the cluster. It polls them instead, most often
    /// while the stores are changing.
    fn poll_interval(&self, mesh: &ValidatedMesh, status: &PeatMeshStatus) -> Duration {
        for (kind, interval) in STORE_POLL_INTERVALS {
            if status.conditions.iter().any(|condition| condition.type_ == kind) {
                return status_interval(&self.context.caches).max(interval);
            }
        }
        if mesh.persistence.is_some() { REPAIR_INTERVAL } else { RESYNC_INTERVAL }
    }

    /// The state of the CA of a paused mesh. This repeats the current status, unless the CA's Secret is missing. The
    /// operator writes no Secret for a paused mesh, so it reports a failure instead of restoring the Secret.
    fn authority_of_paused(&self, record: &MeshRecord, object: &PeatMesh) -> AuthorityState {
        match last_known_authority(object) {
            AuthorityState::Ready(last_known) if self.context.caches.authority_version(&record.uid).is_none() => {
                let message = "the Secret of the CA is missing: restore it, or set spec.paused to false".to_owned();
                AuthorityState::Failed { reason: AUTHORITY_LOST, message, last_known }
            }
            state => state,
        }
    }

    /// Reads or creates the certificate authority, and then applies the ConfigMaps, which contain its certificates.
    async fn ensure_ca_and_config_maps(
        &self,
        record: &MeshRecord,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
    ) -> Result<CaAndConfigMaps, MeshError> {
        let version = self.context.caches.authority_version(&record.uid);
        let authority = self
            .authorities
            .ensure(mesh, version.as_deref(), PreviousAuthority::of(object, &mesh.uid), Timestamp::now())
            .await?;
        let content = ConfigMapContent {
            membership_url: self.settings.membership_url.clone(),
            membership_ca: self.settings.membership_ca(),
            trust_bundle: authority.bundle_pem(),
            bootstrap_peers: self.bootstrap_peers(&record.uid),
            claim_sizes: self.context.caches.stores(mesh).claim_sizes(),
        };
        let prepared = build(mesh, &self.namespaces(mesh), &content);
        let (config_maps, refusals) = self.config_maps.apply(&record.uid, prepared).await;
        Ok(CaAndConfigMaps { authority, config_maps, refusals })
    }

    /// The namespaces that have pods of the mesh, if the mesh admits them and they are not being deleted.
    fn namespaces(&self, mesh: &ValidatedMesh) -> BTreeSet<String> {
        let caches = &self.context.caches;
        let names: BTreeSet<String> =
            caches.pods.by_index(&mesh.uid.0).iter().map(|pod| pod.namespace.clone()).collect();
        names.into_iter().filter(|name| !caches.namespace(name).is_terminating && caches.admits(mesh, name)).collect()
    }

    /// The bootstrap peers for the ConfigMaps, which a restarted node dials before the operator answers. The controller
    /// selects new ones only if it has none, or after `MIN_BOOTSTRAP_INTERVAL`.
    fn bootstrap_peers(&self, uid: &str) -> Vec<BootstrapPeer> {
        let mut bootstrap = self.lock_bootstrap();
        if let Some(current) = bootstrap.get(uid)
            && !current.peers.is_empty()
            && current.selected_at.elapsed() < MIN_BOOTSTRAP_INTERVAL
        {
            return current.peers.clone();
        }
        let peers = self.context.caches.directory.bootstrap_peers(uid);
        bootstrap.insert(uid.to_owned(), Bootstrap { peers: peers.clone(), selected_at: Instant::now() });
        peers
    }

    fn observe(&self, mesh: &ValidatedMesh, authority: AuthorityState) -> Observed {
        observe(&self.context.caches, &self.settings, mesh, authority, self.webhook_state.borrow().clone())
    }

    /// Applies or deletes the stores.
    async fn apply_stores(&self, object: &PeatMesh, mesh: &ValidatedMesh, stores: &Stores) -> Written {
        let caches = &self.context.caches;
        // Kubernetes is deleting the stores with their owner, and the operator must not create them again.
        if object.metadata.deletion_timestamp.is_some() || caches.namespace(&mesh.key.namespace).is_terminating {
            return Written::default();
        }
        // The stores' resources are fitted to LimitRanges, but not to quotas. The usage of a quota changes with other
        // pods, so the fitted values would change too, and each change would restart the stores.
        let limits = Limits { quotas: Vec::new(), ..caches.limits(&mesh.key.namespace) };
        let owner = object.metadata.uid.as_deref().unwrap_or_default();
        let config = self.settings.inject_config();
        let namespace = caches.namespace(&mesh.key.namespace);
        let spec = mesh.persistence.as_ref().map(|spec| store::in_namespace(spec, &namespace.annotations));
        let objects = spec.map(|spec| store::build(mesh, &spec, owner, &config, &limits));
        // The stores of a site can serve a container image registry, through which the hub delivers upgrades of Peat.
        // If an upgrade breaks these stores, the hub cannot deliver a repair, because the registry is down too. So for
        // such a mesh, passing `Some(Site)` turns on the automatic rollback of a failed upgrade (`upgrade.rs`).
        let site = match self.settings.operator_image.as_deref() {
            Some(operator_image) if mesh.join.is_some() && mesh.registry.is_some() => {
                Some(Site { operator_image, has_hub: is_true(object, HUB_CONNECTED) })
            }
            Some(_) | None => None,
        };
        let written = match objects.transpose() {
            Ok(objects) => self.stores.apply(mesh, stores, objects, site).await,
            Err(message) => Err(("InvalidSpec", message)),
        };
        written.unwrap_or_else(|error| Written { error: Some(error), ..Written::default() })
    }

    /// Publishes the Event `LastCopyEnded` if the last member has terminated in a mesh that keeps no documents on
    /// volumes.
    async fn report_last_copy(&self, object: &PeatMesh, mesh: &ValidatedMesh) -> Result<(), MeshError> {
        let caches = &self.context.caches;
        // The condition `Durable` is true if the documents are on volumes. A pod's own volume counts only while that
        // pod runs, so this reads the status from before this reconciliation.
        let was_durable = is_true(object, DURABLE);
        // `caches.directory` tracks the members of each mesh, and remembers when the last one terminated.
        let Some(emptied_at) = caches.directory.emptied_at(&mesh.uid.0, LAST_COPY_MAX_AGE) else { return Ok(()) };
        let has_volumes = was_durable || mesh.persistence.is_some();
        if has_volumes || caches.namespace(&mesh.key.namespace).is_terminating {
            caches.directory.forget_emptied(&mesh.uid.0, emptied_at);
            return Ok(());
        }
        let note = match caches.stores(mesh).claims.values().any(|claim| claim.may_have_data && !claim.is_deleted) {
            true => {
                "the last pod of the mesh has terminated. The claims of its former stores still have their \
                 documents, but nothing that was written later: set spec.persistence to use these claims again"
            }
            false => {
                "the last pod of the mesh has terminated, and its documents are lost: set spec.persistence to keep them"
            }
        };
        let event = Event {
            type_: EventType::Warning,
            reason: "LastCopyEnded".to_owned(),
            note: Some(note.to_owned()),
            action: "Delete".to_owned(),
            secondary: None,
        };
        self.recorder.publish(&event, &object.object_ref(&())).await.map_err(MeshError::Event)?;
        // The directory forgets that time only after the Event is published, so that a failed attempt is retried.
        caches.directory.forget_emptied(&mesh.uid.0, emptied_at);
        Ok(())
    }

    /// Writes this controller's part of the status, if that has changed.
    async fn write_status(&self, object: &PeatMesh, status: PeatMeshStatus) -> Result<(), MeshError> {
        // A site with a registry receives software releases from its hub. `deliveries/site.rs` reports their health in
        // the condition `ReleasesHealthy`, as the field manager `RELEASES_MANAGER`. These reports stop once the mesh is
        // no longer such a site, so the condition would stay for ever. Applying an empty status as that field manager
        // removes all of its fields.
        let takes_releases = object.spec.registry.is_some() && object.spec.join.is_some();
        if !takes_releases && object.condition(RELEASES_HEALTHY).is_some() {
            let client = &self.context.client;
            let none = PeatMeshStatus::default();
            apply_status(client, object, &none, crate::status::RELEASES_MANAGER).await.map_err(MeshError::Status)?;
        }
        if own_status(object).as_ref() == Some(&status) {
            return Ok(());
        }
        let written = apply_status(&self.context.client, object, &status, STATUS_MANAGER).await;
        written.map(drop).map_err(MeshError::Status)
    }

    /// Publishes an Event for a deleted mesh that still has members, once.
    async fn report_deletion(&self, uid: &str, members: usize) -> Result<(), MeshError> {
        let caches = &self.context.caches;
        let authority = caches.secrets.by_index(uid).into_iter().next();
        let Some(key) = authority.and_then(|secret| secret.mesh.clone()) else { return Ok(()) };
        // In a namespace that is being deleted, no Event can be created.
        let has_namespace = caches.namespaces.get(&key.namespace).is_some_and(|namespace| !namespace.is_terminating);
        if members == 0 || !has_namespace || !self.lock_reported_deletions().insert(uid.to_owned()) {
            return Ok(());
        }
        let note = format!(
            "PeatMesh {key} was deleted while {members} pod(s) are in it: they stay connected until their certificates \
             expire, and no pod can join. Create it again under this name to continue. Its CA is kept \
             until the last of these pods has terminated"
        );
        tracing::warn!(mesh = %key, members, "a PeatMesh was deleted while pods are in it");
        let event = Event {
            type_: EventType::Warning,
            reason: "DeletedWithMembers".to_owned(),
            note: Some(note),
            action: "Delete".to_owned(),
            secondary: None,
        };
        let regarding = ObjectReference {
            api_version: Some(PeatMesh::api_version(&()).into_owned()),
            kind: Some(PeatMesh::kind(&()).into_owned()),
            namespace: Some(key.namespace),
            name: Some(key.name),
            uid: Some(uid.to_owned()),
            ..ObjectReference::default()
        };
        self.recorder.publish(&event, &regarding).await.map_err(|source| {
            // The retry must publish the Event.
            self.lock_reported_deletions().remove(uid);
            MeshError::Event(source)
        })
    }

    /// Deletes the ConfigMaps and the CA of a deleted mesh, and the Secrets in which a site keeps invitations from its
    /// hub. The CA's Secret is deleted last: it has the only record of the mesh's name, which a retry needs to find the
    /// other objects.
    async fn clean_up(&self, uid: &str) -> Result<(), MeshError> {
        let uid = MeshUid(uid.to_owned());
        self.lock_bootstrap().remove(&uid.0);
        if let Some(key) = self.authorities.mesh_key(&uid).await? {
            let name = names::mesh_config_map(&key.name, &uid.0);
            for namespace in self.context.caches.namespaces.all() {
                self.config_maps.delete(&namespace.name, &name).await?;
            }
            // A new PeatMesh of the same name may still have to join its hub with one of these invitations.
            if !self.context.caches.all_meshes().iter().any(|mesh| mesh.key == key) {
                self.authorities.delete_invitations(&key).await?;
            }
        }
        self.authorities.delete(&uid).await?;
        self.config_maps.forget(&uid.0);
        self.stores.forget(&uid.0);
        self.lock_reported_deletions().remove(&uid.0);
        Ok(())
    }

    fn lock_reported_deletions(&self) -> MutexGuard<'_, BTreeSet<Uid>> {
        self.reported_deletions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_bootstrap(&self) -> MutexGuard<'_, BTreeMap<Uid, Bootstrap>> {
        self.bootstrap.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The current status, without the fields and conditions that other field managers write.
fn own_status(object: &PeatMesh) -> Option<PeatMeshStatus> {
    let mut own = PeatMeshStatus {
        hub: None,
        join: None,
        not_at_hub: None,
        hub_addresses: Vec::new(),
        deliveries: Vec::new(),
        ..object.status.clone()?
    };
    let of_others = [EXPOSED, JOINED, HUB_CONNECTED, HUB_STORES_WRITES, RELEASES_HEALTHY];
    own.conditions.retain(|condition| !of_others.contains(&condition.type_.as_str()));
    Some(own)
}

/// The state of the CA for the new status. After an error, the status keeps its previous certificates. Without them,
/// the operator would take a mesh whose Secret is lost for a new mesh. It would create a new CA, which the running
/// nodes do not trust.
fn authority_state(ensured: &Result<CaAndConfigMaps, MeshError>, object: &PeatMesh) -> AuthorityState {
    match ensured {
        Ok(ensured) => AuthorityState::Ready(ensured.authority.describe(Timestamp::now())),
        Err(MeshError::Authority(error)) => {
            let message = ErrorChain(error).to_string();
            AuthorityState::Failed { reason: error.reason(), message, last_known: certificates(object) }
        }
        Err(MeshError::Apply(_) | MeshError::Status(_) | MeshError::Event(_)) => last_known_authority(object),
    }
}

/// The certificate authority according to the current status.
fn last_known_authority(object: &PeatMesh) -> AuthorityState {
    match certificates(object) {
        certificates if certificates.is_empty() => AuthorityState::Pending,
        certificates => AuthorityState::Ready(certificates),
    }
}

fn certificates(object: &PeatMesh) -> Vec<AuthorityCertificate> {
    let authority = object.status.as_ref().and_then(|status| status.authority.as_ref());
    authority.map(|authority| authority.certificates.clone()).unwrap_or_default()
}

fn is_true(object: &PeatMesh, kind: &str) -> bool {
    conditions(object).iter().any(|condition| condition.type_ == kind && condition.status == "True")
}

fn conditions(object: &PeatMesh) -> &[Condition] {
    object.status.as_ref().map_or(&[], |status| status.conditions.as_slice())
}
