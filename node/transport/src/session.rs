//! The life of one connection: the mesh handshake, its frames, and its end.
//!
//! The *hub* is the cluster that other clusters and machines, its *sites*, have joined. The *terms* of a network path
//! say whether it is metered. They include its *allowance*: which priorities of documents its traffic budget still
//! permits.
//!
//! An *echo request* is a small datagram outside of any connection. Its reply shows that a node listens at an address.
//!
//! The *compression context* of a connection is the recent data that both sides remember, to compress later frames
//! against it. A large one compresses better, but takes more memory.

use super::close::{self, CloseCode, Refusal};
use super::connection::Connection;
use super::credentials::PeerProof;
use super::forward::Forwarder;
use super::handshake::{HandshakeData, HandshakeError, Offer, handshake};
use super::history::{CLONE_ADVICE, Cloned};
use super::keyring::{ChannelBinding, Role};
use super::metrics::HandshakeOutcome;
use super::streams::{OutgoingStream, StreamError, Streams};
use super::tariff::PathTerms;
use super::time::HandshakeTime;
use super::{LiveConnection, SHUTDOWN_TIMEOUT, Shared, notices, path, punch};
use futures::future::OptionFuture;
use noq::{RecvStream, SendStream};
use peat_node_core::access::{Origin, Place};
use peat_node_core::allowance::Allowance;
use peat_node_core::capability::{Capabilities, Capability};
use peat_node_core::event::{CloseReason, Direction, Input};
use peat_node_core::ids::{ConnId, PeerId};
use peat_node_core::sync::frame::packing::Context;
use peat_node_messages::Message;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::{info, warn};

/// Label of the TLS exporter that binds a proof to its connection.
pub(super) const EXPORTER_LABEL: &[u8] = b"EXPORTER-peat-mesh-proof";

/// The first and the longest interval between echo requests while a connection is silent.
const BYPASS_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));

/// A node allows one connection with a large compression context per this many bytes of its memory limit. Each such
/// context takes about 2 MB, so together they take an eighth of the limit. Whatever the limit, `is_crowded` allows at
/// least 16 and at most 128.
const MEMORY_FOR_LARGE_CONTEXT: usize = 16 << 20;

/// A connection whose peer has proved its membership.
pub(super) struct AuthenticatedConnection {
    pub(super) connection: Connection,
    pub(super) handshake: HandshakeData,
    context: Context,
    terms: PathTerms,
    /// Whether this node was a pod with restricted permissions before the handshake. If that changes later, the
    /// connection is closed, so that a new handshake shows the new permissions.
    was_restricted: bool,
    /// The stream of the handshake, which carries frames from then on.
    send: SendStream,
    recv: RecvStream,
}

impl Shared {
    /// Runs the mesh handshake on the first stream of `connection`.
    pub(super) async fn authenticate(
        &self,
        connection: &Connection,
        mut send: SendStream,
        mut recv: RecvStream,
        role: Role,
    ) -> Result<AuthenticatedConnection, HandshakeError> {
        let exporter = connection.exporter(EXPORTER_LABEL).ok_or(Refusal::Malformed)?;
        let binding = ChannelBinding { role, local: self.local_id, peer: connection.peer, exporter };
        let terms = self.terms(connection.peer, connection.address);
        let is_crowded = self.is_crowded();
        let capabilities = self.capabilities_to_offer(terms, is_crowded);
        let name = self.name.clone();
        let sites = self.credentials.sites();
        // The passport holds the certificates that a node presents to the hub or to another site.
        let passport = sites.and_then(|sites| sites.passport());
        let now = HandshakeTime::read(self.view.load().as_deref());
        // A site whose clock is far ahead rejects the hub's certificate as expired. The dialer sends its time, so that
        // the hub can report the wrong clock as the cause.
        let clock = (passport.is_some() && role == Role::Dialer).then_some(now.node.as_secs());
        let mut offer = Offer { capabilities, addresses: Vec::new(), name, process: self.process, passport, clock };
        // The dialer tries these addresses, to replace the relayed connection by a direct one.
        if connection.is_relayed() && role == Role::Acceptor {
            offer.addresses = self.interfaces.addresses(&self.bound_sockets());
        }
        let was_restricted = self.credentials.is_restricted();
        let data = handshake(&mut send, &mut recv, &self.credentials, &binding, &offer, now).await;
        let data = match data {
            Ok(data) => data,
            // The peer is a site that only asks for its certificate. This connection carries nothing else.
            Err(HandshakeError::Request(asked, passport)) => {
                self.answer_request(connection, send, &asked, passport.as_deref()).await?;
                return Err(HandshakeError::Request(asked, passport));
            }
            Err(error) => return Err(error),
        };
        // Until now the receive window was small, which limits the memory that an unauthenticated peer can occupy.
        connection.open_window();
        self.metrics.handshake(HandshakeOutcome::Accepted);
        let context = compression_context(is_crowded, data.offer.capabilities);
        Ok(AuthenticatedConnection {
            connection: connection.clone(),
            handshake: data,
            context,
            terms,
            was_restricted,
            send,
            recv,
        })
    }

