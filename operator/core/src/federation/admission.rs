//! Decides what the site table of a mesh admits: the sites of a hub, or the members of a site.
//!
//! A *hub* is a mesh that admits other clusters and machines, its *sites*. A *member* is a machine that joins a site,
//! and counts as part of it. The *site table* lists those that a mesh has admitted. The *terms* of each are its rights
//! and the public key that admits it, as its PeatPeer states them.
//!
//! The table *removes* a site by ending its access, but keeps its record. A removed site is either suspended or
//! revoked. A *suspended* site has no valid PeatPeer, and can return. A *revoked* site cannot, because its key or
//! invitation is banned permanently.

use std::collections::{BTreeMap, BTreeSet};

use peat_crds::mesh::federation::HubStatus;
use peat_federation::{Access, Issuer, Key, Message as _, SiteError, SiteTable, SiteTerms, TrustState};

use super::expose::{self, Store};
use super::site::{Record, Rejection};
use super::{budget, members};
use crate::mesh::ValidatedMesh;

/// The maximum number of suspended sites that the status names.
const MAX_SUSPENDED: usize = 100;

/// The terms of sites, by the names of their PeatPeers.
pub type Sites = BTreeMap<String, SiteTerms>;

/// The record of each site, or why it is rejected, by the name of its PeatPeer.
pub type Records = BTreeMap<String, Result<Record, Rejection>>;

/// The inputs of [`update`], besides the PeatMesh and the terms of its sites.
#[derive(Debug, Clone, Default)]
pub struct ClusterState {
    /// The exposed stores.
    pub stores: Vec<Store>,
    /// The UID of the mesh's namespace.
    pub namespace_uid: Option<String>,
    /// Whether that namespace is being deleted.
    pub is_namespace_terminating: bool,
    /// Whether some site might run an earlier release of Peat, which dials only the addresses that the hub announces
    /// now. The present release also dials the addresses that have worked before.
    pub has_earlier_sites: bool,
}

/// The sites that the site table is to admit. `listed` has the sites with a valid PeatPeer.
pub fn wanted_sites(listed: &Sites, site_table: Option<&SiteTable>, cluster_state: &ClusterState) -> Sites {
    let mut wanted = listed.clone();
    // Deleting a namespace deletes its PeatPeers. Their sites stay admitted, or they would be suspended when the
    // namespace is restored.
    if cluster_state.is_namespace_terminating
        && let Some(site_table) = site_table
    {
        for (name, site) in site_table.sites.iter().filter(|(_, site)| !site.is_removed) {
            wanted.entry(name.clone()).or_insert_with(|| site.terms.clone());
        }
    }
    wanted
}

/// Whether a mesh without a site table gets one.
pub fn needs_site_table(mesh: &ValidatedMesh, joined: Option<&TrustState>, wanted: &Sites) -> bool {
    // `spec.expose` normally gives a mesh a table even before it has sites. A mesh that still waits for its invitation
    // to another hub is the exception, because with a table its nodes would act as a hub in the meantime.
    let awaits_invitation = mesh.join.is_some() && joined.is_none();
    let offers_gateways = mesh.expose.is_some() && !awaits_invitation;
    !wanted.is_empty() || offers_gateways
}

/// Whether the site table of the mesh is in use. A mesh that was a hub before it joined another hub may still have an
/// unused table.
pub fn admits_others(mesh: &ValidatedMesh, joined: Option<&TrustState>, wanted: &Sites) -> bool {
    joined.is_none() || mesh.expose.is_some() || !wanted.is_empty()
}

/// Brings `site_table` up to date. If the mesh is itself a site, `joined` has the keys and the certificate from its
/// hub.
pub fn update(
    site_table: &mut SiteTable,
    issuer: Issuer<'_>,
    mesh: &ValidatedMesh,
    joined: Option<&TrustState>,
    wanted: &Sites,
    cluster_state: &ClusterState,
) -> Records {
    // This writes into `hub` whether the mesh admits sites or members, and which restrictions apply to them.
    members::describe(&mut site_table.hub, mesh, joined, wanted);
    site_table.budget = mesh.sites.budget.as_deref().and_then(budget::parse);
    // A new UID of the namespace tells the table that the PeatPeers were restored from a backup. Those may include the
    // PeatPeer of a site that was suspended or revoked after the backup. The table gets the UID and the revocations
    // before it admits any site, so that it can refuse such a PeatPeer.
    if let Some(uid) = &cluster_state.namespace_uid {
        site_table.set_namespace(uid, issuer.now);
    }
    let revoked: Vec<Key> = mesh.sites.revoked.iter().filter_map(|key| hex::decode(key).ok()).collect();
    site_table.revoke(&revoked);

    let (eligible, mut records) = split_by_role(site_table, wanted);
    let mut refused = site_table.set_sites(&eligible, issuer);
    announce_gateways(site_table, issuer, mesh, cluster_state);
    for (name, terms) in &eligible {
        records.insert(name.clone(), record(site_table, issuer, name, terms, refused.remove(name)));
    }
    records
}

