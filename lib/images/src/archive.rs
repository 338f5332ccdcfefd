//! Reads what `docker save` and `helm package` write, and OCI image layouts.
//!
//! Docker saves layers uncompressed, which would more than double their bytes on a link. They are compressed here, always
//! in the same way, so that two images still share them. Such an image keeps its id and gets a new manifest. Anything
//! else keeps its bytes.

mod chart;
mod layout;

use crate::manifest::{MANIFEST_TYPE, MAX_JSON_BYTES};
use crate::name::Reference;
use crate::platform;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const OCI: &str = "application/vnd.oci.image";
const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";

/// Helm itself refuses larger charts.
const MAX_CHART_BYTES: u64 = 100 << 20;

/// A layer, configuration or manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blob {
    /// Where it is while the [`Archive`] exists.
    pub path: PathBuf,
    /// The hash that it must have, in hexadecimal.
    pub sha256: String,
    /// Its bytes.
    pub size: u64,
    /// Its media type.
    pub media_type: String,
}

/// An image for one platform or several, or another artifact.
#[derive(Debug, Clone)]
pub struct Image {
    /// Its full names in the archive.
    pub names: Vec<Reference>,
    /// Its tag in a layout.
    pub tag: Option<String>,
    /// Its manifest or index.
    pub manifest: Blob,
    /// The platform of a container image.
    pub platform: Option<String>,
    /// The platforms that its index names, and the archive lacks.
    pub lacks: Vec<String>,
    /// The signatures, attestations and other referrers that are about it.
    pub attachments: Vec<Self>,
    /// The hash of the manifest that it is about.
    subject: Option<String>,
    /// Its configuration and layers.
    blobs: Vec<Blob>,
    /// The manifests of its index.
    children: Vec<Self>,
}

impl Image {
    fn new(manifest: Blob) -> Self {
        let (names, tag, platform, lacks, attachments, subject, blobs, children) = Default::default();
        Self { names, tag, manifest, platform, lacks, attachments, subject, blobs, children }
    }

    /// All that its manifest refers to, as far as the archive has it, each blob once.
    pub fn blobs(&self) -> Vec<&Blob> {
        let inner = self.children.iter().flat_map(|child| child.blobs().into_iter().chain([&child.manifest]));
        let mut seen = BTreeSet::new();
        self.blobs.iter().chain(inner).filter(|blob| seen.insert(&blob.sha256)).collect()
    }

    /// The image for one platform: this one, or one of its index.
    pub fn for_platform(self, wanted: &str) -> Option<Self> {
        if self.children.is_empty() {
            return self.platform.as_ref().is_none_or(|own| platform::matches(own, wanted)).then_some(self);
        }
        self.children.into_iter().filter(Self::may_have_platform).find_map(|child| child.for_platform(wanted))
    }

    /// Whether this entry of an index can have a platform: it names one, or is an index itself.
    fn may_have_platform(&self) -> bool {
        self.platform.is_some() || !self.children.is_empty()
    }

    /// The hashes of its manifest, and of those below it.
    fn hashes(&self) -> Box<dyn Iterator<Item = String> + '_> {
        Box::new(self.children.iter().flat_map(Self::hashes).chain([self.manifest.sha256.clone()]))
    }
}

/// An unpacked archive.
#[derive(Debug)]
pub struct Archive {
    root: PathBuf,
    /// A copy of the file that was unpacked, if it may be a chart.
    package: Option<PathBuf>,
    /// For what is unpacked or compressed.
    work: TempDir,
    /// Layers by the path of their uncompressed form.
    compressed: BTreeMap<PathBuf, Blob>,
}

/// An image in the `manifest.json` of Docker.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text.into())
}

impl Archive {
    /// Opens a folder, or unpacks a file. `temporary` is a folder for that, which a caller can remove when it is
    /// interrupted.
    ///
    /// # Errors
    /// Those of the file system, and of [`Archive::unpack`].
    pub fn open(path: &Path, temporary: &Path) -> io::Result<Self> {
        if !path.is_dir() {
            return Self::unpack(File::open(path)?, temporary);
        }
        let root = path.canonicalize()?;
        let work = TempDir::new_in(temporary)?;
        Ok(Self { root, package: None, work, compressed: BTreeMap::new() })
    }

