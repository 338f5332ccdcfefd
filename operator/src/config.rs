//! The configuration of the operator: [`Args`] as written by the user, and the validated [`Config`].

use std::net::{Ipv6Addr, SocketAddr};

use axum::http::Uri;
use clap::Parser;
pub use peat_cli::log::Format as LogFormat;
use peat_cli::log::{Filter, Program};
use peat_crds::mesh::federation::ProxySpec;
use peat_crds::names::port;

/// Variable with the name of the operator's pod. Operators without it belong to a release without leader election.
pub(crate) const POD_NAME_VARIABLE: &str = "PEAT_OPERATOR_POD_NAME";

const SUMMARY: &str = "\
The Helm chart runs this program and sets its options.

Options:
  --namespace <NAMESPACE>          Namespace of the operator
  --sidecar-image <SIDECAR_IMAGE>  Image of the sidecar, unless a mesh or a pod sets another
  --log-level <LOG_LEVEL>          `error`, `warn`, `info`, `debug` or `trace`
  --log-format <LOG_FORMAT>        `json` or `text`

Example:
  peat-operator --namespace peat-system --sidecar-image peat-node:dev

`peat-operator --help` lists all options.";

/// Flags and `PEAT_OPERATOR_*` variables, not validated yet.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "peat-operator",
    version = peat_cli::VERSION_LINE,
    about = "Injects Peat sidecars into pods and manages the meshes that they form",
    after_help = SUMMARY,
    after_long_help = "",
    max_term_width = 120
)]
pub struct Args {
    /// Namespace of the operator: it stores its Secrets there, and its pods get no sidecars
    #[arg(long, env = "PEAT_OPERATOR_NAMESPACE")]
    pub namespace: String,
    /// Name of the operator's pod, which its Lease shows while this replica leads [default: a random name]
    #[arg(long, env = POD_NAME_VARIABLE)]
    pub pod_name: Option<String>,
    /// URL at which pods reach the membership server [default: that of the Service peat-operator-membership]
    #[arg(long, env = "PEAT_OPERATOR_MEMBERSHIP_URL")]
    pub membership_url: Option<String>,
    /// Listen addresses.
    #[command(flatten)]
    pub listen: ListenAddresses,
    /// Image of the sidecar, unless a mesh or a pod sets another
    #[arg(long, env = "PEAT_OPERATOR_SIDECAR_IMAGE")]
    pub sidecar_image: String,
    /// Image of the operator itself. With it, a site holds Peat's images on its Kubernetes nodes, and reverts an upgrade
    /// of its stores that fails
    #[arg(long, env = "PEAT_OPERATOR_IMAGE")]
    pub image: Option<String>,
    /// The web proxy of stores whose PeatMesh names none, as JSON with the fields of `spec.join.proxy`
    #[arg(long, env = "PEAT_OPERATOR_PROXY", value_name = "JSON")]
    pub proxy: Option<String>,
    /// MutatingWebhookConfiguration into which the operator writes its CA bundle
    #[arg(long, env = "PEAT_OPERATOR_WEBHOOK_CONFIGURATION", default_value = "peat-operator")]
    pub webhook_configuration: String,
    /// Service of the admission webhook
    #[arg(long, env = "PEAT_OPERATOR_WEBHOOK_SERVICE", default_value = "peat-operator-webhook")]
    pub webhook_service: String,
    /// Service of the membership server
    #[arg(long, env = "PEAT_OPERATOR_MEMBERSHIP_SERVICE", default_value = "peat-operator-membership")]
    pub membership_service: String,
    /// Additional DNS names and IP addresses for the TLS certificate, comma separated
    #[arg(long, env = "PEAT_OPERATOR_EXTRA_SANS", value_delimiter = ',')]
    pub extra_sans: Vec<String>,
    /// Whether to evict pods that started without their sidecar, once their replacements would get one
    #[arg(long, env = "PEAT_OPERATOR_EVICT_PODS", default_value_t = true, action = clap::ArgAction::Set)]
    pub evict_pods: bool,
    /// Log filter: error, warn, info, debug, trace, or directives such as info,peat_operator=debug
    #[arg(long, env = "PEAT_OPERATOR_LOG_LEVEL", default_value = "info")]
    pub log_level: String,
    /// Format of log lines
    #[arg(long, env = "PEAT_OPERATOR_LOG_FORMAT", value_enum, default_value_t = LogFormat::Json)]
    pub log_format: LogFormat,
}

/// Listen addresses. Port 0 selects a free port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::Args)]
pub struct ListenAddresses {
    /// Listen address of the admission webhook
    #[arg(long = "webhook-listen", env = "PEAT_OPERATOR_WEBHOOK_LISTEN", default_value_t = any(port::WEBHOOK))]
    pub webhook: SocketAddr,
    /// Listen address of the membership server
    #[arg(long = "membership-listen", env = "PEAT_OPERATOR_MEMBERSHIP_LISTEN", default_value_t = any(port::MEMBERSHIP))]
    pub membership: SocketAddr,
    /// Listen address of health and metrics
    #[arg(long = "admin-listen", env = "PEAT_OPERATOR_ADMIN_LISTEN", default_value_t = any(port::OPERATOR_ADMIN))]
    pub admin: SocketAddr,
}

