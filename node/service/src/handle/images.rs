//! Puts and deletes the images of a node.

use super::files::file_key;
use super::{FileError, NodeHandle};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use peat_content::{Hash, ImageError, ImageOptions, Lease, NewImage, Plan, Reader, State, Usage, View, Write};
use peat_images::{
    FOLDER, Link, LinkKind, MAX_DEPTH, MAX_JSON_BYTES, Manifest, Reference, Repository, Version, platform,
};
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Edit, WriteOptions};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Most blobs of an image, with all its platforms. Its tag lists them in one document.
const MAX_BLOBS: usize = 1500;

/// How long a put waits for a manifest that is on another node.
const FETCH_TIME: Duration = Duration::from_secs(20);

/// Most descriptions that are written at a time.
const CONCURRENT_WRITES: usize = 64;

/// How long a writer waits until lookups show its writes.
const APPLY_TIME: Duration = Duration::from_secs(2);

/// Why a manifest is not stored.
#[expect(missing_docs, reason = "the messages describe the variants")]
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    #[error("the manifest is not valid: {0}")]
    Invalid(String),
    #[error("the digest of the manifest is sha256:{0}, and not the one in its name")]
    WrongDigest(Hash),
    #[error("the manifest names the blob sha256:{0}, which this node lacks: upload it first")]
    UnknownBlob(String),
    #[error("the manifest sha256:{0} is on another node, and has not arrived: try again")]
    NotHere(Hash),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    File(#[from] FileError),
}

/// A manifest that a caller puts.
#[derive(Debug)]
pub struct NewManifest<'a> {
    /// Its tag or digest.
    pub name: Reference,
    /// The media type with which it came, or nothing.
    pub media_type: &'a str,
    /// Its bytes.
    pub bytes: &'a [u8],
    /// The repository that has its blobs.
    pub from: Repository,
    /// Whether every blob must be on this node. Otherwise they may be elsewhere, and an index may lack platforms.
    pub is_strict: bool,
    /// What the caller says about it.
    pub options: ImageOptions,
}

/// The blobs that a manifest leads to.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) found: BTreeMap<Hash, (View, Usage)>,
    /// They keep those blobs that are here, until the image is described.
    leases: Vec<Lease>,
}

impl NodeHandle {
    /// Fails as a put of an image would if this node may not write one, so that nobody uploads its blobs in vain.
    pub async fn check_may_put_images(&self) -> Result<(), FileError> {
        // No image has this file, and a delete of what does not exist changes nothing.
        Ok(self.delete(file_key(&format!("{FOLDER}@"))?).await?)
    }

    /// Stores a manifest whose blobs are known. Returns its hash and that of its subject, when the image is durable.
    pub async fn put_manifest(&self, new: NewManifest<'_>) -> Result<(Hash, Option<Hash>), ManifestError> {
        let digest = Hash(Sha256::digest(new.bytes).into());
        if matches!(&new.name.version, Version::Digest(named) if *named != digest.to_string()) {
            return Err(ManifestError::WrongDigest(digest));
        }
        let manifest = Manifest::parse(new.bytes, new.media_type).map_err(ManifestError::Invalid)?;
        let Parts { found, leases: _leases } = self.parts_of(&manifest, &new).await?;
        let upload = self.upload(new.bytes.len() as u64)?.write(new.bytes).await.map_err(FileError::from)?;
        let (view, _lease) = upload.finish(manifest.media_type, None).await.map_err(FileError::from)?;
        let subject = manifest.subject.and_then(|subject| Hash::try_from(subject).ok());
        let parts = found.values().cloned().collect();
        let image = NewImage { name: new.name, manifest: view, parts, subject, options: new.options };
        self.apply(&self.contents()?.plan_put(&image, std::time::UNIX_EPOCH + self.time())?).await?;
        self.contents()?.unstage(|repository, hash, _| *repository == new.from && found.contains_key(&hash));
        Ok((digest, subject))
    }

    /// Reads a manifest, and waits at most `limit` if it is on another node.
    pub async fn read_manifest(&self, view: &View, limit: Duration) -> Result<Manifest, ManifestError> {
        if view.size > MAX_JSON_BYTES {
            return Err(ManifestError::Invalid(format!("sha256:{} is larger than 4 MiB", view.sha256)));
        }
        Manifest::parse(&self.read_blob(view, limit).await?, &view.content_type)
            .map_err(|reason| ManifestError::Invalid(format!("sha256:{}: {reason}", view.sha256)))
    }

    pub(super) async fn read_blob(&self, view: &View, limit: Duration) -> Result<Vec<u8>, ManifestError> {
        let contents = self.contents()?;
        let lease = contents.request(view.content);
        let state = || contents.status(&view.content).state;
        if state() == State::Fetching {
            contents.wait(&lease, limit).await;
        }
        let mut reader = Reader::new(lease, view.clone(), 0..view.size);
        let mut bytes = Vec::new();
        while state() == State::Here
            && let Ok(Some(chunk)) = reader.next().await
        {
            bytes.extend(chunk);
        }
        if bytes.len() as u64 == view.size { Ok(bytes) } else { Err(ManifestError::NotHere(view.sha256)) }
    }

