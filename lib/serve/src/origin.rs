//! Which web pages may call a server.
//!
//! A browser sends requests of any site's pages to a server. After DNS rebinding, when the name of a site leads to this
//! machine, it even takes them for requests of the server's own pages. So only those by `localhost` or an IP address,
//! which no DNS server controls, count as its own. Programs send neither `Origin` nor `Sec-Fetch-Site`, and pass.
//!
//! Without TLS, a browser's GET to the name of its page has neither header. [`check_host`] covers that case.

use axum::http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT};
use axum::http::uri::Authority;
use axum::http::{HeaderValue, Method, Request};
use std::net::{IpAddr, Ipv4Addr};

/// Ends of names that are reserved for private networks, so that no website has one: RFC 6761, 6762 and 8375, and ICANN's
/// resolution on `.internal`.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".local", ".home.arpa", ".internal"];

/// Checks a request by the headers that only browsers send. `allowed`: further origins that may call, or `*`.
///
/// Returns the origin of a page that may call. None: the request names none.
///
/// # Errors
/// The site of any other page, in words for a message.
pub fn check<B>(request: &Request<B>, allowed: &[String]) -> Result<Option<HeaderValue>, String> {
    let headers = request.headers();
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let host = host(request);
    let own = address(host);
    let refused = match (headers.get(ORIGIN), text("sec-fetch-site")) {
        (None, None) => return Ok(None),
        (Some(value), _) => {
            let origin = value.to_str().unwrap_or_default();
            let is_own = own.is_some() && host_of(origin).and_then(address) == own;
            if is_own || allowed.iter().any(|allowed| allowed == "*" || allowed == origin) {
                return Ok(Some(value.clone()));
            }
            format!("`{origin}`")
        }
        // Browsers send no origin when they open a page or load a part of it.
        (None, Some(site)) => {
            let is_opened =
                site == "none" || (request.method() == Method::GET && text("sec-fetch-dest") == Some("document"));
            let is_own = own.is_some() || is_allowed(host, allowed);
            if is_own && (is_opened || site == "same-origin") {
                return Ok(None);
            }
            if is_own { "another site".to_owned() } else { format!("`{host}`") }
        }
    };
    Err(refused)
}

/// Checks the host of a request that has passed [`check`], and has neither TLS nor a credential.
///
/// # Errors
/// The host, in words for a message, if a browser has used a name that a website may control.
pub fn check_host<B>(request: &Request<B>, allowed: &[String]) -> Result<(), String> {
    let host = host(request);
    // After DNS rebinding, the page and the server have one origin, so a request that names another one is not from there.
    let names_origin = request.headers().contains_key(ORIGIN);
    if !names_origin && is_from_browser(request) && is_public_name(host) && !is_allowed(host, allowed) {
        return Err(format!("`{host}`"));
    }
    Ok(())
}

/// A page can change the value of `Accept-Language`, but cannot keep its browser from sending the header. Some browsers
/// also let it change `User-Agent`, so either sign counts.
fn is_from_browser<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    // The `fetch` of Node.js sends this with a language. Without TLS, no browser sends it to a public name, and no page
    // may set it.
    if headers.contains_key("sec-fetch-mode") {
        return false;
    }
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    headers.contains_key(ACCEPT_LANGUAGE) || agent.contains("AppleWebKit/") || agent.contains("Gecko/")
}

/// Whether the owner of a website can make `HOST[:PORT]` lead to any address.
fn is_public_name(host: &str) -> bool {
    if address(host).is_some() {
        return false;
    }
    let Ok(authority) = host.parse::<Authority>() else { return true };
    let name = authority.host().to_ascii_lowercase();
    name.contains('.') && !PRIVATE_SUFFIXES.iter().any(|suffix| name.trim_end_matches('.').ends_with(suffix))
}

/// Whether one of the `allowed` origins has this `HOST[:PORT]`.
fn is_allowed(host: &str, allowed: &[String]) -> bool {
    allowed.iter().any(|allowed| allowed == "*" || host_of(allowed) == Some(host))
}

