//! `kubectl peat invite`.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, PostParams};
use peat_crds::mesh::SitesSpec;
use peat_crds::mesh::federation::{ExposeSpec, JoinStatus, ServiceType};
use peat_crds::names::hold;
use peat_crds::peer::site::{InvitationSpec, SiteSpec, SiteType};
use peat_crds::{PeatMesh, PeatPeer, PeatPeerSpec};
use peat_federation::{Invitation, MAX_NAME, Message as _, SecretKey, Signed, Signer as _};
use peat_operator_core::federation::condition::EXPOSED;
use peat_operator_core::federation::seconds;
use peat_operator_core::federation::site::peer as site_peer;
use peat_operator_core::names::{EndpointId, is_dns_subdomain};
use serde_json::json;

use crate::cli::{Format, InviteArgs, SiteKind};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{OPERATOR_TIMEOUT, await_decision, hub, site_rights, wait, write_manifests};
use crate::objects::mesh_key;
use crate::output::{self, note};

/// Leaves room for the names of its machines.
const MAX_BATCH_NAME: usize = 30;

/// How often a PeatPeer is written while its status changes.
const ATTEMPTS: u32 = 10;

pub(super) async fn run(cluster: &Cluster, format: Format, args: InviteArgs) -> Result<(), Error> {
    let name = &args.name;
    if name.len() > MAX_NAME || !is_dns_subdomain(name) {
        return Err(Error::Usage(format!(
            "{name:?} is no name of a site: use up to {MAX_NAME} lower-case letters, digits, dashes and dots"
        )));
    }
    if args.count.is_some() && name.len() > MAX_BATCH_NAME {
        return Err(Error::Usage(format!("with --count, the name has at most {MAX_BATCH_NAME} characters")));
    }
    let hold: Vec<String> = peat_cli::value::list(&args.hold).map(str::to_owned).collect();
    hold::entries(hold.iter().map(String::as_str)).map_err(|error| Error::Usage(format!("--hold: {error}")))?;
    let (mut site, secret) = site_spec(&args)?;
    let mut mesh = cluster.mesh(args.mesh.as_deref()).await?;
    let key = mesh_key(&mesh);
    if args.refresh {
        return refresh(cluster, format, mesh, name, hold).await;
    }
    if mesh.spec.join.is_some() && !args.member {
        let advice = "invite other sites at its hub, or add --member to give a machine the rights of this site";
        return Err(Error::No(format!("PeatMesh {key} is a site itself: {advice}")));
    }
    if mesh.spec.join.is_none() && args.member {
        return Err(Error::No(format!("PeatMesh {key} has not joined a hub: leave out --member, or see --context")));
    }
    let is_restricted = mesh.spec.is_production() && !args.member;
    let entries = |lists: &[&[String]]| {
        let all: Vec<String> = peat_cli::value::list(&lists.concat()).map(str::to_owned).collect();
        Some(all).filter(|all| !all.is_empty())
    };
    (site.read, site.write) =
        (entries(&[&args.read, if is_restricted { &hold } else { &[] }]), entries(&[&args.write]));
    let is_own = |entry: &String| entry == "*" || entry.ends_with(&format!(":{name}"));
    if is_restricted && !hold.is_empty() && !hold.iter().any(is_own) {
        note(&format!("The site can write only what it holds, and --hold lacks its own partition: add '*:{name}'"));
    }
    if args.key.is_none() {
        mesh = with_gateways(cluster, mesh).await?;
    }
    let mut peer = site_peer(name, site.clone(), &key);
    let earlier = earlier(cluster, &mut peer, &args).await?;
    let certificate = match &args.manifest {
        Some(path) => write_manifests(path, &[json!(peer)]).map(|()| None)?,
        None => {
            let certificate = admit(cluster, peer, earlier).await?;
            mesh = wait(cluster, &mesh, OPERATOR_TIMEOUT, |mesh| mesh.status.as_ref().is_some_and(|s| s.hub.is_some()))
                .await?;
            certificate
        }
    };
    let hub = hub(&mesh).ok_or_else(|| Error::No(format!("PeatMesh {key} is not ready: see kubectl peat check")))?;
    let is_cluster = args.kind == SiteKind::Cluster;
    let SitesSpec { shared, issuers, .. } = mesh.spec.sites.clone().unwrap_or_default();
    let batch = if args.count.is_some() { name.clone() } else { String::new() };
    let not_after = site.invitation.as_ref().map(|invitation| seconds(&invitation.not_after));
    let text = Invitation { hub, name: name.clone(), is_cluster, secret, certificate, hold, issuers, not_after, batch }
        .to_text();
    let not_after = site.invitation.as_ref().map(|invitation| &invitation.not_after);
    output::print(format, &json!({ "site": name, "invitation": text, "notAfter": not_after }), || text)?;
    let command = if is_cluster { "kubectl peat join FILE" } else { "peat-node init FILE" };
    note(&match &site.invitation {
        Some(InvitationSpec { count: Some(count), not_after, .. }) => {
            format!(
                "Up to {count} machines can join until {}. Keep the text secret, and run on each: {command}",
                not_after.0
            )
        }
        Some(invitation) => format!(
            "{name} is invited until {}. Keep the text secret, and run there: {command}",
            invitation.not_after.0
        ),
        None => format!("The text for {name} has no secret. Run there: {command}"),
    });
    let own = if args.count.is_some() { format!("{name}-NAME") } else { name.clone() };
    note(&match is_restricted {
        _ if args.member => rights_of_member(&mesh),
        true => format!("It may write {}. Its PeatPeer has these rights.", site_rights(&own, &site, &shared)),
        false => "Without the profile Production, it may change and delete the documents of all sites: see kubectl peat check --production".to_owned(),
    });
    args.manifest.iter().for_each(|path| note(&format!("The hub admits it once {} is applied.", path.display())));
    if args.manifest.is_some() && args.key.is_some() {
        note(
            "The text has no certificate yet. For a site without a link, apply the file, and repeat this without --manifest.",
        );
    }
    Ok(())
}

