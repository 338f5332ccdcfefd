//! Loads an image of the mesh into Docker. Unlike a pull, that needs no way from Docker to the node.

use super::{MeshSource, Wanted, packing};
use crate::runtime::client::{Client, Filters};
use crate::runtime::{OnProgress, storage};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::{MeshFile, MeshImage};
use peat_images::{MAX_DEPTH, MAX_JSON_BYTES, Reference, digest_hex};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

/// The fetch of one image.
struct Fetch<'a> {
    source: &'a MeshSource,
    /// The image for people.
    title: String,
    /// The beginning of the names of its blobs in the mesh.
    prefix: String,
    folder: PathBuf,
    progress: OnProgress<'a>,
}

impl MeshSource {
    /// Waits for an image that Docker lacks, however long the link takes, and loads it. `platform`: empty for that of Docker.
    pub(in crate::runtime) async fn load_image(
        &self,
        id: &WorkloadId,
        image: MeshImage<'_>,
        platform: &str,
        progress: OnProgress<'_>,
    ) -> Result<(), Failure> {
        let docker = Client::new(&self.docker_host);
        if docker.image(&image.to_string()).await?.is_some() {
            return Ok(());
        }
        let title = format!("{}:{}", image.repository, image.label);
        let reference = format!("{}@sha256:{}", image.repository, image.digest).parse::<Reference>();
        let prefix = reference.map_err(|reason| invalid(&title, reason))?.path();
        let fetch = Fetch { source: self, title, prefix, folder: self.folder(id), progress };
        let version = docker.version().await?;
        let architecture = platform.split('/').nth(1).or(version.arch.as_deref()).unwrap_or_default();

        let manifest = fetch.manifest(image.digest, architecture).await?;
        let config = fetch.blob(&manifest["config"], "configuration")?;
        let settings = fetch.json(&config).await?;
        if !runs_on(&settings, architecture) {
            return Err(fetch.lacks_platform([&settings], architecture));
        }
        let layers = manifest["layers"].as_array().into_iter().flatten().map(|layer| fetch.blob(layer, "layer"));
        let layers = layers.collect::<Result<Vec<_>, _>>()?;
        let known =
            if docker.is_podman().await? { 0 } else { known_layers(&docker, &settings["rootfs"]["diff_ids"]).await? };
        let mut blobs: Vec<_> = layers.iter().skip(known).chain([&config]).cloned().collect();
        blobs.sort_by(|a, b| a.id.cmp(&b.id));
        blobs.dedup_by(|a, b| a.id == b.id);
        fetch.blobs(blobs.clone()).await?;

        progress(format!("loading {} into Docker", fetch.title));
        let layers: Vec<_> = layers.iter().map(|layer| &layer.id).collect();
        let list = json!([{ "Config": config.id, "RepoTags": [image.to_string()], "Layers": layers }]);
        let tar = archive(&list.to_string(), &fetch.folder, &blobs)
            .map_err(|error| storage::failure(&fetch.title, &error))?;
        docker.load(&fetch.title, packing::stream(tar)).await?;
        for blob in blobs {
            let _ = tokio::fs::remove_file(fetch.folder.join(blob.id)).await;
        }
        Ok(())
    }
}