    /// The platform of an image that is no index, if its configuration is in reach.
    async fn platform_of(&self, manifest: &Manifest, repository: &Repository) -> Option<String> {
        let config = manifest.links.first().filter(|link| platform::is_config(&link.media_type, link.size))?;
        let view = self.contents().ok()?.blob(repository, Hash::try_from(config.sha256.clone()).ok()?, false);
        platform::of_config(&self.read_blob(&view.filter(|view| view.size == config.size)?, FETCH_TIME).await.ok()?)
    }

    /// Carries out the writes of a plan. Returns when they are durable, and lookups show them.
    pub async fn apply(&self, plan: &Plan) -> Result<(), FileError> {
        for group in plan {
            let writes: Vec<_> = group.iter().map(|write| self.write_description(write)).collect();
            stream::iter(writes).buffer_unordered(CONCURRENT_WRITES).try_collect::<()>().await?;
        }
        self.contents()?.wait_until_applied(plan, APPLY_TIME).await;
        Ok(())
    }

    async fn write_description(&self, Write { name, description, asserts }: &Write) -> Result<(), FileError> {
        let Some(description) = description else { return Ok(self.delete(file_key(name)?).await?) };
        let ttl = description.ttl_secs.and_then(Ttl::from_secs);
        let options = WriteOptions { ttl, asserts: *asserts, ..WriteOptions::default() };
        Ok(self.write(file_key(name)?, Edit::Put(description.to_document()?), options).await.map(drop)?)
    }

    pub(super) async fn parts_of(&self, manifest: &Manifest, new: &NewManifest<'_>) -> Result<Parts, ManifestError> {
        let mut parts = Parts::default();
        let mut seen = BTreeSet::new();
        let mut lacking = None;
        let platform = self.platform_of(manifest, &new.from).await;
        let with_platform =
            |link: &Link| Link { platform: platform.clone().or_else(|| link.platform.clone()), ..link.clone() };
        let mut rest: Vec<(Link, u32)> = manifest.links.iter().map(|link| (with_platform(link), 1)).collect();
        while let Some((link, depth)) = rest.pop() {
            if !seen.insert((
                link.sha256.clone(),
                link.platform.clone(),
                link.is_attestation,
                link.kind == LinkKind::Manifest,
            )) {
                continue;
            }
            let Some(mut view) = self.find_blob(&link, new, &mut parts.leases)? else {
                match link.kind {
                    LinkKind::ForeignLayer => {}
                    LinkKind::Manifest if !new.is_strict => lacking = Some(link.sha256),
                    _ => return Err(ManifestError::UnknownBlob(link.sha256)),
                }
                continue;
            };
            if link.kind == LinkKind::Manifest {
                if depth > MAX_DEPTH {
                    return Err(ManifestError::Invalid(format!("it has more than {MAX_DEPTH} levels of indexes")));
                }
                view.content_type.clone_from(&link.media_type);
                let links = self.read_manifest(&view, FETCH_TIME).await?.links;
                rest.extend(links.into_iter().map(|inner| (inherit(inner, &link), depth + 1)));
            }
            parts.add(view, link);
            if parts.found.len() > MAX_BLOBS || seen.len() > 10 * MAX_BLOBS {
                return Err(ManifestError::Invalid(format!("the image has more than {MAX_BLOBS} blobs")));
            }
        }
        let is_empty = parts.found.values().all(|(_, usage)| usage.is_attestation);
        match lacking {
            Some(hash) if is_empty => Err(ManifestError::UnknownBlob(hash)),
            Some(_) | None => Ok(parts),
        }
    }

    /// The blob of a link, without a media type.
    fn find_blob(
        &self,
        link: &Link,
        new: &NewManifest<'_>,
        leases: &mut Vec<Lease>,
    ) -> Result<Option<View>, ManifestError> {
        let contents = self.contents()?;
        let hash = Hash::try_from(link.sha256.clone()).ok();
        let Some(view) = hash.and_then(|hash| contents.blob(&new.from, hash, false)) else { return Ok(None) };
        if view.size != link.size {
            let reason = format!("it gives the blob sha256:{} a size of {}, not {}", view.sha256, link.size, view.size);
            return Err(ManifestError::Invalid(reason));
        }
        let lease = contents.adopt(view.content);
        let is_usable = lease.is_some() || !new.is_strict;
        leases.extend(lease);
        Ok(is_usable.then(|| View { content_type: String::new(), ..view }))
    }
}

/// A link within the manifest `outer`. It takes that manifest's platform if it has none, and all parts of an
/// attestation are attestations.
fn inherit(inner: Link, outer: &Link) -> Link {
    let platform = inner.platform.clone().or_else(|| outer.platform.clone());
    Link { platform, is_attestation: inner.is_attestation || outer.is_attestation, ..inner }
}

impl Parts {
    /// Several platforms may share a blob.
    fn add(&mut self, view: View, link: Link) {
        let is_layer = matches!(link.kind, LinkKind::Layer | LinkKind::ForeignLayer);
        let new =
            Usage { platforms: link.platform.into_iter().collect(), is_layer, is_attestation: link.is_attestation };
        let (known, usage) = self.found.entry(view.sha256).or_insert_with(|| (view.clone(), new.clone()));
        if link.kind == LinkKind::Manifest {
            *known = view;
        }
        usage.is_layer = usage.is_layer && is_layer;
        usage.is_attestation = usage.is_attestation && new.is_attestation;
        if usage.platforms.is_empty() || new.platforms.is_empty() {
            usage.platforms.clear();
        } else if !usage.platforms.contains(&new.platforms[0]) {
            usage.platforms.extend(new.platforms);
        }
    }
}
