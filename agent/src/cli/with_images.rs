//! `order --with-images`: puts the images and large files of workloads into the mesh, and names them there by their hash.

use super::CommandError;
use super::manifest::Sources;
use crate::runtime::compose::sender::service_images;
use crate::runtime::mesh::{FILES, packing};
use connectrpc::ErrorCode;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::{MeshImage, Spec};
use peat_cli::output::size;
use peat_client::Client;
use peat_client::files::PutOptions;
use peat_client::images::{ImageOptions, Manifest};
use peat_images::{Archive, Reference, Version, platform};
use peat_proto::agent::persys::agent::v1::__buffa::oneof::workload_spec::Spec as OneSpec;
use peat_proto::agent::persys::agent::v1::ApplyWorkloadRequest;
use peat_serve::shutdown::{AbortOn, on_signals};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// What keeps the images that are put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    /// They stay until a person deletes them, because nothing says when an order has reached its last machine.
    Pinned,
    /// The caller gives them [tags](super::image_tags).
    ByTags,
    /// Nothing is put, and the workloads only get the names that their images would have.
    DryRun,
}

/// Returns when the node has all that `workloads` need. A revision that was made from a spec follows it.
pub(super) async fn put(
    client: &Client,
    workloads: &mut [ApplyWorkloadRequest],
    sources: &Sources,
    keep: Keep,
) -> Result<(), CommandError> {
    // Fail before the long part if the node stores no files. Any other node refuses this put only for its hash.
    let wrong_hash = PutOptions { sha256: Some("0".repeat(64)), ..PutOptions::default() };
    let refusal = client.put_file(&format!("{FILES}probe"), &wrong_hash, futures::stream::empty()).await.err();
    if let Some(error) = refusal.filter(|error| error.code != ErrorCode::InvalidArgument) {
        return Err(error.into());
    }

    let temporary = temporary_folder()?;
    let mut images = Images { client, keep, temporary: temporary.path(), done: BTreeMap::new() };
    for workload in workloads.iter_mut().filter(|workload| sources.includes(&workload.id)) {
        let before = parse(workload)?;
        match (&mut workload.spec.get_or_insert_default().spec, &before) {
            (Some(OneSpec::Container(container)), _) => container.image = images.put(&container.image, "").await?,
            (Some(OneSpec::Compose(compose)), Spec::Compose(spec)) => {
                let unwritable = |source| CommandError::Write { path: temporary.path().to_owned(), source };
                let mut inline =
                    tempfile::Builder::new().suffix(".yaml").tempfile_in(&temporary).map_err(unwritable)?;
                inline.write_all(spec.yaml.as_bytes()).map_err(unwritable)?;
                let path = sources.projects.get(&workload.id).map_or_else(|| inline.path(), PathBuf::as_path);
                let found =
                    service_images(spec, path, |services| note(format_args!("building {}", services.join(", "))));
                for (service, image) in found.await.map_err(failed(&workload.id))? {
                    compose.images.insert(service, images.put(&image.name, &image.platform).await?);
                }
            }
            _ => {}
        }
        if workload.revision_id == before.hash().revision() {
            workload.revision_id = parse(workload)?.hash().revision();
        }
    }
    if keep == Keep::DryRun { Ok(()) } else { put_files(client, sources).await }
}

/// A folder that is also removed when a signal ends the command, whose own thread may be busy then.
pub(super) fn temporary_folder() -> Result<TempDir, CommandError> {
    let folder = tempfile::tempdir().map_err(|error| {
        CommandError::Failed(format!("create a temporary directory: {error}; set TMPDIR to one that you may write"))
    })?;
    let stop = on_signals(AbortOn::AnySignal)?.stop;
    let path = folder.path().to_owned();
    tokio::spawn(async move {
        stop.cancelled().await;
        let _ = std::fs::remove_dir_all(path);
        std::process::exit(130)
    });
    Ok(folder)
}