impl Fetch<'_> {
    /// The manifest with this digest, or that for an architecture if it is an index.
    async fn manifest(&self, digest: &str, architecture: &str) -> Result<Value, Failure> {
        let mut descriptor = json!({ "digest": format!("sha256:{digest}"), "size": MAX_JSON_BYTES });
        let mut kind = "manifest".to_owned();
        for _ in 0..=MAX_DEPTH {
            let manifest = self.json(&self.blob(&descriptor, &kind)?).await?;
            let Some(entries) = manifest["manifests"].as_array() else { return Ok(manifest) };
            let native = entries.iter().find(|entry| {
                entry["platform"]["architecture"] == architecture && runs_on(&entry["platform"], architecture)
            });
            let found = native.or_else(|| entries.iter().find(|entry| runs_on(&entry["platform"], architecture)));
            descriptor = found
                .ok_or_else(|| self.lacks_platform(entries.iter().map(|it| &it["platform"]), architecture))?
                .clone();
            kind = format!("manifest for linux/{architecture}");
        }
        Err(invalid(&self.title, "its indexes are nested too deeply"))
    }

    fn blob(&self, descriptor: &Value, kind: &str) -> Result<Wanted, Failure> {
        let fields = descriptor["digest"].as_str().and_then(digest_hex).zip(descriptor["size"].as_u64());
        let (hash, size) =
            fields.ok_or_else(|| invalid(&self.title, "a manifest lacks a size or a digest of SHA-256"))?;
        Ok(Wanted {
            id: hash.to_owned(),
            label: format!("{kind} {hash:.12}"),
            content: MeshFile { sha256: hash.to_owned(), size },
        })
    }

    async fn blobs(&self, blobs: Vec<Wanted>) -> Result<(), Failure> {
        let progress = |text| (self.progress)(format!("fetching {}: {text}", self.title));
        self.source.fetch(&self.prefix, blobs, &self.folder, &progress).await
    }

    async fn json(&self, blob: &Wanted) -> Result<Value, Failure> {
        self.blobs(vec![blob.clone()]).await?;
        let file = File::open(self.folder.join(&blob.id)).map_err(|error| storage::failure(&self.title, &error))?;
        let json = serde_json::from_reader(io::BufReader::new(file.take(MAX_JSON_BYTES)));
        json.map_err(|_| invalid(&self.title, &format!("its {} is no JSON", blob.label)))
    }

    fn lacks_platform<'v>(&self, platforms: impl IntoIterator<Item = &'v Value>, architecture: &str) -> Failure {
        let name = |it: &Value| Some(format!("{}/{}", it["os"].as_str()?, it["architecture"].as_str()?));
        let names: Vec<_> = platforms.into_iter().filter_map(name).filter(|name| !name.contains("unknown")).collect();
        let advice = format!("`docker pull --platform linux/{architecture}` it, and send the order again");
        invalid(
            &self.title,
            &format!("it is for {}, and this machine needs linux/{architecture}: {advice}", names.join(", ")),
        )
    }
}

fn invalid(image: &str, reason: &str) -> Failure {
    Failure::new(Cause::InvalidSpec, format!("the image {image}: {reason}"))
}

/// Whether an architecture runs a platform without emulation. An image without one is taken to run anywhere.
fn runs_on(platform: &Value, architecture: &str) -> bool {
    let found = platform["architecture"].as_str().filter(|name| !name.is_empty()).unwrap_or(architecture);
    let is_older = matches!((found, architecture), ("386", "amd64") | ("arm", "arm64"));
    (found == architecture || is_older) && platform["os"].as_str().is_none_or(|os| os == "linux")
}

/// How many of the first layers Docker has, so that an archive can leave them out. Its store in containerd needs all.
async fn known_layers(docker: &Client, diff_ids: &Value) -> Result<usize, Failure> {
    let status = docker.info().await?.driver_status;
    if status.iter().flatten().flatten().any(|text| text.starts_with("io.containerd.snapshotter")) {
        return Ok(0);
    }
    let mut most = 0;
    for image in docker.images(Filters::new()).await? {
        let layers = docker.image(&image.id).await.ok().and_then(|image| image?.root_fs?.layers);
        most = most
            .max(layers.iter().flatten().enumerate().take_while(|(index, layer)| diff_ids[index] == **layer).count());
    }
    Ok(most)
}

/// What `docker save` would write: a tar file with `list` as `manifest.json`.
fn archive(list: &str, folder: &Path, blobs: &[Wanted]) -> io::Result<Box<dyn Read + Send + Sync>> {
    const BLOCK: u64 = 512;
    let entry = |name: &str, size: u64, content: Box<dyn Read + Send + Sync>| {
        let mut header = tar::Header::new_gnu();
        header.set_path(name)?;
        header.set_size(size);
        header.set_mode(0o600);
        header.set_cksum();
        let padding = io::repeat(0).take(size.next_multiple_of(BLOCK) - size);
        io::Result::Ok(Cursor::new(*header.as_bytes()).chain(content).chain(padding))
    };
    let mut tar: Box<dyn Read + Send + Sync> =
        Box::new(entry("manifest.json", list.len() as u64, Box::new(Cursor::new(list.to_owned())))?);
    for blob in blobs {
        let file = File::open(folder.join(&blob.id))?;
        tar = Box::new(tar.chain(entry(&blob.id, file.metadata()?.len(), Box::new(file))?));
    }
    Ok(Box::new(tar.chain(io::repeat(0).take(2 * BLOCK))))
}
