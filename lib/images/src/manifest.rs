//! What a manifest or an index refers to. See <https://github.com/opencontainers/image-spec>.

use crate::name::digest_hex;
use oci_spec::image::Descriptor;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The largest manifest, as registries have it.
pub const MAX_JSON_BYTES: u64 = 4 << 20;

/// Most indexes above a manifest.
pub const MAX_DEPTH: u32 = 3;

/// The media type of an OCI index.
pub const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
pub(crate) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

const INDEX_TYPES: [&str; 2] = [INDEX_TYPE, "application/vnd.docker.distribution.manifest.list.v2+json"];
const MANIFEST_TYPES: [&str; 2] = [MANIFEST_TYPE, "application/vnd.docker.distribution.manifest.v2+json"];

/// What a client accepts when it asks for a manifest.
pub const MANIFEST_AND_INDEX_TYPES: [&str; 4] = [INDEX_TYPES[0], INDEX_TYPES[1], MANIFEST_TYPES[0], MANIFEST_TYPES[1]];

/// BuildKit's annotation with the manifest that an attestation is about.
pub(crate) const ATTESTED: &str = "vnd.docker.reference.digest";

/// Whether a media type is that of a manifest or an index.
pub fn is_manifest_type(media_type: &str) -> bool {
    MANIFEST_AND_INDEX_TYPES.contains(&media_type)
}

/// A manifest or an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// Its media type.
    pub media_type: String,
    /// Its artifact type, or else the media type of its configuration.
    pub artifact_type: Option<String>,
    /// Its annotations.
    pub annotations: BTreeMap<String, String>,
    /// The hash of the manifest that it is about, if it is a referrer such as a signature.
    pub subject: Option<String>,
    /// The blobs that it needs: its configuration first.
    pub links: Vec<Link>,
}

/// A blob that a manifest names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// Its hash in hexadecimal.
    pub sha256: String,
    /// Its bytes.
    pub size: u64,
    /// Its media type.
    pub media_type: String,
    /// What it is.
    pub kind: LinkKind,
    /// The platform that an index names for it. An attestation has that of its image.
    pub platform: Option<String>,
    /// Whether it is an attestation of BuildKit, which no container needs.
    pub is_attestation: bool,
}

/// What a blob is to its manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum LinkKind {
    Manifest,
    Config,
    Layer,
    /// A layer that clients may get from other addresses.
    ForeignLayer,
}

/// The fields of both forms. Go writes an empty list as `null`, which the types of `oci_spec` refuse.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fields {
    media_type: Option<String>,
    artifact_type: Option<String>,
    annotations: Option<BTreeMap<String, String>>,
    subject: Option<Descriptor>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
}

impl Manifest {
    /// Reads a manifest. `declared` is the media type with which it came, and may be empty.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(bytes: &[u8], declared: &str) -> Result<Self, String> {
        let fields: Fields = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        let media_type = match fields.media_type.as_deref().filter(|own| !own.is_empty()) {
            Some(own) if is_manifest_type(declared) && own != declared => {
                return Err(format!("its mediaType is {own:?}, and it came as {declared:?}"));
            }
            Some(own) => own,
            None if is_manifest_type(declared) => declared,
            None if fields.manifests.is_some() => INDEX_TYPE,
            None => MANIFEST_TYPE,
        };
        let mut artifact_type = fields.artifact_type.filter(|kind| !kind.is_empty());
        let mut links = Vec::new();
        if INDEX_TYPES.contains(&media_type) {
            let entries = fields.manifests.unwrap_or_default();
            let platforms: BTreeMap<_, _> = entries.iter().map(|it| (it.digest().as_ref(), platform(it))).collect();
            for entry in &entries {
                // The index of a build cache lists layers.
                let kind =
                    if is_manifest_type(entry.media_type().as_ref()) { LinkKind::Manifest } else { LinkKind::Layer };
                let attested = entry.annotations().as_ref().and_then(|annotations| annotations.get(ATTESTED));
                let platform = attested.and_then(|it| platforms.get(it.as_str())?.clone()).or_else(|| platform(entry));
                links.push(Link { platform, is_attestation: attested.is_some(), ..link(entry, kind)? });
            }
        } else if MANIFEST_TYPES.contains(&media_type) {
            let config = fields.config.ok_or("it has no `config`. Docker's schema 1 is not supported")?;
            artifact_type.get_or_insert_with(|| config.media_type().to_string());
            links.push(link(&config, LinkKind::Config)?);
            for layer in fields.layers.iter().flatten() {
                let is_foreign = layer.urls().as_ref().is_some_and(|urls| !urls.is_empty());
                links.push(link(layer, if is_foreign { LinkKind::ForeignLayer } else { LinkKind::Layer })?);
            }
        } else {
            return Err(format!("its mediaType {media_type:.200?} is not that of an OCI or Docker manifest or index"));
        }
        let subject = fields.subject.map(|subject| link(&subject, LinkKind::Manifest)).transpose()?;
        let subject = subject.map(|link| link.sha256);
        let annotations = fields.annotations.unwrap_or_default();
        Ok(Self { media_type: media_type.to_owned(), artifact_type, annotations, subject, links })
    }
}