fn rights_of_member(mesh: &PeatMesh) -> String {
    match mesh.status.as_ref().and_then(|status| status.join.as_ref()) {
        Some(JoinStatus { site, .. }) => {
            format!("It reads and writes what the pods of site {site} do, such as IDs that begin with `{site}:`.")
        }
        None => "It reads and writes what the pods of this site do.".to_owned(),
    }
}

/// Prints a text without a secret, and changes nothing: the site asks for its certificate with the key that it has.
async fn refresh(
    cluster: &Cluster,
    format: Format,
    mesh: PeatMesh,
    name: &str,
    hold: Vec<String>,
) -> Result<(), Error> {
    let peers = cluster.peers_of(&mesh).await?;
    let site =
        peers.into_iter().find(|peer| peer.name_any() == name && has_joined(peer)).and_then(|peer| peer.spec.site);
    let site = site.ok_or_else(|| {
        Error::No(format!(
            "site {name} has not joined, or is suspended or revoked. If it has not joined, invite it without --refresh"
        ))
    })?;
    let mesh = with_gateways(cluster, mesh).await?;
    let invitation = Invitation {
        hub: hub(&mesh).unwrap_or_default(),
        name: name.to_owned(),
        is_cluster: site.kind == SiteType::Cluster,
        hold,
        issuers: mesh.spec.sites.unwrap_or_default().issuers,
        ..Invitation::default()
    };
    let text = invitation.to_text();
    output::print(format, &json!({ "site": name, "invitation": text }), || text)?;
    let command = if invitation.is_cluster { "kubectl peat join FILE" } else { "peat-node init FILE" };
    note(&format!("The text for {name} has no secret. Run there: {command}"));
    if invitation.hold.is_empty() {
        note("If the site was invited with --hold, repeat that here.");
    }
    Ok(())
}

/// Also returns the secret of the invitation.
fn site_spec(args: &InviteArgs) -> Result<(SiteSpec, Vec<u8>), Error> {
    let kind = if args.kind == SiteKind::Cluster { SiteType::Cluster } else { SiteType::Machine };
    let site = SiteSpec { kind, may_order: args.may_order, member: args.member, ..SiteSpec::default() };
    if let Some(key) = &args.key {
        let key = peat_files::text::trim(key).to_lowercase().parse::<EndpointId>();
        let key = key.map_err(|error| Error::Usage(format!("--key: {error}")))?;
        return Ok((SiteSpec { key: Some(key.to_string()), ..site }, Vec::new()));
    }
    let end = Timestamp::now().checked_add(args.valid_for).and_then(|end| Timestamp::from_second(end.as_second()));
    let end = end.ok().filter(|_| !args.valid_for.is_zero());
    let not_after = Time(end.ok_or_else(|| Error::Usage("--valid-for: write a time such as 168h".to_owned()))?);
    let seed = SecretKey::random_seed().unwrap_or_default();
    let secret =
        SecretKey::from_seed(&seed).ok_or_else(|| Error::No("the system gives no random numbers".to_owned()))?;
    Ok((
        SiteSpec {
            invitation: Some(InvitationSpec { public_key: hex::encode(secret.key()), not_after, count: args.count }),
            ..site
        },
        seed,
    ))
}

/// Waits until the hub has gateways. An invitation without them would lead nowhere.
async fn with_gateways(cluster: &Cluster, mesh: PeatMesh) -> Result<PeatMesh, Error> {
    let key = mesh_key(&mesh);
    if mesh.spec.expose.is_none() {
        let patch = r#"{"spec":{"profile":"Production","expose":{}}}"#;
        let command = format!("kubectl patch peatmesh {} -n {} --type merge -p '{patch}'", key.name, key.namespace);
        return Err(Error::No(format!("sites cannot reach PeatMesh {key}: set spec.expose, as by {command}")));
    }
    let is_exposed = |mesh: &PeatMesh| {
        mesh.condition(EXPOSED).is_some_and(|c| c.status == "True" && c.observed_generation == mesh.metadata.generation)
    };
    if !is_exposed(&mesh) {
        note(&format!("waiting for the gateways of PeatMesh {key}"));
    }
    let mesh = wait(cluster, &mesh, OPERATOR_TIMEOUT, is_exposed).await?;
    let problem = mesh.condition(EXPOSED).map_or("the operator has not looked at it", |found| &found.message);
    if hub(&mesh).is_none_or(|hub| hub.gateways.is_empty()) {
        return Err(Error::No(format!("PeatMesh {key} has no gateway yet: {problem}")));
    }
    if !is_exposed(&mesh) {
        note(&format!("not all gateways are known: {problem}"));
    }
    let may_move = |expose: &ExposeSpec| expose.kind == ServiceType::NodePort && expose.port.is_none();
    if mesh.spec.expose.as_ref().is_some_and(may_move) {
        note(
            "Kubernetes chose the node ports. Set spec.expose.port, or sites lose the hub when its Services are made again",
        );
    }
    Ok(mesh)
}

