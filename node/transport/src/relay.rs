//! Connections that begin at the relay. They use an endpoint of Iroh, which exists only with `--relay`.
//!
//! That endpoint has a UDP port of its own for hole punching, except with `--metered`: where no path is fast, Iroh
//! punches again every minute. Iroh also asks the relay for this node's public address every 23 seconds, for 10 kB each
//! time. It does so only while the relay is in its list, and stays connected without that. So the relay is listed only
//! while the answer is of use.

use super::congestion::Meter;
use super::connection::{Connection, configure};
use super::endpoint::TransportError;
use super::metrics::TransportMetrics;
use super::tls::ALPN;
use crate::config::{Config, Relay};
use futures::StreamExt as _;
use iroh::dns::{DnsResolver, FallbackMode};
use iroh::endpoint::{ConnectOptions, Incoming, NetReportConfig, PortmapperConfig, QuicTransportConfig};
use iroh::endpoint::{RelayStatus, presets};
use iroh::tls::CaTlsConfig;
use iroh::{Endpoint, EndpointAddr, EndpointId, RelayMap, RelayMode, RelayUrl, Watcher as _};
use peat_cli::output::root_cause;
use peat_node_identity::Identity;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Shorter interruptions are not logged.
const OUTAGE_AFTER: Duration = Duration::from_secs(5);

/// How long the first packet of a handshake is expected to wait for its answer. The way to the relay is TCP, so it is
/// rarely lost.
pub(super) const FIRST_ANSWER: Duration = Duration::from_secs(3);

/// Interval of pings of the side that dialled. The other has the longest that Iroh allows, and so sends none.
const KEEP_ALIVE: Duration = Duration::from_secs(4);
const MAX_KEEP_ALIVE: Duration = Duration::from_secs(5);

/// On a thin link, a new connection has this long to find a direct path.
const PUNCH_TIME: Duration = Duration::from_secs(30);

/// While Iroh has not found the relay and a link is thin, it looks for this many seconds of every ten minutes.
const SEARCH_SECONDS: u64 = 10;

/// What decides whether Iroh should ask the relay for the public address, of one connection or dial.
#[derive(Debug, Clone, Copy)]
pub(super) struct Use {
    pub(super) is_relayed: bool,
    pub(super) is_thin: bool,
    pub(super) age: Duration,
}

/// Whether Iroh should ask. Its first answer also makes it connect to the relay.
fn needs_discovery(has_found_relay: bool, can_punch: bool, connections: &[Use], uptime: Duration) -> bool {
    if has_found_relay {
        can_punch && connections.iter().any(|used| used.is_relayed && (!used.is_thin || used.age < PUNCH_TIME))
    } else {
        uptime.as_secs() % 600 < SEARCH_SECONDS || !connections.iter().any(|used| used.is_thin)
    }
}

/// The endpoint at the relay.
#[derive(Debug)]
pub(super) struct RelayEndpoint {
    pub(super) endpoint: Endpoint,
    pub(super) url: RelayUrl,
    can_punch: bool,
}

impl RelayEndpoint {
    /// None without `--relay`.
    pub(super) async fn bind(identity: &Identity, config: &Config) -> Result<Option<Self>, TransportError> {
        let Some(Relay { url, authorities }) = &config.relay else { return Ok(None) };
        let address = SocketAddr::new(config.bind.unwrap_or_else(|| Ipv4Addr::UNSPECIFIED.into()), 0);
        let failed = |source: Box<dyn std::error::Error + Send + Sync>| TransportError::Bind { address, source };
        let mut reports = NetReportConfig::default();
        reports.captive_portal_check = false;
        let mut builder = Endpoint::builder(presets::Minimal)
            .secret_key(identity.secret())
            .alpns(vec![ALPN.to_vec()])
            .relay_mode(RelayMode::Custom(RelayMap::from(url.clone())))
            .ca_tls_config(authorities.clone().map_or_else(CaTlsConfig::default, CaTlsConfig::custom_roots))
            .dns_resolver(DnsResolver::builder().with_system_defaults().with_fallback_mode(FallbackMode::Never).build())
            .clear_address_lookup()
            .net_report_config(reports)
            .portmapper_config(PortmapperConfig::Disabled);
        if config.is_metered {
            builder = builder.clear_ip_transports();
        } else if config.bind.is_some() {
            builder = builder.clear_ip_transports().bind_addr(address).map_err(|error| failed(Box::new(error)))?;
        }
        let endpoint = builder.bind().await.map_err(|error| failed(Box::new(error)))?;
        Ok(Some(Self { endpoint, url: url.clone(), can_punch: !config.is_metered }))
    }

