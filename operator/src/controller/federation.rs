//! The federation controller: keeps the ledger of a hub, the invitation of a site, and the rotation of an authority.
//!
//! Only it admits and suspends sites, because the leader's caches are complete. Any replica answers their requests.
//! `spec.paused` stops only its Services: a site must lose its access at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use kube::api::{Api, PostParams};
use kube::runtime::events::Recorder;
use peat_crds::mesh::federation::HubStatus;
use peat_crds::names::{annotation, secret};
use peat_crds::{PeatMesh, PeatMeshStatus, PeatPeer};
use peat_federation::{Access, Invitation, Key, Ledger, Message as _, Standing, Terms};
use peat_operator_core::conditions::{self, NewCondition};
use peat_operator_core::federation::condition::{EXPOSED, JOINED};
use peat_operator_core::federation::expose::{self, Store};
use peat_operator_core::federation::site::{self, Record, Rejection};
use peat_operator_core::federation::{budget, health, join, members, seconds};
use peat_operator_core::mesh::ValidatedMesh;
use peat_operator_core::names::{MeshUid, NamespacedName};

use super::gateways::{Gateways, PENDING_INTERVAL, POLL_INTERVAL};
use super::site_events::{self, Loss};
use super::{Context, Reconciler, recorder};
use crate::authority::CertificateAuthority;
use crate::authority::mesh::{MeshAuthorities, secret_name};
use crate::authority::secret::SecretError;
use crate::error::{ErrorChain, is_conflict};
use crate::records::{MeshState, PeerRecord};
use crate::reflector::Uid;
use crate::status::{CONCURRENT_WRITES, CONNECTION_MANAGER, apply_status, link_conditions, now};
use crate::workqueue::{Action, WorkQueue};

/// Field manager of its part of the status of PeatMeshes and PeatPeers.
const STATUS_MANAGER: &str = "peat-operator-federation";
/// Interval for a mesh without sites or hub, whose authority may still be due for rotation.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);

/// Most suspended sites that the status names.
const MAX_SUSPENDED: usize = 100;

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

/// Reason and message of the condition `Joined`.
type JoinError = (&'static str, String);

/// By the name of the PeatPeer.
type Records = BTreeMap<String, Result<Record, Rejection>>;

/// What the ledger of a hub depends on, besides its PeatMesh and the terms of its sites.
struct Observed<'a> {
    stores: &'a [Store],
    /// The UID of the mesh's namespace.
    namespace: Option<&'a str>,
    /// Whether a site may run a release that dials only the announced addresses.
    has_earlier_sites: bool,
}

/// What decides whether the connection that the PeatPeer of a site shows is still reported.
#[derive(Default)]
struct Reporters {
    /// The names of the stores that have joined.
    stores: Vec<String>,
    /// The number of sites that they report on.
    sites: usize,
}

/// What a reconciliation has made of the ledger of a hub.
struct HubState {
    status: HubStatus,
    /// The PeatPeers that the operator creates, and whether more may follow.
    unlisted: Vec<PeatPeer>,
    awaits_peers: bool,
    lacks_newest_key: bool,
    losses: Vec<Loss>,
}

impl HubState {
    fn of(ledger: &Ledger, before: &Ledger, mesh: &NamespacedName, peers: &[Arc<PeerRecord>], now: &Time) -> Self {
        let access = ledger.access();
        let witnessed = ledger.unlisted().map(|shown| site::adopted(&shown.name, &Terms::of(shown), mesh));
        let missing = ledger.missing_peers(seconds(now)).map(|(name, record)| site::missing(name, record, mesh));
        Self {
            status: hub_status(ledger, &access, peers),
            unlisted: witnessed.chain(missing).collect(),
            awaits_peers: ledger.has_missing_peers(),
            lacks_newest_key: ledger.lacks_newest_key(),
            losses: site_events::losses(before, ledger, &access),
        }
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
        let (key, caches) = (NamespacedName::new(namespace, name), &self.context.caches);
        let record = caches.all_meshes().into_iter().find(|mesh| mesh.key == key);
        let Some(MeshState::Valid(object, mesh)) = record.as_ref().map(|record| &record.state) else {
            for peer in caches.sites(&key) {
                self.write_site(&peer, Err(&Rejection::NoMesh(key.clone())), &Reporters::default()).await?;
            }
            return Ok(Action::AwaitChange);
        };
        // The mesh controller creates it, and the watch then requeues this key.
        let Some(version) = caches.authority_version(&mesh.uid.0) else { return Ok(Action::AwaitChange) };
        self.reconcile_valid(object, mesh, &version).await
    }
}

