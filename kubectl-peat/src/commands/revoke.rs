//! `kubectl peat revoke`.
//!
//! The key goes into `spec.sites.revoked`, from where the operator copies it to the lasting record of the hub.

use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams};
use peat_crds::names::annotation;
use peat_crds::{PeatMesh, PeatPeer};
use peat_federation::{Key, SiteTable};
use peat_operator_core::names::EndpointId;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::cli::RevokeArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{OPERATOR_TIMEOUT, POLL_INTERVAL, read_site_table};
use crate::objects::mesh_key;
use crate::output::{self, note};

/// How often a write is repeated that has met one of the operator.
const ATTEMPTS: usize = 10;

pub(super) async fn run(cluster: &Cluster, args: RevokeArgs) -> Result<(), Error> {
    let mesh = cluster.mesh(args.mesh.as_deref()).await?;
    let site_table = read_site_table(cluster, &mesh).await?;
    check_is_not_superseded(cluster, &mesh, &site_table, &args.site).await?;
    let (name, key) = find(&site_table, &args.site).ok_or_else(|| {
        Error::No(format!("PeatMesh {} has no site with the name or key {}", mesh_key(&mesh), args.site))
    })?;
    let digits = hex::encode(&key);
    let subject = name.as_ref().map_or_else(|| format!("the key {digits}"), |name| format!("site {name} ({digits})"));
    if !args.yes {
        return Err(Error::No(format!(
            "this revokes {subject} for good, so that only a new key there brings it back: repeat it with --yes. To \
             suspend a site instead, delete its PeatPeer"
        )));
    }
    add_to_spec(cluster, mesh.clone(), &digits).await?;
    let end = Instant::now() + OPERATOR_TIMEOUT;
    while !read_site_table(cluster, &mesh).await?.is_revoked(&key) {
        if Instant::now() >= end {
            let advice = "delete the site's PeatPeer, see kubectl peat check, and repeat this";
            return Err(Error::No(format!("the operator has not recorded the revocation: {advice}")));
        }
        sleep(POLL_INTERVAL).await;
    }
    if let Some(name) = name {
        delete_peer(cluster, &mesh, &name).await?;
    }
    output::line(&format!("{subject} is revoked"))?;
    note("If the PeatMesh is in Git, add the key to spec.sites.revoked there, and remove the site's PeatPeer.");
    if mesh.annotations().contains_key(annotation::LAST_BACKUP) {
        note(&format!("Make a new backup. To restore an earlier one, add --revoked {digits}"));
    }
    Ok(())
}

/// An old manifest may have brought back the PeatPeer of a revoked or replaced key, while its name has a new one. The
/// user may then mean the key that the PeatPeer shows.
async fn check_is_not_superseded(
    cluster: &Cluster,
    mesh: &PeatMesh,
    site_table: &SiteTable,
    name: &str,
) -> Result<(), Error> {
    let Some(successor) = site_table.sites.get(name).filter(|site| !site.is_removed) else { return Ok(()) };
    let api = cluster.within::<PeatPeer>(&mesh.namespace().unwrap_or_default());
    let peer = api.get_opt(name).await.map_err(Error::api(format!("read PeatPeer {name}")))?;
    let Some(site) = peer.and_then(|peer| peer.spec.site) else { return Ok(()) };
    let shown = site.key.or_else(|| site.invitation.map(|invitation| invitation.public_key)).unwrap_or_default();
    let shown = hex::decode(shown).unwrap_or_default();
    let state = if site_table.is_revoked(&shown) {
        "is revoked already"
    } else if shown != successor.terms.admits {
        "was replaced"
    } else {
        return Ok(());
    };
    let key = hex::encode(if successor.key.is_empty() { &successor.terms.admits } else { &successor.key });
    Err(Error::No(format!(
        "the key in PeatPeer {name} {state}, and the site has another one now. To revoke that one, name it: {key}"
    )))
}

/// The name of the site, if it still has the key, and its key or that of its unused invitation.
pub(super) fn find(site_table: &SiteTable, text: &str) -> Option<(Option<String>, Key)> {
    if let Ok(EndpointId(key)) = text.to_lowercase().parse() {
        let site =
            site_table.sites.iter().find(|(_, site)| !site.is_removed && (site.key == key || site.terms.admits == key));
        // A mistyped key would seem to be revoked, while the site stays connected.
        return site_table.knows(&key).then(|| (site.map(|(name, _)| name.clone()), key.to_vec()));
    }
    let site = site_table.sites.get(text)?;
    // A site that was renamed has this key under its new name, and the user may not know that.
    let is_renamed = site.is_removed && !site_table.access().contains_key(text);
    let key = if site.key.is_empty() { &site.terms.admits } else { &site.key };
    (!is_renamed).then(|| (Some(text.to_owned()), key.clone()))
}

async fn add_to_spec(cluster: &Cluster, mut mesh: PeatMesh, key: &str) -> Result<(), Error> {
    let api = cluster.within::<PeatMesh>(&mesh.namespace().unwrap_or_default());
    let name = mesh.name_any();
    for _ in 0..ATTEMPTS {
        let mut revoked = mesh.spec.sites.take().unwrap_or_default().revoked;
        if revoked.iter().any(|listed| listed == key) {
            return Ok(());
        }
        revoked.push(key.to_owned());
        // With the version, it cannot drop the key that another administrator has just added.
        let metadata = json!({"resourceVersion": mesh.resource_version()});
        let patch = Patch::Merge(json!({"metadata": metadata, "spec": {"sites": {"revoked": revoked}}}));
        match api.patch(&name, &PatchParams::default(), &patch).await {
            Err(kube::Error::Api(status)) if status.is_conflict() => {}
            patched => return patched.map(drop).map_err(Error::api(format!("change PeatMesh {name}"))),
        }
        mesh = api.get(&name).await.map_err(Error::api(format!("read PeatMesh {name}")))?;
    }
    Err(Error::No(format!("PeatMesh {name} keeps changing: repeat this")))
}

async fn delete_peer(cluster: &Cluster, mesh: &PeatMesh, name: &str) -> Result<(), Error> {
    let api = cluster.within::<PeatPeer>(&mesh.namespace().unwrap_or_default());
    let peer = api.get_opt(name).await.map_err(Error::api(format!("read PeatPeer {name}")))?;
    if peer.is_some_and(|peer| peer.spec.site.is_some() && peer.spec.mesh_ref.name == mesh.name_any()) {
        api.delete(name, &DeleteParams::default()).await.map_err(Error::api(format!("delete PeatPeer {name}")))?;
    }
    Ok(())
}