    /// Whether this node has too many connections to afford a large compression context for another one.
    fn is_crowded(&self) -> bool {
        let large_contexts = (self.memory_limit / MEMORY_FOR_LARGE_CONTEXT).clamp(16, 128);
        self.connections().len() >= large_contexts
    }

    /// The capabilities that this node announces on a path with these `terms`.
    fn capabilities_to_offer(&self, terms: PathTerms, is_crowded: bool) -> Capabilities {
        // Files are the first to stop when the budget of a metered path runs low.
        let has_files = self.files.is_some() && terms.allowance == Allowance::All;
        terms
            .allowance
            .narrow(Capabilities::own(terms.is_metered))
            .with(Capability::Files, has_files)
            .with(Capability::Partial, self.is_partial)
            .with(Capability::Ephemeral, self.is_ephemeral)
            .with(Capability::Crowded, is_crowded)
    }

    /// Reports the connection to the driver, carries its frames, and reports its end.
    ///
    /// `addresses` are those at which this node would dial the peer again.
    pub(super) async fn serve(
        &self,
        authenticated: AuthenticatedConnection,
        direction: Direction,
        addresses: &[SocketAddr],
    ) {
        let AuthenticatedConnection {
            connection,
            handshake: HandshakeData { version, offer, proof },
            context,
            terms,
            was_restricted,
            send,
            recv,
        } = authenticated;
        let peer = connection.peer;
        // The limits of both sides apply: the smaller allowance counts, and the link is metered if either side says so.
        let capabilities = terms.allowance.narrow(offer.capabilities);
        let is_metered = terms.is_metered || capabilities.has(Capability::Metered);
        let conn = ConnId(self.next_conn.fetch_add(1, Ordering::Relaxed));
        let (queue, main) = OutgoingStream::new(send);
        let (urgent_queue, urgent) = OutgoingStream::open_urgent(&connection).unzip();
        let live = LiveConnection { queue, urgent_queue, connection: connection.clone(), proof: proof.clone(), terms };
        let certificate = proof.clone().into_certificate();
        let origin = certificate.as_ref().map(|certificate| certificate.origin.clone()).unwrap_or_default();
        let name = display_name(&offer.name, &origin, &proof);
        self.record_contact(peer, Offer { name, ..offer });
        // The queues must exist before the engine learns of the connection, because it may send at once.
        self.connections().insert(conn, live);
        // Withdrawing a shared key closes the connections in the map that use it. A withdrawal between the handshake
        // and the insert has missed this one, so the key is checked again.
        if !self.credentials.accepts_key(&proof) {
            CloseCode::KEY_WITHDRAWN.close(&connection);
        }
        let detour = self.detours.name_of(connection.address);
        self.traffic.add(conn, (&connection, terms), version, capabilities, certificate, detour);
        let outages = self.traffic.with_history(peer, |history| history.outages(Instant::now()));
        connection.meter.estimate().outages = outages;
        let link = connection.meter.first_report(is_metered);
        info!(peer = %peer.short(), ?direction, round_trip_ms = link.round_trip.as_millis(), "connected to a peer");
        let connected = Input::Connected { conn, peer, direction, version, capabilities, link, origin };
        let mut is_lost = false;
        if self.messages.send(Message::Event(connected)).await.is_ok() {
            let messages = self.messages.clone();
            let streams = Streams { conn, connection: connection.clone(), capabilities, is_metered, context, messages };
            // The connection ends as soon as one of these tasks does.
            let ended = tokio::select! {
                () = self.exchange_notices(&streams, &proof, direction) => Ok(()),
                () = self.exchange_files(&streams, direction) => Ok(()),
                // The engine learns the rights of a peer only from `Connected`, so changed rights need a new
                // connection.
                () = self.credentials.rights_changed(&proof, was_restricted) => {
                    is_lost = true;
                    CloseCode::RIGHTS_CHANGED.close(&connection);
                    Ok(())
                }
                () = self.endpoints.common.offload.follow(&connection) => Ok(()),
                () = punch::answer(self, &connection), if connection.is_relayed() && direction == Direction::In => Ok(()),
                ended = streams.write(main, urgent) => ended,
                ended = streams.read(recv, self.receive_budget.clone()) => ended,
                () = connection.closed() => Ok(()),
                () = self.path_lost(&connection, &streams, direction, addresses) => {
                    info!(peer = %peer.short(), "a peer no longer answers on its network path; the node reconnects");
                    is_lost = true;
                    CloseCode::PATH_LOST.close(&connection);
                    Ok(())
                }
            };
            if let Err(error @ (StreamError::FrameTooLong(_) | StreamError::Packing(_))) = ended {
                warn!(peer = %peer.short(), %error, "closing the connection to a peer that breaks the protocol");
                CloseCode::from(CloseReason::Malformed).close(&connection);
            }
            self.finish(&connection).await;
        }
        self.connections().remove(&conn);
        // The engine dials a lost peer again without a pause. A peer also counts as lost if the terms of its path have
        // changed, so that a connection with the new terms follows at once.
        is_lost |= close::is_lost(&connection) || self.terms(peer, connection.address) != terms;
        // This has no effect if either side has closed the connection with another code.
        CloseCode::BROKEN.close(&connection);
        self.traffic.remove(conn);
        if CloseCode::CLONE.has_closed(&connection) {
            warn!(peer = %peer.short(), "another node has the endpoint id of this one, and a peer keeps only one: {CLONE_ADVICE}");
        }
        info!(peer = %peer.short(), reason = close::reason(&connection), "disconnected from a peer");
        // Fails only when the driver has ended.
        let _ = self.messages.send(Message::Event(Input::Disconnected { conn, peer, is_lost })).await;
    }

