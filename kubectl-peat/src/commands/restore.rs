//! `kubectl peat restore`.
//!
//! The PeatMesh is created last, so no pod or site ever sees the mesh without its documents, its CA or its sites. Each
//! step leaves alone what exists, so a restore that has failed can be repeated.

mod deliveries;
mod volume;

use std::io;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use peat_archive::{Summary, part};
use peat_crds::mesh::PersistenceSpec;
use peat_crds::names::{annotation, label, secret};
use peat_crds::{PeatMesh, PeatMeshSpec, PeatPeer};
use peat_federation::{Access, Lineage, Message as _, SiteTable, SiteTerms};
use peat_operator_core::federation::site;
use peat_operator_core::mesh::status::condition::DURABLE;
use peat_operator_core::names::EndpointId;
use serde_json::json;

use crate::backup::objects::{MeshObjects, Object, create, get};
use crate::backup::remote::Remote;
use crate::backup::{Archive, blocking, complete_pod, revocations};
use crate::cli::{ClusterArgs, Format, RestoreArgs};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{site_table, wait};
use crate::objects::mesh_key;
use crate::output::{self, note, plural};

pub(super) async fn run(cluster: &Cluster, flags: &ClusterArgs, args: RestoreArgs) -> Result<(), Error> {
    let archive = Archive::new(args.archive.clone())?;
    let checked = archive.clone();
    let (mut objects, summary) = blocking(move || checked.verify()).await?;
    let key = mesh_key(&objects.mesh);
    let other_namespace = flags.namespace.as_ref().filter(|namespace| **namespace != key.namespace);
    if args.drill && other_namespace.is_none() {
        return Err(Error::Usage(format!("--drill needs -n with another namespace than that of PeatMesh {key}")));
    }
    if args.mesh.is_none() && !args.drill && other_namespace.is_some() {
        let advice = "To try the archive there, add --drill";
        return Err(Error::Usage(format!(
            "the archive is of PeatMesh {key}, which cannot move to another namespace. {advice}"
        )));
    }
    super::backup::note_gaps(summary);
    if summary.left_out > 0 {
        note(&format!("the archive lacks {} damaged entries of the store", summary.left_out));
    }
    if args.documents {
        let mesh = cluster.mesh(Some(args.mesh.as_deref().unwrap_or(&key.to_string()))).await?;
        return restore_documents(cluster, &mesh, archive, flags.output.format(), &args).await;
    }
    let persistence = persistence(&objects.mesh, &args)?;
    let annotations = revocations::annotations(&objects);
    objects.mesh.spec.persistence = Some(persistence);
    objects.mesh.status = None;
    let operator = cluster.operator_namespace().await?;
    if let Some(namespace) = other_namespace {
        isolate(&mut objects, namespace);
        drill(cluster, &objects, archive, &operator, args.timeout).await?;
        return print(flags.output.format(), &objects, summary);
    }
    check_is_absent(cluster, &objects, &operator).await?;
    objects.mesh.annotations_mut().extend(annotations);
    revoke(&mut objects, &args.revoked)?;
    warn_of_later_revocations(cluster, &objects, &operator).await?;
    let outdated = outdated_authority(cluster, &objects.authority, &operator).await?;

    let store = prepare(cluster, &objects, &operator).await?;
    create_all(cluster, &operator, objects.invitation.as_slice()).await?;
    // The operator deletes an authority that has no mesh, unless it has this annotation.
    let is_federated =
        objects.authority.annotations_mut().insert(annotation::FEDERATED.into(), "true".into()).is_some();
    let authority = create(cluster, &operator, &objects.authority, &PostParams::default()).await?;
    if let Some(old) = outdated {
        let name = old.name_any();
        let new = Secret { data: objects.authority.data.clone(), ..old };
        let replaced = cluster.within::<Secret>(&operator).replace(&name, &PostParams::default(), &new).await;
        replaced.map_err(Error::api(format!("replace Secret {operator}/{name}")))?;
        note("the cluster had the CA of the mesh from before a rotation, and now has that of the archive");
    } else if authority.is_none() {
        note("the CA of the mesh is still in the cluster, and is kept");
    }
    store.fill(archive, |name| name != part::KUBERNETES, args.timeout).await?;
    restore_peers(cluster, &mut objects, &operator, args.resume_sites).await?;
    deliveries::restore(cluster, &objects).await?;
    start_mesh(cluster, &objects.mesh, args.timeout).await?;
    if !is_federated && let Some(secret) = authority {
        let name = secret.name_any();
        let patch = Patch::Merge(json!({"metadata": {"annotations": {annotation::FEDERATED: null}}}));
        let patched = cluster.within::<Secret>(&operator).patch(&name, &PatchParams::default(), &patch).await;
        patched.map_err(Error::api(format!("change Secret {operator}/{name}")))?;
    }
    print(flags.output.format(), &objects, summary)
}

