//! Addresses of an API.

use crate::OptionsError;
use std::net::IpAddr;
use std::path::PathBuf;

/// The address of an API.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Address {
    Tcp(http::Uri),
    Tls(http::Uri),
    Unix(PathBuf),
}

impl Address {
    pub(crate) fn parse(url: &str) -> Result<Self, OptionsError> {
        const FORMS: &str = "http://HOST:PORT, https://HOST:PORT and unix:///PATH";
        let wrong = || OptionsError::new("api", format!("`{url}` is none of {FORMS}"));
        if let Some(path) = url.strip_prefix("unix://") {
            let path = PathBuf::from(path);
            return if path.is_absolute() { Ok(Self::Unix(path)) } else { Err(wrong()) };
        }
        // The form of --listen is the one that people have at hand.
        let (scheme, authority) = match url.strip_prefix("https://") {
            Some(authority) => ("https", authority),
            None => ("http", url.strip_prefix("http://").or_else(|| url.strip_prefix("tcp://")).unwrap_or(url)),
        };
        let authority = authority.strip_suffix('/').unwrap_or(authority);
        if authority.contains('/') {
            return Err(wrong());
        }
        let uri: http::Uri = format!("{scheme}://{authority}").parse().map_err(|_| wrong())?;
        if uri.port().is_none() || uri.host().is_none_or(str::is_empty) {
            return Err(wrong());
        }
        Ok(if scheme == "https" { Self::Tls(uri) } else { Self::Tcp(uri) })
    }

    /// Whether nobody on the way can read the traffic.
    pub(crate) fn is_private(&self) -> bool {
        match self {
            Self::Tls(_) | Self::Unix(_) => true,
            Self::Tcp(uri) => {
                let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
                host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_http_https_or_unix() {
        for url in ["http://127.0.0.1:50051", "http://127.0.0.1:50051/", "tcp://127.0.0.1:50051", "127.0.0.1:50051"] {
            assert_eq!(Address::parse(url).unwrap(), Address::Tcp("http://127.0.0.1:50051".parse().unwrap()), "{url}");
        }
        let tls = Address::parse("https://peat.example:50051/").unwrap();
        assert_eq!(tls, Address::Tls("https://peat.example:50051".parse().unwrap()));
        assert_eq!(Address::parse("unix:///run/peat.sock").unwrap(), Address::Unix("/run/peat.sock".into()));
        for url in [
            "https://127.0.0.1",
            "https://h:1/path",
            "unix://relative",
            "http://127.0.0.1",
            "http://",
            "http://h:1/path",
            ":1",
        ] {
            assert!(Address::parse(url).is_err(), "{url}");
        }
    }

    #[test]
    fn tokens_go_to_private_addresses_only() {
        let private = |url| Address::parse(url).unwrap().is_private();
        for url in ["http://127.0.0.1:1", "http://[::1]:1", "http://localhost:1", "https://peat.example:1", "unix:///s"]
        {
            assert!(private(url), "{url}");
        }
        for url in ["http://peat.example:1", "http://10.0.0.1:1", "tcp://[fd00::1]:1", "http://localhost.example:1"] {
            assert!(!private(url), "{url}");
        }
    }
}
