//! Discovery on the local network by mDNS and DNS-SD (RFC 6762, RFC 6763).
//!
//! The crate `mdns-sd` sends and receives the packets in its own thread, the daemon. The daemon follows the addresses
//! of this machine, and caches all records of the service until they expire. It is restarted if its cache is flooded
//! with more than [`MAX_CACHED_RECORDS`].
//!
//! It announces this node when it starts and when the network changes, and at no other time (RFC 6762, section 8.3).
//! Nodes that start later send queries, which it answers.

use super::Context;
use super::announcement::{
    APP_ID, AnnouncedAddress, Announcement, BoundAddresses, ENDPOINT_ID, LocalNode, PARTIAL, SERVICE_TYPE,
    announced_ports,
};
use super::candidates::{Candidate, CandidateTable};
use super::metrics::Ignored;
use mdns_sd::{
    DaemonStatus, EnabledIntf, Error, IfKind, Receiver, ResolvedService, ScopedIp, ServiceDaemon, ServiceEvent,
    ServiceInfo,
};
use peat_node_core::Input;
use peat_node_messages::Message;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

/// Interval at which the cache and the interfaces of the daemon are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of records in the cache of the daemon: about six for each peer, and some megabytes in all.
const MAX_CACHED_RECORDS: i64 = 8192;

/// Events that are handled before the changes are published.
const EVENT_BATCH: usize = 256;

/// After the table of candidates was full, the cached services are read again at this interval.
const OVERFLOW_INTERVAL: Duration = Duration::from_secs(60);

/// How long others cache the port and addresses of this node, in seconds.
///
/// RFC 6762 recommends this value for records without addresses, and two minutes for the others. But every node asks
/// for each record again before it expires, which with many nodes is much traffic. An outdated address does no harm
/// here, because the handshake authenticates the node behind it.
const ADDRESS_TTL: u32 = 4500;

/// The daemon sends goodbyes at once, unless it is busy.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(500);

/// Announces this node and discovers others until `stop`.
pub(super) async fn run(context: Context, bound: Vec<SocketAddr>, stop: CancellationToken) {
    let mut discovery = MdnsDiscovery {
        context,
        bound,
        candidates: CandidateTable::default(),
        browsed_at: Duration::ZERO,
        logged_reachable: None,
    };
    let silence = discovery.context.silence.clone();
    while stop.run_until_cancelled(silence.wait_for(false)).await.is_some() {
        let Some(sending) = silence.may_send() else { continue };
        let ended = match ServiceDaemon::new() {
            Ok(daemon) => {
                let ended = tokio::select! {
                    ended = discovery.run_daemon(&daemon, &stop) => ended,
                    () = silence.wait_for(true) => Ok(()),
                };
                send_goodbye(&daemon).await;
                ended
            }
            Err(error) => Err(error),
        };
        drop(sending);
        if let Err(error) = ended {
            discovery.report_interfaces(0, &error.to_string());
        }
        // The next daemon discovers all peers again.
        discovery.candidates.retain(|_| false);
        if stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await.is_none() {
            return;
        }
        discovery.context.publish(&mut discovery.candidates).await;
    }
}

struct MdnsDiscovery {
    context: Context,
    bound: Vec<SocketAddr>,
    /// By name of the service instance.
    candidates: CandidateTable<String>,
    /// Uptime at the last [`MdnsDiscovery::browse`].
    browsed_at: Duration,
    /// Whether the last log line said that mDNS reaches other machines.
    logged_reachable: Option<bool>,
}