impl FederationController {
    /// Creates the controller.
    pub fn new(context: Context, authorities: Arc<MeshAuthorities>) -> Self {
        Self { recorder: recorder(&context), context, authorities, gateways: Gateways::default() }
    }

    async fn reconcile_valid(
        &self,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
        version: &str,
    ) -> Result<Action, FederationError> {
        let (caches, now) = (&self.context.caches, now());
        let namespace = caches.namespace(&mesh.key.namespace);
        let is_terminating = namespace.is_terminating;
        let is_deleted = object.metadata.deletion_timestamp.is_some() || is_terminating;
        let has_services = mesh.expose.is_some() || object.condition(EXPOSED).is_some();
        let stores = if has_services && !mesh.paused && !is_deleted {
            let authority = self.authorities.get(mesh, Some(version)).await?;
            let ledger = authority.federation.ledger.as_ref();
            let announced = ledger.map(|ledger| ledger.hub.gateways.as_slice()).unwrap_or_default();
            Some(self.gateways.apply(&self.context, mesh, &object.uid().unwrap_or_default(), announced).await)
        } else {
            None
        };
        let exposed = stores.as_ref().and_then(|stores| stores.as_deref().ok()).unwrap_or_default();
        let peers = caches.sites(&mesh.key);
        let terms: Vec<_> = peers.iter().map(|peer| site::terms(&peer.object, mesh)).collect();
        let wanted =
            peers.iter().zip(&terms).filter_map(|(peer, terms)| Some((peer.name.clone(), terms.clone().ok()?)));
        let wanted: BTreeMap<String, Terms> = wanted.collect();
        let invitation = self.read_invitation(mesh).await?;
        let observed = Observed {
            stores: exposed,
            namespace: namespace.uid.as_deref(),
            has_earlier_sites: peers.iter().any(|peer| site::may_be_of_earlier_release(&peer.object)),
        };
        let update = self.authorities.update(mesh, Some(version), |authority| {
            authority.rotate_for(mesh, now.0)?;
            let joined = apply_join(authority, mesh, invitation.as_ref(), &wanted);
            let mut wanted = wanted.clone();
            // The deletion of a namespace deletes its PeatPeers. A restore must not take that for suspensions.
            if is_terminating && let Some(ledger) = &authority.federation.ledger {
                for (name, site) in ledger.sites.iter().filter(|(_, site)| !site.is_removed) {
                    wanted.entry(name.clone()).or_insert_with(|| site.terms.clone());
                }
            }
            let before = authority.federation.ledger.clone().unwrap_or_default();
            let has_sites = !wanted.is_empty();
            let records = apply_sites(authority, mesh, &observed, wanted, &now);
            // A site may have the ledger of its time as a hub.
            let admits_others = authority.federation.joined.is_none() || mesh.expose.is_some() || has_sites;
            let ledger = authority.federation.ledger.as_ref().filter(|_| admits_others);
            Ok((joined, records, ledger.map(|ledger| HubState::of(ledger, &before, &mesh.key, &peers, &now))))
        });
        let (joined, records, hub) = update.await?;
        if let Some(hub) = hub.as_ref().filter(|_| !is_deleted) {
            site_events::publish_losses(&self.recorder, object, &hub.losses).await;
            let creations = Vec::from_iter(hub.unlisted.iter().map(|peer| self.create_peer(peer, &mesh.key)));
            stream::iter(creations).buffer_unordered(CONCURRENT_WRITES).collect::<()>().await;
        }
        let lacks_key = hub.as_ref().is_some_and(|hub| hub.lacks_newest_key);
        let lacks_peers = hub.as_ref().is_some_and(|hub| hub.awaits_peers || !hub.unlisted.is_empty());
        let connected = peers.iter().map(|peer| &peer.object).filter(|peer| site::live_connection(peer).is_some());
        let reports: Vec<_> = connected.filter_map(health::reported).collect();

        let was_reached = peers.iter().any(|peer| site::last_seen(&peer.object, &now) > 0);

        let mut status = PeatMeshStatus { hub: hub.map(|hub| hub.status), ..PeatMeshStatus::default() };
        let mut new = Vec::new();
        let unused = caches.mesh_uids(&mesh.key).into_iter().find(|uid| *uid != mesh.uid.0);
        match (&mesh.expose, &stores) {
            (Some(spec), Some(stores)) => new.push(match unused {
                Some(uid) => expose::second_authority(&secret_name(&mesh.uid), &secret_name(&MeshUid(uid))),
                None if lacks_key => expose::outdated_authority(&secret_name(&mesh.uid)),
                None => expose::condition(spec, stores.as_deref(), &reports, was_reached),
            }),
            (None, Some(Ok(_))) => {}
            // Also while Services are left to delete.
            (_, _) if has_services => {
                new.push(NewCondition::unknown(EXPOSED, "NotApplied", "the Services are left as they are"))
            }
            (_, _) => {}
        }
        match &joined {
            Some(Ok(standing)) => {
                let (condition, join) = join::status(standing, seconds(&now));
                status.join = join;
                let gateways = standing.gateways_to_dial().into_iter();
                status.hub_addresses = gateways.flat_map(|gateway| gateway.addresses).collect();
                new.push(condition);
            }
            Some(Err((reason, message))) => new.push(NewCondition::unmet(JOINED, reason, message.clone())),
            None => {}
        }
        self.write_mesh(object, mesh, status, new, &now).await?;
        let stores = caches.pod_peers(&mesh.uid.0).iter().filter_map(|peer| running_store(peer)).collect();
        let reporters = Reporters { stores, sites: peers.len() };
        let mut writes = Vec::new();
        for (peer, terms) in peers.iter().zip(&terms) {
            let record =
                terms.as_ref().and_then(|_| records.get(&peer.name).unwrap_or(&Err(Rejection::NoHub)).as_ref());
            writes.push(self.write_and_announce_site(object, peer, record, &reporters));
        }
        stream::iter(writes).buffer_unordered(CONCURRENT_WRITES).try_collect::<()>().await?;
        let is_pending =
            matches!(joined, Some(Err(_))) || lacks_peers || exposed.iter().any(|store| store.addresses.is_empty());
        let is_idle = !has_services && peers.is_empty() && joined.is_none();
        Ok(Action::RequeueAfter(if is_pending {
            PENDING_INTERVAL
        } else if is_idle {
            IDLE_INTERVAL
        } else {
            POLL_INTERVAL
        }))
    }