pub(super) fn parse(workload: &ApplyWorkloadRequest) -> Result<Spec, CommandError> {
    let id = WorkloadId::parse(&workload.id).map_err(failed(&workload.id))?;
    Spec::parse(&id, None, &workload.spec).map_err(failed(&workload.id))
}

async fn put_files(client: &Client, sources: &Sources) -> Result<(), CommandError> {
    let known = client.list_files(FILES).await?.into_iter().filter(|file| file.state == "here");
    let known: BTreeSet<_> = known.map(|file| file.name).collect();
    let files = sources.files.iter().map(|(file, path)| (format!("{FILES}{}", file.id()), file, path));
    let files: Vec<_> = files.filter(|(name, ..)| !known.contains(name)).collect();
    if files.is_empty() {
        return Ok(());
    }
    note(format_args!(
        "compressing {} files of {}",
        files.len(),
        size(files.iter().map(|(_, file, _)| file.size).sum())
    ));
    let mut bytes = 0;
    for (name, file, path) in files {
        let packed = File::open(path).and_then(|plain| packing::pack(plain, file)).map_err(failed(path.display()))?;
        let stored = client.put_file(&name, &PutOptions::default(), packing::stream(packed)).await;
        if stored.is_err() && packing::describe(path).map_err(failed(path.display()))? != *file {
            return Err(failed(path.display())("it changed while it was read: nothing was sent"));
        }
        bytes += stored?.size;
    }
    note(format_args!("put them into the mesh, {}", size(bytes)));
    Ok(())
}

struct Images<'a> {
    client: &'a Client,
    keep: Keep,
    temporary: &'a Path,
    /// The name in the mesh, by name and platform.
    done: BTreeMap<(String, String), String>,
}

impl Images<'_> {
    /// Puts an image of this machine's Docker, and returns its name in the mesh.
    async fn put(&mut self, name: &str, platform: &str) -> Result<String, CommandError> {
        let key = (name.to_owned(), platform.to_owned());
        if MeshImage::parse(name).is_some() {
            return Ok(name.to_owned());
        }
        if let Some(in_mesh) = self.done.get(&key) {
            return Ok(in_mesh.clone());
        }
        let reference: Reference = name.parse().map_err(failed(name))?;
        let (label, digest) = match &reference.version {
            // A tag of the mesh may move, but no digest.
            Version::Digest(hex) if self.reuse(&reference).await? => ("sha256", hex.clone()),
            Version::Digest(_) => ("sha256", self.put_saved(name, platform, &reference).await?),
            Version::Tag(tag) => (tag.as_str(), self.put_saved(name, platform, &reference).await?),
        };
        let in_mesh = MeshImage { repository: &reference.repository.to_string(), label, digest: &digest }.to_string();
        Ok(self.done.entry(key).or_insert(in_mesh).clone())
    }

    /// Whether the mesh has an image. For an order, it is pinned.
    async fn reuse(&self, image: &Reference) -> Result<bool, CommandError> {
        let name = image.to_string();
        let pin = async {
            let manifest = self.client.get_manifest(&name).await?;
            if self.keep == Keep::Pinned {
                self.client.put_manifest(&name, manifest, &self.options()).await
            } else {
                Ok(())
            }
        };
        match pin.await {
            Err(error) if error.code == ErrorCode::NotFound => return Ok(false),
            // Such as a site that may give orders, and only read images.
            Err(error) => {
                note(format_args!("warning: cannot pin {name}, so it stays only while it has a tag: {error}"))
            }
            Ok(()) => {}
        }
        Ok(true)
    }

    /// Returns the hash of the manifest.
    async fn put_saved(&self, name: &str, platform: &str, reference: &Reference) -> Result<String, CommandError> {
        let (id, platform) = local_image(name, platform).map_err(failed(name))?;
        note(format_args!("compressing {name} for {platform}"));
        let mut archive = save(&id, self.temporary).map_err(failed(name))?;
        // Docker's containerd store saves all platforms that it has of a name.
        let image = archive.images().map_err(failed(name))?.pop().and_then(|image| image.for_platform(&platform));
        let image = image.ok_or_else(|| failed(name)(lacks(&platform)))?;
        if self.keep == Keep::DryRun {
            return Ok(image.manifest.sha256.clone());
        }
        let repository = reference.repository.as_str();
        let blobs = image.blobs();
        for blob in &blobs {
            if !self.client.has_blob(repository, &blob.sha256).await? {
                let content = packing::stream(File::open(&blob.path).map_err(failed(name))?);
                self.client.put_blob(repository, (&blob.sha256, blob.size), content).await?;
            }
        }
        let bytes = std::fs::read(&image.manifest.path).map_err(failed(name))?.into();
        let by_digest = reference.with_digest(&image.manifest.sha256).to_string();
        let manifest = Manifest { media_type: image.manifest.media_type.clone(), bytes };
        self.client.put_manifest(&by_digest, manifest, &self.options()).await?;
        note(format_args!("put {by_digest} into the mesh, {}", size(blobs.iter().map(|blob| blob.size).sum())));
        Ok(image.manifest.sha256.clone())
    }

    fn options(&self) -> ImageOptions {
        ImageOptions { pin: self.keep == Keep::Pinned, ..ImageOptions::default() }
    }
}