impl MdnsDiscovery {
    /// Runs until `stop`, or until the daemon must be restarted.
    async fn run_daemon(&mut self, daemon: &ServiceDaemon, stop: &CancellationToken) -> Result<(), Error> {
        let mut events = self.browse(daemon)?;
        self.register(daemon)?;
        let mut check_at = Instant::now() + CHECK_INTERVAL / 5;
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = sleep_until(check_at) => {
                    // The daemon may hang, and shutdown must not wait for it.
                    let Some(records) = stop.run_until_cancelled(self.check(daemon)).await else { return Ok(()) };
                    if records? > MAX_CACHED_RECORDS {
                        debug!("restarting the mDNS daemon: its cache is flooded with announcements");
                        return Ok(());
                    }
                    // The daemon answers requests in order, and has answered `check`. So all services that it knew at
                    // the last browse have been handled if no event waits, unless it dropped the receiver.
                    if events.is_empty() && !events.is_disconnected() {
                        self.candidates.remove_not_seen_since(self.browsed_at);
                        self.context.publish(&mut self.candidates).await;
                    }
                    let is_due = self.context.uptime() - self.browsed_at >= OVERFLOW_INTERVAL;
                    if is_due && self.candidates.take_overflow() {
                        events = self.browse(daemon)?;
                    }
                    check_at = Instant::now() + CHECK_INTERVAL;
                }
                event = events.recv_async() => match event {
                    Ok(event) => self.handle_events(event, &events).await,
                    // The daemon drops a receiver that is too slow, and would drop a new one too without a pause.
                    Err(_) => {
                        if stop.run_until_cancelled(sleep(CHECK_INTERVAL / 5)).await.is_none() {
                            return Ok(());
                        }
                        events = self.browse(daemon)?;
                    }
                },
            }
        }
    }

    /// Receives all cached services, then changes.
    ///
    /// Events that the previous receiver had not read are lost, removals included. So services that are not received
    /// again are removed at the next check.
    fn browse(&mut self, daemon: &ServiceDaemon) -> Result<Receiver<ServiceEvent>, Error> {
        self.browsed_at = self.context.uptime();
        daemon.browse(SERVICE_TYPE)
    }

    /// Lets the daemon announce this node and answer queries for it.
    fn register(&self, daemon: &ServiceDaemon) -> Result<(), Error> {
        let LocalNode { id, app_id } = &self.context.local;
        let mut txt = vec![(APP_ID, app_id.clone()), (ENDPOINT_ID, id.to_string())];
        txt.extend((!self.context.node.hold().is_all()).then(|| (PARTIAL, "1".to_owned())));
        for (number, (port, addresses)) in announced_ports(&self.bound).into_iter().enumerate() {
            // The short id, because a DNS label has at most 63 bytes.
            let name = format!("peat-{}-{number}", id.short());
            let host = format!("{name}.local.");
            let new = |ip: &str| ServiceInfo::new(SERVICE_TYPE, &name, &host, ip, port, &txt[..]);
            let mut service = match addresses {
                BoundAddresses::One(ip) => new(&ip.to_string())?,
                BoundAddresses::All | BoundAddresses::AllIpv4 | BoundAddresses::AllIpv6 => new("")?.enable_addr_auto(),
            };
            match addresses {
                BoundAddresses::AllIpv4 => service.set_interfaces(vec![IfKind::IPv4]),
                BoundAddresses::AllIpv6 => service.set_interfaces(vec![IfKind::IPv6]),
                BoundAddresses::All | BoundAddresses::One(_) => {}
            }
            service.set_host_ttl(ADDRESS_TTL)?;
            daemon.register(service)?;
        }
        Ok(())
    }

    /// Handles `first` and the events that wait behind it.
    async fn handle_events(&mut self, first: ServiceEvent, events: &Receiver<ServiceEvent>) {
        let connected = self.context.connected_peers();
        for event in std::iter::once(first).chain(events.try_iter()).take(EVENT_BATCH) {
            match event {
                ServiceEvent::ServiceResolved(service) => {
                    let added = self.parse(&service).and_then(|candidate| {
                        let name = service.fullname.clone();
                        let uptime = self.context.uptime();
                        let is_connected = |peer: &_| connected.contains(peer);
                        let is_added = self.candidates.insert(name, candidate, uptime, is_connected);
                        if is_added { Ok(()) } else { Err(Ignored::Full) }
                    });
                    if let Err(reason) = added {
                        self.context.metrics.ignored(reason);
                        self.candidates.retain(|name| *name != service.fullname);
                    } else if let Some(peer) = self.candidates.peer(&service.fullname) {
                        let hint = Input::PeerIsPartial { peer, is_partial: service.get_property(PARTIAL).is_some() };
                        // Fails only when the driver has stopped, and with it the node.
                        let _ = self.context.messages.send(Message::Event(hint)).await;
                    }
                }
                ServiceEvent::ServiceRemoved(_, removed) => self.candidates.retain(|name| *name != removed),
                // The others say that a search begins or ends, or that a service will be resolved.
                _ => {}
            }
        }
        self.context.publish(&mut self.candidates).await;
    }

    fn parse(&self, service: &ResolvedService) -> Result<Candidate, Ignored> {
        self.context.local.accept(Announcement {
            app_id: service.get_property_val_str(APP_ID),
            endpoint_id: service.get_property_val_str(ENDPOINT_ID),
            port: service.port,
            addresses: service.addresses.iter().filter_map(announced_address).collect(),
        })
    }

    /// Reports the interfaces of the daemon. Returns the number of cached records.
    async fn check(&mut self, daemon: &ServiceDaemon) -> Result<i64, Error> {
        let Ok(metrics) = daemon.get_metrics()?.recv_async().await else { return Err(Error::DaemonShutdown) };
        if let Ok(DaemonStatus::Running(state)) = daemon.status()?.recv_async().await {
            let interfaces = state.enabled_intfs().iter().filter(|interface| is_multicast(interface)).count();
            self.report_interfaces(interfaces, "no network interface has joined the multicast group");
        }
        Ok(metrics.iter().filter(|(name, _)| name.starts_with("cached-")).map(|(_, count)| count).sum())
    }

    /// Logs when mDNS begins or ceases to reach other machines. `reason`: why there are no interfaces.
    fn report_interfaces(&mut self, interfaces: usize, reason: &str) {
        self.context.metrics.interfaces(interfaces);
        let is_reachable = interfaces > 0;
        if self.logged_reachable.replace(is_reachable) == Some(is_reachable) {
            return;
        }
        if is_reachable {
            info!(interfaces, "mDNS discovery is running");
        } else {
            warn!(reason, "mDNS discovery reaches no other machine; the node tries again");
        }
    }
}