/// Adds later revocations to the PeatMesh, and omits the PeatPeers of their sites. So no gateway ever admits them.
fn revoke(objects: &mut MeshObjects, sites: &[String]) -> Result<(), Error> {
    let site_table = site_table(&objects.authority);
    for site in sites {
        let (name, key) = match (super::revoke::find(&site_table, site), site.to_lowercase().parse()) {
            (Some(found), _) => found,
            (None, Ok(EndpointId(key))) => {
                note(&format!(
                    "the backup has no site with the key {site}: it has joined later, or the key is mistyped"
                ));
                (None, key.to_vec())
            }
            (None, Err(_)) => {
                let advice = "give its key if it has joined later";
                return Err(Error::Usage(format!("--revoked: the backup has no site {site}: {advice}")));
            }
        };
        let revoked = &mut objects.mesh.spec.sites.get_or_insert_default().revoked;
        let digits = hex::encode(key);
        if !revoked.contains(&digits) {
            revoked.push(digits);
        }
        if let Some(name) = name {
            objects.peers.retain(|peer| peer.spec.site.is_none() || peer.name_any() != name);
            note(&format!("site {name} is revoked, and its PeatPeer is not restored"));
        }
    }
    Ok(())
}

/// No backup can know what was revoked after it. Only the CA in the cluster does, if it has outlasted the mesh.
async fn warn_of_later_revocations(cluster: &Cluster, objects: &MeshObjects, operator: &str) -> Result<(), Error> {
    let sites = objects.sites();
    if sites > 0 && get::<Secret>(cluster, operator, &objects.authority.name_any()).await?.is_none() {
        note(&format!(
            "warning: the hub will admit the {} that it had at {}. If you have revoked one since, stop this now, \
             and repeat it with --revoked NAME. Otherwise the hub admits that site until another one reports the \
             revocation",
            plural(sites, "site"),
            objects.created.0.strftime("%FT%TZ"),
        ));
    }
    Ok(())
}

/// Creates the namespace, and the objects that the stores need.
async fn prepare<'a>(cluster: &'a Cluster, objects: &MeshObjects, operator: &str) -> Result<volume::Store<'a>, Error> {
    let namespace = objects.mesh.namespace().unwrap_or_default();
    create_namespace(cluster, &namespace).await?;
    create(cluster, &namespace, &objects.mesh, &PostParams { dry_run: true, ..PostParams::default() }).await?;
    let persistence = objects.mesh.spec.persistence.clone().unwrap_or_default();
    let store = volume::Store::new(cluster, objects, &persistence, operator).await?;
    create_all(cluster, &namespace, &objects.secrets).await?;
    create_all(cluster, &namespace, &objects.config_maps).await?;
    Ok(store)
}

/// Makes the objects those of a mesh in `namespace` that has nothing in common with the real one but its data.
fn isolate(objects: &mut MeshObjects, namespace: &str) {
    // Labels and annotations could make a GitOps tool take the objects for its own.
    let plain = |name: &Option<String>| ObjectMeta {
        name: name.clone(),
        namespace: Some(namespace.to_owned()),
        ..ObjectMeta::default()
    };
    for meta in objects.secrets.iter_mut().map(|it| &mut it.metadata) {
        *meta = plain(&meta.name);
    }
    for meta in objects.config_maps.iter_mut().map(|it| &mut it.metadata) {
        *meta = plain(&meta.name);
    }
    let PeatMesh { metadata, spec, .. } = &mut objects.mesh;
    *metadata = ObjectMeta { uid: metadata.uid.clone(), ..plain(&metadata.name) };
    *spec = PeatMeshSpec {
        profile: spec.profile,
        sidecar: spec.sidecar.clone(),
        persistence: spec.persistence.clone(),
        ..PeatMeshSpec::default()
    };
    objects.peers.clear();
    objects.deliveries.clear();
}