    /// Creates the PeatPeer of a site that has none. If that keeps failing, the ledger suspends the site.
    async fn create_peer(&self, peer: &PeatPeer, mesh: &NamespacedName) {
        let api = Api::<PeatPeer>::namespaced(self.context.client.clone(), &mesh.namespace);
        let site = peer.name_any();
        match api.create(&PostParams::default(), peer).await {
            Ok(_) => {
                tracing::info!(%mesh, site, "created the PeatPeer of a site that has enrolled, or joined after a backup")
            }
            Err(error) if is_conflict(&error) => {}
            Err(error) => {
                tracing::warn!(%mesh, site, error = %ErrorChain(&error), "cannot create the PeatPeer of a site")
            }
        }
    }

    /// None if the mesh names none, or its Secret does not exist.
    async fn read_invitation(&self, mesh: &ValidatedMesh) -> Result<Option<Result<Invitation, String>>, SecretError> {
        let Some(name) = mesh.join.as_ref().map(|join| &join.invitation_secret_name) else { return Ok(None) };
        let Some(found) = self.authorities.invitation(name).await? else { return Ok(None) };
        // Otherwise the owner of one mesh could use the invitation of another.
        if found.annotations().get(annotation::MESH) != Some(&mesh.key.to_string()) {
            return Ok(Some(Err(format!("Secret {name} lacks the annotation {}: {}", annotation::MESH, mesh.key))));
        }
        let bytes = found.data.as_ref().and_then(|data| data.get(secret::INVITATION)).map_or(&[][..], |text| &text.0);
        let text = peat_files::text::read_start(bytes).unwrap_or_default();
        Ok(Some(match Invitation::parse(&text) {
            Ok(invitation) if invitation.is_cluster => Ok(invitation),
            Ok(_) => Err(format!("Secret {name} invites a machine: run kubectl peat invite with --type cluster")),
            Err(error) => Err(format!("the key {} of Secret {name} {error}", secret::INVITATION)),
        }))
    }