/// Whether the request names the server as `localhost` or by a loopback address.
///
/// After DNS rebinding, a GET without TLS has none of the headers that [`check`] reads. Only its host gives it away.
pub fn is_for_loopback<B>(request: &Request<B>) -> bool {
    address(host(request)).is_some_and(|(ip, _)| ip.is_loopback())
}

/// `HOST[:PORT]` of a request. HTTP/2 has it in the URI.
fn host<B>(request: &Request<B>) -> &str {
    let of_uri = request.uri().authority().map(Authority::as_str);
    of_uri.or_else(|| request.headers().get(HOST)?.to_str().ok()).unwrap_or_default()
}

/// `HOST[:PORT]` of an origin.
fn host_of(origin: &str) -> Option<&str> {
    origin.split_once("://").map(|(_, host)| host)
}

/// Where `HOST[:PORT]` leads if no DNS server decides it. All names of loopback are one address.
fn address(host: &str) -> Option<(IpAddr, Option<u16>)> {
    let authority: Authority = host.parse().ok()?;
    let ip: IpAddr = match authority.host() {
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        host => host.trim_matches(['[', ']']).parse().ok()?,
    };
    let ip = if ip.is_loopback() { Ipv4Addr::LOCALHOST.into() } else { ip };
    Some((ip, authority.port_u16()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWED: &str = "https://app.example";

    /// Whether a request with these headers gets CORS headers. None: it is refused.
    fn admitted(method: &str, headers: &[(&str, &str)], allowed: &[&str]) -> Option<bool> {
        let request = headers.iter().fold(Request::builder().method(method).uri("/a/b"), |request, (name, value)| {
            request.header(*name, *value)
        });
        let allowed: Vec<String> = allowed.iter().map(ToString::to_string).collect();
        check(&request.body(()).unwrap(), &allowed).ok().map(|origin| origin.is_some())
    }

    #[test]
    fn programs_may_use_any_name_of_the_node() {
        for host in ["localhost:50051", "peat.example", "10.0.0.1:1"] {
            assert_eq!(admitted("POST", &[("host", host)], &[]), Some(false), "{host}");
            assert_eq!(admitted("POST", &[("host", host), ("sec-fetch-mode", "cors")], &[]), Some(false), "Node.js");
        }
    }

    #[test]
    fn own_pages_have_a_name_that_no_dns_server_controls() {
        for (host, origin, own) in [
            ("localhost:50051", "http://localhost:50051", true),
            ("127.0.0.1:50051", "http://127.0.0.1:50051", true),
            ("[::1]:50051", "http://[::1]:50051", true),
            ("10.0.0.1", "https://10.0.0.1", true),
            ("evil.example:50051", "http://evil.example:50051", false),
            ("localhost.evil.example:50051", "http://localhost.evil.example:50051", false),
            ("127.0.0.1.evil.example:50051", "http://127.0.0.1.evil.example:50051", false),
            ("localhost:50051", "http://evil.example:50051", false),
            ("localhost:50051", "http://localhost:8080", false),
            ("127.0.0.1:50051", "http://localhost:50051", true),
            ("127.0.0.1:50051", "http://203.0.113.5:50051", false),
            ("203.0.113.5:50051", "http://localhost:50051", false),
            ("localhost:50051", "null", false),
            ("localhost:50051", "", false),
            ("", "", false),
        ] {
            let headers = [("host", host), ("origin", origin)];
            assert_eq!(admitted("POST", &headers, &[]), own.then_some(true), "{origin} at {host}");
            let headers = [("host", host), ("origin", origin), ("sec-fetch-site", "same-origin")];
            assert_eq!(admitted("POST", &headers, &[ALLOWED]), own.then_some(true), "{origin} at {host}");
        }
    }

    #[test]
    fn named_origins_get_cors_headers() {
        for (origin, allowed, admits) in [
            (ALLOWED, &["http://localhost:3000", ALLOWED][..], true),
            ("http://evil.example", &["*"], true),
            ("null", &["*"], true),
            ("http://app.example", &[ALLOWED], false),
            ("https://app.example:8443", &[ALLOWED], false),
            ("https://app.example.evil.example", &[ALLOWED], false),
        ] {
            for method in ["POST", "OPTIONS"] {
                let headers = [("host", "localhost:50051"), ("origin", origin), ("sec-fetch-site", "cross-site")];
                assert_eq!(admitted(method, &headers, allowed), admits.then_some(true), "{method} {origin}");
            }
        }
    }

    #[test]
    fn pages_open_by_address_or_link_but_not_within_other_sites() {
        for (host, site, destination, opens) in [
            ("localhost:50051", "none", "document", true),
            ("localhost:50051", "same-origin", "script", true),
            ("localhost:50051", "cross-site", "document", true),
            ("localhost:50051", "cross-site", "iframe", false),
            ("localhost:50051", "cross-site", "image", false),
            ("localhost:50051", "same-site", "script", false),
            ("evil.example:50051", "none", "document", false),
            ("evil.example:50051", "same-origin", "script", false),
            ("app.example", "none", "document", true),
        ] {
            let headers = [("host", host), ("sec-fetch-site", site), ("sec-fetch-dest", destination)];
            assert_eq!(admitted("GET", &headers, &[ALLOWED]), opens.then_some(false), "{host} {site} {destination}");
        }
        let form = [("host", "localhost"), ("sec-fetch-site", "cross-site"), ("sec-fetch-dest", "document")];
        assert_eq!(admitted("POST", &form, &[]), None, "a form of another site");
    }

    fn passes_host_check(host: &str, headers: &[(&str, &str)], allowed: &[&str]) -> bool {
        let mut request = Request::get("/files/").header("host", host);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let allowed: Vec<String> = allowed.iter().map(ToString::to_string).collect();
        check_host(&request.body(()).unwrap(), &allowed).is_ok()
    }

    #[test]
    fn browsers_read_only_by_names_that_no_website_controls() {
        for (host, passes) in [
            ("10.0.0.1:50051", true),
            ("[fd00::1]:50051", true),
            ("localhost:50051", true),
            ("bridge:50051", true),
            ("Bridge.LOCAL:50051", true),
            ("peat.fleet.svc.cluster.local", true),
            ("bridge.local.", true),
            ("example.", false),
            ("peat.home.arpa", true),
            ("peat.internal", true),
            ("peat.example:50051", true),
            ("peat.example:50052", false),
            ("other.example:50051", false),
            ("other.example.:50051", false),
            ("peat.local.other.example", false),
            ("peat.notlocal", false),
            ("10.0.0.1.other.example", false),
        ] {
            let headers = [("accept-language", "en")];
            assert_eq!(passes_host_check(host, &headers, &["http://peat.example:50051"]), passes, "{host}");
            assert!(passes_host_check(host, &headers, &["*"]), "{host}");
        }
    }

    #[test]
    fn programs_read_by_any_name() {
        const FIREFOX: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0";
        const SAFARI: &str = "Mozilla/5.0 (Macintosh) AppleWebKit/605.1.15 (KHTML, like Gecko) Safari/605.1.15";
        for (headers, passes) in [
            (&[("user-agent", "curl/8.5.0")][..], true),
            (&[("user-agent", "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4.1")], true),
            (&[("user-agent", "node"), ("accept-language", "*"), ("sec-fetch-mode", "cors")], true),
            (&[("user-agent", FIREFOX), ("origin", ALLOWED)], true),
            (&[("user-agent", FIREFOX)], false),
            (&[("user-agent", SAFARI)], false),
            (&[("user-agent", "curl/8.5.0"), ("accept-language", "")], false),
        ] {
            assert_eq!(passes_host_check("peat.example:50051", headers, &[ALLOWED]), passes, "{headers:?}");
        }
    }

    #[test]
    fn only_names_of_loopback_are_for_loopback() {
        for (host, is_loopback) in [
            ("localhost:1", true),
            ("127.0.0.1:1", true),
            ("[::1]:1", true),
            ("203.0.113.5:1", false),
            ("localhost.other.example:1", false),
            ("", false),
        ] {
            let request = Request::get("/").header("host", host).body(()).unwrap();
            assert_eq!(is_for_loopback(&request), is_loopback, "{host}");
        }
    }

    #[test]
    fn host_of_http_2_is_in_the_uri() {
        let request = Request::post("http://localhost:50051/a/b").header("origin", "http://localhost:50051");
        assert!(check(&request.body(()).unwrap(), &[]).is_ok());
    }
}
