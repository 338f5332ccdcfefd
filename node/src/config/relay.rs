//! The flags of the relay, and of the proxy before it.

use peat_federation::HubRelay;
use peat_files::pem::{read_certificates, root_store};
use peat_node_cli::MeshFlags;
use peat_node_cli::value::{ConfigError, given, invalid};
use peat_node_messages::address::parse_relay_url;
use peat_node_transport::{Proxy, Relay};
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

/// Parses the usual variables of a proxy, and `--proxy-ca`. `variable` reads the environment.
pub(super) fn parse_proxy(
    flags: &MeshFlags,
    variable: impl Fn(&str) -> Option<String>,
    warnings: &mut Vec<String>,
) -> Result<Proxy, ConfigError> {
    let first = |names: &[&'static str]| {
        let value = |name: &str| variable(name).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
        names.iter().find_map(|name| Some((*name, value(name).or_else(|| value(&name.to_lowercase()))?)))
    };
    let mut unusable = None;
    let for_https = usable_proxy(first(&["HTTPS_PROXY", "ALL_PROXY"]), &mut unusable);
    let for_http = usable_proxy(first(&["HTTP_PROXY", "ALL_PROXY"]), &mut unusable);
    warnings.extend(unusable.clone());
    let read = |path| usable_certificates(path).map_err(|reason| invalid("proxy-ca", format!("{path} {reason}")));
    let authorities = given(&flags.proxy_ca).map(read).transpose()?.unwrap_or_default();
    Ok(Proxy { for_https, for_http, except: first(&["NO_PROXY"]).unwrap_or_default().1, unusable, authorities })
}

/// The URL in an environment variable, or an empty text. `unusable` gets a warning about the first invalid one.
fn usable_proxy(variable: Option<(&str, String)>, unusable: &mut Option<String>) -> String {
    let Some((name, url)) = variable else { return String::new() };
    // It may be meant for other programs, and earlier releases have started with it.
    let Err(reason) = Proxy::check(&url) else { return url };
    unusable.get_or_insert_with(|| format!("{name} is not used for a relay: it {reason}"));
    String::new()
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

    #[test]
    fn proxy_comes_from_the_usual_variables_and_a_wrong_one_is_a_warning_without_its_password() {
        let parse = |variables: &[(&str, &str)]| {
            let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            let mut warnings = Vec::new();
            let proxy = parse_proxy(&MeshFlags::default(), variable, &mut warnings).unwrap();
            ([proxy.for_https, proxy.for_http, proxy.except], warnings)
        };
        let usual = [("https_proxy", "http://a:1"), ("ALL_PROXY", "http://b:2"), ("NO_PROXY", ".local")];
        assert_eq!(parse(&usual), (["http://a:1", "http://b:2", ".local"].map(str::to_owned), vec![]));
        let (proxy, warnings) = parse(&[("ALL_PROXY", "socks5://me:secret@b:2")]);
        assert_eq!((proxy, warnings.len()), (Default::default(), 1));
        assert!(warnings[0].contains("ALL_PROXY") && !warnings[0].contains("secret"), "{warnings:?}");
    }
}