    async fn write_mesh(
        &self,
        object: &PeatMesh,
        mesh: &ValidatedMesh,
        mut status: PeatMeshStatus,
        new: Vec<NewCondition>,
        now: &Time,
    ) -> Result<(), kube::Error> {
        let Context { client, caches, .. } = &self.context;
        let old = object.status.clone().unwrap_or_default();
        status.conditions = conditions::merge(&old.conditions, new, mesh.generation, now);
        let old_conditions = [EXPOSED, JOINED].into_iter().filter_map(|kind| object.condition(kind));
        let is_same = (&old.hub, &old.join, &old.hub_addresses) == (&status.hub, &status.join, &status.hub_addresses);
        if !is_same || !old_conditions.eq(&status.conditions) {
            apply_status(client, object, &status, STATUS_MANAGER).await?;
        }
        // Otherwise the pod that dials the hub reports it.
        let has_pods = caches.pods.by_index(&mesh.uid.0).iter().any(|pod| pod.is_live());
        if mesh.join.is_none() || !has_pods {
            let new = mesh.join.iter().flat_map(|_| join::without_pods()).collect();
            let conditions = conditions::merge(&old.conditions, new, None, now);
            if !link_conditions(object).eq(&conditions) {
                let status = PeatMeshStatus { conditions, ..PeatMeshStatus::default() };
                apply_status(client, object, &status, CONNECTION_MANAGER).await?;
            }
        }
        Ok(())
    }

    /// Also publishes the Event of a site that has joined.
    async fn write_and_announce_site(
        &self,
        mesh: &PeatMesh,
        peer: &PeerRecord,
        record: Result<&Record, &Rejection>,
        reporters: &Reporters,
    ) -> Result<(), kube::Error> {
        self.write_site(peer, record, reporters).await?;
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
        reporters: &Reporters,
    ) -> Result<(), kube::Error> {
        let (client, now) = (&self.context.client, now());
        let status = site::status(object, record, &now);
        if status != site::current_status(object) {
            apply_status(client, object, &status, STATUS_MANAGER).await?;
        }
        let is_running = |gateway: &str| reporters.stores.iter().any(|name| name == gateway);
        if let Some(status) = site::abandoned(object, is_running, reporters.sites, &now) {
            apply_status(client, object, &status, CONNECTION_MANAGER).await?;
        }
        Ok(())
    }
}

/// Makes the authority that of a site, or no longer. None without `spec.join`.
fn apply_join(
    authority: &mut CertificateAuthority,
    mesh: &ValidatedMesh,
    invitation: Option<&Result<Invitation, String>>,
    sites: &BTreeMap<String, Terms>,
) -> Option<Result<Standing, JoinError>> {
    let Some(name) = mesh.join.as_ref().map(|join| &join.invitation_secret_name) else {
        (authority.federation.joined, authority.federation.invitation_name) = (None, String::new());
        return None;
    };
    let (before, own) = (authority.federation.joined.clone(), authority.federation.lineage.clone());
    let refuse = |reason, message: &str| Some(Err((reason, message.to_owned())));
    let invitation = match (invitation, &before) {
        (_, None) if sites.values().any(|terms| !terms.is_member) => {
            return refuse("IsHub", "the mesh has sites, and a hub cannot join another");
        }
        (Some(Ok(invitation)), _) if invitation.hub.lineage.first == own.first => {
            return refuse("InvalidInvitation", "the invitation is that of this mesh: use it in the other cluster");
        }
        (Some(Ok(invitation)), _) => invitation.clone(),
        (Some(Err(message)), _) => return refuse("InvalidInvitation", message),
        (None, Some(before)) if authority.federation.invitation_name == *name => match before.certificate {
            Some(_) => Invitation { hub: before.hub.clone(), is_cluster: true, ..Invitation::default() },
            // Its request has the signature of the invitation.
            None => return Some(Ok(before.clone())),
        },
        (None, _) => return refuse("InvitationMissing", &format!("the operator's namespace has no Secret {name}")),
    };
    match Standing::invited(before, &invitation, own, authority.oldest_key()) {
        Ok(standing) => {
            (authority.federation.joined, authority.federation.invitation_name) =
                (Some(standing.clone()), name.clone());
            Some(Ok(standing))
        }
        Err(error) => {
            refuse("InvalidInvitation", &format!("{error}: `kubectl peat sites` prints the key of this mesh"))
        }
    }
}

