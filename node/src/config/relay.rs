//! The flags of the relay.

use peat_federation::HubRelay;
use peat_files::pem::{read_certificates, root_store};
use peat_node_cli::value::{ConfigError, given, invalid};
use peat_node_messages::address::parse_relay_url;
use peat_node_transport::Relay;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

/// How a value of `--relay-ca` begins that is no path.
const PEM: &str = "-----BEGIN";

/// Parses `--relay` and `--relay-ca`.
pub(super) fn parse(url: &Option<String>, ca: &Option<String>) -> Result<Option<Relay>, ConfigError> {
    let Some(text) = given(url) else {
        return if given(ca).is_some() { Err(invalid("relay-ca", "needs --relay")) } else { Ok(None) };
    };
    // The error does not show the text, which may contain a password.
    let url = parse_relay_url(text).map_err(|reason| invalid("relay", reason))?;
    let authorities = given(ca)
        .map(|path| usable_certificates(path).map_err(|reason| invalid("relay-ca", format!("{path} {reason}"))));
    Ok(Some(Relay { url, authorities: authorities.transpose()? }))
}

/// A relay that the hub has announced. None if it cannot be used.
pub(crate) fn relay_of_hub(relay: &HubRelay) -> Option<Relay> {
    // Any other text would be a path.
    let ca = Some(relay.ca.clone()).filter(|ca| ca.starts_with(PEM));
    parse(&Some(relay.url.clone()), &ca).ok()?
}

/// Reads certificates, and fails if TLS cannot use one of them. The endpoint would ignore it without an error.
fn usable_certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates = if path.starts_with(PEM) {
        CertificateDer::pem_slice_iter(path.as_bytes()).collect::<Result<_, _>>().map_err(|_| "is not PEM")?
    } else {
        read_certificates(path)?
    };
    root_store(certificates.clone()).map_err(|_| "has a certificate that cannot be used")?;
    Ok(certificates)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_errors_name_the_flag_and_hide_passwords() {
        let file = |text: &str| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), text).unwrap();
            file
        };
        let empty = file("# nothing\n");
        let unusable = file("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
        let [empty, unusable] = [&empty, &unusable].map(|file| file.path().to_str().unwrap());
        let url = "https://relay.example";
        for (url, ca, flag, reason) in [
            ("", empty, "relay-ca", "needs --relay"),
            (url, empty, "relay-ca", "has no PEM certificate"),
            (url, unusable, "relay-ca", "cannot be used"),
            (url, "/no/such/file", "relay-ca", "cannot be read"),
            ("https://me:secret@relay.example", "", "relay", "without name, password"),
        ] {
            let error = parse(&Some(url.to_owned()), &Some(ca.to_owned())).unwrap_err().to_string();
            assert!(error.contains(flag) && error.contains(reason) && !error.contains("secret"), "{error}");
        }
        assert_eq!(parse(&Some(String::new()), &None).unwrap(), None);
    }
}