    /// The error is for people.
    pub(super) async fn connect(&self, id: EndpointId) -> Result<Connection, String> {
        let (target, meter) = (EndpointAddr::new(id).with_relay_url(self.url.clone()), Arc::default());
        let options = ConnectOptions::new().with_transport_config(transport(&meter, KEEP_ALIVE));
        let connecting =
            self.endpoint.connect_with_opts(target, ALPN, options).await.map_err(|error| root_cause(&error))?;
        Ok(Connection::relayed(connecting.await.map_err(|error| root_cause(&error))?, meter))
    }

    pub(super) fn accept(&self, incoming: Incoming) -> impl Future<Output = Option<Connection>> + use<> {
        let (server, meter) = (self.endpoint.create_server_config_builder(vec![ALPN.to_vec()]), Arc::default());
        let server = Arc::new(server.set_transport_config(transport(&meter, MAX_KEEP_ALIVE)).build());
        async move { Some(Connection::relayed(incoming.accept_with(server).ok()?.await.ok()?, meter)) }
    }

    /// Switches Iroh's address discovery on and off, by the present `connections`. Never resolves.
    pub(super) async fn limit_discovery(&self, connections: impl Fn() -> Vec<Use>) {
        let (started, mut removed) = (Instant::now(), None);
        loop {
            sleep(Duration::from_secs(1)).await;
            let has_found_relay = !self.endpoint.home_relay_status().get().is_empty();
            let is_needed = needs_discovery(has_found_relay, self.can_punch, &connections(), started.elapsed());
            if let Some(config) = removed.take_if(|_| is_needed) {
                self.endpoint.insert_relay(self.url.clone(), config).await;
            } else if !is_needed && removed.is_none() {
                removed = self.endpoint.remove_relay(&self.url).await;
            }
        }
    }

    /// Watches the connection to the relay until the node stops, for a gauge and the log. Iroh reconnects by itself.
    pub(super) async fn monitor(&self, metrics: &TransportMetrics, stop: &CancellationToken) {
        let url = &self.url;
        let mut changes = pin!(self.endpoint.home_relay_status().stream());
        let (mut is_connected, mut last_error) = (false, None);
        // Whether the last log line said that the relay is connected.
        let mut logged_connected = None;
        let mut outage_at = Instant::now() + OUTAGE_AFTER;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                relays = changes.next() => {
                    let Some(relays) = relays else { return };
                    let was_connected = std::mem::replace(&mut is_connected, relays.iter().any(RelayStatus::is_connected));
                    let error = relays.iter().find_map(RelayStatus::last_error).map(|error| format!(": {error:#}"));
                    last_error = error.or(last_error);
                    metrics.relay_connected(is_connected);
                    if is_connected && logged_connected != Some(true) {
                        info!("peers can meet this node at the relay {url}");
                        (logged_connected, last_error) = (Some(true), None);
                    } else if was_connected && !is_connected {
                        outage_at = Instant::now() + OUTAGE_AFTER;
                    }
                }
                () = sleep_until(outage_at), if !is_connected && logged_connected != Some(false) => {
                    let error = last_error.as_deref().unwrap_or_default();
                    warn!("the relay {url} cannot be reached, the node tries again{error}");
                    logged_connected = Some(false);
                }
            }
        }
    }
}

fn transport(meter: &Arc<Meter>, keep_alive: Duration) -> QuicTransportConfig {
    configure!(QuicTransportConfig::builder(), meter, FIRST_ANSWER / 3)
        .keep_alive_interval(keep_alive)
        .default_path_keep_alive_interval(keep_alive)
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thin_links_pay_for_address_discovery_only_briefly() {
        let late = PUNCH_TIME * 2;
        let needs =
            |found, is_relayed, is_thin, age| needs_discovery(found, true, &[Use { is_relayed, is_thin, age }], late);
        assert!(needs(true, true, false, late) && needs(true, true, true, Duration::ZERO));
        assert!(!needs(true, true, true, late) && !needs(true, false, false, Duration::ZERO));
        assert!(needs(false, false, false, late) && !needs(false, false, true, late));
    }
}
