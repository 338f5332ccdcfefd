//! A cluster that is a site admits machines as its members. It is their hub, and needs no link to its own for that.

use std::collections::BTreeMap;

use peat_crds::names::STORE_COLLECTION;
use peat_federation::{Certificate, Host, Hub, SiteTerms, TrustState};

use crate::mesh::ValidatedMesh;

/// The collections that never leave `mesh`.
pub fn local_collections(mesh: &ValidatedMesh) -> Vec<String> {
    let of_stores = mesh.join.as_ref().and(mesh.registry.as_ref()).map(|_| STORE_COLLECTION.to_owned());
    mesh.exchange.local.iter().cloned().chain(of_stores).collect()
}

/// Makes `hub` say whom `mesh` admits, and by which rules. `joined`: its trust state as a site.
pub fn describe(
    hub: &mut Hub,
    mesh: &ValidatedMesh,
    joined: Option<&TrustState>,
    wanted: &BTreeMap<String, SiteTerms>,
) {
    let has_members = hub.host.is_some() && wanted.values().any(|terms| terms.is_member);
    match joined {
        Some(joined) => {
            let Hub { restricts_sites, shared, .. } = joined.latest_hub();
            hub.restricts_sites = restricts_sites;
            hub.shared = shared;
            hub.host = Some(host(mesh, joined.site().unwrap_or_default()));
        }
        // `spec.join` may have been removed by mistake. The members go on as they were.
        None if has_members => {}
        None => {
            hub.restricts_sites = mesh.is_production;
            hub.shared.clone_from(&mesh.sites.shared);
            hub.host = None;
        }
    }
}

fn host(mesh: &ValidatedMesh, Certificate { name, may_order, grants, .. }: Certificate) -> Host {
    let send = mesh.exchange.send.clone();
    let limits_sending = send.is_some();
    Host { name, may_order, grants, limits_sending, send: send.unwrap_or_default(), local: local_collections(mesh) }
}