/// Restores a mesh that is [isolated](isolate). Its store gets a new key, and the operator gives it a new CA.
async fn drill(
    cluster: &Cluster,
    objects: &MeshObjects,
    archive: Archive,
    operator: &str,
    limit: Duration,
) -> Result<(), Error> {
    let key = mesh_key(&objects.mesh);
    if get::<PeatMesh>(cluster, &key.namespace, &key.name).await?.is_some() {
        return Err(Error::No(format!("PeatMesh {key} exists: choose an empty namespace for the drill")));
    }
    let store = prepare(cluster, objects, operator).await?;
    store.fill(archive, |name| name != part::KUBERNETES && !name.starts_with(part::IDENTITY), limit).await?;
    start_mesh(cluster, &objects.mesh, limit).await?;
    note(&format!("Look at it with `kubectl peat doc`, and end the drill by deleting namespace {}.", key.namespace));
    Ok(())
}

/// Creates the PeatPeers, except those of sites that the CA in the cluster has suspended or revoked.
async fn restore_peers(
    cluster: &Cluster,
    objects: &mut MeshObjects,
    operator: &str,
    resumes: bool,
) -> Result<(), Error> {
    let present = get::<Secret>(cluster, operator, &objects.authority.name_any()).await?.unwrap_or_default();
    for (name, access) in
        apply_later_site_table(&mut objects.peers, &site_table(&objects.authority), &site_table(&present), resumes)
    {
        note(&match access {
            Some(Access::Suspended) => format!(
                "site {name} was suspended after the backup, and stays so: `kubectl peat resume {name}` admits it again"
            ),
            Some(Access::Admitted | Access::Revoked) | None => {
                format!("site {name} was revoked or removed after the backup: its PeatPeer is not restored")
            }
        });
    }
    let mut created = Vec::new();
    for peer in &objects.peers {
        let new = create(cluster, &peer.namespace().unwrap_or_default(), peer, &PostParams::default()).await?;
        created.extend(new.map(|peer| peer.name_any()));
    }
    if !created.is_empty() {
        note(&format!(
            "These PeatPeers are restored. If you deleted or restricted one after {}, check it and repeat that: {}",
            objects.created.0,
            created.join(", ")
        ));
    }
    Ok(())
}

/// If `present` is the later site table, gives the sites its keys and rights. Removes and returns those that it has suspended or revoked,
/// except the suspended ones if the user `resumes` them.
fn apply_later_site_table(
    peers: &mut Vec<PeatPeer>,
    archived: &SiteTable,
    present: &SiteTable,
    resumes: bool,
) -> Vec<(String, Option<Access>)> {
    let mut omitted = Vec::new();
    // Each suspension, revocation, and change of a key or a right raises the number.
    if present.hub.number <= archived.hub.number {
        return omitted;
    }
    let all = present.access();
    peers.retain_mut(|peer| {
        let name = peer.name_any();
        let before = archived.sites.get(&name);
        let now = present.sites.get(&name);
        if peer.spec.site.is_none() || before.or(now).is_none() {
            return true;
        }
        let access = all.get(&name).copied();
        match now {
            Some(now) if !now.is_removed => {
                if before.is_none_or(|before| before.terms != now.terms) {
                    peer.spec.site = Some(site::spec(&now.terms));
                }
            }
            Some(now) if resumes && access == Some(Access::Suspended) => {
                // The operator wants another number as the confirmation, once it sees that the namespace is new.
                let renewal = now.terms.renewal + 1;
                peer.spec.site = Some(site::spec(&SiteTerms { renewal, ..now.terms.clone() }));
            }
            Some(_) | None => {
                omitted.push((name, access));
                return false;
            }
        }
        true
    });
    omitted
}

/// The stores of the archive, as the flags change them.
fn persistence(mesh: &PeatMesh, args: &RestoreArgs) -> Result<PersistenceSpec, Error> {
    let one = || args.size.is_some().then(|| PersistenceSpec { replicas: 1, ..PersistenceSpec::default() });
    let mut spec = mesh.spec.stores().or_else(one).ok_or_else(|| {
        Error::Usage(
            "the mesh had no stores, and its documents need one: set the size of its volume with --size".to_owned(),
        )
    })?;
    spec.storage_class_name = args.storage_class.clone().or(spec.storage_class_name);
    spec.size.0 = args.size.clone().unwrap_or(spec.size.0);
    Ok(spec)
}