/// Brings the ledger up to date: that of a hub's sites, or of a site's members.
fn apply_sites(
    authority: &mut CertificateAuthority,
    mesh: &ValidatedMesh,
    observed: &Observed<'_>,
    wanted: BTreeMap<String, Terms>,
    now: &Time,
) -> Records {
    let joined = authority.federation.joined.clone();
    let is_joining = mesh.join.is_some() && joined.is_none();
    if !wanted.is_empty() || mesh.expose.is_some() && !is_joining {
        authority.federation.ledger.get_or_insert_default();
    }
    let records = authority.with_ledger(mesh, now.0, |ledger, issuer| {
        members::describe(&mut ledger.hub, mesh, joined.as_ref(), &wanted);
        let is_host = ledger.hub.host.is_some();
        let (wanted, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            wanted.into_iter().partition(|(_, terms)| terms.is_member == is_host);
        let (relay, ca) = match &mesh.expose {
            Some(expose) => {
                expose.relay.clone().map(|relay| (relay.url, relay.ca.unwrap_or_default())).unwrap_or_default()
            }
            None => (ledger.hub.relay.clone(), ledger.hub.relay_ca.clone()),
        };
        ledger.budget = mesh.sites.budget.as_deref().and_then(budget::parse);
        if let Some(uid) = observed.namespace {
            ledger.set_namespace(uid, issuer.now);
        }
        let revoked: Vec<Key> = mesh.sites.revoked.iter().filter_map(|key| hex::decode(key).ok()).collect();
        ledger.revoke(&revoked);
        let mut refused = ledger.set_sites(&wanted, issuer);
        let mut gateways = expose::gateways(observed.stores, &ledger.hub.gateways);
        if observed.has_earlier_sites {
            expose::keep_earlier_addresses(&mut gateways, &ledger.hub.gateways);
        }
        ledger.set_gateways(gateways, relay, ca, issuer);
        let record = |(name, terms): (&String, &Terms)| {
            let certificate = terms.invited_until.is_none().then(|| ledger.certificate(name, issuer)).flatten();
            let record = match refused.remove(name) {
                Some(error) => Err(Rejection::Ledger(error)),
                None => {
                    let site = ledger.sites.get(name).cloned().unwrap_or_default();
                    Ok(Record { site, certificate, enrolled: ledger.enrolled(terms) })
                }
            };
            (name.clone(), record)
        };
        let rejection = if is_host { Rejection::NoHub } else { Rejection::NoHost };
        wanted.iter().map(record).chain(others.into_keys().map(|name| (name, Err(rejection.clone())))).collect()
    });
    records.unwrap_or_default()
}

fn hub_status(
    Ledger { hub, sites, .. }: &Ledger,
    access: &BTreeMap<String, Access>,
    peers: &[Arc<PeerRecord>],
) -> HubStatus {
    let addresses = hub.gateways.iter().flat_map(|gateway| gateway.addresses.clone()).collect();
    // The PeatPeer of such a site is invalid, and says why.
    let listed: BTreeSet<&String> = peers.iter().map(|peer| &peer.name).collect();
    let is_rejected = |name: &String| listed.contains(name) && sites.get(name).is_some_and(|site| site.is_removed);
    let suspended = access.iter().filter(|(name, access)| **access == Access::Suspended && !is_rejected(name));
    let suspended = suspended.map(|(name, _)| name.clone());
    HubStatus {
        addresses,
        descriptor: hex::encode(hub.encode_to_vec()),
        suspended_count: Some(suspended.clone().count() as i64).filter(|count| *count > 0),
        suspended: suspended.take(MAX_SUSPENDED).collect(),
    }
}

fn running_store(peer: &PeerRecord) -> Option<String> {
    peer.registered_node()
        .filter(|_| peer.is_store())
        .and(peer.object.spec.pod_ref.as_ref())
        .map(|pod| pod.name.clone())
}
