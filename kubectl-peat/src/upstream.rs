//! Pulls an image from the registry that its name has, with the credentials of `docker login`.

use std::io::Seek as _;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use docker_credential::DockerCredential;
use oci_client::client::{ClientConfig, ClientProtocol};
use oci_client::errors::OciDistributionError;
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, Reference};
use peat_cli::output::{printable, root_cause};
use peat_images::{Link, LinkKind, MANIFEST_AND_INDEX_TYPES, MAX_DEPTH, Manifest};
use sha2::{Digest as _, Sha256};

use crate::error::Error;
use crate::output;

const TIMEOUT: Duration = Duration::from_secs(60);

/// How often the download of a blob is tried.
const ATTEMPTS: usize = 3;

/// An image in its registry.
pub(crate) struct Source {
    name: String,
    reference: Reference,
    client: Client,
    credentials: RegistryAuth,
}

/// A manifest or an index.
#[derive(Debug, Clone)]
pub(crate) struct Pulled {
    pub(crate) manifest: Manifest,
    pub(crate) sha256: String,
    pub(crate) bytes: Bytes,
}

impl Source {
    /// Also returns the manifest or index of `name`.
    pub(crate) async fn open(name: &str) -> Result<(Self, Pulled), Error> {
        // It fails only if there is one already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let source = Self::new(name, ClientProtocol::Https)?;
        let (source, top) = match source.manifest(&source.reference).await {
            // As for Docker, a registry on this machine needs no TLS.
            Err(_) if is_loopback(source.reference.registry()) => {
                let source = Self::new(name, ClientProtocol::Http)?;
                let top = source.manifest(&source.reference).await?;
                (source, top)
            }
            top => (source, top?),
        };
        Ok((source, top))
    }

    fn new(name: &str, protocol: ClientProtocol) -> Result<Self, Error> {
        let reference: Reference = name.parse().map_err(|error| Error::Usage(format!("{name}: {error}")))?;
        let server = match reference.registry() {
            "docker.io" => "https://index.docker.io/v1/",
            other => other,
        };
        // Its errors may quote a secret, and a public image needs no credentials.
        let credentials = match docker_credential::get_credential(server) {
            Ok(DockerCredential::UsernamePassword(user, password)) => RegistryAuth::Basic(user, password),
            // Azure's registries take their token as the password of this user.
            Ok(DockerCredential::IdentityToken(token)) => {
                RegistryAuth::Basic("00000000-0000-0000-0000-000000000000".to_owned(), token)
            }
            Err(_) => RegistryAuth::Anonymous,
        };
        let config = ClientConfig {
            protocol,
            read_timeout: Some(TIMEOUT),
            connect_timeout: Some(TIMEOUT),
            ..ClientConfig::default()
        };
        let client =
            Client::try_from(config).map_err(|error| Error::Failed(format!("pull {name}: {}", root_cause(&error))))?;
        Ok(Self { name: name.to_owned(), reference, client, credentials })
    }

    /// Its name with the host of its registry, as containerd has it.
    pub(crate) fn full_name(&self) -> String {
        // The kubelet looks up a name with a digest by that digest alone.
        self.reference
            .digest()
            .map_or_else(|| self.reference.whole(), |it| self.reference.clone_with_digest(it.to_owned()).whole())
    }

    /// All manifests from `top` down, each before the indexes that name it. `wanted`: whether to follow a link.
    pub(crate) async fn manifests(&self, top: Pulled, wanted: impl Fn(&Link) -> bool) -> Result<Vec<Pulled>, Error> {
        let mut all = vec![top];
        let mut level = 0..1;
        for _ in 0..MAX_DEPTH {
            let links = all[level.clone()].iter().flat_map(|pulled| &pulled.manifest.links);
            for link in Vec::from_iter(links.filter(|link| link.kind == LinkKind::Manifest && wanted(link)).cloned()) {
                all.push(self.manifest(&self.reference.clone_with_digest(format!("sha256:{}", link.sha256))).await?);
            }
            level = level.end..all.len();
        }
        all.reverse();
        Ok(all)
    }

    async fn manifest(&self, reference: &Reference) -> Result<Pulled, Error> {
        let pulled = self.client.pull_manifest_raw(reference, &self.credentials, &MANIFEST_AND_INDEX_TYPES).await;
        let (bytes, _) = pulled.map_err(|error| self.failure(&error))?;
        let manifest = Manifest::parse(&bytes, "");
        let manifest =
            manifest.map_err(|reason| Error::Failed(format!("pull {}: its manifest: {reason}", self.name)))?;
        Ok(Pulled { manifest, sha256: hex::encode(Sha256::digest(&bytes)), bytes })
    }

    /// Downloads a blob into a temporary file, and verifies it.
    pub(crate) async fn blob(&self, link: &Link) -> Result<std::fs::File, Error> {
        let unwritable = |source| Error::Write { path: std::env::temp_dir(), source };
        let digest = format!("sha256:{}", link.sha256);
        let mut attempt = 1;
        loop {
            let mut file = tokio::fs::File::from_std(tempfile::tempfile().map_err(unwritable)?);
            match self.client.pull_blob(&self.reference, digest.as_str(), &mut file).await {
                Ok(()) => {
                    let mut file = file.into_std().await;
                    return file.rewind().map(|()| file).map_err(unwritable);
                }
                Err(error) if attempt < ATTEMPTS => output::note(&format!("{}; trying again", self.failure(&error))),
                Err(error) => return Err(self.failure(&error)),
            }
            attempt += 1;
        }
    }

    fn failure(&self, error: &OciDistributionError) -> Error {
        let registry = self.reference.registry();
        let cause = match error {
            OciDistributionError::UnauthorizedError { .. } | OciDistributionError::AuthenticationFailure(_) => {
                format!("{registry} lacks it, or needs `docker login {registry}`")
            }
            // Their text has the address, which may be signed.
            OciDistributionError::RequestError(error) if std::error::Error::source(error).is_none() => {
                format!("{registry} has answered {}", error.status().map(|it| it.to_string()).unwrap_or_default())
            }
            error => root_cause(error).chars().take(300).collect(),
        };
        Error::Failed(printable(&format!("pull {}: {cause}", self.name)))
    }
}

impl Pulled {
    /// Its configuration and layers, without those that clients get from other addresses.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Link> {
        self.manifest.links.iter().filter(|link| matches!(link.kind, LinkKind::Config | LinkKind::Layer))
    }
}

fn is_loopback(registry: &str) -> bool {
    let host = registry.rsplit_once(':').map_or(registry, |(host, _)| host);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
