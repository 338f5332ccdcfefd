//! What the commands for hubs and sites share.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Secret;
use kube::api::ListParams;
use kube::{Resource, ResourceExt as _};
use peat_crds::mesh::federation::{ExposeSpec, HubStatus, ServiceType};
use peat_crds::mesh::status::AuthorityCertificate;
use peat_crds::names::{annotation, label, secret};
use peat_crds::peer::site::SiteSpec;
use peat_crds::peer::{PeatPeerStatus, PeerPhase};
use peat_crds::{PeatMesh, PeatPeer};
use peat_federation::{Hub, Lineage, Message as _, SiteTable};
use peat_operator_core::peer::status::condition::READY;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::mesh_key;

/// How long the operator may take to act on a change.
pub(crate) const OPERATOR_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Reads `object` again until `is_done`, at most for `limit`. Returns its last state.
pub(crate) async fn wait<K>(
    cluster: &Cluster,
    object: &K,
    limit: Duration,
    is_done: impl Fn(&K) -> bool,
) -> Result<K, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + std::fmt::Debug + DeserializeOwned,
{
    let api = cluster.within::<K>(&object.namespace().unwrap_or_default());
    let name = object.name_any();
    let end = Instant::now() + limit.min(Duration::from_secs(u32::MAX.into()));
    loop {
        let current = api.get(&name).await.map_err(Error::api(format!("read {} {name}", K::kind(&()))))?;
        if is_done(&current) || Instant::now() >= end {
            return Ok(current);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the operator has decided on the PeatPeer of a site. The inner error is the reason for a rejection.
pub(crate) async fn await_decision(cluster: &Cluster, peer: &PeatPeer) -> Result<Result<PeatPeerStatus, Error>, Error> {
    let is_seen =
        |peer: &PeatPeer| peer.status.as_ref().is_some_and(|it| it.observed_generation == peer.metadata.generation);
    let peer = wait(cluster, peer, OPERATOR_TIMEOUT, is_seen).await?;
    let name = peer.name_any();
    let status = match &peer.status {
        Some(status) if is_seen(&peer) => status.clone(),
        Some(_) | None => {
            return Err(Error::No(format!("the operator has not looked at PeatPeer {name}: see kubectl peat check")));
        }
    };
    if status.phase != Some(PeerPhase::Rejected) {
        return Ok(Ok(status));
    }
    let reason = status.conditions.iter().find(|found| found.type_ == READY).map_or("", |ready| &ready.message);
    Ok(Err(Error::No(format!("PeatPeer {name} is rejected: {reason}"))))
}

/// The generations of the mesh's authority, oldest first.
pub(crate) fn generations(mesh: &PeatMesh) -> Vec<AuthorityCertificate> {
    let authority = mesh.status.as_ref().and_then(|status| status.authority.clone());
    let mut certificates = authority.unwrap_or_default().certificates;
    // The signing one is first, and the others are in order.
    certificates.sort_by(|one, other| one.not_after.cmp(&other.not_after));
    certificates
}

/// The public part of an invitation. None while the mesh has no authority.
pub(crate) fn hub(mesh: &PeatMesh) -> Option<Hub> {
    match (&mesh.status.as_ref()?.hub, &generations(mesh)[..]) {
        (Some(hub), _) => Hub::decode(&hex::decode(&hub.descriptor).ok()?[..]).ok(),
        // Before its first site.
        (None, [only]) => Some(Hub { lineage: Lineage::new(hex::decode(&only.public_key).ok()?), ..Hub::default() }),
        (None, _) => None,
    }
}

/// Whether Kubernetes chooses the node ports. A recreated Service then gets other ones, which no site knows.
pub(crate) fn has_random_ports(expose: &ExposeSpec) -> bool {
    expose.kind == ServiceType::NodePort && expose.port.is_none()
}

/// The site table in the Secret of a CA. Empty if there is none.
pub(crate) fn site_table(authority: &Secret) -> SiteTable {
    let bytes = authority.data.as_ref().and_then(|data| data.get(secret::LEDGER));
    bytes.and_then(|bytes| SiteTable::from_stored(&bytes.0)).unwrap_or_default()
}

/// Reads the site table of a hub.
pub(crate) async fn read_site_table(cluster: &Cluster, mesh: &PeatMesh) -> Result<SiteTable, Error> {
    let key = mesh_key(mesh);
    let operator = cluster.operator_namespace().await?;
    let authorities = ListParams::default().labels(&format!("{}=authority", label::COMPONENT));
    let found = cluster.within::<Secret>(&operator).list(&authorities).await;
    let found = found.map_err(Error::api(format!("list the Secrets of {operator}")))?;
    let of_name = found.iter().filter(|secret| secret.annotations().get(annotation::MESH) == Some(&key.to_string()));
    // The name may have had another CA before.
    let first = hub(mesh).map(|hub| hub.lineage.first);
    let own = of_name.map(site_table).find(|site_table| Some(&site_table.hub.lineage.first) == first.as_ref());
    own.ok_or_else(|| Error::No(format!("PeatMesh {key} has no sites: run this at the hub")))
}

/// The first suspended sites of a hub, as text. None if it has none.
pub(crate) fn suspended_names(hub: &HubStatus) -> Option<String> {
    const MAX_NAMED: usize = 10;
    let count = usize::try_from(hub.suspended_count?).ok()?;
    let named = hub.suspended[..hub.suspended.len().min(MAX_NAMED)].join(", ");
    Some(if count > MAX_NAMED { format!("{named} and {} more", count - MAX_NAMED) } else { named })
}

/// Writes `objects` as YAML that only the user can read.
pub(crate) fn write_manifests(path: &Path, objects: &[Value]) -> Result<(), Error> {
    let write = || {
        let documents: Result<Vec<String>, _> = objects.iter().map(serde_saphyr::to_string).collect();
        let mut file = peat_files::portable::write_private().truncate(true).open(path)?;
        file.write_all(documents.map_err(std::io::Error::other)?.join("---\n").as_bytes())
    };
    write().map_err(|source| Error::Write { path: path.to_owned(), source })
}

/// What a site may write and read under the profile, as the rest of a sentence after "write".
pub(crate) fn site_rights(name: &str, site: &SiteSpec, shared: &[String]) -> String {
    let mut seen = BTreeSet::from([format!("*:{name}")]);
    let mut list = |entries: &[String]| -> String {
        entries.iter().filter(|entry| seen.insert(String::clone(entry))).map(|entry| format!(", {entry}")).collect()
    };
    let written = list(shared) + list(site.write.as_deref().unwrap_or_default()).as_str();
    let mut read = site.read.clone().unwrap_or_default();
    read.retain(|entry| entry != "*:all");
    let orders = if site.may_order { ", commands, desired, collection settings" } else { "" };
    format!("*:{name}{written}{orders}, and also read *:all{}", list(&read))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_right_is_named_once() {
        let entries = |text: &str| Some(text.split(',').map(str::to_owned).collect::<Vec<_>>());
        let read = entries("airports,weather,airports,monarchs,*:buoy,*:all");
        let site = SiteSpec { read, write: entries("monarchs,chat"), ..SiteSpec::default() };
        let rights = site_rights("buoy", &site, &["chat".to_owned()]);
        assert_eq!(rights, "*:buoy, chat, monarchs, and also read *:all, airports, weather");
    }
}
