//! Puts images into the hub's registry, through a port-forward to a store. That needs neither a password nor TLS.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use connectrpc::ErrorCode;
use futures::stream;
use kube::ResourceExt as _;
use peat_cli::output::size;
use peat_client::Client;
use peat_client::images::{ImageOptions, Manifest};
use peat_crds::PeatMesh;
use peat_crds::names::label;
use peat_delivery::Name;
use peat_images::{LinkKind, MAX_DEPTH, Packed, Reference};
use sha2::{Digest as _, Sha256};
use tokio_util::io::ReaderStream;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::{is_sidecar_ready, mesh_key};
use crate::upstream::Source;
use crate::{forward, output};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The bytes that are read from a file at a time.
const CHUNK_BYTES: usize = 256 << 10;

pub(crate) struct HubRegistry {
    client: Client,
}

impl HubRegistry {
    /// Waits until the stores serve the registry, because they restart when it is turned on.
    pub(crate) async fn connect(cluster: &Cluster, mesh: &PeatMesh) -> Result<Self, Error> {
        let mesh = cluster.mesh_with_registry(mesh).await?;
        let mut pods = cluster.pods_of(&mesh, &[]).await?;
        pods.retain(|pod| pod.labels().contains_key(label::STORE) && is_sidecar_ready(pod));
        // The first one resolves the names of a release.
        let store = pods.iter().min_by_key(|pod| pod.name_any());
        let none =
            || Error::No(format!("no store of PeatMesh {} is ready: see `kubectl peat status`", mesh_key(&mesh)));
        Ok(Self { client: forward::connect(cluster, store.ok_or_else(none)?, TIMEOUT).await? })
    }

    /// The hash of the manifest of a name, if the hub has one.
    pub(crate) async fn digest(&self, name: &Name) -> Result<Option<String>, Error> {
        match self.client.get_manifest(&name.reference().to_string()).await {
            Ok(manifest) => Ok(Some(hex::encode(Sha256::digest(&manifest.bytes)))),
            Err(error) if error.code == ErrorCode::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The first blob of a kind in an artifact or image. Of an image for several platforms, that of the first.
    pub(crate) async fn first_blob(&self, name: &Name, kind: LinkKind) -> Result<Bytes, Error> {
        let mut reference = name.reference();
        for _ in 0..MAX_DEPTH {
            let Manifest { media_type, bytes } = self.client.get_manifest(&reference.to_string()).await?;
            let manifest = peat_images::Manifest::parse(&bytes, &media_type);
            let links = manifest.map_err(|reason| Error::Failed(format!("{name}: {reason}")))?.links;
            if let Some(blob) = links.iter().find(|link| link.kind == kind) {
                return Ok(self.client.get_blob(reference.repository.as_str(), &blob.sha256).await?);
            }
            match links.iter().find(|link| link.kind == LinkKind::Manifest && !link.is_attestation) {
                Some(image) => reference = reference.with_digest(&image.sha256),
                None => break,
            }
        }
        Err(Error::Failed(format!("{name} has no content")))
    }

    pub(crate) async fn put(&self, name: &str, Packed { manifest, blobs }: &Packed) -> Result<(), Error> {
        let name: Reference = name.parse().map_err(|reason| Error::Usage(format!("{name}: {reason}")))?;
        for blob in blobs {
            let content = stream::iter([Ok(Bytes::from(blob.bytes.clone()))]);
            self.client.put_blob(name.repository.as_str(), (&blob.sha256, blob.bytes.len() as u64), content).await?;
        }
        self.put_manifest(&name, manifest.media_type, manifest.bytes.clone().into()).await
    }

    /// Copies an image with all of its platforms, so that it keeps its digest. `text`: its name in a manifest.
    pub(crate) async fn copy(&self, text: &str, name: &Name) -> Result<(), Error> {
        let (source, top) = Source::open(text).await?;
        let name = name.reference();
        let digest = top.sha256.clone();
        let manifests = source.manifests(top, |_| true).await?;
        let repository = name.repository.as_str();
        let mut seen = BTreeSet::new();
        let mut missing = Vec::new();
        for link in manifests.iter().flat_map(|pulled| pulled.blobs()) {
            if seen.insert(&link.sha256) && !self.client.has_blob(repository, &link.sha256).await? {
                missing.push(link);
            }
        }
        output::note(&format!("copying {text}: {}", size(missing.iter().map(|link| link.size).sum())));
        for link in missing {
            let content = ReaderStream::with_capacity(tokio::fs::File::from_std(source.blob(link).await?), CHUNK_BYTES);
            self.client.put_blob(repository, (&link.sha256, link.size), content).await?;
        }
        for pulled in &manifests {
            let own = if pulled.sha256 == digest { name.clone() } else { name.with_digest(&pulled.sha256) };
            self.put_manifest(&own, &pulled.manifest.media_type, pulled.bytes.clone()).await?;
        }
        Ok(())
    }

    async fn put_manifest(&self, name: &Reference, media_type: &str, bytes: Bytes) -> Result<(), Error> {
        let manifest = Manifest { media_type: media_type.to_owned(), bytes };
        Ok(self.client.put_manifest(&name.to_string(), manifest, &ImageOptions::default()).await?)
    }
}
