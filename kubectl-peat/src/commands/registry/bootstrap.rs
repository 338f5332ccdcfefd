//! `kubectl peat registry bootstrap`: an archive of the images that a Kubernetes node needs before the site's registry runs.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Read, Write};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use peat_cli::output::{root_cause, size};
use peat_crds::names::label;
use peat_files::durable::{Mode, NewFile};
use peat_images::{Link, platform};
use serde_json::json;

use super::{all_pods, architecture, images, nodes};
use crate::cli::BootstrapArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::manifests::Images;
use crate::output;
use crate::upstream::Source;

/// The namespaces of the cluster's own parts, of common networks and storage, and of Flux and Argo CD.
const NAMESPACES: [&str; 11] = [
    "kube-system",
    "kube-flannel",
    "calico-system",
    "tigera-operator",
    "cilium",
    "local-path-storage",
    "longhorn-system",
    "openebs",
    "rook-ceph",
    "flux-system",
    "argocd",
];

pub(super) async fn run(cluster: &Cluster, args: BootstrapArgs) -> Result<(), Error> {
    let nodes = nodes(cluster).await?;
    let operator = cluster.operator_namespace().await?;
    let mut found = Images::default();
    let pods = all_pods(cluster).await?;
    if let Some(empty) =
        args.from_namespace.iter().find(|it| pods.iter().all(|pod| pod.metadata.namespace.as_ref() != Some(it)))
    {
        return Err(Error::Usage(format!("--from-namespace: {empty} has no pods")));
    }
    found
        .certain
        .extend(pods.iter().filter(|pod| is_needed(pod, &args.from_namespace, &operator)).flat_map(images).cloned());
    // No pod names the image of its sandbox.
    let cached = nodes.iter().flat_map(|node| &node.status).flat_map(|status| status.images.iter().flatten());
    found.certain.extend(cached.flat_map(|image| image.names.iter().flatten()).filter(|it| is_sandbox(it)).cloned());
    found.certain.extend(args.include);
    if !found.certain.iter().any(|name| is_sandbox(name)) {
        output::note("no Kubernetes node lists its pause image: add it with --include");
    }
    for pattern in args.exclude.iter().filter(|pattern| !found.exclude(pattern)) {
        output::note(&format!("--exclude matches no image: {pattern}"));
    }

    if found.certain.is_empty() {
        return Err(Error::Usage("--exclude removes all images, so there is nothing to write".to_owned()));
    }

    let platforms = BTreeSet::from_iter(nodes.iter().map(|node| format!("linux/{}", architecture(node))));
    let unwritable = |error| Error::Write { path: args.file.clone(), source: io::Error::other(root_cause(&error)) };
    let mut file = NewFile::begin(&args.file, Mode::DEFAULT).map_err(unwritable)?;
    let names = write(BufWriter::new(file.file()), &found.certain, &platforms).await.map_err(|error| match error {
        Error::Print(source) => Error::Write { path: args.file.clone(), source },
        Error::Failed(cause) => Error::Failed(format!("{cause}; to leave an image out, use --exclude")),
        other => other,
    })?;
    file.replace().map_err(unwritable)?;
    output::line(&names.join("\n"))
}

/// Whether the images of a pod must be preloaded, because the site's registry cannot serve them before that pod runs.
/// `listed`: the namespaces that the user adds. `operator`: that of the operator.
fn is_needed(pod: &Pod, listed: &[String], operator: &str) -> bool {
    let namespace = pod.namespace().unwrap_or_default();
    let is_listed = NAMESPACES.contains(&namespace.as_str()) || listed.contains(&namespace);
    is_listed || namespace == operator || pod.labels().contains_key(label::STORE)
}

/// Whether `name` is a `pause` image with a tag, from which the container runtime starts the sandbox of each pod.
fn is_sandbox(name: &str) -> bool {
    !name.contains('@') && name.rsplit('/').next().is_some_and(|last| last.contains("pause:"))
}

/// Writes an OCI layout. An index keeps its digest, and lacks the blobs of other platforms. Returns the names in it.
async fn write(out: impl Write, names: &BTreeSet<String>, platforms: &BTreeSet<String>) -> Result<Vec<String>, Error> {
    let mut tar = tar::Builder::new(out);
    let mut written = BTreeSet::new();
    let mut entries = Vec::new();
    let mut full_names = Vec::new();
    for name in names {
        let (source, top) = Source::open(name).await?;
        let full_name = source.full_name();
        let annotations =
            json!({ "io.containerd.image.name": full_name, "org.opencontainers.image.ref.name": full_name });
        entries.push(json!({
            "mediaType": top.manifest.media_type, "digest": format!("sha256:{}", top.sha256), "size": top.bytes.len(),
            "annotations": annotations,
        }));
        full_names.push(full_name);
        let manifests = source.manifests(top, |link| is_wanted(link, platforms)).await?;
        let blobs = Vec::from_iter(manifests.iter().flat_map(|pulled| pulled.blobs()));
        if blobs.is_empty() {
            return Err(Error::Failed(format!("{name} has no build for the platforms of the Kubernetes nodes")));
        }
        output::note(&format!("pulling {name}: {}", size(blobs.iter().map(|link| link.size).sum())));
        for link in blobs {
            if written.insert(link.sha256.clone()) {
                let file = source.blob(link).await?;
                append(&mut tar, &format!("blobs/sha256/{}", link.sha256), file.metadata()?.len(), file)?;
            }
        }
        for pulled in manifests.iter().filter(|pulled| written.insert(pulled.sha256.clone())) {
            append(&mut tar, &format!("blobs/sha256/{}", pulled.sha256), pulled.bytes.len() as u64, &pulled.bytes[..])?;
        }
    }
    let index = json!({ "schemaVersion": 2, "manifests": entries });
    for (path, value) in [("oci-layout", json!({ "imageLayoutVersion": "1.0.0" })), ("index.json", index)] {
        let text = value.to_string();
        append(&mut tar, path, text.len() as u64, text.as_bytes())?;
    }
    tar.into_inner()?.flush()?;
    Ok(full_names)
}

/// Whether a Kubernetes node of one of `platforms` may need a manifest. No node runs an attestation.
fn is_wanted(link: &Link, platforms: &BTreeSet<String>) -> bool {
    let is_own = |built: &String| platforms.iter().any(|own| platform::matches(own, built));
    !link.is_attestation && link.platform.as_ref().is_none_or(is_own)
}

fn append(tar: &mut tar::Builder<impl Write>, path: &str, size: u64, content: impl Read) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(0o644);
    tar.append_data(&mut header, path, content)
}
