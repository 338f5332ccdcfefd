//! `kubectl peat join`.

mod hidden;

use std::fs::File;
use std::io;

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams};
use peat_crds::PeatMesh;
use peat_crds::mesh::federation::{JoinSpec, JoinStatus, RelaySpec};
use peat_crds::names::{annotation, secret};
use peat_federation::{Certificate, Invitation};
use peat_files::text;
use peat_operator_core::federation::condition::{HUB_CONNECTED, JOINED};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::cli::JoinArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{wait, write_manifests};
use crate::objects::mesh_key;
use crate::output::{self, note};

pub(super) async fn run(cluster: &Cluster, args: JoinArgs) -> Result<(), Error> {
    let invitation = read(&args.file)?;
    let mesh = cluster.mesh(args.mesh.as_deref()).await?;
    let key = mesh_key(&mesh);
    let text = invitation.to_text();
    let hub = &invitation.hub;
    if crate::federation::hub(&mesh).is_some_and(|own| own.lineage.first == hub.lineage.first) {
        return Err(Error::No(format!(
            "PeatMesh {key} has issued this invitation: name the other cluster with --context"
        )));
    }
    let mut sites = cluster.peers_of(&mesh).await?.into_iter().filter_map(|peer| peer.spec.site);
    if joined(&mesh).is_none() && sites.any(|site| !site.member) {
        let advice = "select the site's cluster with --context";
        return Err(Error::No(format!("PeatMesh {key} has sites, and a hub cannot join another: {advice}")));
    }
    if !args.replace
        && let Some(JoinStatus { hub: joined, site, .. }) = joined(&mesh)
    {
        if *joined != hex::encode(&hub.lineage.first) {
            let advice = "To move it, and give all its documents to the new hub, add --replace";
            return Err(Error::No(format!("PeatMesh {key} is site {site} of another hub. {advice}")));
        } else if *site != invitation.name {
            let advice = format!("To rename it, delete the PeatPeer {site} at the hub, and add --replace");
            return Err(Error::No(format!("PeatMesh {key} is site {site} of this hub already. {advice}")));
        }
    }
    hidden::announce(cluster, &mesh, &invitation).await;
    // Another text is another Secret, so that the operator notices it in the PeatMesh.
    let name = format!("{}{}", secret::INVITATION_PREFIX, hex::encode(&Sha256::digest(format!("{key} {text}"))[..5]));
    let namespace = cluster.operator_namespace().await?;
    let metadata = json!({"name": name, "namespace": namespace, "annotations": {annotation::MESH: key.to_string()}});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {secret::INVITATION: text}});
    let ca = Some(hub.relay_ca.clone()).filter(|ca| !ca.is_empty());
    let mut relay = Some(RelaySpec { url: hub.relay.clone(), ca }).filter(|relay| !relay.url.is_empty());
    if relay.take_if(|_| mesh.spec.stores().is_none()).is_some() {
        note("the mesh has no spec.persistence, so it reaches the hub by UDP only, and not through its relay");
    }
    if !invitation.hold.is_empty() {
        note(&format!("the invitation sets spec.sidecar.hold to {}: restart running pods", invitation.hold.join(",")));
    }
    let join = JoinSpec { invitation_secret_name: name.clone(), relay, ..mesh.spec.join.clone().unwrap_or_default() };
    if let Some(path) = &args.manifest {
        let metadata = json!({"name": key.name, "namespace": key.namespace});
        let mut spec = mesh.spec.clone();
        spec.join = Some(join);
        if !invitation.hold.is_empty() {
            spec.sidecar.hold.clone_from(&invitation.hold);
        }
        let mesh = json!({"apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": metadata, "spec": spec});
        write_manifests(path, &[secret, mesh])?;
        return output::line(&format!("PeatMesh {key} joins once {} is applied", path.display()));
    }
    let meshes = cluster.within::<PeatMesh>(&key.namespace);
    let params = PatchParams::apply("kubectl-peat");
    let relay = join.relay.map(|relay| json!({"url": relay.url, "ca": relay.ca}));
    let mut spec = json!({"join": {"invitationSecretName": name, "relay": relay}});
    if !invitation.hold.is_empty() {
        spec["sidecar"] = json!({"hold": invitation.hold});
    }
    let patch = Patch::Merge(json!({ "spec": spec }));
    let refused = || Error::api(format!("change PeatMesh {key}"));
    // So that no secret is left behind if the user may not join.
    meshes.patch(&key.name, &PatchParams::default().dry_run(), &patch).await.map_err(refused())?;
    let secrets = cluster.within::<Secret>(&namespace);
    secrets
        .patch(&name, &params, &Patch::Apply(secret))
        .await
        .map_err(Error::api(format!("create Secret {namespace}/{name}")))?;
    let mesh = meshes.patch(&key.name, &PatchParams::default(), &patch).await.map_err(refused())?;
    await_hub(cluster, &mesh, &invitation, &args).await
}

