//! Certificate authorities, PEM files and TLS clients.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const HOUR: Duration = Duration::from_secs(3600);

/// A certificate chain and its key in PEM.
#[derive(Clone)]
pub struct Pair {
    pub chain: String,
    pub key: String,
}

/// A certificate authority.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// That of its own certificate, and of those of servers.
    lifetime: Duration,
}

impl Authority {
    pub fn new(name: &str) -> Self {
        Self::with_lifetime(name, HOUR)
    }

    /// For a test that may run longer than an hour.
    pub fn with_lifetime(name: &str, lifetime: Duration) -> Self {
        let mut params = params(name, lifetime);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Self { issuer: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(), lifetime }
    }

    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// A server certificate for loopback.
    pub fn server(&self) -> Pair {
        let mut params = params("peat-node", self.lifetime);
        params.subject_alt_names =
            CertificateParams::new(["localhost".to_owned(), "127.0.0.1".to_owned()]).unwrap().subject_alt_names;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.pair(params)
    }

    /// A client certificate that is valid for `left`. `None`: it expired a minute ago.
    pub fn client(&self, left: Option<Duration>) -> Pair {
        let mut params = params("caller", left.unwrap_or_default());
        if left.is_none() {
            params.not_after -= Duration::from_secs(60);
        }
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.pair(params)
    }

    /// A certificate of 127.0.0.1 as server and client, with `uri` if it is not empty.
    pub fn issue(&self, uri: &str) -> Pair {
        self.issue_until(uri, SystemTime::now() + HOUR)
    }

    pub fn issue_until(&self, uri: &str, end: SystemTime) -> Pair {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.subject_alt_names.extend((!uri.is_empty()).then(|| SanType::URI(uri.try_into().unwrap())));
        params.not_before = (end - 2 * HOUR).into();
        params.not_after = end.into();
        self.pair(params)
    }

    /// Signs a certificate with a new key.
    pub fn pair(&self, params: CertificateParams) -> Pair {
        let key = KeyPair::generate().unwrap();
        Pair { chain: params.signed_by(&key, &self.issuer).unwrap().pem(), key: key.serialize_pem() }
    }
}

fn params(name: &str, left: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + (now - HOUR);
    params.not_after = epoch + (now + left);
    params
}

/// A temporary folder for the files of flags.
pub struct Files(TempDir);

impl Files {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Writes or replaces a file atomically. Returns its path.
    pub fn write(&self, name: &str, text: &str) -> String {
        let unfinished = self.path("unfinished");
        std::fs::write(&unfinished, text).unwrap();
        std::fs::rename(unfinished, self.path(name)).unwrap();
        self.path(name)
    }

    /// Updates files as the kubelet does for a mounted Secret: they are links through `..data`, itself a link to a
    /// folder that is replaced.
    pub fn mount(&self, generation: u32, files: &[(&str, &str)]) {
        let folder = PathBuf::from(self.path(&format!("..generation_{generation}")));
        std::fs::create_dir(&folder).unwrap();
        for (name, text) in files {
            std::fs::write(folder.join(name), text).unwrap();
            if !std::fs::exists(self.path(name)).unwrap() {
                std::os::unix::fs::symlink(format!("..data/{name}"), self.path(name)).unwrap();
            }
        }
        std::os::unix::fs::symlink(folder.file_name().unwrap(), self.path("..data_tmp")).unwrap();
        std::fs::rename(self.path("..data_tmp"), self.path("..data")).unwrap();
    }

    /// Writes a server certificate and its key. Returns the flags that name them.
    pub fn server(&self, authority: &Authority) -> Vec<String> {
        let Pair { chain, key } = authority.server();
        let chain = self.write("tls.crt", &chain);
        let key = self.write("tls.key", &key);
        ["--api-tls-cert".to_owned(), chain, "--api-tls-key".to_owned(), key].into()
    }
}

/// A client that trusts `authorities` and has the certificate `pair`.
pub fn client(authorities: &[&Authority], pair: Option<&Pair>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    authorities.iter().for_each(|authority| roots.add(authority.issuer.der().clone()).unwrap());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let builder = builder.with_root_certificates(roots);
    match pair {
        None => builder.with_no_client_auth(),
        Some(Pair { chain, key }) => {
            let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).map(Result::unwrap).collect();
            builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap()
        }
    }
}

/// Does the TLS handshake. A client finishes it before the server has verified its certificate, so that a refusal
/// arrives with the first read.
pub async fn connect(to: SocketAddr, config: &Arc<ClientConfig>) -> std::io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(to).await?;
    let name = ServerName::try_from("localhost").unwrap();
    TlsConnector::from(Arc::clone(config)).connect(name, stream).await
}
