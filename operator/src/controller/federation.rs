//! The federation controller: admits sites to a hub, joins a cluster to its hub, and rotates the CA of a mesh.
//!
//! A *hub* is a mesh that admits other clusters and machines, which are its *sites*. A *gateway* is a store of the hub
//! that sites can dial through a Service. The *site table* is the hub's list of its sites, and is stored in the Secret
//! of the mesh's CA. Below, *CA* means the whole content of that Secret. The *terms* of a site are its rights, and the
//! public key by which the hub recognises it. That is either the site's own key, or the key of an *invitation*: a key
//! pair that the hub's administrator creates for the site.
//!
//! A site joins its hub in four steps:
//!
//! 1. **Invitation.** `kubectl peat invite` creates a PeatPeer for the site, and prints the invitation with which the
//!    site joins (`kubectl-peat/src/commands/invite.rs`).
//! 2. **Admission.** This controller copies the terms of each PeatPeer into the site table. The rules are in
//!    [`decision`], `operator/core/src/federation/admission.rs` and `lib/federation/src/site_table.rs`.
//! 3. **Certificate.** The site sends a signed request to a gateway, which forwards it to the operator
//!    (`membership/federation.rs`). The operator records the site's key in the site table, and answers with a
//!    certificate for that key.
//! 4. **Status.** The changed Secret triggers another reconciliation, which shows the key in the status of the PeatPeer
//!    (`operator/core/src/federation/site.rs`). [`report`] builds the status of the PeatMesh.
//!
//! If the site is a cluster, this controller runs there too, and reads the invitation from the Secret that `spec.join`
//! names.
//!
//! The hub *suspends* a site that has no valid PeatPeer: the site loses its access until it has one again. Only this
//! controller admits and suspends sites, because it runs on the operator's leader, whose caches have every PeatPeer.
//! Any replica of the operator can do step 3. While `spec.paused` is set, the controller leaves the Services of the
//! gateways alone. It still updates the site table, because a removed site must lose its access at once.

mod decision;
mod report;

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use kube::api::{Api, PostParams};
use kube::runtime::events::Recorder;
use peat_crds::names::{annotation, secret};
use peat_crds::{PeatMesh, PeatMeshStatus, PeatPeer};
use peat_federation::{Invitation, SiteTerms};
use peat_operator_core::conditions::{self, NewCondition};
use peat_operator_core::federation::admission::{ClusterState, Records, Sites};
use peat_operator_core::federation::condition::{EXPOSED, JOINED};
use peat_operator_core::federation::invitation::InvitationSecret;
use peat_operator_core::federation::join;
use peat_operator_core::federation::site::{self, Record, Rejection};
use peat_operator_core::mesh::ValidatedMesh;
use peat_operator_core::mesh::status::AUTHORITY_LOST;
use peat_operator_core::mesh::status::condition::AUTHORITY_READY;
use peat_operator_core::names::{MeshUid, NamespacedName};

use super::gateways::{Gateways, PENDING_INTERVAL};
use super::{Context, Reconciler, recorder, site_events};
use crate::authority::mesh::{MeshAuthorities, secret_name};
use crate::authority::secret::SecretError;
use crate::error::{ErrorChain, is_conflict};
use crate::records::{MeshState, PeerRecord};
use crate::reflector::Uid;
use crate::status::{CONCURRENT_WRITES, CONNECTION_MANAGER, apply_status, link_conditions, now};
use crate::workqueue::{Action, WorkQueue};
use decision::{Inputs, decide};
use report::{Outcome, Services};

/// The field manager for this controller's part of the status of PeatMeshes and PeatPeers.
const STATUS_MANAGER: &str = "peat-operator-federation";