    /// Unpacks a tar file, which may be compressed by gzip.
    ///
    /// # Errors
    /// If it is none, or the temporary folder is full.
    pub fn unpack(tar: impl Read, temporary: &Path) -> io::Result<Self> {
        let mut tar = BufReader::new(tar);
        let work = TempDir::new_in(temporary)?;
        let is_gzip = tar.fill_buf()?.starts_with(GZIP);
        let package = work.path().join("package");
        let mut copied = 0;
        let tar: Box<dyn Read> = if is_gzip {
            copied = io::copy(&mut tar.by_ref().take(MAX_CHART_BYTES), &mut File::create(&package)?)?;
            Box::new(MultiGzDecoder::new(File::open(&package)?.chain(tar)))
        } else {
            Box::new(tar)
        };
        let root = work.path().canonicalize()?.join("archive");
        tar::Archive::new(tar).unpack(&root).map_err(|error| match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                io::Error::new(error.kind(), "the temporary directory is full: set TMPDIR to a larger one")
            }
            _ => invalid("it is no whole tar file. Unpack any compression but gzip first, as in `zstdcat FILE | …`"),
        })?;
        let package = (is_gzip && copied < MAX_CHART_BYTES).then_some(package);
        Ok(Self { root, package, work, compressed: BTreeMap::new() })
    }

    /// All images of the archive.
    ///
    /// # Errors
    /// If it has none, or one is damaged or lacks a blob.
    pub fn images(&mut self) -> io::Result<Vec<Image>> {
        let index = if self.root.join("index.json").exists() { self.json("index.json")? } else { Value::Null };
        let is_saved = self.root.join("manifest.json").exists();
        if let Some(entries) = index["manifests"].as_array().filter(|entries| !entries.is_empty()) {
            let images = self.of_layout(entries)?.into_iter();
            return images.map(|image| if is_saved { self.with_compressed_layers(image) } else { Ok(image) }).collect();
        }
        if !is_saved {
            let chart = self.package.as_ref().map(|package| self.chart(package)).transpose()?.flatten();
            let advice = "use the output of `docker save` (not `export`), an OCI layout, or a file of `helm package`";
            return chart.map(|chart| vec![chart]).ok_or_else(|| invalid(format!("it has no image: {advice}")));
        }
        let saved = Some(self.json("manifest.json")?).filter(Value::is_array);
        let saved =
            saved.ok_or_else(|| invalid("it is in skopeo's format `dir:`: copy the image to `oci:` instead"))?;
        let saved: Vec<Saved> = serde_json::from_value(saved)?;
        saved.into_iter().map(|saved| self.of_docker(saved)).collect()
    }

    fn of_docker(&mut self, saved: Saved) -> io::Result<Image> {
        let mut blobs = vec![hashed(self.file(&saved.config)?, format!("{OCI}.config.v1+json"))?];
        for layer in saved.layers.unwrap_or_default() {
            let path = self.file(&layer)?;
            let suffix = match BufReader::new(File::open(&path)?).fill_buf()? {
                start if start.starts_with(GZIP) => "+gzip",
                start if start.starts_with(ZSTD) => "+zstd",
                _ => "",
            };
            blobs.push(self.compress(hashed(path, format!("{OCI}.layer.v1.tar{suffix}"))?)?);
        }
        let names = saved.repo_tags.iter().flatten().map(|name| parse_name(name)).collect::<io::Result<_>>()?;
        Ok(Image { names, ..self.image_of(blobs)? })
    }

    /// Writes a manifest for a configuration and its layers.
    fn image_of(&self, blobs: Vec<Blob>) -> io::Result<Image> {
        let all: Vec<_> = blobs.iter().map(|blob| describe(json!({}), blob)).collect();
        let manifest = json!({ "schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": all[0], "layers": all[1..] });
        let platform = layout::platform_of(&blobs[0]);
        Ok(Image { blobs, platform, ..Image::new(self.write_json(&manifest, MANIFEST_TYPE.to_owned())?) })
    }

    /// Compresses the layers of a container image, unless an index or a signature depends on its digest.
    fn with_compressed_layers(&mut self, mut image: Image) -> io::Result<Image> {
        if image.platform.is_none() || !image.attachments.is_empty() {
            return Ok(image);
        }
        let mut layers = BTreeMap::new();
        for blob in &mut image.blobs {
            let compressed = self.compress(blob.clone())?;
            if compressed != *blob {
                layers.insert(format!("sha256:{}", std::mem::replace(blob, compressed.clone()).sha256), compressed);
            }
        }
        if !layers.is_empty() {
            let mut manifest = read_json(&image.manifest.path)?;
            for descriptor in manifest["layers"].as_array_mut().into_iter().flatten() {
                if let Some(layer) = descriptor["digest"].as_str().and_then(|digest| layers.get(digest)) {
                    *descriptor = describe(descriptor.take(), layer);
                }
            }
            image.manifest = self.write_json(&manifest, image.manifest.media_type)?;
        }
        Ok(image)
    }

    fn compress(&mut self, layer: Blob) -> io::Result<Blob> {
        let suffix = match &layer.media_type {
            kind if kind.ends_with(".image.layer.v1.tar") => "+gzip",
            kind if kind.ends_with(".image.rootfs.diff.tar") => ".gzip",
            _ => return Ok(layer),
        };
        if !self.compressed.contains_key(&layer.path) {
            let path = self.work.path().join(format!("{}.gz", layer.sha256));
            let mut gzip = GzEncoder::new(File::create(&path)?, Compression::default());
            io::copy(&mut File::open(&verified(&layer)?.path)?, &mut gzip)?;
            gzip.finish()?;
            self.compressed.insert(layer.path.clone(), hashed(path, String::new())?);
        }
        Ok(Blob { media_type: layer.media_type + suffix, ..self.compressed[&layer.path].clone() })
    }

    fn write_json(&self, value: &Value, media_type: String) -> io::Result<Blob> {
        let text = value.to_string();
        let path = self.work.path().join(hex::encode(Sha256::digest(&text)));
        fs::write(&path, text)?;
        hashed(path, media_type)
    }

    fn json(&self, name: &str) -> io::Result<Value> {
        read_json(&self.file(name)?)
    }

    /// A file of the archive. A link must not lead out of it, or a file of this machine would reach the mesh.
    fn file(&self, name: &str) -> io::Result<PathBuf> {
        let advice = "Docker's containerd store saves only what it has, so pull the image again, and then save it";
        let lacks = |error: io::Error| io::Error::new(error.kind(), format!("it lacks {name:?}. {advice}"));
        let path = self.root.join(name).canonicalize().map_err(lacks)?;
        let is_inside = path.starts_with(&self.root) && path.is_file();
        if is_inside { Ok(path) } else { Err(invalid(format!("{name:?} is no file inside it"))) }
    }
}