impl ListenAddresses {
    /// Rejects two listeners on the same port.
    fn validated(self) -> Result<Self, ConfigError> {
        let [webhook, membership, admin] = [self.webhook, self.membership, self.admin].map(|address| address.port());
        if clash(webhook, membership) || clash(webhook, admin) || clash(membership, admin) {
            return Err(ConfigError::Ports);
        }
        Ok(self)
    }
}

/// Whether two listeners would get the same port. Port 0 lets the kernel choose a free one for each.
fn clash(a: u16, b: u16) -> bool {
    a == b && a != 0
}

/// A flag has an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The name of a namespace or Service is invalid.
    #[error("{flag} is {value:?}, which is not a DNS label: write at most 63 lower-case letters, digits and '-'")]
    Label {
        /// The flag.
        flag: &'static str,
        /// The value.
        value: String,
    },
    /// The URL of the membership server is invalid.
    #[error("--membership-url is {0:?}: write https://<host>[:<port>] without a path")]
    MembershipUrl(String),
    /// The image reference is empty or contains whitespace.
    #[error("--sidecar-image is {0:?}, which is not an image reference: write <repository>:<tag>")]
    Image(String),
    /// The proxy is invalid. Its text may have a password.
    #[error("--proxy must be JSON with `url`, `secretName` or `ca`, and a URL with a password belongs in the Secret")]
    Proxy,
    /// A subject alternative name is invalid.
    #[error("--extra-sans has {0:?}: write DNS names and IP addresses")]
    San(String),
    /// The log filter is invalid.
    #[error("--log-level is {0:?}, which is not a log filter: write info, or info,peat_operator=debug")]
    LogLevel(String),
    /// Two listeners have the same port.
    #[error("two of --webhook-listen, --membership-listen and --admin-listen have the same port: give each its own")]
    Ports,
}

/// The validated configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Namespace of the operator.
    pub namespace: String,
    /// Name of this replica in the Lease. `None` for a random one.
    pub pod_name: Option<String>,
    /// `https://host:port` of the membership server, as pods reach it.
    pub membership_url: String,
    /// Listen addresses.
    pub listen: ListenAddresses,
    /// Image of the sidecar, unless a mesh or a pod sets another.
    pub sidecar_image: String,
    /// Image of the operator itself.
    pub image: Option<String>,
    /// The web proxy of the cluster.
    pub proxy: Option<ProxySpec>,
    /// Name of the MutatingWebhookConfiguration.
    pub webhook_configuration: String,
    /// DNS names and IP addresses of the TLS certificate.
    pub tls_names: Vec<String>,
    /// Whether to evict pods that can have their sidecar now.
    pub evict_pods: bool,
    /// Log filter.
    pub log_level: String,
    /// Format of log lines.
    pub log_format: LogFormat,
}

fn parse_proxy(json: &str) -> Result<ProxySpec, ConfigError> {
    let has_no_password = |proxy: &ProxySpec| proxy.url.as_ref().is_none_or(|url| !url.contains('@'));
    serde_json::from_str(json).ok().filter(has_no_password).ok_or(ConfigError::Proxy)
}

impl TryFrom<Args> for Config {
    type Error = ConfigError;

    fn try_from(args: Args) -> Result<Self, ConfigError> {
        let Args {
            namespace,
            pod_name,
            membership_url,
            listen,
            sidecar_image,
            image,
            proxy,
            webhook_configuration,
            webhook_service,
            membership_service,
            extra_sans,
            evict_pods,
            log_level,
            log_format,
        } = args;
        let namespace = label("--namespace", namespace)?;
        let webhook_service = label("--webhook-service", webhook_service)?;
        let membership_service = label("--membership-service", membership_service)?;
        let default_url = || format!("https://{membership_service}.{namespace}.svc:{}", port::MEMBERSHIP);
        let membership_url =
            membership_url.filter(|url| !url.is_empty()).map_or_else(|| Ok(default_url()), parse_membership_url)?;
        if sidecar_image.is_empty() || sidecar_image.contains(char::is_whitespace) {
            return Err(ConfigError::Image(sidecar_image));
        }
        if Filter::parse(&log_level, Program::Operator).is_err() {
            return Err(ConfigError::LogLevel(log_level));
        }
        let mut tls_names = service_names(&webhook_service, &namespace);
        tls_names.extend(service_names(&membership_service, &namespace));
        for san in peat_cli::value::list(&extra_sans) {
            tls_names.push(subject_name(san.to_owned())?);
        }
        tls_names.dedup();
        Ok(Self {
            namespace,
            pod_name: pod_name.filter(|name| !name.is_empty()),
            membership_url,
            listen: listen.validated()?,
            sidecar_image,
            image: image.filter(|image| !image.is_empty()),
            proxy: proxy.filter(|json| !json.is_empty()).as_deref().map(parse_proxy).transpose()?,
            webhook_configuration,
            tls_names,
            evict_pods,
            log_level,
            log_format,
        })
    }
}