/// The id of an image, and the platform to take of it. It is pulled unless Docker shows it with that platform.
fn local_image(name: &str, platform: &str) -> io::Result<(String, String)> {
    let default = std::env::var("DOCKER_DEFAULT_PLATFORM").unwrap_or_default();
    let platform = match if platform.is_empty() { &default } else { platform } {
        architecture if !architecture.is_empty() && !architecture.contains('/') => format!("linux/{architecture}"),
        platform => platform.to_owned(),
    };
    let inspect = || {
        let format = "--format={{.Id}} {{.Os}}/{{.Architecture}}";
        let output = Command::new("docker").args(["image", "inspect", format, name]).output().map_err(no_docker)?;
        let text = String::from_utf8_lossy(&output.stdout);
        io::Result::Ok(text.trim().split_once(' ').map(|(id, platform)| (id.to_owned(), platform.to_owned())))
    };
    let mut found = inspect()?;
    if !found.as_ref().is_some_and(|(_, shown)| platform.is_empty() || platform::matches(shown, &platform)) {
        let daemon = Command::new("docker").arg("version").stdout(Stdio::null()).status().map_err(no_docker)?;
        if !daemon.success() {
            return Err(no_docker(io::Error::other("its daemon does not answer")));
        }
        let flag = (!platform.is_empty()).then(|| format!("--platform={platform}"));
        Command::new("docker").arg("pull").args(flag).arg(name).stdout(io::stderr()).status().map_err(no_docker)?;
        // The containerd store goes on showing the platform of its host, so only the saved image tells.
        found = inspect()?;
    }
    let (id, shown) = found.ok_or_else(|| io::Error::other(lacks(&platform)))?;
    Ok((id, if platform.is_empty() { shown } else { platform }))
}

fn lacks(platform: &str) -> String {
    format!("nothing was sent: Docker on this machine has no such image {platform}").trim_end().to_owned()
}

fn save(id: &str, temporary: &Path) -> io::Result<Archive> {
    let mut docker = Command::new("docker").args(["save", id]).stdout(Stdio::piped()).spawn().map_err(no_docker)?;
    let mut output = docker.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let archive = Archive::unpack(&mut output, temporary);
    io::copy(&mut output, &mut io::sink())?;
    if docker.wait()?.success() { archive } else { Err(io::Error::other("`docker save` failed")) }
}

fn no_docker(error: io::Error) -> io::Error {
    io::Error::other(format!(
        "run docker: {error}. Without Docker, use `peat-node image put`, and name the image as NAME@sha256:…"
    ))
}

fn failed<E: Display>(subject: impl Display) -> impl Fn(E) -> CommandError {
    move |error| CommandError::Failed(format!("{subject}: {error}"))
}

/// Standard output is for the orders.
pub(super) fn note(text: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{text}");
}