/// Fails if the cluster has the mesh, or another CA for its name.
async fn check_is_absent(cluster: &Cluster, objects: &MeshObjects, operator: &str) -> Result<(), Error> {
    let key = mesh_key(&objects.mesh);
    if get::<PeatMesh>(cluster, &key.namespace, &key.name).await?.is_some() {
        let advice = "add --documents to put documents back into it. To rebuild it, delete it and its claims first";
        return Err(Error::No(format!("PeatMesh {key} exists: {advice}")));
    }
    let authorities = ListParams::default().labels(&format!("{}=authority", label::COMPONENT));
    let found = cluster.within::<Secret>(operator).list_metadata(&authorities).await;
    let mut found = found.map_err(Error::api(format!("list the Secrets of {operator}")))?.into_iter();
    found.find(|secret| is_other_authority(&secret.metadata, objects)).map_or(Ok(()), |secret| {
        let name = secret.name_any();
        Err(Error::No(format!(
            "Secret {operator}/{name} is another CA of PeatMesh {key}: delete it, unless sites need it"
        )))
    })
}

/// Whether the Secret of a CA names the mesh of the archive, but is not the Secret that the archive has.
fn is_other_authority(secret: &ObjectMeta, objects: &MeshObjects) -> bool {
    secret.name != objects.authority.metadata.name
        && secret.annotations.as_ref().and_then(|all| all.get(annotation::MESH))
            == Some(&mesh_key(&objects.mesh).to_string())
}

/// The CA in the cluster, if the archive has a later key. Fails if both have keys that the other lacks.
async fn outdated_authority(cluster: &Cluster, archived: &Secret, operator: &str) -> Result<Option<Secret>, Error> {
    let name = archived.name_any();
    let Some(present) = get::<Secret>(cluster, operator, &name).await? else { return Ok(None) };
    let is_outdated = is_outdated(&present, archived).ok_or_else(|| {
        let advice = "delete it if the sites know the key of the archive";
        Error::No(format!("Secret {operator}/{name} was rotated to another key than the archive has: {advice}"))
    })?;
    Ok(is_outdated.then_some(present))
}

/// None if they were rotated apart.
fn is_outdated(present: &Secret, archived: &Secret) -> Option<bool> {
    let [present, archived] = [present, archived].map(|secret| {
        let bytes = secret.data.as_ref().and_then(|data| data.get(secret::LINEAGE)).map_or(&[][..], |bytes| &bytes.0);
        Lineage::decode(bytes).unwrap_or_default().links
    });
    if present.starts_with(&archived) { Some(false) } else { archived.starts_with(&present).then_some(true) }
}

async fn create_namespace(cluster: &Cluster, name: &str) -> Result<(), Error> {
    let api = Api::<Namespace>::all(cluster.client.clone());
    if api.get_opt(name).await.map_err(Error::api(format!("read namespace {name}")))?.is_none() {
        let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
        let created = api.create(&PostParams::default(), &Namespace { metadata, ..Namespace::default() }).await;
        created.map_err(Error::api(format!("create namespace {name}")))?;
        note(&format!("created namespace {name}, without labels"));
    }
    Ok(())
}

async fn create_all<K: Object>(cluster: &Cluster, namespace: &str, objects: &[K]) -> Result<(), Error> {
    for object in objects {
        if create(cluster, namespace, object, &PostParams::default()).await?.is_none() {
            note(&format!("{} {namespace}/{} exists, and is kept", K::kind(&()), object.name_any()));
        }
    }
    Ok(())
}

/// Creates the PeatMesh, and waits until a store runs.
async fn start_mesh(cluster: &Cluster, mesh: &PeatMesh, limit: Duration) -> Result<(), Error> {
    let key = mesh_key(mesh);
    let mesh = create(cluster, &key.namespace, mesh, &PostParams::default()).await?;
    let mesh =
        mesh.ok_or_else(|| Error::No(format!("PeatMesh {key} was created meanwhile: see kubectl peat check")))?;
    let is_durable = |mesh: &PeatMesh| mesh.condition(DURABLE).is_some_and(|it| it.status == "True");
    note(&format!("waiting for the stores of PeatMesh {key}"));
    let mesh = wait(cluster, &mesh, limit, is_durable).await?;
    let problem = mesh.condition(DURABLE).map_or("the operator has not looked at it", |found| &found.message);
    is_durable(&mesh).then_some(()).ok_or_else(|| {
        Error::No(format!("PeatMesh {key} and its volume are restored, but no store runs yet: {problem}"))
    })
}

fn print(format: Format, objects: &MeshObjects, summary: Summary) -> Result<(), Error> {
    let key = mesh_key(&objects.mesh).to_string();
    let sites = objects.sites();
    let value = json!({"mesh": key, "documents": summary.documents, "files": summary.files, "sites": sites});
    output::print(format, &value, || {
        let documents = plural(summary.documents as usize, "document");
        let files = plural(summary.files as usize, "file");
        format!("PeatMesh {key} is restored, with {documents}, {files} and {}", plural(sites, "site"))
    })?;
    if sites > 0 {
        note("Sites return by themselves if the hub has the addresses that they know: see kubectl peat sites");
        note(
            "They bring later changes only of documents that they may write. Run kubectl peat check in each: it reports \
             the others as WritesNotAtHub",
        );
    }
    Ok(())
}