    /// Resolves when the peer no longer answers on this connection. Meanwhile it reports changes of the link.
    async fn path_lost(
        &self,
        connection: &Connection,
        streams: &Streams,
        direction: Direction,
        addresses: &[SocketAddr],
    ) {
        let peer = connection.peer;
        let each_second = || {
            streams.report_link();
            self.check_for_black_hole(connection, streams.capabilities);
        };
        tokio::select! {
            // After repeated outages, the next connection to this peer tolerates a longer silence.
            () = path::lost(connection, direction, streams.is_metered, each_second) => {
                self.traffic.with_history(peer, |history| history.count_outage(Instant::now()));
            }
            // The peer answers echoes while the connection stays silent, so a new connection will work.
            () = path::bypassed(connection, || self.echo(peer, addresses, BYPASS_INTERVALS)), if !addresses.is_empty() => {}
        }
    }

    /// Exchanges the hub's *notice* (its revocation list) with a peer at the hub or at another site. The same stream
    /// carries the datagrams of a machine that reaches its hub through another site. For any other peer this never
    /// resolves, because that would end the connection.
    async fn exchange_notices(&self, streams: &Streams, proof: &PeerProof, direction: Direction) {
        let (Some(sites), PeerProof::Federated(federated)) = (self.credentials.sites(), proof) else {
            return std::future::pending().await;
        };
        let (forwarder, queues) = Forwarder::new(self, sites, federated).unzip();
        let forward = OptionFuture::from(forwarder.map(|forwarder| Box::pin(forwarder.run())));
        tokio::join!(notices::run(sites, federated, streams, direction, queues), forward);
    }

    /// Exchanges the content of files, if both sides do that. It never resolves, because that would end the connection,
    /// and documents must go on syncing without files.
    async fn exchange_files(&self, streams: &Streams, direction: Direction) {
        match &self.files {
            // The budget of a metered path has no room left for files.
            Some(_) if Allowance::of(streams.capabilities) != Allowance::All => {}
            Some(files) if streams.capabilities.has(Capability::Files) => files.serve(streams, direction).await,
            Some(files) => files.contents.on_neighbour_without_files(streams.connection.peer),
            None => {}
        }
        std::future::pending().await
    }

