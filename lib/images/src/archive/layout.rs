//! Finds the images of an OCI layout, and their signatures and attestations.

use super::{Archive, Blob, Image, hashed, invalid, parse_name, verified};
use crate::manifest::{ATTESTED, INDEX_TYPE, LinkKind, MAX_DEPTH, MAX_JSON_BYTES, Manifest};
use crate::name::{Version, digest_hex};
use crate::platform;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};

/// Most manifests that are read. Indexes may name the same ones again and again.
const MAX_MANIFESTS: usize = 100_000;

impl Archive {
    /// The images that the `entries` of `index.json` stand for.
    pub(super) fn of_layout(&self, entries: &[Value]) -> io::Result<Vec<Image>> {
        let mut budget = MAX_MANIFESTS;
        // Only an index links an attestation to its image, so `index.json` itself is then the image.
        let has_attestation = entries.iter().any(|entry| attested(entry).is_some());
        if has_attestation && entries.iter().all(|entry| names(entry).next().is_none()) {
            let index = hashed(self.file("index.json")?, INDEX_TYPE.to_owned())?;
            return Ok(vec![self.tree(index, 0, &mut budget)?]);
        }
        let mut all = entries.iter().map(|entry| self.entry(entry, &mut budget)).collect::<io::Result<Vec<_>>>()?;
        // `cosign save` names its signatures only by their kind.
        let kinds = entries.iter().map(|entry| entry["annotations"]["kind"].as_str().unwrap_or_default());
        let signed = all[0].manifest.sha256.clone();
        for (image, kind) in all.iter_mut().zip(kinds) {
            match kind.strip_prefix("dev.cosignproject.cosign/") {
                Some(kind @ ("sigs" | "atts")) => image.tag = Some(format!("sha256-{signed}.{}", &kind[..3])),
                _ => continue,
            }
            image.subject = Some(signed.clone());
        }
        // oras also lists the manifests of an index.
        let inner = all.iter().flat_map(|image| image.children.iter().flat_map(Image::hashes));
        let inner: BTreeSet<_> = inner.collect();
        let known: BTreeSet<_> = all.iter().flat_map(Image::hashes).collect();
        let is_attached = |image: &Image| image.subject.as_ref().is_some_and(|subject| known.contains(subject));
        let (mut attached, mut images): (Vec<_>, Vec<_>) = all.into_iter().partition(is_attached);
        images
            .retain(|image| image.tag.is_some() || !image.names.is_empty() || !inner.contains(&image.manifest.sha256));
        // A subject of the specification comes before an index that lists referrers.
        attached.sort_by_key(|image| image.tag.is_some());
        for image in &mut images {
            let mut subjects: BTreeSet<_> = image.hashes().collect();
            let mut rest: Vec<_> = attached.iter().collect();
            while let Some(at) = rest.iter().position(|it| it.subject.as_ref().is_some_and(|it| subjects.contains(it)))
            {
                let found = rest.remove(at);
                subjects.extend(found.hashes());
                image.attachments.push(found.clone());
            }
        }
        Ok(images)
    }

    fn entry(&self, entry: &Value, budget: &mut usize) -> io::Result<Image> {
        let fields = entry["digest"].as_str().and_then(digest_hex).zip(entry["mediaType"].as_str());
        let (sha256, media_type) =
            fields.ok_or_else(|| invalid("index.json lacks a media type or a digest of SHA-256"))?;
        let mut image = self.tree(self.blob(sha256, media_type)?, 0, budget)?;
        if let Some(subject) = attested(entry) {
            return Ok(Image { subject: Some(subject.to_owned()), ..image });
        }
        image.names.extend(names(entry).find(|name| name.contains([':', '/'])).map(parse_name).transpose()?);
        let versions = image.names.iter().map(|name| name.version.clone()).chain(names(entry).flat_map(str::parse));
        if let Some(version @ Version::Tag(tag)) = versions.into_iter().next().as_ref() {
            image.tag = Some(tag.clone());
            image.subject = image.subject.or_else(|| version.subject());
        }
        Ok(image)
    }

    /// A manifest or an index with all that it refers to.
    fn tree(&self, manifest: Blob, depth: u32, budget: &mut usize) -> io::Result<Image> {
        *budget = budget.checked_sub(1).ok_or_else(|| invalid(format!("it has over {MAX_MANIFESTS} manifests")))?;
        let wrong = |reason: &str| invalid(format!("the manifest {} is not valid: {reason}", manifest.sha256));
        if manifest.size > MAX_JSON_BYTES || depth > MAX_DEPTH {
            return Err(wrong("it is larger than 4 MiB, or lies below more than 3 indexes"));
        }
        let parsed = Manifest::parse(&fs::read(&verified(&manifest)?.path)?, &manifest.media_type);
        let Manifest { subject, links, .. } = parsed.map_err(|reason| wrong(&reason))?;
        let mut image = Image { subject, ..Image::new(manifest) };
        let mut lack = None;
        let mut has_child = false;
        for link in links {
            let blob = self.blob(&link.sha256, &link.media_type);
            match link.kind {
                LinkKind::Manifest => match blob.and_then(|blob| self.tree(blob, depth + 1, budget)) {
                    Ok(child) => {
                        has_child |= !link.is_attestation;
                        let platform = if link.is_attestation { None } else { link.platform };
                        image.children.push(Image { platform, ..child });
                    }
                    // An engine saves only the platforms that it has pulled.
                    Err(error) if error.kind() == ErrorKind::NotFound => {
                        if !link.is_attestation {
                            image.lacks.extend(link.platform);
                        }
                        lack = Some(error);
                    }
                    Err(error) => return Err(error),
                },
                LinkKind::ForeignLayer => image.blobs.extend(blob.ok()),
                LinkKind::Config | LinkKind::Layer => image.blobs.push(blob?),
            }
        }
        image.platform = image.blobs.first().and_then(platform_of);
        match lack {
            Some(error) if !has_child => Err(error),
            Some(_) | None => Ok(image),
        }
    }

    fn blob(&self, sha256: &str, media_type: &str) -> io::Result<Blob> {
        let path = self.file(&format!("blobs/sha256/{sha256}"))?;
        Ok(Blob { size: path.metadata()?.len(), path, sha256: sha256.to_owned(), media_type: media_type.to_owned() })
    }
}

/// The names of an entry of `index.json`. The second is often only a tag.
fn names(entry: &Value) -> impl Iterator<Item = &str> {
    let keys = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];
    keys.into_iter().filter_map(|key| entry["annotations"][key].as_str())
}

/// The hash of the image that an entry is about, if it is an attestation of BuildKit.
fn attested(entry: &Value) -> Option<&str> {
    entry["annotations"][ATTESTED].as_str().and_then(digest_hex)
}

/// The platform in the configuration of a container image. None for any other artifact.
pub(super) fn platform_of(config: &Blob) -> Option<String> {
    let config = Some(config).filter(|config| platform::is_config(&config.media_type, config.size))?;
    platform::of_config(&fs::read(&config.path).ok()?)
}
