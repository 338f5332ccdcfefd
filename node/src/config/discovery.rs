//! Discovery of peers that `--peer` does not name.

use peat_names::flags::{DISCOVERY_INTERVAL, Number};
use peat_names::port;
use peat_node_cli::UnmanagedFlags;
use peat_node_cli::value::{ConfigError, boolean, given, invalid, list, seconds};
use peat_node_messages::address::check_host_port;
use std::net::SocketAddr;
use std::time::Duration;

/// What to use in place of discovery by the Kubernetes API.
pub(super) const INSTEAD_OF_KUBERNETES: &str =
    "let the operator manage the mesh, or use --discovery-mode dns with the name of a headless Service";

/// Longest name of a mesh in bytes that fits a TXT record of mDNS, after `app_id=`.
const MAX_ANNOUNCED_BYTES: usize = 248;

/// How peers are found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Discovery {
    /// By announcements on the local network.
    pub mdns: bool,
    /// By a name in DNS.
    pub dns: Option<DnsService>,
    /// By the addresses in documents of the mesh.
    pub gossip: bool,
    /// Time between lookups.
    pub interval: Duration,
}

/// A DNS name of the nodes of a mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsService {
    /// The name, for the resolver of the system.
    pub name: String,
    /// Port of the nodes' health listeners, unless SRV records name others.
    pub port: u16,
}

impl Discovery {
    pub(super) fn parse(flags: &UnmanagedFlags, app_id: &str) -> Result<Self, ConfigError> {
        let Methods { mdns, dns, gossip } = Methods::parse(flags)?;
        if mdns && app_id.len() > MAX_ANNOUNCED_BYTES {
            let reason =
                format!("is longer than {MAX_ANNOUNCED_BYTES} bytes, which `--discovery-mode mdns` cannot send");
            return Err(invalid("app-id", reason));
        }
        let dns = match (dns, given(&flags.discovery_service)) {
            (true, Some(text)) => Some(DnsService::parse(text)?),
            (true, None) => return Err(invalid("discovery-mode", "`dns` needs --discovery-service")),
            (false, _) => None,
        };
        let (flag, interval) = match given(&flags.discovery_interval) {
            Some(_) => ("discovery-interval", &flags.discovery_interval),
            None => ("discovery-interval-secs", &flags.discovery_interval_secs),
        };
        Ok(Self { mdns, dns, gossip, interval: seconds(Number { flag, ..DISCOVERY_INTERVAL }, interval)? })
    }
}

/// The methods of `--discovery-mode`.
#[derive(Default)]
struct Methods {
    mdns: bool,
    dns: bool,
    gossip: bool,
}

impl Methods {
    fn parse(flags: &UnmanagedFlags) -> Result<Self, ConfigError> {
        let mut methods = Self::default();
        for text in list(&flags.discovery_mode) {
            match text {
                // `static`: only the peers of --peer, which are always used.
                "none" | "static" => {}
                "mdns" => methods.mdns = true,
                "dns" => methods.dns = true,
                "gossip" => methods.gossip = true,
                "kubernetes" => {
                    let reason = format!("`kubernetes` is not available in this version: {INSTEAD_OF_KUBERNETES}");
                    return Err(invalid("discovery-mode", reason));
                }
                other => {
                    return Err(invalid(
                        "discovery-mode",
                        format!("`{other}` is not `none`, `mdns`, `dns` or `gossip`"),
                    ));
                }
            }
        }
        methods.mdns &= !boolean("disable-mdns", &flags.disable_mdns, false)?;
        Ok(methods)
    }
}

/// Whether `--discovery-mode` names any method.
pub(super) fn is_discovery_on(flags: &UnmanagedFlags) -> Result<bool, ConfigError> {
    Methods::parse(flags).map(|methods| methods.mdns || methods.dns || methods.gossip)
}

