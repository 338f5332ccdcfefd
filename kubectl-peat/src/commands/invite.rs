//! `kubectl peat invite`: admits a site (another cluster or a machine) to a mesh, which is then its *hub*. The command
//! prints the invitation as one string, called the *text* below. The user takes the text to the site, and passes it to
//! the command that joins.
//!
//! 1. [`request`] checks the flags, and turns them into the spec of a site.
//! 2. [`with_gateways`] waits until the hub has *gateways*: stores that sites can dial. The text contains their
//!    addresses.
//! 3. [`succession`] decides whether the site may replace a PeatPeer of the same name.
//! 4. [`admit`] writes the PeatPeer, and waits for the operator (`operator/src/controller/federation.rs`).
//! 5. [`invitation`] builds the text. An invitation has a key pair. Only the text contains the private key, its
//!    *secret*. The PeatPeer contains the public key.

mod request;
mod succession;

use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, PostParams};
use peat_crds::mesh::SitesSpec;
use peat_crds::mesh::federation::JoinStatus;
use peat_crds::peer::site::{InvitationSpec, SiteSpec, SiteType};
use peat_crds::{PeatMesh, PeatPeer, PeatPeerSpec, PeatPeerStatus};
use peat_federation::{Grants, Invitation, Message as _, SecretKey, Signed};
use peat_operator_core::federation::condition::EXPOSED;
use peat_operator_core::federation::seconds;
use peat_operator_core::federation::site::peer as site_peer;
use serde_json::json;

use crate::cli::{Format, InviteArgs};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{OPERATOR_TIMEOUT, await_decision, has_random_ports, hub, site_rights, wait, write_manifests};
use crate::objects::mesh_key;
use crate::output::{self, note};
use request::Request;
use succession::has_joined;

/// The maximum number of attempts to write a PeatPeer. A write conflicts if the operator has just changed the status.
const ATTEMPTS: u32 = 10;

pub(super) async fn run(cluster: &Cluster, format: Format, args: InviteArgs) -> Result<(), Error> {
    let name = &args.name;
    // The random seed becomes the secret. If the system has no random numbers, `parse` gets an empty seed, and fails
    // when it builds the key pair. With `--key` it builds none, so the command still works.
    let request = Request::parse(&args, SecretKey::random_seed().unwrap_or_default(), Timestamp::now())?;
    let mut mesh = cluster.mesh(args.mesh.as_deref()).await?;
    if args.refresh {
        return refresh(cluster, format, mesh, name, request.hold).await;
    }
    request::check_role(&args, &mesh)?;
    // `--hold` limits the documents that the site replicates. The site's own *partition* is the documents whose IDs
    // begin with its name and a colon, and by default it may write only those.
    if request.omits_own_partition(&args, &mesh) {
        note(&format!("The site can write only what it holds, and --hold lacks its own partition: add '*:{name}'"));
    }
    let site = request.site(&args, &mesh);
    // A site normally requests its certificate from a gateway, so the command waits for one. It need not wait with
    // `--key`, which names the site's own public key: the hub then issues the certificate in advance, and the text
    // carries it.
    if args.key.is_none() {
        mesh = with_gateways(cluster, mesh).await?;
    }

    let key = mesh_key(&mesh);
    let peers = cluster.within::<PeatPeer>(&key.namespace);
    let earlier = peers.get_opt(name).await.map_err(Error::api(format!("read PeatPeer {name}")))?;
    let site = match &earlier {
        Some(earlier) => successor_spec(earlier, &key.name, site, args.replace)?,
        None => site,
    };

    let peer = site_peer(name, site.clone(), &key);
    let certificate = match &args.manifest {
        Some(path) => {
            // The hub does not know the site until somebody applies the file, so there is no certificate yet.
            write_manifests(path, &[json!(peer)])?;
            None
        }
        None => {
            let certificate = admit(cluster, peer, earlier).await?;
            // The text is built from `status.hub`. With `--key` the mesh may have no gateways, and the operator then
            // writes that field only after it has admitted the first site.
            mesh = wait(cluster, &mesh, OPERATOR_TIMEOUT, is_hub).await?;
            certificate
        }
    };

    let text = invitation(&args, &mesh, &site, request, certificate)?.to_text();
    let not_after = site.invitation.as_ref().map(|invitation| &invitation.not_after);
    output::print(format, &json!({ "site": name, "invitation": text, "notAfter": not_after }), || text)?;
    for text in next_steps(&args, &mesh, &site) {
        note(&text);
    }
    Ok(())
}