fn joined(mesh: &PeatMesh) -> Option<&JoinStatus> {
    mesh.status.as_ref()?.join.as_ref()
}

fn read(file: &str) -> Result<Invitation, Error> {
    let (from, content) = match file {
        "-" => ("standard input", text::read_start(io::stdin())),
        text if text.starts_with("peat-invitation-1.") => {
            return Err(Error::Usage("name a file with the invitation, or `-` for standard input".to_owned()));
        }
        path => (path, File::open(path).and_then(text::read_start)),
    };
    let content = content.map_err(|source| Error::Read { from: from.to_owned(), source })?;
    match Invitation::parse(&content) {
        Ok(invitation) if invitation.is_cluster => Ok(invitation),
        Ok(_) => Err(Error::Usage(format!(
            "{from} invites a machine: use peat-node --join-file, or invite with --type cluster"
        ))),
        Err(error) => Err(Error::Usage(format!("{from} {error}"))),
    }
}

/// Waits until the mesh is connected. With a certificate in the invitation it need not be.
async fn await_hub(cluster: &Cluster, mesh: &PeatMesh, invitation: &Invitation, args: &JoinArgs) -> Result<(), Error> {
    let key = mesh_key(mesh);
    let name = &invitation.name;
    let is_carried = invitation.certificate.as_ref().and_then(Certificate::unverified).is_some();
    note(&format!("PeatMesh {key} asks the hub to be its site {name}"));
    let mesh = wait(cluster, mesh, args.timeout, |mesh| outcome(mesh, name, is_carried).is_some()).await?;
    match (outcome(&mesh, name, is_carried), other_name(&mesh, name)) {
        (Some(Ok(connected)), _) => output::line(&format!("PeatMesh {key} is site {name} of its hub{connected}")),
        (Some(Err(reason)), _) => Err(Error::No(format!("PeatMesh {key} cannot join: {reason}"))),
        (None, Some(site)) => Err(Error::No(format!(
            "PeatMesh {key} is still site {site}. It becomes {name} once the PeatPeer {site} is deleted at the hub"
        ))),
        (None, None) => {
            let problem = [HUB_CONNECTED, JOINED]
                .into_iter()
                .filter_map(|kind| mesh.condition(kind))
                .find(|c| c.status != "True");
            let problem = problem.map_or("the operator has not looked at it", |found| &found.message);
            Err(Error::No(format!("PeatMesh {key} is not connected to the hub yet, and goes on trying: {problem}")))
        }
    }
}

/// The name under which the mesh is still a site, if that is not `name`.
fn other_name(mesh: &PeatMesh, name: &str) -> Option<String> {
    joined(mesh).map(|join| join.site.clone()).filter(|site| site != name)
}

/// The result of joining as the site `name`: the end of the line to print, or the reason of a refusal. None while there
/// is something to wait for. `is_carried`: whether the invitation has a certificate, so that the mesh need not connect.
fn outcome(mesh: &PeatMesh, name: &str, is_carried: bool) -> Option<Result<&'static str, String>> {
    let joined = mesh.condition(JOINED).filter(|found| found.observed_generation == mesh.metadata.generation)?;
    let link = mesh.condition(HUB_CONNECTED);
    match (joined.reason.as_str(), link.map(|link| link.reason.as_str())) {
        ("Certified", _) if other_name(mesh, name).is_some() => None,
        ("Certified", Some("Connected")) => Some(Ok(", and connected to it")),
        ("Certified", _) if is_carried => Some(Ok("")),
        ("InvalidInvitation" | "IsHub", _) => Some(Err(joined.message.clone())),
        _ => None,
    }
}