/// The PeatPeer that `peer` replaces, if it may. For the same key, `peer` asks for a new certificate.
async fn earlier(cluster: &Cluster, peer: &mut PeatPeer, args: &InviteArgs) -> Result<Option<PeatPeer>, Error> {
    let (api, name) = (cluster.within::<PeatPeer>(&peer.namespace().unwrap_or_default()), peer.name_any());
    let Some(old) = api.get_opt(&name).await.map_err(Error::api(format!("read PeatPeer {name}")))? else {
        return Ok(None);
    };
    let Some(before) = old.spec.site.as_ref().filter(|_| old.spec.mesh_ref.name == peer.spec.mesh_ref.name) else {
        return Err(Error::No(format!("PeatPeer {name} exists, and is no site of this mesh: choose another name")));
    };
    let new = peer.spec.site.get_or_insert_default();
    // It is no right, and is set in the PeatPeer alone.
    new.budget.clone_from(&before.budget);
    let comparable = |site: &SiteSpec| SiteSpec {
        renewal: None,
        read: site.read.clone().filter(|entries| !entries.is_empty()),
        write: site.write.clone().filter(|entries| !entries.is_empty()),
        ..site.clone()
    };
    if new.key.is_some() && comparable(new) == comparable(before) {
        new.renewal = Some(before.renewal.unwrap_or(0) + 1);
    } else if new.key.is_some() && new.key == before.key && !args.replace {
        let orders = if before.may_order { "with" } else { "without" };
        let rights = [("read", &before.read), ("write", &before.write)].into_iter();
        let rights = rights.filter_map(|(flag, entries)| Some(format!(", --{flag} '{}'", entries.as_ref()?.join(","))));
        let flags =
            format!("--type {:?}, {orders} --may-order", before.kind).to_lowercase() + &String::from_iter(rights);
        return Err(Error::No(format!("site {name} was invited with {flags}: repeat that, or add --replace")));
    } else if has_joined(&old) && !args.replace {
        let advice = "it renews its certificate by itself. For a text with the hub's present addresses, add --refresh. To \
                      admit another key under its name, add --replace";
        return Err(Error::No(format!("site {name} has joined already: {advice}")));
    } else {
        note(&format!("this replaces the earlier invitation or key of {name}"));
        for (flag, old, new) in [("--read", &before.read, &new.read), ("--write", &before.write, &new.write)] {
            let lost = old.iter().flatten().filter(|entry| !new.iter().flatten().any(|kept| kept == *entry));
            lost.for_each(|entry| {
                note(&format!("{name} loses a right: to keep it, repeat this with {flag} '{entry}'"))
            });
        }
        if before.may_order && !new.may_order {
            note(&format!("{name} loses a right: to keep it, repeat this with --may-order"));
        }
    }
    Ok(Some(old))
}

/// Creates or changes the PeatPeer, and waits until the hub admits the site. Returns the certificate of a known key.
async fn admit(cluster: &Cluster, peer: PeatPeer, earlier: Option<PeatPeer>) -> Result<Option<Signed>, Error> {
    let (api, name) = (cluster.within::<PeatPeer>(&peer.namespace().unwrap_or_default()), peer.name_any());
    let is_new = earlier.is_none();
    let stored = match earlier {
        None => api.create(&PostParams::default(), &peer).await,
        Some(old) => replace_site(&api, old, peer.spec.site).await,
    };
    let stored = stored.map_err(Error::api(format!("write PeatPeer {name}")))?;
    let decision = await_decision(cluster, &stored).await?;
    if decision.is_err() && is_new {
        api.delete(&name, &DeleteParams::default()).await.map_err(Error::api(format!("delete PeatPeer {name}")))?;
    }
    let status = decision?;
    Ok(status.site.and_then(|site| Signed::decode(&hex::decode(site.certificate?).ok()?[..]).ok()))
}

/// Fails if somebody else has edited the site meanwhile. The operator's updates of its status are no such edit.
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

/// Whether the checks of [`earlier`] still hold.
fn is_same_site(old: &PeatPeer, present: &PeatPeer) -> bool {
    let state = |peer: &PeatPeer| (peer.uid(), peer.metadata.generation, has_joined(peer));
    state(old) == state(present)
}

fn has_joined(peer: &PeatPeer) -> bool {
    peer.status.as_ref().is_some_and(|status| status.site.is_some())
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