/// Returns the new spec for the existing PeatPeer `earlier`. Prints a note for each right that the site loses.
fn successor_spec(earlier: &PeatPeer, mesh: &str, site: SiteSpec, may_replace: bool) -> Result<SiteSpec, Error> {
    let succession = succession::decide(earlier, mesh, site, may_replace)?;
    for text in &succession.notes {
        note(text);
    }
    Ok(succession.site)
}

fn is_hub(mesh: &PeatMesh) -> bool {
    mesh.status.as_ref().is_some_and(|status| status.hub.is_some())
}

/// The invitation with which `site` joins `mesh`.
fn invitation(
    args: &InviteArgs,
    mesh: &PeatMesh,
    site: &SiteSpec,
    request: Request,
    certificate: Option<Signed>,
) -> Result<Invitation, Error> {
    let Some(hub) = hub(mesh) else {
        return Err(Error::No(format!("PeatMesh {} is not ready: see kubectl peat check", mesh_key(mesh))));
    };
    Ok(Invitation {
        hub,
        name: args.name.clone(),
        is_cluster: site.kind == SiteType::Cluster,
        secret: request.secret,
        certificate,
        hold: request.hold,
        issuers: mesh.spec.sites.clone().unwrap_or_default().issuers,
        not_after: site.invitation.as_ref().map(|invitation| seconds(&invitation.not_after)),
        grants: grants(site),
        // With `--count`, several machines share the invitation, and each gets a name that begins with `batch`.
        batch: if args.count.is_some() { args.name.clone() } else { String::new() },
    })
}

/// The rights to put into the invitation. `kubectl peat join` uses them to warn if a cluster already stores documents
/// that it may not read as a site. A machine joins with another command, so its invitation has none.
fn grants(site: &SiteSpec) -> Option<Grants> {
    if site.kind == SiteType::Machine {
        return None;
    }
    Some(Grants { read: site.read.clone().unwrap_or_default(), write: site.write.clone().unwrap_or_default() })
}

/// The notes that tell the user where to take the text, and which rights the site gets.
fn next_steps(args: &InviteArgs, mesh: &PeatMesh, site: &SiteSpec) -> Vec<String> {
    let name = &args.name;
    let command = join_command(site.kind);
    let usage = match &site.invitation {
        Some(InvitationSpec { count: Some(count), not_after, .. }) => format!(
            "Up to {count} machines can join until {}. Keep the text secret, and run on each: {command}",
            not_after.0
        ),
        Some(InvitationSpec { count: None, not_after, .. }) => {
            format!("{name} is invited until {}. Keep the text secret, and run there: {command}", not_after.0)
        }
        None => format!("The text for {name} has no secret. Run there: {command}"),
    };
    let mut steps = vec![usage, rights(args, mesh, site)];
    if let Some(path) = &args.manifest {
        steps.push(format!("The hub admits it once {} is applied.", path.display()));
        if args.key.is_some() {
            let advice = "For a site without a link, apply the file, and repeat this without --manifest.";
            steps.push(format!("The text has no certificate yet. {advice}"));
        }
    }
    steps
}

const fn join_command(kind: SiteType) -> &'static str {
    match kind {
        SiteType::Cluster => "kubectl peat join FILE",
        SiteType::Machine => "peat-node init FILE",
    }
}

