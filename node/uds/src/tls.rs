//! TLS settings of the agent's client, reloaded when their files change.

use arc_swap::ArcSwap;
use peat_files::pem::TlsFiles;
use peat_files::tls::{self, Identity};
use peat_files::{Checked, FileError, FileSource, WatchedFiles};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// The TLS files, with or without certificate authorities of the agent.
pub(crate) enum Files {
    WithPublicRoots(WatchedFiles<ClientConfig, 2>),
    WithAuthority(WatchedFiles<ClientConfig, 3>),
}

/// Loads the files.
///
/// # Errors
/// The flag, the file and what is wrong with it.
pub(crate) fn read(files: &TlsFiles) -> Result<(Files, ClientConfig), FileError> {
    let TlsFiles { certificate, key, ca } = files;
    let certificate = FileSource::new("agent-tls-cert", certificate);
    let key = FileSource::new("agent-tls-key", key);
    let Some(authority) = ca else {
        let make = |sources: [&FileSource; 2], contents: [&[u8]; 2]| {
            config(sources, contents, RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() })
        };
        let (watched, config) = WatchedFiles::open([certificate, key], Box::new(make))?;
        return Ok((Files::WithPublicRoots(watched), config));
    };
    let make = |[chain_file, key_file, ca_file]: [&FileSource; 3], [chain, key, ca]: [&[u8]; 3]| {
        config([chain_file, key_file], [chain, key], tls::roots(ca_file, ca)?)
    };
    let sources = [certificate, key, FileSource::new("agent-tls-ca", authority)];
    let (watched, config) = WatchedFiles::open(sources, Box::new(make))?;
    Ok((Files::WithAuthority(watched), config))
}

impl Files {
    fn check(&mut self) -> Checked<ClientConfig> {
        match self {
            Self::WithPublicRoots(files) => files.check(),
            Self::WithAuthority(files) => files.check(),
        }
    }
}

/// Reloads `config` whenever the files change, until `stop`.
pub(super) async fn watch(files: Files, config: Arc<ArcSwap<ClientConfig>>, stop: CancellationToken) {
    let apply = async |checked| apply(&config, checked);
    peat_files::follow("the files of --agent-tls-*", files, Files::check, apply, &stop).await;
}

/// Switches to TLS files that have changed. Invalid files leave the current configuration in force.
fn apply(config: &ArcSwap<ClientConfig>, checked: Checked<ClientConfig>) {
    match checked.change {
        None => {}
        Some(Ok(new)) => {
            config.store(Arc::new(new));
            info!("loaded new TLS files for the agent: the next request uses them");
        }
        Some(Err(reason)) => {
            let reason: &dyn std::error::Error = &reason;
            warn!(reason, "the new files of --agent-tls-* are invalid, what was before stays in force");
        }
    }
}

fn config(sources: [&FileSource; 2], contents: [&[u8]; 2], roots: RootCertStore) -> Result<ClientConfig, FileError> {
    tls::client_config(roots, Some(&Identity::parse(sources, contents)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    #[test]
    fn errors_name_the_flag_of_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let own = rcgen::generate_simple_self_signed(["aurora".to_owned()]).unwrap();
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let (certificate, key) = (write("cert", &own.cert.pem()), write("key", &own.signing_key.serialize_pem()));
        let check = |certificate: &PathBuf, key: &PathBuf, authority: Option<&PathBuf>| {
            let files = TlsFiles { certificate: certificate.clone(), key: key.clone(), ca: authority.cloned() };
            read(&files).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(check(&certificate, &key, None), Ok(()));
        assert_eq!(check(&certificate, &key, Some(&certificate)), Ok(()));
        for (error, start) in [
            (check(&certificate, &certificate, None), "--agent-tls-key: "),
            (check(&certificate, &key, Some(&key)), "--agent-tls-ca: "),
            (check(&PathBuf::from("/nowhere"), &key, None), "--agent-tls-cert: read /nowhere"),
        ] {
            let text = error.unwrap_err();
            assert!(text.starts_with(start), "{text}");
        }
    }
}
