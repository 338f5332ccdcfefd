//! What `backup`, `verify-backup` and `restore` share.

pub(crate) mod objects;
pub(crate) mod progress;
pub(crate) mod remote;
pub(crate) mod revocations;

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use peat_archive::{Key, Reader, Summary, Writer, part};
use peat_crds::PeatMesh;
use peat_crds::names::{annotation, label};
use peat_operator_core::disk::DiskPressure;
use peat_operator_core::peer::status::condition::SYNCED;

use crate::cli::ArchiveArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::{is_sidecar_ready, mesh_key};
use objects::MeshObjects;
use progress::Progress;

/// An archive on this machine.
#[derive(Clone)]
pub(crate) struct Archive {
    path: PathBuf,
    keys: Vec<Key>,
}

impl Archive {
    pub(crate) fn new(ArchiveArgs { file, key_file }: ArchiveArgs) -> Result<Self, Error> {
        Ok(Self { path: file, keys: read_keys(&key_file)? })
    }

    /// Opens it. `action` names the reading in the progress.
    fn open(&self, action: &'static str) -> io::Result<Reader<impl Read>> {
        let file = File::open(&self.path)?;
        let size = Some(file.metadata()?).filter(|found| found.is_file()).map(|found| found.len());
        let size = size.ok_or_else(|| io::Error::other("it is no regular file, and an archive is read twice"))?;
        Reader::new(BufReader::new(Progress::new(file, action, Some(size))), &self.keys)
    }

    /// Reads and checks all of it. Blocks.
    pub(crate) fn verify(&self) -> Result<(MeshObjects, Summary), Error> {
        let read = || {
            let mut reader = self.open("checked")?;
            reader.find(part::KUBERNETES)?;
            Ok((serde_json::from_reader(BufReader::new(&mut reader))?, reader.finish()?))
        };
        read().map_err(|source| Error::Read { from: self.path.display().to_string(), source })
    }

    /// Writes the parts that are selected to `out`, as an archive without a key. Blocks.
    pub(crate) fn send(&self, out: impl Write, selects: impl Fn(&str) -> bool) -> io::Result<()> {
        let mut reader = self.open("sent")?;
        let mut writer = Writer::new(out, None)?;
        while let Some(name) = reader.next_part()? {
            if selects(&name) {
                writer.append(&name, &mut reader)?;
            }
        }
        writer.finish().map(drop)
    }
}

pub(crate) fn read_keys(file: &Path) -> Result<Vec<Key>, Error> {
    peat_archive::read_keys(file).map_err(|error| Error::Usage(format!("--key-file {}: {error}", file.display())))
}

/// Runs work that waits for files and pipes.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::Failed(error.to_string()))?
}

/// A pod that has all documents of the mesh: its first store that does, or without stores a sidecar.
pub(crate) async fn complete_pod(cluster: &Cluster, mesh: &PeatMesh) -> Result<Pod, Error> {
    let peers = cluster.peers_of(mesh).await?;
    let has_stores = mesh.spec.stores().is_some();
    let mut candidates = Vec::new();
    for pod in cluster.pods_of(mesh, &peers).await?.into_iter().filter(is_sidecar_ready) {
        let peer = peers.iter().find(|peer| peer.spec.pod_ref.as_ref().map(|it| &it.uid) == pod.metadata.uid.as_ref());
        let conditions = peer.and_then(|peer| peer.status.as_ref()).map_or(&[][..], |status| &status.conditions);
        let is_store = pod.labels().contains_key(label::STORE);
        let has_all = if has_stores {
            // A store of an earlier release does not report whether it is synced, and is taken to be.
            is_store && conditions.iter().any(|it| it.type_ == SYNCED && it.status != "False")
        } else {
            !is_store && !conditions.is_empty() && !pod.annotations().contains_key(annotation::HOLD)
        };
        if has_all {
            let is_full = DiskPressure::of(conditions) == Some(DiskPressure::Exhausted);
            candidates.push((is_full, pod));
        }
    }
    // A pod with a full disk may lack recent documents, so it is the last choice.
    let best = candidates.into_iter().min_by_key(|(is_full, pod)| (*is_full, pod.name_any()));
    let (is_full, pod) = best.ok_or_else(|| {
        let kind = if has_stores { "store" } else { "pod" };
        Error::No(format!("PeatMesh {} has no {kind} with all its documents: see kubectl peat check", mesh_key(mesh)))
    })?;
    if is_full {
        crate::output::note(&format!("the disk of pod {} is full, so it may lack recent documents", pod.name_any()));
    }
    Ok(pod)
}
