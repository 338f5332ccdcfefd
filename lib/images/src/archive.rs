//! Reads what `docker save` writes, and OCI image layouts.
//!
//! Docker saves layers uncompressed, which would more than double their bytes on a link. They are compressed here, always
//! in the same way, so that two images still share them. Such an image keeps its id and gets a new manifest. Any other
//! image keeps its digest.

use crate::name::{Reference, digest_hex};
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const OCI: &str = "application/vnd.oci.image";
const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";

/// The largest manifest, as registries have it.
pub const MAX_JSON_BYTES: u64 = 4 << 20;

/// Most indexes above a manifest.
pub const MAX_DEPTH: u32 = 3;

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

/// An image, for one platform or several.
#[derive(Debug)]
pub struct Image {
    /// Its names in the archive.
    pub names: Vec<Reference>,
    /// Its manifest or index.
    pub manifest: Blob,
    /// All that the manifest refers to, as far as the archive has it.
    pub blobs: Vec<Blob>,
}

impl Image {
    /// Its blobs with their names in the mesh, in the repository of `name`. The manifest is the last, so that it never
    /// stands for a part of an image.
    pub fn files(&self, name: &Reference) -> impl Iterator<Item = (String, &Blob)> + use<'_> {
        let folder = name.with_digest(&self.manifest.sha256).path();
        self.blobs.iter().chain([&self.manifest]).map(move |blob| (format!("{folder}{}", blob.sha256), blob))
    }
}

/// An unpacked archive.
#[derive(Debug)]
pub struct Archive {
    root: PathBuf,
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
        Ok(Self { root: path.canonicalize()?, work: TempDir::new_in(temporary)?, compressed: BTreeMap::new() })
    }

    /// Unpacks a tar file, which may be compressed by gzip.
    ///
    /// # Errors
    /// If it is none, or the temporary folder is full.
    pub fn unpack(tar: impl Read, temporary: &Path) -> io::Result<Self> {
        let (mut tar, work) = (BufReader::new(tar), TempDir::new_in(temporary)?);
        let is_gzip = tar.fill_buf()?.starts_with(GZIP);
        let tar: Box<dyn Read> = if is_gzip { Box::new(MultiGzDecoder::new(tar)) } else { Box::new(tar) };
        let root = work.path().canonicalize()?.join("archive");
        tar::Archive::new(tar).unpack(&root).map_err(|error| match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                io::Error::new(error.kind(), "the temporary directory is full: set TMPDIR to a larger one")
            }
            _ => invalid("it is no whole tar file. Unpack any compression but gzip first, as in `zstdcat FILE | …`"),
        })?;
        Ok(Self { root, work, compressed: BTreeMap::new() })
    }

    /// All images of the archive.
    ///
    /// # Errors
    /// If it has none, or one is damaged or lacks a blob.
    pub fn images(&mut self) -> io::Result<Vec<Image>> {
        let json = |name| self.file(name).and_then(|path| read_json(&path));
        let index = if self.root.join("index.json").exists() { json("index.json")? } else { Value::Null };
        if let Some(manifests) = index["manifests"].as_array().filter(|manifests| !manifests.is_empty()) {
            return manifests.iter().map(|descriptor| self.of_layout(descriptor)).collect();
        }
        if !self.root.join("manifest.json").exists() {
            return Err(invalid("it has no image: use the output of `docker save` (not `export`), or an OCI layout"));
        }
        let saved = Some(json("manifest.json")?).filter(Value::is_array);
        let saved =
            saved.ok_or_else(|| invalid("it is in skopeo's format `dir:`: copy the image to `oci:` instead"))?;
        let saved: Vec<Saved> = serde_json::from_value(saved)?;
        saved.into_iter().map(|saved| self.of_docker(saved)).collect()
    }

    fn of_layout(&mut self, descriptor: &Value) -> io::Result<Image> {
        // The second is often only a tag.
        let names = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];
        let mut names = names.into_iter().filter_map(|key| descriptor["annotations"][key].as_str());
        let name = names.find(|name| name.contains([':', '/'])).map(parse_name).transpose()?;
        let mut blobs = Vec::new();
        let manifest = self.manifest(self.described(descriptor)?, &mut blobs, 0)?;
        Ok(Image { names: name.into_iter().collect(), manifest, blobs })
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
        let descriptors: Vec<_> = blobs.iter().map(|blob| describe(json!({}), blob)).collect();
        let media_type = format!("{OCI}.manifest.v1+json");
        let manifest = json!({ "schemaVersion": 2, "mediaType": media_type, "config": descriptors[0], "layers": descriptors[1..] });
        let names = saved.repo_tags.iter().flatten().map(|name| parse_name(name)).collect::<io::Result<_>>()?;
        Ok(Image { names, manifest: self.write_json(&manifest, media_type)?, blobs })
    }

    /// Adds to `blobs` what a manifest or an index refers to. Returns it, with its layers compressed.
    fn manifest(&mut self, blob: Blob, blobs: &mut Vec<Blob>, depth: u32) -> io::Result<Blob> {
        let before = read_json(&verified(&blob)?.path)?;
        let mut after = before.clone();
        if let Some(manifests) = after.get_mut("manifests").and_then(Value::as_array_mut).filter(|_| depth < MAX_DEPTH)
        {
            let (mut has_platform, mut lack) = (false, invalid("an index names no image"));
            for descriptor in manifests {
                let mut found = Vec::new();
                match self.described(descriptor).and_then(|inner| self.manifest(inner, &mut found, depth + 1)) {
                    Ok(inner) => {
                        // Attestations have this platform.
                        has_platform |= descriptor["platform"]["os"] != "unknown";
                        *descriptor = describe(descriptor.take(), &inner);
                        blobs.extend(found.into_iter().chain([inner]));
                    }
                    // An engine saves only the platforms that it has pulled.
                    Err(error) if error.kind() == ErrorKind::NotFound => lack = error,
                    Err(error) => return Err(error),
                }
            }
            if !has_platform {
                return Err(lack);
            }
        } else {
            blobs.push(self.described(&after["config"])?);
            let layers = after.get_mut("layers").and_then(Value::as_array_mut).into_iter().flatten();
            // Clients get a layer with addresses from there.
            for descriptor in layers.filter(|descriptor| descriptor["urls"].is_null()) {
                let layer = self.compress(self.described(descriptor)?)?;
                *descriptor = describe(descriptor.take(), &layer);
                blobs.push(layer);
            }
        }
        if after == before { Ok(blob) } else { self.write_json(&after, blob.media_type) }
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

    /// The blob of a descriptor, in a layout.
    fn described(&self, descriptor: &Value) -> io::Result<Blob> {
        let fields = descriptor["digest"].as_str().and_then(digest_hex).zip(descriptor["mediaType"].as_str());
        let (sha256, media_type) =
            fields.ok_or_else(|| invalid("a manifest lacks a media type or a digest of SHA-256"))?;
        let path = self.file(&format!("blobs/sha256/{sha256}"))?;
        Ok(Blob { size: path.metadata()?.len(), path, sha256: sha256.to_owned(), media_type: media_type.to_owned() })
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
