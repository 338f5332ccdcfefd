//! The settings of the transport.

use ipnet::IpNet;
use iroh::RelayUrl;
use peat_node_core::event::Address;
use rustls_pki_types::CertificateDer;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

/// Sockets, relay and kind of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// UDP port. 0 lets the system choose.
    pub udp_port: u16,
    /// IP address to bind. None: all, IPv4 and IPv6.
    pub bind: Option<IpAddr>,
    /// Relay for peers that cannot be reached directly.
    pub relay: Option<Relay>,
    /// The web proxy through which the relay is reached.
    pub proxy: Proxy,
    /// Whether all connections send little, except on free paths.
    pub is_metered: bool,
    /// Which paths cost money.
    pub tariff: Tariff,
    /// Whether the node is a partial replica.
    pub is_partial: bool,
    /// Whether the data directory of the node ends with its pod.
    pub is_ephemeral: bool,
    /// The bytes of memory that the process may take.
    pub memory_limit: usize,
}

/// What the paths of a node cost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tariff {
    /// Whether the node pays for each path that is not free.
    pub is_paid: bool,
    /// The paths that cost nothing, and that stay in use during radio silence.
    pub free: Vec<FreePath>,
    /// Most bytes in a month.
    pub budget: Option<u64>,
    /// The day of the month on which the count begins again, in UTC.
    pub billing_day: i8,
    /// Where the count is kept.
    pub data_dir: PathBuf,
}

/// An entry of `--unmetered`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FreePath {
    /// All that is routed through the interface of this name. A `*` at its end stands for any text.
    Interface(String),
    /// All that goes to this network.
    Network(IpNet),
}

/// The relay of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relay {
    /// Scheme, host and port, nothing else.
    pub url: RelayUrl,
    /// Certificate authorities of the relay. None: those that browsers trust.
    pub authorities: Option<Vec<CertificateDer<'static>>>,
}

impl Relay {
    /// The relay as the address of a peer.
    pub fn address(&self) -> Address {
        self.url.to_string()
    }
}

/// The proxies, as the usual environment variables name them. An empty text is none.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Proxy {
    /// For a relay with TLS: `http://[NAME:PASSWORD@]HOST[:PORT]`.
    pub for_https: String,
    /// For one without.
    pub for_http: String,
    /// The hosts, domains and networks that are reached without it.
    pub except: String,
    /// Why a variable is ignored, as a sentence.
    pub unusable: Option<String>,
    /// The CAs with which it signs, if it inspects TLS.
    pub authorities: Vec<CertificateDer<'static>>,
}

/// The URLs may have passwords.
impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}
