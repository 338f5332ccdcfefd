//! `peat-agent certs`: an authority with certificates for an agent and its callers, for tries and tests.

use super::{CommandError, files};
use peat_files::durable::{self, DEFAULT_FOLDER_MODE};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, SanType,
};
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The callers that get a certificate. Their role is its name and its URI.
const ROLES: [&str; 3] = ["scheduler", "operator", "reader"];

const DAY: Duration = Duration::from_secs(24 * 3600);
const LIFETIME: Duration = DAY.saturating_mul(365);

/// `hosts`: names and addresses of the agent, besides those of this machine.
pub(super) fn create(folder: &Path, hosts: Vec<String>) -> Result<(), CommandError> {
    let files = issue(hosts).map_err(|error| CommandError::Usage(format!("--host: {error}")))?;
    durable::create_folder(folder, DEFAULT_FOLDER_MODE)
        .map_err(|error| CommandError::Write { path: error.path, source: error.source })?;
    // All or none.
    if let Some((name, ..)) = files.iter().find(|(name, ..)| folder.join(name).exists()) {
        return Err(CommandError::Failed(format!("{} exists: name another directory", folder.join(name).display())));
    }
    files.iter().try_for_each(|(name, mode, pem)| files::create(&folder.join(name), *mode, pem))?;
    writeln!(io::stdout(), "created certificates in {}, valid for a year", folder.display())?;
    Ok(())
}

/// Names, permissions and contents of all files.
fn issue(mut hosts: Vec<String>) -> Result<Vec<(String, u32, String)>, rcgen::Error> {
    let mut params = params("peat-agent test authority", Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    let mut files = pair("ca", &ca.pem(), ca.key());
    let own_name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    hosts.extend(["localhost", "127.0.0.1", "::1", own_name.trim()].map(str::to_owned));
    hosts.retain(|host| !host.is_empty());
    let mut agent = self::params("agent", hosts)?;
    agent.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let mut leaves = vec![("agent", agent)];
    for role in ROLES {
        let mut caller = self::params(role, Vec::new())?;
        caller.subject_alt_names = vec![SanType::URI(Ia5String::try_from(format!("spiffe://peat/role/{role}"))?)];
        caller.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        leaves.push((role, caller));
    }
    for (name, leaf) in leaves {
        let key = KeyPair::generate()?;
        files.extend(pair(name, &leaf.signed_by(&key, &ca)?.pem(), &key));
    }
    Ok(files)
}

fn params(name: &str, hosts: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    // The clocks of agents at the edge may be slow.
    params.not_before = (SystemTime::now() - DAY).into();
    params.not_after = (SystemTime::now() + LIFETIME).into();
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn pair(name: &str, certificate: &str, key: &KeyPair) -> Vec<(String, u32, String)> {
    vec![(format!("{name}.crt"), 0o644, certificate.to_owned()), (format!("{name}.key"), 0o600, key.serialize_pem())]
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_files::pem::{read_certificates, read_key, root_store};
    use std::os::unix::fs::PermissionsExt as _;
    use x509_parser::extensions::GeneralName;

    #[test]
    fn certificates_are_signed_private_and_never_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new");
        create(&path, vec!["edge-7".to_owned(), "192.0.2.7".to_owned()]).unwrap();
        let file = |name: &str| path.join(name).to_str().unwrap().to_owned();
        let roots = root_store(read_certificates(&file("ca.crt")).unwrap()).unwrap();
        let agent = read_certificates(&file("agent.crt")).unwrap();
        let provider = rustls::crypto::ring::default_provider();
        let algorithms = provider.signature_verification_algorithms.all;
        let certificate = webpki::EndEntityCert::try_from(&agent[0]).unwrap();
        let now = rustls_pki_types::UnixTime::now();
        let usage = webpki::KeyUsage::server_auth();
        certificate.verify_for_usage(algorithms, &roots.roots, &[], now, usage, None, None).unwrap();
        for host in ["edge-7", "192.0.2.7", "localhost", "::1"] {
            certificate.verify_is_valid_for_subject_name(&host.try_into().unwrap()).unwrap();
        }
        for name in ["ca", "agent", "scheduler", "operator", "reader"] {
            let key = file(&format!("{name}.key"));
            read_key(&key).unwrap();
            assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600, "{key}");
        }
        let reader = read_certificates(&file("reader.crt")).unwrap();
        let (_, reader) = x509_parser::parse_x509_certificate(&reader[0]).unwrap();
        let names = &reader.subject_alternative_name().unwrap().unwrap().value.general_names;
        assert_eq!(names[..], [GeneralName::URI("spiffe://peat/role/reader")]);

        fs::remove_file(file("ca.crt")).unwrap();
        let before = fs::read(file("ca.key")).unwrap();
        assert!(matches!(create(&path, Vec::new()), Err(CommandError::Failed(_))));
        assert_eq!(fs::read(file("ca.key")).unwrap(), before);
        assert!(!path.join("ca.crt").exists(), "all or none");
    }
}