fn rights(args: &InviteArgs, mesh: &PeatMesh, site: &SiteSpec) -> String {
    if args.member {
        return rights_of_member(mesh);
    }
    if !request::is_restricted(args, mesh) {
        return "Without the profile Production, it may change and delete the documents of all sites: see kubectl peat \
                check --production"
            .to_owned();
    }
    let own = if args.count.is_some() { format!("{}-NAME", args.name) } else { args.name.clone() };
    let SitesSpec { shared, .. } = mesh.spec.sites.clone().unwrap_or_default();
    format!("It may write {}. Its PeatPeer has these rights.", site_rights(&own, site, &shared))
}

fn rights_of_member(mesh: &PeatMesh) -> String {
    match mesh.status.as_ref().and_then(|status| status.join.as_ref()) {
        Some(JoinStatus { site, .. }) => {
            format!("It reads and writes what the pods of site {site} do, such as IDs that begin with `{site}:`.")
        }
        None => "It reads and writes what the pods of this site do.".to_owned(),
    }
}

/// Prints an invitation with the hub's current addresses, for a site that has joined but can no longer find the hub.
/// The invitation needs no secret, because the site requests its certificate with the key that it already has.
async fn refresh(
    cluster: &Cluster,
    format: Format,
    mesh: PeatMesh,
    name: &str,
    hold: Vec<String>,
) -> Result<(), Error> {
    let peers = cluster.peers_of(&mesh).await?;
    let joined = peers.into_iter().find(|peer| peer.name_any() == name && has_joined(peer));
    let Some(site) = joined.and_then(|peer| peer.spec.site) else {
        return Err(Error::No(format!(
            "site {name} has not joined, or is suspended or revoked. If it has not joined, invite it without --refresh"
        )));
    };
    let mesh = with_gateways(cluster, mesh).await?;
    let invitation = Invitation {
        hub: hub(&mesh).unwrap_or_default(),
        name: name.to_owned(),
        is_cluster: site.kind == SiteType::Cluster,
        hold,
        grants: grants(&site),
        issuers: mesh.spec.sites.unwrap_or_default().issuers,
        ..Invitation::default()
    };
    let text = invitation.to_text();
    output::print(format, &json!({ "site": name, "invitation": text }), || text)?;
    note(&format!("The text for {name} has no secret. Run there: {}", join_command(site.kind)));
    if invitation.hold.is_empty() {
        note("If the site was invited with --hold, repeat that here.");
    }
    Ok(())
}

/// Waits until the hub has gateways. An invitation without them would lead nowhere.
async fn with_gateways(cluster: &Cluster, mesh: PeatMesh) -> Result<PeatMesh, Error> {
    let key = mesh_key(&mesh);
    if mesh.spec.expose.is_none() {
        let patch = r#"{"spec":{"profile":"Production","expose":{}}}"#;
        let command = format!("kubectl patch peatmesh {} -n {} --type merge -p '{patch}'", key.name, key.namespace);
        return Err(Error::No(format!("sites cannot reach PeatMesh {key}: set spec.expose, as by {command}")));
    }
    if !is_exposed(&mesh) {
        note(&format!("waiting for the gateways of PeatMesh {key}"));
    }
    let mesh = wait(cluster, &mesh, OPERATOR_TIMEOUT, is_exposed).await?;
    let problem = mesh.condition(EXPOSED).map_or("the operator has not looked at it", |found| &found.message);
    if hub(&mesh).is_none_or(|hub| hub.gateways.is_empty()) {
        return Err(Error::No(format!("PeatMesh {key} has no gateway yet: {problem}")));
    }
    // One gateway is enough to join. The hub's answer lists all gateways, so the site learns of the others later.
    if !is_exposed(&mesh) {
        note(&format!("not all gateways are known: {problem}"));
    }
    if mesh.spec.expose.as_ref().is_some_and(has_random_ports) {
        note(
            "Kubernetes chose the node ports. Set spec.expose.port, or sites lose the hub when its Services are \
             recreated",
        );
    }
    Ok(mesh)
}