/// Splits `wanted` into the entries that this mesh may admit, and the rejections of the others. A hub admits only
/// sites, and a site admits only members.
fn split_by_role(site_table: &SiteTable, wanted: &Sites) -> (Sites, Records) {
    let is_site = site_table.hub.host.is_some();
    let mut eligible = Sites::new();
    let mut rejected = Records::new();
    for (name, terms) in wanted {
        if terms.is_member == is_site {
            eligible.insert(name.clone(), terms.clone());
        } else {
            rejected.insert(name.clone(), Err(if is_site { Rejection::NoHub } else { Rejection::NoHost }));
        }
    }
    (eligible, rejected)
}

/// Puts the gateways and the relay into the *notice*: the hub's signed revocation list, from which sites also learn
/// where to dial.
fn announce_gateways(
    site_table: &mut SiteTable,
    issuer: Issuer<'_>,
    mesh: &ValidatedMesh,
    cluster_state: &ClusterState,
) {
    let mut gateways = expose::gateways(&cluster_state.stores, &site_table.hub.gateways);
    // A site that runs an earlier release dials only the announced addresses. So the notice keeps the addresses that it
    // has announced before. Otherwise one wrong address in `spec.expose` would cut that site off.
    if cluster_state.has_earlier_sites {
        expose::keep_earlier_addresses(&mut gateways, &site_table.hub.gateways);
    }
    let (relay, relay_ca) = match mesh.expose.as_ref().map(|expose| &expose.relay) {
        Some(Some(relay)) => (relay.url.clone(), relay.ca.clone().unwrap_or_default()),
        Some(None) => (String::new(), String::new()),
        // The hub keeps announcing its relay, because `spec.expose` may be missing by mistake, and some sites can reach
        // the hub only through the relay.
        None => (site_table.hub.relay.clone(), site_table.hub.relay_ca.clone()),
    };
    site_table.set_gateways(gateways, relay, relay_ca, issuer);
}

fn record(
    site_table: &SiteTable,
    issuer: Issuer<'_>,
    name: &str,
    terms: &SiteTerms,
    refusal: Option<SiteError>,
) -> Result<Record, Rejection> {
    if let Some(error) = refusal {
        return Err(Rejection::SiteTable(error));
    }
    // A PeatPeer names either an invitation or the site's own key. In the first case, the site requests its certificate
    // from a gateway. In the second case, the site may be unable to reach the hub. So its certificate goes into the
    // status, from which `kubectl peat invite` reads it.
    let certificate = if terms.invited_until.is_none() { site_table.certificate(name, issuer) } else { None };
    let site = site_table.sites.get(name).cloned().unwrap_or_default();
    Ok(Record { site, certificate, enrolled: site_table.enrolled(terms) })
}

/// Builds `status.hub`. `access` says whether each site in `site_table` is admitted, suspended or revoked. `with_peer`
/// names the sites that have a PeatPeer, valid or not.
pub fn hub_status(
    site_table: &SiteTable,
    access: &BTreeMap<String, Access>,
    with_peer: &BTreeSet<String>,
) -> HubStatus {
    let mut suspended = Vec::new();
    for (name, access) in access {
        // A site is suspended if its PeatPeer is missing or rejected. The list leaves out the second case, because its
        // PeatPeer already shows the reason.
        let is_rejected = with_peer.contains(name) && site_table.sites.get(name).is_some_and(|site| site.is_removed);
        if *access == Access::Suspended && !is_rejected {
            suspended.push(name.clone());
        }
    }
    let suspended_count = if suspended.is_empty() { None } else { i64::try_from(suspended.len()).ok() };
    suspended.truncate(MAX_SUSPENDED);
    HubStatus {
        addresses: site_table.hub.gateways.iter().flat_map(|gateway| gateway.addresses.clone()).collect(),
        descriptor: hex::encode(site_table.hub.encode_to_vec()),
        suspended_count,
        suspended,
    }
}
