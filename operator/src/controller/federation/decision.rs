//! Decides how one reconciliation changes the CA of a mesh, its site table, and the state that it keeps as a site of
//! another hub.
//!
//! One Secret stores all three, and `CertificateAuthority` is its content. `decide` does no I/O, because it runs again
//! if the write of that Secret conflicts with another. Such conflicts happen because every replica of the operator
//! writes the Secret when it answers the certificate request of a site.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use peat_crds::PeatPeer;
use peat_crds::mesh::federation::HubStatus;
use peat_federation::{SiteTable, SiteTerms, TrustState};
use peat_operator_core::federation::admission::{self, ClusterState, Records, Sites};
use peat_operator_core::federation::invitation::{self, InvitationSecret, Keys, Refusal};
use peat_operator_core::federation::{seconds, site};
use peat_operator_core::mesh::ValidatedMesh;

use super::super::site_events::{self, Loss};
use crate::authority::{AuthorityError, CertificateAuthority};

/// All that the decision depends on, besides the CA.
pub(super) struct Inputs<'a> {
    pub(super) mesh: &'a ValidatedMesh,
    /// None without `spec.join`.
    pub(super) invitation: Option<InvitationSecret>,
    /// The sites with a valid PeatPeer.
    pub(super) listed: Sites,
    /// The names of all sites with a PeatPeer.
    pub(super) with_peer: BTreeSet<String>,
    pub(super) cluster_state: ClusterState,
    pub(super) now: Time,
}

/// The result of [`decide`], from which the controller writes Events and statuses.
pub(super) struct Decision {
    /// The keys, revocation list and certificate that the mesh has from its hub, or the reason why it cannot join. None
    /// without `spec.join`.
    pub(super) joined: Option<Result<TrustState, Refusal>>,
    /// For each valid PeatPeer, the site's record in the site table, or the reason why the site is rejected.
    pub(super) records: Records,
    /// None if the mesh admits no sites or members.
    pub(super) hub: Option<HubState>,
}

/// The state of the site table after the decision.
pub(super) struct HubState {
    pub(super) status: HubStatus,
    /// The PeatPeers that the operator must create.
    pub(super) peers_to_create: Vec<PeatPeer>,
    /// Whether some admitted sites have no PeatPeer yet.
    pub(super) lacks_peers: bool,
    /// Whether a site has shown a newer key of this CA than the CA itself has. That happens if the CA was rotated, and
    /// then restored from an earlier backup.
    pub(super) lacks_newest_key: bool,
    /// The sites that have lost their access by this decision.
    pub(super) losses: Vec<Loss>,
}

/// Changes `authority` in place. The caller stores it.
pub(super) fn decide(authority: &mut CertificateAuthority, inputs: &Inputs<'_>) -> Result<Decision, AuthorityError> {
    let Inputs { mesh, listed, cluster_state, now, .. } = inputs;
    // The rotation comes first, so that the following steps sign with the new key.
    authority.rotate_for(mesh, now.0)?;
    // `spec.join` is applied before the site table is updated, because the mesh's own role decides whom the table
    // admits. A hub admits sites. A mesh that is itself a site admits *members*: machines that count as part of that
    // site.
    let joined = apply_join(authority, inputs);
    // `trust` has the keys and the certificate that the mesh has from its hub. It is read from `authority`, and not
    // from the result of `apply_join`. That result is an error if a new invitation is refused, but the mesh then
    // remains a site of its present hub.
    let trust = authority.federation.joined.present.as_ref().map(|membership| membership.trust.clone());
    let wanted = admission::wanted_sites(listed, authority.federation.site_table.as_ref(), cluster_state);
    let before = authority.federation.site_table.clone().unwrap_or_default();
    if admission::needs_site_table(mesh, trust.as_ref(), &wanted) {
        authority.federation.site_table.get_or_insert_default();
    }
    let records = authority.with_site_table(mesh, now.0, |site_table, issuer| {
        admission::update(site_table, issuer, mesh, trust.as_ref(), &wanted, cluster_state)
    });

    let hub = match &authority.federation.site_table {
        Some(site_table) if admission::admits_others(mesh, trust.as_ref(), &wanted) => {
            Some(hub_state(&before, site_table, inputs))
        }
        Some(_) | None => None,
    };
    Ok(Decision { joined, records: records.unwrap_or_default(), hub })
}

/// Joins the hub that `spec.join` names, or leaves the hub if the field is missing.
fn apply_join(authority: &mut CertificateAuthority, inputs: &Inputs<'_>) -> Option<Result<TrustState, Refusal>> {
    let Some(secret) = &inputs.invitation else {
        authority.federation.joined.leave();
        return None;
    };
    // `lineage` lists the CA's keys through all rotations, each signed by the key before it. The hub certifies the
    // oldest key that the CA still has. A peer can follow the signatures from there, and so verify a pod's certificate
    // whichever of those keys has signed it.
    let keys = Keys { lineage: &authority.federation.lineage, signer: authority.oldest_key() };
    let followed = invitation::follow(secret, &authority.federation.joined, &inputs.listed, keys);
    if let Ok(membership) = &followed {
        authority.federation.joined.enter(membership.clone());
    }
    Some(followed.map(|membership| membership.trust))
}

fn hub_state(before: &SiteTable, site_table: &SiteTable, inputs: &Inputs<'_>) -> HubState {
    let mesh = &inputs.mesh.key;
    let access = site_table.access();
    // A table that was restored from a backup lacks the sites that joined after that backup. When such a site connects,
    // the gateway passes its certificate to the operator. `unlisted` returns those certificates, and the operator
    // recreates a PeatPeer from each.
    let witnessed = site_table.unlisted().map(|shown| site::adopted(&shown.name, &SiteTerms::of(shown), mesh));
    // Other sites are in the table but have no PeatPeer: they have used an invitation for several machines, or the
    // namespace was restored without their PeatPeers.
    let missing =
        site_table.missing_peers(seconds(&inputs.now)).map(|(name, record)| site::missing(name, record, mesh));
    let peers_to_create: Vec<PeatPeer> = witnessed.chain(missing).collect();
    HubState {
        status: admission::hub_status(site_table, &access, &inputs.with_peer),
        lacks_peers: site_table.has_missing_peers() || !peers_to_create.is_empty(),
        peers_to_create,
        lacks_newest_key: site_table.lacks_newest_key(),
        losses: site_events::losses(before, site_table, &access),
    }
}
