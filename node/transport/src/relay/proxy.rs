//! The web proxy of a network that has no other way out. The node asks it for a tunnel to the relay (RFC 9110, 9.3.6).

use crate::config::Proxy;
use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::{fmt, io};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Most bytes of the head of an answer.
const MAX_HEAD_BYTES: usize = 16 * 1024;

impl Proxy {
    /// Checks the URL of a proxy. The error does not repeat it.
    ///
    /// # Errors
    /// The rest of a sentence about it.
    pub fn check(url: &str) -> Result<(), &'static str> {
        let any = Uri::from_static("https://relay.invalid");
        // The parser would end a password at such a character, and might take its beginning for the address.
        let authority = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
        let is_plain = !authority.contains(['/', '?', '#']) && authority.matches('@').count() <= 1;
        let proxy = if is_plain { Matcher::builder().all(url).build().intercept(&any) } else { None };
        match proxy {
            Some(proxy) if proxy.uri().scheme_str() == Some("http") && has_valid_port(proxy.uri()) => Ok(()),
            Some(proxy) if proxy.uri().scheme_str() != Some("http") => Err("must begin with http://, also for https"),
            Some(_) | None => Err("is not http://[NAME:PASSWORD@]HOST[:PORT]; write special characters as %XX"),
        }
    }

    /// None: the relay is reached directly.
    pub(super) fn to(&self, relay: &str) -> Option<Hop> {
        let matcher =
            Matcher::builder().https(&*self.for_https).http(&*self.for_http).no(exceptions(&self.except)).build();
        matcher.intercept(&relay.parse().ok()?).map(Hop)
    }
}

/// Rewrites the forms of `NO_PROXY` that other programs accept: spaces, `*.DOMAIN`, a final dot, and a port.
fn exceptions(list: &str) -> String {
    Vec::from_iter(list.split([',', ' ']).map(plain_host)).join(",")
}

/// An entry of `NO_PROXY` without its port, its `*.` and its final dot.
fn plain_host(entry: &str) -> String {
    let host = entry.split_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(entry, |(host, _)| host);
    host.strip_prefix("*.").unwrap_or(host).trim_end_matches('.').to_owned()
}

/// The parser takes any text for a port.
fn has_valid_port(uri: &Uri) -> bool {
    uri.port().is_some() || uri.authority().is_some_and(|authority| authority.as_str() == authority.host())
}

/// The proxy for one relay.
pub(super) struct Hop(Intercept);

impl Hop {
    /// Its host and port, as a resolver takes them.
    pub(super) fn address(&self) -> (&str, u16) {
        (self.0.uri().host().unwrap_or_default().trim_matches(['[', ']']), self.0.uri().port_u16().unwrap_or(80))
    }

    /// Makes `stream`, which leads to the proxy, a tunnel to `target`: `HOST:PORT`.
    pub(super) async fn connect(&self, stream: &mut TcpStream, target: &str) -> io::Result<()> {
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
        if let Some(credentials) = self.0.basic_auth() {
            request.extend([b"Proxy-Authorization: ", credentials.as_bytes(), b"\r\n"].concat());
        }
        request.extend(b"\r\n");
        stream.write_all(&request).await?;
        // Byte by byte, because all that follows the head belongs to the relay.
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && !head.ends_with(b"\n\n") && head.len() < MAX_HEAD_BYTES {
            head.push(stream.read_u8().await.map_err(|_| io::Error::other("it has closed the connection"))?);
        }
        // Only the number is shown, since a proxy may repeat the request in its answer.
        let status = head.strip_prefix(b"HTTP/1.").and_then(|rest| str::from_utf8(rest.get(2..5)?).ok()?.parse().ok());
        let problem = match status {
            Some(200_u16..300) => return Ok(()),
            Some(status @ (401 | 407)) if self.0.basic_auth().is_some() => {
                format!("it refuses the name or the password ({status})")
            }
            Some(407) => "it needs credentials (407): write http://NAME:PASSWORD@HOST:PORT".to_owned(),
            Some(403) => format!("it forbids a tunnel to {target} (403): many proxies allow only port 443"),
            Some(status) => format!("it has not reached {target} ({status})"),
            None => "it is no HTTP proxy".to_owned(),
        };
        Err(io::Error::other(problem))
    }
}

/// Without its credentials.
impl fmt::Display for Hop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = self.address();
        write!(f, "the proxy {host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_is_chosen_as_curl_does_and_shown_without_its_password() {
        let except = ".example.org, 10.0.0.0/8".to_owned();
        let proxy = Proxy { for_https: "me:s3cret@squid:3128".to_owned(), except, ..Proxy::default() };
        let relays = ["https://relay.test/", "http://relay.test/", "https://a.example.org/", "https://10.1.2.3:3343/"];
        let hops = relays.map(|relay| proxy.to(relay).map(|hop| hop.to_string()));
        assert_eq!(hops, [Some("the proxy squid:3128".to_owned()), None, None, None]);
        assert!(!format!("{proxy:?}").contains("s3cret"));
        let urls = ["http://[::1]:3128/", "squid", "socks5://squid:1080", "http://me:pass/word@squid", "http://a b"];
        assert_eq!(urls.map(|url| Proxy::check(url).is_ok()), [true, true, false, false, false]);
        for cut_short in ["http://me:4711#x@squid", "http://me:47/11@squid", "http://me:47?@squid", "me:a@b@squid"] {
            assert!(Proxy::check(cut_short).is_err(), "{cut_short}");
        }
        for except in ["*.test", "relay.test:443", "a.b relay.test", "relay.test.", "*"] {
            assert!(Proxy { except: except.to_owned(), ..proxy.clone() }.to(relays[0]).is_none(), "{except}");
        }
    }
}
