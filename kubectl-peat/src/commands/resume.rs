//! `kubectl peat resume`.

use std::collections::BTreeSet;

use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams, PostParams};
use peat_crds::peer::site::{InvitationSpec, SiteSpec};
use peat_crds::{PeatPeer, PeatPeerSpec};
use peat_federation::Access;
use peat_operator_core::federation::site;
use peat_operator_core::peer::status::condition::READY;
use serde_json::{Value, json};

use crate::cli::ResumeArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{OPERATOR_TIMEOUT, read_ledger, wait};
use crate::objects::mesh_key;
use crate::output::{self, note, plural};

pub(super) async fn run(cluster: &Cluster, args: ResumeArgs) -> Result<(), Error> {
    let mesh = cluster.mesh(args.mesh.as_deref()).await?;
    let (key, ledger) = (mesh_key(&mesh), read_ledger(cluster, &mesh).await?);
    let listed: BTreeSet<String> = cluster.peers_of(&mesh).await?.iter().map(PeatPeer::name_any).collect();
    let mut access = ledger.access();
    for (name, access) in &mut access {
        // The operator may not have seen the deletion yet.
        if *access == Access::Admitted && !listed.contains(name) {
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
    let is_chosen =
        |name: &String| access.get(name) == Some(&Access::Suspended) && (args.all || args.sites.contains(name));
    let api = cluster.within::<PeatPeer>(&key.namespace);
    let (mut resumed, mut created) = (Vec::new(), 0);
    for (name, record) in ledger.sites.iter().filter(|(name, _)| is_chosen(name)) {
        let terms = record.terms_to_resume();
        let present = api.get_opt(name).await.map_err(Error::api(format!("read PeatPeer {name}")))?;
        let written = match present {
            None => {
                created += 1;
                api.create(&PostParams::default(), &site::peer(name, site::spec(&terms), &key)).await
            }
            Some(PeatPeer { spec: PeatPeerSpec { site: Some(present), mesh_ref, .. }, .. })
                if mesh_ref.name == key.name =>
            {
                let patch = Patch::Merge(json!({"spec": {"site": correction(&present, site::spec(&terms))}}));
                api.patch(name, &PatchParams::default(), &patch).await
            }
            Some(_) => return Err(Error::No(format!("PeatPeer {name} exists, and is no site of this mesh"))),
        };
        resumed.push(written.map_err(Error::api(format!("write PeatPeer {name}")))?);
    }
    for peer in &resumed {
        await_admission(cluster, peer).await?;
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

async fn await_admission(cluster: &Cluster, peer: &PeatPeer) -> Result<(), Error> {
    let is_seen =
        |peer: &PeatPeer| peer.status.as_ref().is_some_and(|it| it.observed_generation == peer.metadata.generation);
    let peer = wait(cluster, peer, OPERATOR_TIMEOUT, is_seen).await?;
    let name = peer.name_any();
    let Some(status) = peer.status.as_ref().filter(|_| is_seen(&peer)) else {
        return Err(Error::No(format!("the operator has not looked at PeatPeer {name}: see kubectl peat check")));
    };
    if status.site.is_some() {
        return Ok(());
    }
    let reason = status.conditions.iter().find(|found| found.type_ == READY).map_or("", |ready| &ready.message);
    Err(Error::No(format!("PeatPeer {name} is rejected: {reason}")))
}
