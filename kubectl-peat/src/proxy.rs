//! Reaches the API server through a proxy, by the rules of kubectl.
//!
//! The client library has proxies too, but it compares `NO_PROXY` with the proxy instead of the cluster, and refuses
//! lists that kubectl accepts.

use std::net::IpAddr;
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioExecutor;
use ipnet::IpNet;
use kube::client::{Body, ConfigExt as _};
use kube::{Client, Config};
use tower::{BoxError, ServiceBuilder};

use crate::error::Error;

/// Time for a TCP connection to the proxy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The proxy that the variables name for `server`. `variable` reads one.
pub(crate) fn of_environment(server: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let read = |name: &str| [name, &name.to_lowercase()].into_iter().filter_map(&variable).find(|v| !v.is_empty());
    let (name, default_port) =
        if server.scheme_str() == Some("http") { ("HTTP_PROXY", 80) } else { ("HTTPS_PROXY", 443) };
    let host = server.host()?.trim_matches(['[', ']']).to_lowercase();
    let port = server.port_u16().unwrap_or(default_port);
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let exceptions = read("NO_PROXY").unwrap_or_default().to_lowercase();
    if !is_local && !exceptions.split(',').any(|entry| is_excepted(entry.trim(), &host, port)) {
        read(name)
    } else {
        None
    }
}

/// Whether an entry of `NO_PROXY` stands for this server.
fn is_excepted(entry: &str, host: &str, port: u16) -> bool {
    let ip = host.parse::<IpAddr>().ok();
    if let Ok(network) = entry.parse::<IpNet>() {
        return ip.is_some_and(|ip| network.contains(&ip));
    }
    // The colons of an IPv6 address begin no port.
    let with_port = if entry.parse::<IpAddr>().is_ok() { None } else { entry.rsplit_once(':') };
    let name = match with_port {
        Some((name, only)) if only.parse() == Ok(port) => name,
        Some(_) => return false,
        None => entry,
    };
    match (ip, name.strip_prefix("*.").or_else(|| name.strip_prefix('.'))) {
        _ if entry == "*" => true,
        (Some(ip), _) => name.trim_matches(['[', ']']).parse() == Ok(ip),
        (None, Some(domain)) => host.ends_with(&format!(".{domain}")),
        (None, None) => !name.is_empty() && (host == name || host.ends_with(&format!(".{name}"))),
    }
}

/// A client that connects through the proxy at `url`.
pub(crate) fn client(config: &Config, url: &str) -> Result<Client, Error> {
    // The URL may have a password, so the error does not quote it.
    let unusable = || Error::Usage("proxy-url or HTTPS_PROXY is no http://, https:// or socks5:// address".to_owned());
    let proxy = Matcher::builder().all(url).build().intercept(&config.cluster_url).ok_or_else(unusable)?;
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let client = match proxy.uri().scheme_str() {
        Some("http" | "https") => {
            let mut of_proxy = config.clone();
            of_proxy.tls_server_name = None;
            let to_proxy = of_proxy.rustls_https_connector_with_connector(tcp).map_err(Error::api("connect"))?;
            let mut tunnel = Tunnel::new(proxy.uri().clone(), to_proxy);
            if let Some(credentials) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(credentials.clone());
            }
            config.rustls_https_connector_with_connector(tunnel).and_then(|connector| over(config, connector))
        }
        Some("socks5" | "socks5h") => {
            let mut socks = SocksV5::new(proxy.uri().clone(), tcp);
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            config.rustls_https_connector_with_connector(socks).and_then(|connector| over(config, connector))
        }
        _ => return Err(unusable()),
    };
    client.map_err(Error::api("connect"))
}

fn over(config: &Config, connector: impl Connect + Clone + Send + Sync + 'static) -> Result<Client, kube::Error> {
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build::<_, Body>(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, config.default_namespace.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_is_compared_with_the_cluster() {
        for (server, no_proxy, is_direct) in [
            ("https://api.example.org", "", false),
            ("https://api.example.org", "proxy.test,", false),
            ("https://api.example.org", "localhost, *", true),
            ("https://api.example.org", "Example.org", true),
            ("https://api.example.org", "ample.org", false),
            ("https://api.example.org", "*.example.org:443", true),
            ("https://api.example.org:6443", ".example.org:443", false),
            ("https://example.org", ".example.org", false),
            ("https://192.0.2.7:6443", "192.0.2.0/24", true),
            ("https://192.0.2.7:6443", "192.0.2.7:6443", true),
            ("https://192.0.2.7:6443", "2.7,198.51.100.0/24", false),
            ("https://192.0.2.7", "*", true),
            ("https://[2001:db8::1]:6443", "2001:db8::1", true),
            ("https://[2001:db8::1]:6443", "[2001:db8::1]:6443", true),
            ("https://127.0.0.1:6443", "", true),
            ("https://localhost", "", true),
            ("http://api.example.org", "", true),
        ] {
            let variables = [("HTTPS_PROXY", ""), ("https_proxy", "proxy.test:3128"), ("NO_PROXY", no_proxy)];
            let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, v)| (*v).to_owned());
            assert_eq!(of_environment(&server.parse().unwrap(), variable).is_none(), is_direct, "{server} {no_proxy}");
        }
    }
}