fn parse_name(name: &str) -> io::Result<Reference> {
    name.parse().map_err(|reason| invalid(format!("{name:?}: {reason}")))
}

fn read_json(path: &Path) -> io::Result<Value> {
    let json = serde_json::from_reader(BufReader::new(File::open(path)?.take(MAX_JSON_BYTES)));
    json.map_err(|error| invalid(format!("{} is not valid: {error}", path.file_name().unwrap_or_default().display())))
}

fn hashed(path: PathBuf, media_type: String) -> io::Result<Blob> {
    let mut hash = Sha256::new();
    let size = io::copy(&mut File::open(&path)?, &mut hash)?;
    Ok(Blob { path, sha256: hex::encode(hash.finalize()), size, media_type })
}

fn verified(blob: &Blob) -> io::Result<&Blob> {
    let is_right = hashed(blob.path.clone(), String::new())?.sha256 == blob.sha256;
    if is_right { Ok(blob) } else { Err(invalid(format!("the blob {} is damaged", blob.sha256))) }
}

/// Makes `descriptor` refer to `blob`.
fn describe(mut descriptor: Value, blob: &Blob) -> Value {
    descriptor["mediaType"] = json!(blob.media_type);
    descriptor["digest"] = json!(format!("sha256:{}", blob.sha256));
    descriptor["size"] = json!(blob.size);
    descriptor
}

#[cfg(test)]
mod tests;