    /// Records the name and the process of a peer that has connected. Each process has a new random id, so a restart
    /// never brings an old id back. If an id that was replaced connects again, two running nodes have the same key.
    /// This node then closes its existing connection to that key with `CloseCode::CLONE`, so that the node at its other
    /// end can log the cause.
    fn record_contact(&self, peer: PeerId, Offer { name, process, .. }: Offer) {
        let cloned = self.traffic.with_history(peer, |history| {
            history.contact.name.clone_from(&name);
            history.connected(process, Instant::now())
        });
        let Some(Cloned { must_log }) = cloned else { return };
        if must_log {
            warn!(peer = %peer.short(), name, "two nodes have the same endpoint id, and push each other out: {CLONE_ADVICE}");
        }
        let connections = self.connections();
        for earlier in connections.values().filter(|live| live.connection.peer == peer) {
            CloseCode::CLONE.close(&earlier.connection);
        }
    }

    /// Handles a path MTU black hole, in which packets of the maximum size no longer reach the peer. If it can, the
    /// node from now on sends each large datagram as several smaller ones.
    fn check_for_black_hole(&self, connection: &Connection, capabilities: Capabilities) {
        if !connection.meter.estimate().take_black_hole() || connection.is_relayed() {
            return;
        }
        let peer = connection.peer.short();
        let address = connection.path().and_then(|path| path.remote.parse().ok());
        let Some(address) = address else { return };
        if capabilities.has(Capability::Splitting) && self.endpoints.common.splitting.start(address) {
            info!(%peer, %address, "full packets do not reach a peer; the node splits them");
        } else {
            // Splitting cannot be started, so the node reconnects. While it dials again, it diagnoses the path, and
            // backs off between its attempts.
            CloseCode::PATH_LOST.close(connection);
        }
    }

    /// Waits until the last frames are persisted.
    ///
    /// A node that shuts down finishes its streams. Its peer persists everything that it has received, and then closes
    /// the connection.
    async fn finish(&self, connection: &Connection) {
        if self.stop.is_cancelled() {
            let _ = timeout(SHUTDOWN_TIMEOUT, connection.closed()).await;
            CloseCode::SHUTDOWN.close(connection);
        } else if connection.close_reason().is_none() {
            self.persist_received().await;
        }
    }

    /// Waits until the driver has persisted all frames received so far.
    ///
    /// The driver handles frames and requests for its view in the order of their arrival, and answers only after a
    /// commit. So the answer shows that all earlier frames are durable.
    async fn persist_received(&self) {
        let (answer, view) = oneshot::channel();
        if self.messages.send(Message::View(answer)).await.is_ok() {
            let _ = timeout(SHUTDOWN_TIMEOUT, view).await;
        }
    }
}

/// Chooses the size of a connection's compression context. Both sides must choose the same one. So a node that is short
/// of memory for large contexts (`is_crowded`) gets the small one only if its peer supports that.
fn compression_context(is_crowded: bool, theirs: Capabilities) -> Context {
    let is_small = theirs.has(Capability::Crowded) || (is_crowded && theirs.has(Capability::SmallContext));
    if is_small { Context::SMALL } else { Context::LARGE }
}

/// The name of a peer for people. For a node of another cluster, the `offered` name gets a prefix: the name of its
/// site, or `hub`.
fn display_name(offered: &str, origin: &Origin, proof: &PeerProof) -> String {
    match (origin, proof) {
        // A single machine, unlike a pod, has no SPIFFE id. Its name is the site name in its certificate.
        (_, PeerProof::Federated(federated)) if federated.svid.spiffe_id.is_empty() => {
            federated.site_name().unwrap_or_default().to_owned()
        }
        (Origin::Other { place: Place::Site(site), .. }, _) => format!("{site}/{offered}"),
        (Origin::Other { place: Place::Hub, .. }, _) => format!("hub/{offered}"),
        (Origin::OwnSite | Origin::RestrictedPod(_), _) => offered.to_owned(),
    }
}
