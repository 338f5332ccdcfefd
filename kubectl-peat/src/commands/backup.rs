//! `kubectl peat backup` and `verify-backup`.
//!
//! A pod of the mesh writes the archive of its node. This command adds the objects of the mesh, and encrypts all of it.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use jiff::civil::DateTime;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use peat_archive::{Key, Reader, Summary, Writer, part};
use peat_crds::PeatMesh;
use peat_files::{durable, portable};
use serde_json::json;

use crate::backup::objects::MeshObjects;
use crate::backup::progress::Progress;
use crate::backup::remote::Remote;
use crate::backup::{Archive, blocking, complete_pod, read_keys, revocations};
use crate::cli::{ArchiveArgs, BackupArgs, Format};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::mesh_key;
use crate::output::{self, note, plural};

/// The end of the name of an archive in a directory.
const NAME_END: &str = "%Y%m%dT%H%M%SZ.peat";

pub(super) async fn run(cluster: &Cluster, format: Format, args: BackupArgs) -> Result<(), Error> {
    let keys = read_keys(&args.key_file)?;
    if args.keep.is_some() && !args.file.is_dir() {
        return Err(Error::Usage(format!("--keep needs a directory, and {} is not one", args.file.display())));
    }
    let mesh = cluster.mesh(args.mesh.as_deref()).await?;
    let pod = complete_pod(cluster, &mesh).await?;
    let objects = MeshObjects::read(cluster, mesh, &pod).await?;
    let prefix = format!("{}_{}_", objects.mesh.namespace().unwrap_or_default(), objects.mesh.name_any());
    let destination = Destination::new(&args.file, &prefix, &objects)?;
    let out = destination.file.try_clone()?;
    let json = serde_json::to_vec(&objects).map_err(io::Error::from)?;

    let mut remote = start(cluster, &pod).await?;
    let from_pod = remote.output();
    let name = pod.name_any();
    let copied = blocking(move || Ok(copy(from_pod, out, &json, keys.first()))).await?;
    let summary = match copied {
        Ok(summary) => summary,
        // The pod has said why it has stopped.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            remote.finish().await?;
            return Err(Error::Read { from: format!("the backup of pod {name}"), source: error });
        }
        Err(source) => return Err(Error::Write { path: args.file, source }),
    };
    drop(remote);
    let Some(written) = &destination.unfinished else {
        check(summary)?;
        record_time(cluster, &objects).await;
        return Ok(());
    };
    let archive = Archive::new(ArchiveArgs { file: written.clone(), key_file: args.key_file })?;
    blocking(move || archive.verify()).await?;
    let path = destination.finish(summary)?;
    print(format, &path, &objects, summary)?;
    check(summary)?;
    record_time(cluster, &objects).await;
    let pruned = args.keep.map_or(Ok(()), |keep| prune(&args.file, &prefix, keep.get()));
    pruned.map_err(|source| Error::Write { path: args.file, source })
}

/// Annotates the PeatMesh, from which the operator makes a metric. The backup is good even if that fails.
async fn record_time(cluster: &Cluster, objects: &MeshObjects) {
    let key = mesh_key(&objects.mesh);
    let patch = Patch::Merge(json!({"metadata": {"annotations": revocations::annotations(objects)}}));
    if let Err(error) =
        cluster.within::<PeatMesh>(&key.namespace).patch(&key.name, &PatchParams::default(), &patch).await
    {
        let error = Error::api(format!("annotate PeatMesh {key}"))(error);
        note(&format!("the backup is complete, but the metric of its age was not updated: {error}"));
    }
}

/// Starts the backup in the pod. With a slow reader, the container runtime drops the last output of a process that has
/// exited, and reports success. So the process stays until the connection ends, if its release can do that.
async fn start(cluster: &Cluster, pod: &Pod) -> Result<Remote, Error> {
    const LINGER: &str = "--linger";
    let mut help = Remote::exec(cluster, pod, &["backup", "--help"], false).await?;
    let text = help.output();
    let lingers = blocking(move || Ok(io::read_to_string(text)?)).await?.contains(LINGER);
    let args = Vec::from_iter(["backup", "-", "--complete"].into_iter().chain(lingers.then_some(LINGER)));
    Remote::exec(cluster, pod, &args, lingers).await
}

pub(super) async fn verify(format: Format, args: ArchiveArgs) -> Result<(), Error> {
    let path = args.file.clone();
    let archive = Archive::new(args)?;
    let (objects, summary) = blocking(move || archive.verify()).await?;
    print(format, &path, &objects, summary)?;
    check(summary)
}

/// Writes the objects, and then the parts of the node's archive.
fn copy(from_pod: impl Read, out: File, objects: &[u8], key: Option<&Key>) -> io::Result<Summary> {
    let mut reader = Reader::new(BufReader::new(Progress::new(from_pod, "received", None)), &[])?;
    let mut writer = Writer::new(out, key)?;
    writer.append(part::KUBERNETES, objects)?;
    while let Some(name) = reader.next_part()?.filter(|name| name != part::SUMMARY) {
        writer.append(&name, &mut reader)?;
    }
    let summary = reader.finish()?;
    writer.append(part::SUMMARY, &serde_json::to_vec(&summary)?[..])?;
    writer.finish()?.flush().map(|()| summary)
}