/// Whether all gateways of the present spec are known. A condition of an earlier generation may be about other
/// addresses.
fn is_exposed(mesh: &PeatMesh) -> bool {
    let Some(exposed) = mesh.condition(EXPOSED) else { return false };
    exposed.status == "True" && exposed.observed_generation == mesh.metadata.generation
}

/// Creates or changes the PeatPeer, and waits until the hub admits the site. Returns the site's certificate if the
/// PeatPeer names the site's key, as with `--key`.
async fn admit(cluster: &Cluster, peer: PeatPeer, earlier: Option<PeatPeer>) -> Result<Option<Signed>, Error> {
    let api = cluster.within::<PeatPeer>(&peer.namespace().unwrap_or_default());
    let name = peer.name_any();
    let is_new = earlier.is_none();
    let stored = match earlier {
        None => api.create(&PostParams::default(), &peer).await,
        Some(old) => replace_site(&api, old, peer.spec.site).await,
    };
    let stored = stored.map_err(Error::api(format!("write PeatPeer {name}")))?;
    let decision = await_decision(cluster, &stored).await?;
    // If the hub rejects the site, the command deletes the PeatPeer that it has just created. A PeatPeer that existed
    // before stays, because deleting it would suspend its site.
    if decision.is_err() && is_new {
        api.delete(&name, &DeleteParams::default()).await.map_err(Error::api(format!("delete PeatPeer {name}")))?;
    }
    let status = decision?;
    Ok(certificate_in(status))
}

/// The status has a certificate only if the PeatPeer names the key of the site.
fn certificate_in(status: PeatPeerStatus) -> Option<Signed> {
    let encoded = hex::decode(status.site?.certificate?).ok()?;
    Signed::decode(&encoded[..]).ok()
}

/// Replaces `spec.site` of `old`. It retries if the operator has only updated the status in the meantime, and fails if
/// somebody has edited the site.
async fn replace_site(api: &Api<PeatPeer>, mut old: PeatPeer, site: Option<SiteSpec>) -> kube::Result<PeatPeer> {
    let name = old.name_any();
    let mut attempt = 1;
    loop {
        let new = PeatPeer { spec: PeatPeerSpec { site: site.clone(), ..old.spec.clone() }, ..old.clone() };
        let conflict = match api.replace(&name, &PostParams::default(), &new).await {
            Err(kube::Error::Api(status)) if status.is_conflict() && attempt < ATTEMPTS => kube::Error::Api(status),
            result => return result,
        };
        let present = api.get(&name).await?;
        if !is_same_site(&old, &present) {
            return Err(conflict);
        }
        old = present;
        attempt += 1;
    }
}

/// Whether `present` may be overwritten too, given that [`succession::decide`] has allowed that for `old`.
fn is_same_site(old: &PeatPeer, present: &PeatPeer) -> bool {
    let has_same_spec = old.uid() == present.uid() && old.metadata.generation == present.metadata.generation;
    // A site that has joined in the meantime must not be replaced without --replace.
    has_same_spec && has_joined(old) == has_joined(present)
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_operator_core::names::NamespacedName;

    #[test]
    fn new_status_is_the_same_site_and_an_edit_or_a_successor_is_not() {
        let peer = |uid: &str, generation, version: &str| {
            let mut peer = site_peer("tablet", SiteSpec::default(), &NamespacedName::new("default", "coast"));
            peer.metadata.uid = Some(uid.to_owned());
            peer.metadata.generation = Some(generation);
            peer.metadata.resource_version = Some(version.to_owned());
            peer
        };
        let old = peer("a", 1, "10");
        assert!(is_same_site(&old, &peer("a", 1, "11")));
        assert!(!is_same_site(&old, &peer("a", 2, "11")));
        assert!(!is_same_site(&old, &peer("b", 1, "11")));
    }
}