/// A hub or site could not be reconciled.
#[derive(Debug, thiserror::Error)]
pub enum FederationError {
    /// The Secret of the authority or of the invitation cannot be read or written.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// A status could not be written.
    #[error("cannot write a status")]
    Status(#[from] kube::Error),
}

/// The inputs with which the controller detects that a PeatPeer shows a connection which has ended. Each gateway
/// reports the connections of its sites to the operator. A connection counts as ended if its gateway has stopped, or if
/// no report has refreshed it for too long.
#[derive(Default)]
struct RunningGateways {
    /// The pod names of the stores whose nodes are registered with the operator.
    stores: Vec<String>,
    /// The number of sites. The operator limits the rate at which it refreshes their statuses. With more sites, each
    /// status is refreshed less often, so the controller waits longer before it treats a connection as ended.
    sites: usize,
}

impl RunningGateways {
    fn is_running(&self, gateway: &str) -> bool {
        self.stores.iter().any(|name| name == gateway)
    }
}

/// The federation controller.
pub struct FederationController {
    context: Context,
    authorities: Arc<MeshAuthorities>,
    gateways: Gateways,
    recorder: Recorder,
}

impl std::fmt::Debug for FederationController {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FederationController").finish_non_exhaustive()
    }
}

impl Reconciler for FederationController {
    type Error = FederationError;
    const NAME: &'static str = "federation";

    fn queue(&self) -> &WorkQueue<Uid> {
        &self.context.queues.federations
    }

    async fn reconcile(&self, key: &str) -> Result<Action, FederationError> {
        let (namespace, name) = key.split_once('/').unwrap_or_default();
        let key = NamespacedName::new(namespace, name);
        let caches = &self.context.caches;
        let record = caches.all_meshes().into_iter().find(|mesh| mesh.key == key);
        let Some(MeshState::Valid(object, mesh)) = record.as_ref().map(|record| &record.state) else {
            // The PeatPeers of a missing or invalid mesh must show why their sites are not admitted.
            for peer in caches.sites(&key) {
                self.write_site(&peer, Err(&Rejection::NoMesh(key.clone())), &RunningGateways::default()).await?;
            }
            return Ok(Action::AwaitChange);
        };
        let Some(version) = caches.authority_version(&mesh.uid.0) else {
            return self.await_authority(object, mesh).await;
        };
        if self.return_to_restored_authority(object, mesh, &version).await? {
            // The watch of the Secret requeues this key.
            return Ok(Action::AwaitChange);
        }
        self.reconcile_valid(object, mesh, &version).await
    }
}

impl FederationController {
    /// Creates the controller.
    pub fn new(context: Context, authorities: Arc<MeshAuthorities>) -> Self {
        Self { recorder: recorder(&context), context, authorities, gateways: Gateways::default() }
    }

    /// Handles a mesh that has no CA. If the mesh controller has reported the CA as lost, the PeatPeers of the sites
    /// show that. Otherwise the mesh controller creates the CA, and the watch of its Secret requeues this key.
    async fn await_authority(&self, object: &PeatMesh, mesh: &ValidatedMesh) -> Result<Action, FederationError> {
        let peers = self.context.caches.sites(&mesh.key);
        if peers.is_empty() {
            return Ok(Action::AwaitChange);
        }
        if object.condition(AUTHORITY_READY).is_some_and(|found| found.reason == AUTHORITY_LOST) {
            let terms = vec![Err(Rejection::NoAuthority(mesh.key.clone())); peers.len()];
            self.write_sites(object, mesh, &peers, &terms, &Records::new()).await?;
        }
        // The controller polls, because a change of the mesh's status does not requeue this key.
        Ok(Action::RequeueAfter(PENDING_INTERVAL))
    }