/// Whether the daemon uses the interface, and it is not loopback.
fn is_multicast(interface: &EnabledIntf) -> bool {
    let families = [interface.ipv4(), interface.ipv6()];
    families.into_iter().flatten().any(|family| family.is_joined() && !family.addrs().iter().all(IpAddr::is_loopback))
}

fn announced_address(address: &ScopedIp) -> Option<AnnouncedAddress> {
    let (ip, interface) = match address {
        ScopedIp::V4(ipv4) => ((*ipv4.addr()).into(), ipv4.interface_ids().first()),
        ScopedIp::V6(ipv6) => ((*ipv6.addr()).into(), Some(ipv6.scope_id())),
        // The enum is non-exhaustive.
        _ => return None,
    };
    let is_loopback_interface = || interface.is_some_and(|found| found.get_addrs().iter().any(IpAddr::is_loopback));
    Some(AnnouncedAddress { ip, from_loopback: address.is_loopback() && is_loopback_interface() })
}

/// Withdraws the announcement, so that others remove this node at once instead of after two minutes.
async fn send_goodbye(daemon: &ServiceDaemon) {
    // Fails if the daemon has stopped, and with it the announcement.
    if let Ok(stopped) = daemon.shutdown() {
        let _ = timeout(GOODBYE_TIMEOUT, stopped.recv_async()).await;
    }
}