/// A warning if discovery by DNS works in one direction only, or not at all. `discovery`: none if the operator manages
/// the mesh.
pub(super) fn dns_warning(
    flags: &UnmanagedFlags,
    discovery: Option<&Discovery>,
    admin_listen: Option<SocketAddr>,
) -> Option<&'static str> {
    let uses_dns = discovery.is_some_and(|discovery| discovery.dns.is_some());
    let can_be_found = admin_listen.is_some_and(|address| !address.ip().is_loopback());
    if uses_dns && !can_be_found {
        Some("--discovery-mode dns: other nodes cannot find this one without an --admin-listen beyond loopback")
    } else if !uses_dns && given(&flags.discovery_service).is_some() {
        Some("--discovery-service has no effect without --discovery-mode dns")
    } else {
        None
    }
}

impl DnsService {
    /// Parses `NAME` or `NAME:PORT`.
    fn parse(text: &str) -> Result<Self, ConfigError> {
        let error = || invalid("discovery-service", format!("`{text}` is not NAME or NAME:PORT"));
        let (name, port) = match text.split_once(':') {
            Some((name, port)) => (name, port.parse().map_err(|_| error())?),
            None => (text, port::NODE_ADMIN),
        };
        let is_ip = name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        if is_ip || check_host_port(&format!("{name}:{port}")).is_err() {
            return Err(error());
        }
        Ok(Self { name: name.to_owned(), port })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{KEY, read, refusal};
    use super::super::{Config, Mode};
    use super::*;

    fn with_key(line: &str) -> Config {
        let args = [vec!["--shared-key", KEY], line.split_whitespace().collect()].concat();
        read(&args).unwrap()
    }

    #[test]
    fn discovery_mode_is_a_list_of_methods() {
        let service = |name: &str, port| Some(DnsService { name: name.to_owned(), port });
        for (line, mdns, dns, interval) in [
            ("", false, None, 30),
            ("--discovery-mode none --discovery-interval 5", false, None, 5),
            ("--discovery-mode mdns --discovery-interval-secs 7", true, None, 7),
            ("--discovery-mode mdns --disable-mdns", false, None, 30),
            ("--discovery-mode mdns,dns --discovery-service a.b", true, service("a.b", 11205), 30),
            ("--discovery-mode gossip", false, None, 30),
            ("--discovery-mode static,dns --discovery-service a.b.:80", false, service("a.b.", 80), 30),
        ] {
            let Mode::Unmanaged(mode) = with_key(line).mode else { unreachable!() };
            let interval = Duration::from_secs(interval);
            let gossip = line.contains("gossip");
            assert_eq!(mode.discovery, Discovery { mdns, dns, gossip, interval }, "{line}");
        }
    }

    #[test]
    fn unusable_discovery_is_refused_with_an_alternative() {
        let long_name = format!("--discovery-mode mdns --app-id {}", "x".repeat(250));
        for (line, words) in [
            ("--discovery-mode dns", "--discovery-service"),
            ("--discovery-mode mdsn", "`mdsn`"),
            ("--discovery-mode kubernetes", "headless Service"),
            ("--enable-kubernetes-discovery", "headless Service"),
            ("--discovery-mode dns --discovery-service 10.0.0.1", "NAME"),
            ("--discovery-mode dns --discovery-service a:b", "NAME:PORT"),
            ("--discovery-interval 0", "--discovery-interval:"),
            (&long_name, "--app-id"),
        ] {
            let args = [vec!["--shared-key", KEY], line.split_whitespace().collect()].concat();
            let error = refusal(&args);
            assert!(error.contains(words) && error.lines().count() == 1, "{line}: {error}");
        }
        assert!(refusal(&["--discovery-mode", "mdns"]).contains("--shared-key"));
        assert!(refusal(&["--mesh-uid", "x", "--discovery-mode", "mdns"]).contains("operator"));
    }

    #[test]
    fn one_sided_dns_discovery_causes_a_warning() {
        for (line, count) in [
            ("--discovery-service a", 1),
            ("--discovery-mode dns --discovery-service a", 1),
            ("--discovery-mode dns --discovery-service a --admin-listen 127.0.0.1:1", 1),
            ("--discovery-mode dns --discovery-service a --admin-listen 0.0.0.0:1", 0),
            ("--discovery-mode mdns", 0),
        ] {
            assert_eq!(with_key(line).warnings.len(), count, "{line}");
        }
    }
}