    /// Returns the mesh to its old CA after a restore from a backup. If the PeatMesh is restored first, the operator
    /// creates a new CA for it, which the sites do not trust. Once the old Secret is restored too, this function
    /// replaces the new CA with the old one, and returns true.
    async fn return_to_restored_authority(
        &self,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
        version: &str,
    ) -> Result<bool, SecretError> {
        for other in self.other_authorities(mesh) {
            if self.authorities.adopt_restored(mesh, version, &other).await? {
                site_events::publish_restored_authority(&self.recorder, object, &secret_name(&other)).await;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The UIDs of the other CAs whose Secrets belong to a mesh of this name, such as one that was restored from a
    /// backup.
    fn other_authorities(&self, mesh: &ValidatedMesh) -> Vec<MeshUid> {
        self.context.caches.mesh_uids(&mesh.key).into_iter().map(MeshUid).filter(|uid| *uid != mesh.uid).collect()
    }

    /// Reconciles a valid mesh that has a CA. `version` is the resource version of the CA's Secret, as the watch
    /// reports it. This function does only the I/O: [`decide`] changes the CA, and [`Outcome`] builds the status.
    async fn reconcile_valid(
        &self,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
        version: &str,
    ) -> Result<Action, FederationError> {
        let caches = &self.context.caches;
        let now = now();
        let namespace = caches.namespace(&mesh.key.namespace);
        let is_deleted = object.metadata.deletion_timestamp.is_some() || namespace.is_terminating;

        // The Services come first, because the hub announces their addresses to its sites.
        let services = self.apply_services(object, mesh, version, is_deleted).await?;

        let peers = caches.sites(&mesh.key);
        let terms: Vec<_> = peers.iter().map(|peer| site::terms(&peer.object, mesh)).collect();
        let inputs = Inputs {
            mesh,
            invitation: self.read_invitation(mesh).await?,
            listed: listed_sites(&peers, &terms),
            with_peer: peers.iter().map(|peer| peer.name.clone()).collect(),
            cluster_state: ClusterState {
                stores: services.stores().to_vec(),
                namespace_uid: namespace.uid.clone(),
                is_namespace_terminating: namespace.is_terminating,
                has_earlier_sites: peers.iter().any(|peer| site::may_be_of_earlier_release(&peer.object)),
            },
            now: now.clone(),
        };

        // `update` stores the CA before it returns, so no Event or status can show a decision that a crash would undo.
        let decision = self.authorities.update(mesh, Some(version), |authority| decide(authority, &inputs)).await?;

        // A mesh that is being deleted needs no new objects, and a terminating namespace refuses them.
        if !is_deleted && let Some(hub) = &decision.hub {
            site_events::publish_losses(&self.recorder, object, &hub.losses).await;
            self.create_peers(&hub.peers_to_create, &mesh.key).await;
        }

        let second_authority = self.other_authorities(mesh).into_iter().next();
        let outcome =
            Outcome { mesh, services: &services, decision: &decision, peers: &peers, second_authority, now: &now };
        let (status, conditions) = outcome.status();
        let interval = outcome.interval();
        self.write_mesh(object, mesh, status, conditions, &now).await?;
        self.write_hub_connection(object, mesh, &now).await?;
        self.write_sites(object, mesh, &peers, &terms, &decision.records).await?;
        Ok(Action::RequeueAfter(interval))
    }

    /// Applies the Services of `spec.expose`, or deletes those that the mesh no longer wants.
    async fn apply_services(
        &self,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
        version: &str,
        is_deleted: bool,
    ) -> Result<Services, SecretError> {
        // The condition `Exposed` stays until the last Service is deleted. So a mesh without that condition has no
        // Service to delete.
        if mesh.expose.is_none() && object.condition(EXPOSED).is_none() {
            return Ok(Services::None);
        }
        if mesh.paused || is_deleted {
            return Ok(Services::LeftAlone);
        }
        let authority = self.authorities.get(mesh, Some(version)).await?;
        let site_table = authority.federation.site_table.as_ref();
        let announced = site_table.map(|site_table| site_table.hub.gateways.as_slice()).unwrap_or_default();
        let owner = object.uid().unwrap_or_default();
        Ok(Services::Applied(self.gateways.apply(&self.context, mesh, &owner, announced).await))
    }

    async fn create_peers(&self, peers: &[PeatPeer], mesh: &NamespacedName) {
        let creations = Vec::from_iter(peers.iter().map(|peer| self.create_peer(peer, mesh)));
        stream::iter(creations).buffer_unordered(CONCURRENT_WRITES).collect::<()>().await;
    }

    /// Creates the missing PeatPeer of a site. The site is a machine that has joined with an invitation for several
    /// machines, or its PeatPeer was lost in a restore. This function only logs a failure. If the PeatPeer stays
    /// missing for five minutes, the site table suspends the site, because administrators could neither see it nor end
    /// its access.
    async fn create_peer(&self, peer: &PeatPeer, mesh: &NamespacedName) {
        let api = Api::<PeatPeer>::namespaced(self.context.client.clone(), &mesh.namespace);
        let site = peer.name_any();
        match api.create(&PostParams::default(), peer).await {
            Ok(_) => {
                tracing::info!(%mesh, site, "created the PeatPeer of a site that has enrolled, or joined after a backup")
            }
            // The PeatPeer exists, and the cache is behind.
            Err(error) if is_conflict(&error) => {}
            Err(error) => {
                tracing::warn!(%mesh, site, error = %ErrorChain(&error), "cannot create the PeatPeer of a site")
            }
        }
    }

    /// Reads the Secret that `spec.join` names. Returns None if the mesh has no `spec.join`.
    async fn read_invitation(&self, mesh: &ValidatedMesh) -> Result<Option<InvitationSecret>, SecretError> {
        let Some(name) = mesh.join.as_ref().map(|join| &join.invitation_secret_name) else { return Ok(None) };
        let content = self.authorities.invitation(name).await?.map(|found| parse_invitation(&found, &mesh.key));
        Ok(Some(InvitationSecret { name: name.clone(), content }))
    }

    /// Writes this controller's part of the status of the PeatMesh, if that has changed.
    async fn write_mesh(
        &self,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
        mut status: PeatMeshStatus,
        new: Vec<NewCondition>,
        now: &Time,
    ) -> Result<(), kube::Error> {
        let old = object.status.clone().unwrap_or_default();
        status.conditions = conditions::merge(&old.conditions, new, mesh.generation, now);
        let old_conditions = [EXPOSED, JOINED].into_iter().filter_map(|kind| object.condition(kind));
        let has_same_fields =
            old.hub == status.hub && old.join == status.join && old.hub_addresses == status.hub_addresses;
        if !has_same_fields || !old_conditions.eq(&status.conditions) {
            apply_status(&self.context.client, object, &status, STATUS_MANAGER).await?;
        }
        Ok(())
    }

    /// Writes the conditions `HubConnected` and `HubStoresWrites` for a mesh that is a site, if it has no pod that
    /// could report them.
    async fn write_hub_connection(
        &self,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
        now: &Time,
    ) -> Result<(), kube::Error> {
        let Context { client, caches, .. } = &self.context;
        let has_pods = caches.pods.by_index(&mesh.uid.0).iter().any(|pod| pod.is_live());
        let new = match mesh.join {
            // The pod that dials the hub reports both conditions.
            Some(_) if has_pods => return Ok(()),
            Some(_) => join::without_pods(mesh.persistence.is_some()),
            // The mesh is not a site. If it was one before, applying an empty list removes the old conditions.
            None => Vec::new(),
        };
        let old = object.status.clone().unwrap_or_default();
        let conditions = conditions::merge(&old.conditions, new, None, now);
        if !link_conditions(object).eq(&conditions) {
            let status = PeatMeshStatus { conditions, ..PeatMeshStatus::default() };
            apply_status(client, object, &status, CONNECTION_MANAGER).await?;
        }
        Ok(())
    }

    /// Writes the status of each PeatPeer. `terms` has one entry for each of the `peers`, in their order.
    async fn write_sites(
        &self,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
        peers: &[Arc<PeerRecord>],
        terms: &[Result<SiteTerms, Rejection>],
        records: &Records,
    ) -> Result<(), kube::Error> {
        let stores = self.context.caches.pod_peers(&mesh.uid.0).iter().filter_map(|peer| running_store(peer)).collect();
        let running = RunningGateways { stores, sites: peers.len() };
        let mut writes = Vec::new();
        for (peer, terms) in peers.iter().zip(terms) {
            let record = match terms {
                // A valid PeatPeer lacks a record only if the mesh has no site table.
                Ok(_) => records.get(&peer.name).unwrap_or(&Err(Rejection::NoHub)).as_ref(),
                Err(rejection) => Err(rejection),
            };
            writes.push(self.write_and_announce_site(object, peer, record, &running));
        }
        stream::iter(writes).buffer_unordered(CONCURRENT_WRITES).try_collect().await
    }

    /// Writes the status of a site. If that shows its key for the first time, this also publishes the Event
    /// `SiteJoined`.
    async fn write_and_announce_site(
        &self,
        mesh: &PeatMesh,
        peer: &PeerRecord,
        record: Result<&Record, &Rejection>,
        running: &RunningGateways,
    ) -> Result<(), kube::Error> {
        self.write_site(peer, record, running).await?;
        let had_joined = peer.object.status.as_ref().is_some_and(|status| status.site.is_some());
        if let Ok(Record { site, .. }) = record
            && !had_joined
            && !site.key.is_empty()
        {
            site_events::publish_join(&self.recorder, mesh, &peer.name, &hex::encode(&site.key)).await;
        }
        Ok(())
    }

    async fn write_site(
        &self,
        PeerRecord { object, .. }: &PeerRecord,
        record: Result<&Record, &Rejection>,
        running: &RunningGateways,
    ) -> Result<(), kube::Error> {
        let client = &self.context.client;
        let now = now();
        let status = site::status(object, record, &now);
        if status != site::current_status(object) {
            apply_status(client, object, &status, STATUS_MANAGER).await?;
        }
        // A gateway that has stopped cannot report the end of its connections, so the controller does.
        if let Some(status) = site::abandoned(object, |gateway| running.is_running(gateway), running.sites, &now) {
            apply_status(client, object, &status, CONNECTION_MANAGER).await?;
        }
        Ok(())
    }
}

/// The terms of the valid PeatPeers.
fn listed_sites(peers: &[Arc<PeerRecord>], terms: &[Result<SiteTerms, Rejection>]) -> Sites {
    let mut sites = Sites::new();
    for (peer, terms) in peers.iter().zip(terms) {
        if let Ok(terms) = terms {
            sites.insert(peer.name.clone(), terms.clone());
        }
    }
    sites
}

/// Reads the invitation for `mesh` from the Secret `found`. The error is a message for the user.
fn parse_invitation(found: &Secret, mesh: &NamespacedName) -> Result<Invitation, String> {
    let name = found.name_any();
    // The Secret must name the mesh, or the owner of one mesh could use the invitation of another.
    if found.annotations().get(annotation::MESH) != Some(&mesh.to_string()) {
        return Err(format!("Secret {name} lacks the annotation {}: {mesh}", annotation::MESH));
    }
    let bytes = found.data.as_ref().and_then(|data| data.get(secret::INVITATION)).map_or(&[][..], |text| &text.0);
    let text = peat_files::text::read_start(bytes).unwrap_or_default();
    match Invitation::parse(&text) {
        Ok(invitation) if invitation.is_cluster => Ok(invitation),
        Ok(_) => Err(format!("Secret {name} invites a machine: run kubectl peat invite with --type cluster")),
        Err(error) => Err(format!("the key {} of Secret {name} {error}", secret::INVITATION)),
    }
}

/// The name of the pod, if `peer` is a store whose node has joined.
fn running_store(peer: &PeerRecord) -> Option<String> {
    if peer.registered_node().is_none() || !peer.is_store() {
        return None;
    }
    peer.object.spec.pod_ref.as_ref().map(|pod| pod.name.clone())
}