/// A pod of the mesh compares and writes the documents, because it has the keys of an encrypted store.
async fn restore_documents(
    cluster: &Cluster,
    mesh: &PeatMesh,
    archive: Archive,
    format: Format,
    args: &RestoreArgs,
) -> Result<(), Error> {
    let collections: Vec<String> = args.collection.iter().map(|name| format!("--collection={name}")).collect();
    let flags = [("--apply", args.apply), ("--keep-existing", args.keep_existing), ("-ojson", format == Format::Json)];
    let mut command = vec!["restore", "-", "--documents"];
    command.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag));
    command.extend(collections.iter().map(String::as_str));
    let mut remote = Remote::exec(cluster, &complete_pod(cluster, mesh).await?, &command, true).await?;
    let input = remote.input();
    let mut output = remote.output();
    let send = blocking(move || Ok(archive.send(input, |name| [part::STORE, part::SUMMARY].contains(&name))));
    let print = std::thread::spawn(move || {
        // If nobody reads our output, the pod must still be able to write its own.
        io::copy(&mut output, &mut io::stdout()).or_else(|_| io::copy(&mut output, &mut io::sink()))
    });
    match send.await? {
        Err(source) if source.kind() != io::ErrorKind::BrokenPipe => {
            Err(Error::Read { from: args.archive.file.display().to_string(), source })
        }
        Ok(()) | Err(_) => {
            let ended = remote.finish().await;
            let _ = print.join();
            ended
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_federation::{Issuer, SecretKey, Signer as _};

    #[test]
    fn revocations_of_the_kept_authority_outlast_a_restore() {
        let signer = SecretKey::from_seed(&[0; 32]).unwrap();
        let lineage = Lineage::new(signer.key());
        let issuer = Issuer { lineage: &lineage, signer: &signer, lifetime: 1000, now: 1_800_000_000 };
        let entry = |name: &str, key: u8, may_order: bool| {
            (name.to_owned(), SiteTerms { admits: vec![key; 32], may_order, ..SiteTerms::default() })
        };
        let peer = |(name, terms): &(String, SiteTerms)| -> PeatPeer {
            let spec = json!({"type": "Site", "meshRef": {"namespace": "a", "name": "b"}, "site": site::spec(terms)});
            PeatPeer::new(name, serde_json::from_value(spec).unwrap())
        };
        let before = [entry("buoy", 1, false), entry("loader", 2, false), entry("office", 3, true)];
        let after = [entry("buoy", 1, false), entry("office", 3, false)];
        let mut archived = SiteTable::default();
        archived.set_sites(&before.iter().cloned().collect(), issuer);
        let mut present = archived.clone();
        present.set_sites(&after.iter().cloned().collect(), issuer);

        let mut peers: Vec<PeatPeer> = before.iter().map(peer).collect();
        let omitted = |access| [("loader".to_owned(), Some(access))];
        assert_eq!(apply_later_site_table(&mut peers, &archived, &archived, false), []);
        assert_eq!(apply_later_site_table(&mut peers.clone(), &archived, &present, true), []);
        assert_eq!(apply_later_site_table(&mut peers.clone(), &archived, &present, false), omitted(Access::Suspended));
        present.revoke([&vec![2; 32]]);
        assert_eq!(apply_later_site_table(&mut peers, &archived, &present, true), omitted(Access::Revoked));
        assert_eq!(json!(peers), json!(after.each_ref().map(peer)));
    }

    #[test]
    fn authority_with_the_later_key_wins() {
        let first = SecretKey::from_seed(&[0; 32]).unwrap();
        let rotated_to = |key: u8| {
            let mut lineage = Lineage::new(first.key());
            lineage.push(&first, vec![key; 32], 0);
            let data = [(secret::LINEAGE.to_owned(), k8s_openapi::ByteString(lineage.encode_to_vec()))];
            Secret { data: Some(data.into()), ..Secret::default() }
        };
        let (never, one, other) = (Secret::default(), rotated_to(1), rotated_to(2));
        let pairs = [(&never, &one), (&one, &never), (&one, &one), (&one, &other)];
        assert_eq!(
            pairs.map(|(present, archived)| is_outdated(present, archived)),
            [Some(true), Some(false), Some(false), None]
        );
    }
}