/// Says what the archive lacks because its pod did not have it.
pub(super) fn note_gaps(summary: Summary) {
    if summary.partial {
        note("the archive comes from a partial replica, and has only the documents of that pod: see spec.sidecar.hold");
    }
    if summary.files_missing > 0 {
        let files = plural(summary.files_missing as usize, "file");
        note(&format!("the archive lacks the content of {files}, which the pod did not have: see peat-node file list"));
    }
}

/// Says what the archive lacks. Fails if that is due to damage.
fn check(summary: Summary) -> Result<(), Error> {
    note_gaps(summary);
    match summary.left_out {
        0 => Ok(()),
        count => {
            Err(Error::No(format!("the archive lacks {count} damaged entries of the store: make another one soon")))
        }
    }
}

fn print(format: Format, path: &Path, objects: &MeshObjects, summary: Summary) -> Result<(), Error> {
    let mesh = mesh_key(&objects.mesh).to_string();
    let created = &objects.created;
    let sites = objects.sites();
    let mut value = json!(summary);
    for (name, field) in
        [("file", json!(path)), ("mesh", json!(mesh)), ("created", json!(created)), ("sites", json!(sites))]
    {
        value[name] = field;
    }
    output::print(format, &value, || {
        let documents = plural(summary.documents as usize, "document");
        let files = plural(summary.files as usize, "file");
        let time = created.0.strftime("%Y-%m-%d %H:%M:%S UTC");
        let sites = plural(sites, "site");
        format!("{} is intact: PeatMesh {mesh} at {time}, with {documents}, {files} and {sites}", path.display())
    })
}

/// Where the archive goes. A file gets its name when it is complete and verified.
struct Destination {
    path: PathBuf,
    /// None for standard output.
    unfinished: Option<PathBuf>,
    /// Locked, unless it is standard output.
    file: File,
}

impl Destination {
    fn new(file: &Path, prefix: &str, objects: &MeshObjects) -> Result<Self, Error> {
        let (path, unfinished) = if file == Path::new("-") {
            (file.to_owned(), None)
        } else if file.is_dir() {
            // One name, so that a backup that was killed leaves no more than one such file.
            let name = format!("{prefix}{}", objects.created.0.strftime(NAME_END));
            (file.join(name), Some(file.join(format!("{prefix}unfinished"))))
        } else if file.exists() && !file.is_file() {
            return Err(Error::Usage(format!("{} is not a regular file: use `-` for a pipe", file.display())));
        } else {
            let path = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
            (path.clone(), Some(path.with_added_extension("unfinished")))
        };
        let file = match &unfinished {
            Some(unfinished) => lock(unfinished).map_err(|source| Error::Write { path: path.clone(), source })?,
            None => portable::standard_output()?,
        };
        Ok(Self { path, unfinished, file })
    }

    /// Gives the file its name. An earlier archive stays if this one lacks damaged documents.
    fn finish(&self, summary: Summary) -> Result<PathBuf, Error> {
        let is_worse = summary.left_out > 0 && self.path.exists();
        let path = if is_worse { self.path.with_added_extension("partial") } else { self.path.clone() };
        if path.exists() {
            note(&format!("{} exists, and is replaced", path.display()));
        }
        if let Some(unfinished) = &self.unfinished {
            let renamed =
                self.file.sync_all().and_then(|()| durable::rename(unfinished, &path).map_err(|error| error.source));
            renamed.map_err(|source| Error::Write { path: path.clone(), source })?;
        }
        Ok(path)
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        let _ = self.unfinished.as_ref().map(fs::remove_file);
    }
}

/// Opens an empty file that no other backup writes.
fn lock(path: &Path) -> io::Result<File> {
    let file = portable::write_alone(path)?.ok_or_else(|| io::Error::other("another backup is writing there"))?;
    file.set_len(0).map(|()| file)
}

/// Deletes all but the newest `keep` archives that this command has named with `prefix`.
fn prune(folder: &Path, prefix: &str, keep: usize) -> io::Result<()> {
    let names = fs::read_dir(folder)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> = names.filter(|name| is_own_archive(name, prefix)).collect();
    names.sort();
    for name in names.iter().rev().skip(keep) {
        fs::remove_file(folder.join(name))?;
    }
    Ok(())
}

/// Whether a file has exactly the name that this command gives an archive. Other files in the directory are the user's,
/// and are never deleted.
fn is_own_archive(name: &str, prefix: &str) -> bool {
    name.strip_prefix(prefix).is_some_and(|end| DateTime::strptime(NAME_END, end).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_backup_leaves_the_file_of_the_first_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("unfinished");
        let mut first = lock(&path).unwrap();
        first.write_all(b"first").unwrap();
        assert!(lock(&path).is_err() && fs::read(&path).unwrap() == b"first");
        drop(first);
        assert_eq!(lock(&path).unwrap().metadata().unwrap().len(), 0);
    }

    #[test]
    fn only_old_archives_of_the_same_mesh_are_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let stay =
            ["a_m_20260102T000000Z.peat", "a_m_20260103T000000Z.peat", "a_m_old.peat", "a_n_20250101T000000Z.peat"];
        stay.iter()
            .chain(&["a_m_20260101T235959Z.peat"])
            .for_each(|name| fs::write(folder.path().join(name), "").unwrap());
        prune(folder.path(), "a_m_", 2).unwrap();
        let mut left: Vec<_> = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, stay);
    }
}