/// All IPv6 and, by default of the kernel, IPv4 addresses.
fn any(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))
}

/// The DNS names of a Service inside the cluster.
fn service_names(service: &str, namespace: &str) -> Vec<String> {
    ["svc", "svc.cluster.local"].iter().map(|suffix| format!("{service}.{namespace}.{suffix}")).collect()
}

fn label(flag: &'static str, value: String) -> Result<String, ConfigError> {
    if is_label(&value) { Ok(value) } else { Err(ConfigError::Label { flag, value }) }
}

/// Whether `value` is a DNS label (RFC 1123).
fn is_label(value: &str) -> bool {
    (1..=63).contains(&value.len())
        && value.chars().all(is_label_character)
        && !value.starts_with('-')
        && !value.ends_with('-')
}

/// Whether a DNS label may have this character.
const fn is_label_character(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-'
}

fn subject_name(value: String) -> Result<String, ConfigError> {
    let is_address = value.parse::<std::net::IpAddr>().is_ok();
    if is_address || value.split('.').all(is_label) { Ok(value) } else { Err(ConfigError::San(value)) }
}

/// Validates `https://<host>[:<port>]` and removes a trailing slash.
pub(crate) fn parse_membership_url(value: String) -> Result<String, ConfigError> {
    let is_valid = value.parse::<Uri>().is_ok_and(|uri| {
        uri.scheme_str() == Some("https") && has_host_and_port_only(&uri) && uri.path() == "/" && uri.query().is_none()
    });
    if is_valid { Ok(value.trim_end_matches('/').to_owned()) } else { Err(ConfigError::MembershipUrl(value)) }
}

/// Rebuilds the authority from host and port, and compares it. That rejects user names and invalid ports.
fn has_host_and_port_only(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default();
    let authority = uri.port_u16().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    !host.is_empty() && uri.authority().is_some_and(|a| *a == authority.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(extra: &[&str]) -> Args {
        let base = ["peat-operator", "--namespace", "peat-system", "--sidecar-image", "example/peat-node:1"];
        Args::try_parse_from(base.iter().chain(extra)).unwrap()
    }

    fn parse(extra: &[&str]) -> Result<Config, ConfigError> {
        Config::try_from(args(extra))
    }

    #[test]
    fn defaults_are_the_services_of_the_namespace() {
        let config = parse(&[]).unwrap();
        assert_eq!(config.membership_url, "https://peat-operator-membership.peat-system.svc:8443");
        assert!(config.tls_names.contains(&"peat-operator-webhook.peat-system.svc".to_owned()));
        assert_eq!(config.listen.webhook.port(), 9443);
        assert_eq!(config.listen.admin.port(), 8080);
    }

    #[test]
    fn extra_sans_are_dns_names_or_addresses() {
        let config = parse(&["--extra-sans", "127.0.0.1, peat.example.org,::1,"]).unwrap();
        assert!(config.tls_names.ends_with(&["127.0.0.1".into(), "peat.example.org".into(), "::1".into()]));
        assert_eq!(parse(&["--extra-sans", "no name"]), Err(ConfigError::San("no name".into())));
    }

    #[test]
    fn membership_url_needs_https_and_no_path() {
        for url in ["http://peat:8443", "https://", "peat:8443", "https://peat:8443/join", "https://peat:99999"] {
            assert_eq!(parse(&["--membership-url", url]), Err(ConfigError::MembershipUrl(url.into())), "{url}");
        }
        assert_eq!(
            parse(&["--membership-url", "https://10.0.0.1:8443/"]).unwrap().membership_url,
            "https://10.0.0.1:8443"
        );
    }

    #[test]
    fn invalid_log_level_and_equal_ports_are_rejected() {
        assert_eq!(parse(&["--log-level", "nonsense=loud"]), Err(ConfigError::LogLevel("nonsense=loud".into())));
        let same = ["--webhook-listen", "0.0.0.0:9000", "--admin-listen", "0.0.0.0:9000"];
        assert_eq!(parse(&same), Err(ConfigError::Ports));
        let free = ["--webhook-listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"];
        assert!(parse(&free).is_ok());
    }

    #[test]
    fn image_with_whitespace_is_rejected() {
        let args = ["peat-operator", "--namespace", "n", "--sidecar-image", "a b"];
        let parsed = Config::try_from(Args::try_parse_from(args).unwrap());
        assert_eq!(parsed, Err(ConfigError::Image("a b".into())));
    }

    #[test]
    fn invalid_namespace_is_rejected() {
        let args = ["peat-operator", "--namespace", "Peat_System", "--sidecar-image", "i"];
        let error = Config::try_from(Args::try_parse_from(args).unwrap()).unwrap_err();
        assert!(error.to_string().starts_with("--namespace is \"Peat_System\""), "{error}");
    }
}
