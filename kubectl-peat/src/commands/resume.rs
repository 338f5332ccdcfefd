//! `kubectl peat resume`.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams, PostParams};
use peat_crds::PeatPeer;
use peat_crds::peer::site::{InvitationSpec, SiteSpec};
use peat_federation::Access;
use peat_operator_core::federation::site;
use serde_json::{Value, json};

use crate::cli::ResumeArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{await_decision, read_site_table};
use crate::objects::mesh_key;
use crate::output::{self, note, plural};

pub(super) async fn run(cluster: &Cluster, args: ResumeArgs) -> Result<(), Error> {
    let mesh = cluster.mesh(args.mesh.as_deref()).await?;
    let key = mesh_key(&mesh);
    let site_table = read_site_table(cluster, &mesh).await?;
    let peers = cluster.peers_of(&mesh).await?.into_iter();
    let listed: BTreeMap<String, SiteSpec> =
        peers.filter_map(|peer| Some((peer.name_any(), peer.spec.site?))).collect();
    let mut access = site_table.access();
    for (name, access) in &mut access {
        // The operator may not have seen the deletion yet.
        if *access == Access::Admitted && !listed.contains_key(name) {
            *access = Access::Suspended;
        }
    }
    for name in &args.sites {
        match access.get(name) {
            Some(Access::Suspended) => {}
            Some(Access::Admitted) => note(&format!("site {name} is not suspended")),
            Some(Access::Revoked) => {
                return Err(Error::No(format!(
                    "site {name} is revoked for good: give it a new key, and invite it again"
                )));
            }
            None => return Err(Error::No(format!("no site {name} has joined PeatMesh {key}: see kubectl peat sites"))),
        }
    }
    let api = cluster.within::<PeatPeer>(&key.namespace);
    let mut resumed = Vec::new();
    let mut created = 0;
    for (name, record) in site_table.sites.iter().filter(|(name, _)| access.get(*name) == Some(&Access::Suspended)) {
        if !args.all && !args.sites.contains(name) {
            continue;
        }
        if args.all && record.awaits_confirmation() {
            note(&format!(
                "site {name} was suspended or lost a right after the backup from which the hub is restored. Check its \
                 rights, and resume it by name"
            ));
            continue;
        }
        let recorded = site::spec(&record.terms_to_resume());
        let written = match listed.get(name) {
            None => {
                created += 1;
                api.create(&PostParams::default(), &site::peer(name, recorded, &key)).await
            }
            Some(present) => {
                let patch = Patch::Merge(json!({"spec": {"site": correction(present, recorded)}}));
                api.patch(name, &PatchParams::default(), &patch).await
            }
        };
        resumed.push(written.map_err(Error::api(format!("write PeatPeer {name}")))?);
    }
    for peer in &resumed {
        await_decision(cluster, peer).await??;
        output::line(&format!("site {} is admitted again", peer.name_any()))?;
    }
    if created > 0 {
        let peers = plural(created, "PeatPeer");
        note(&format!(
            "Created {peers} with the earlier rights, but without labels: add those that deliveries select."
        ));
    }
    note(match resumed.len() {
        0 => "No site was resumed.",
        _ => "A site that was refused returns within 15 minutes, or two hours with --metered.",
    });
    Ok(())
}

/// A merge patch that makes the `present` PeatPeer admit the `recorded` site. It keeps the present rights.
fn correction(present: &SiteSpec, recorded: SiteSpec) -> Value {
    let SiteSpec { kind, key, invitation, renewal, .. } = recorded;
    let public_key = |invitation: &Option<InvitationSpec>| invitation.as_ref().map(|it| it.public_key.clone());
    if (present.kind, &present.key, public_key(&present.invitation)) == (kind, &key, public_key(&invitation)) {
        return json!({"renewal": renewal});
    }
    json!({"type": kind, "key": key, "invitation": invitation, "renewal": renewal})
}