fn link(descriptor: &Descriptor, kind: LinkKind) -> Result<Link, String> {
    let digest: &str = descriptor.digest().as_ref();
    let sha256 = digest_hex(digest).ok_or_else(|| format!("{digest:.80} is no digest of SHA-256"))?.to_owned();
    let size = descriptor.size();
    let media_type = descriptor.media_type().to_string();
    Ok(Link { sha256, size, media_type, kind, platform: None, is_attestation: false })
}

fn platform(descriptor: &Descriptor) -> Option<String> {
    let found = descriptor.platform().as_ref()?;
    crate::platform::join(&found.os().to_string(), &found.architecture().to_string(), found.variant().as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn descriptor(digit: &str, media_type: &str) -> Value {
        json!({ "mediaType": media_type, "digest": format!("sha256:{}", digit.repeat(64)), "size": 1 })
    }

    fn parse(manifest: &Value, declared: &str) -> Result<Manifest, String> {
        Manifest::parse(manifest.to_string().as_bytes(), declared)
    }

    #[test]
    fn attestation_has_the_platform_of_its_image() {
        let (mut image, mut attestation) = (descriptor("a", MANIFEST_TYPE), descriptor("b", MANIFEST_TYPE));
        image["platform"] = json!({ "os": "linux", "architecture": "arm", "variant": "v7" });
        attestation["platform"] = json!({ "os": "unknown", "architecture": "unknown" });
        attestation["annotations"] = json!({ ATTESTED: image["digest"] });
        let index = parse(&json!({ "manifests": [image, attestation, descriptor("c", "a/cache")] }), "").unwrap();
        let links: Vec<_> = index.links.iter().map(|it| (it.kind, it.platform.as_deref(), it.is_attestation)).collect();
        let (manifest, arm) = (LinkKind::Manifest, Some("linux/arm/v7"));
        assert_eq!(links, [(manifest, arm, false), (manifest, arm, true), (LinkKind::Layer, None, false)]);
        assert_eq!((index.media_type.as_str(), index.artifact_type), (INDEX_TYPE, None));
    }

    #[test]
    fn referrer_has_the_type_of_its_configuration_and_wrong_manifests_are_refused() {
        let good = json!({ "config": descriptor("a", "a/b"), "layers": null, "subject": descriptor("b", INDEX_TYPE) });
        let referrer = parse(&good, "application/json").unwrap();
        assert_eq!((referrer.artifact_type.as_deref(), referrer.subject), (Some("a/b"), Some("b".repeat(64))));
        let sha512 = json!({ "mediaType": "a/b", "size": 1, "digest": format!("sha512:{}", "a".repeat(128)) });
        for (wrong, reason) in [
            (json!({ "schemaVersion": 1, "fsLayers": [] }), "schema 1"),
            (json!({ "mediaType": INDEX_TYPE }), "came as"),
            (json!({ "config": { "mediaType": "a/b", "size": 1 } }), "digest"),
            (json!({ "config": sha512 }), "SHA-256"),
        ] {
            assert!(parse(&wrong, MANIFEST_TYPE).unwrap_err().contains(reason), "{wrong}");
        }
    }
}
