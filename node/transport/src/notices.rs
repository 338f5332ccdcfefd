//! Nodes of different places pass on the hub's notice, and part when it shuts one out.
//!
//! The acceptor opens a stream for that. A message is the number of the sender's notice in 64 bits, a 32-bit length and
//! its content. The first message has none. A later one has the notice if the peer has an older one, or if the peer is the
//! hub and lacks its [evidence](super::evidence).
//!
//! In place of a notice, a message can have a [`SiteReport`]: the health of a site, a [support
//! bundle](super::site_bundles), or a [forwarded](super::forward) datagram.

use super::close::CloseCode;
use super::evidence::Exhibit;
use super::forward::Queues;
use super::site_bundles::Exchange;
use super::site_health::Reporter;
use super::sites::{FederatedPeer, Sites};
use super::streams::Streams;
use futures::future::OptionFuture;
use noq::{RecvStream, SendStream};
use peat_federation::{Answer, MAX_ANSWER_BYTES, Message as _, Signed};
use peat_node_core::capability::Capability;
use peat_node_core::event::Direction;
use peat_proto::membership::{Forwarded, SiteHealth, SiteReport, forwarded};
use std::io;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{mpsc, watch};

/// Longest report of a site: that about 56 addresses with the longest names.
const MAX_REPORT_BYTES: usize = 16 * 1024;

/// Closes the connection when the peer is shut out. Never resolves.
pub(super) async fn run(
    sites: &Sites,
    federated: &FederatedPeer,
    streams: &Streams,
    direction: Direction,
    forwarding: Option<Queues>,
) {
    let connection = &streams.connection;
    let shut_out = async {
        let mut states = sites.state.subscribe();
        let _ = states
            .wait_for(|state| state.as_ref().is_none_or(|state| !federated.may_stay_connected(&state.trust)))
            .await;
        CloseCode::SHUT_OUT.close(connection);
    };
    let exchange = async {
        let (send, recv) = match direction {
            Direction::In => connection.open_bi().await?,
            Direction::Out => connection.accept_bi().await?,
        };
        let known = watch::Sender::new(None);
        let bundles = sites.bundles.register(federated.admitted_name());
        let (to_forwarder, from_forwarder) = forwarding.map(|Queues { sender, receiver }| (sender, receiver)).unzip();
        let writing = write(sites, send, &known, federated, &bundles.exchange, from_forwarder);
        let mut reporter = federated.admitted_name().map(|site| sites.reports.reporter(site));
        // Releases without this report nothing. If the site was rolled back to one, its last report no longer holds.
        if let Some(reporter) = &mut reporter
            && !streams.capabilities.has(Capability::Health)
        {
            reporter.set(SiteHealth::default());
        }
        tokio::try_join!(writing, read(sites, recv, &known, federated, reporter, &bundles.exchange, to_forwarder))
    };
    // If the stream fails, so does the connection, or the peer does without notices.
    let _ = tokio::join!(shut_out, exchange);
    std::future::pending().await
}

/// `known`: the number of the peer's notice, once it has sent it.
async fn write(
    sites: &Sites,
    mut send: SendStream,
    known: &watch::Sender<Option<u64>>,
    federated: &FederatedPeer,
    bundles: &Exchange,
    mut from_forwarder: Option<mpsc::Receiver<forwarded::Content>>,
) -> io::Result<()> {
    let is_hub = federated.is_hub();
    let mut states = sites.state.subscribe();
    let mut numbers = known.subscribe();
    let mut health = sites.health.subscribe();
    let mut reported = None;
    let mut is_first = true;
    loop {
        let Some(state) = states.borrow_and_update().clone() else { return Ok(()) };
        let Some(trust) = federated.role(&state.trust) else { return Ok(()) };
        let number = trust.notice().hub.number;
        let is_newer = numbers.borrow_and_update().is_some_and(|known| known < number);
        if is_first || is_newer {
            known.send_modify(|known| *known = known.map(|known| known.max(number)));
            let notice = if is_newer { trust.notice.as_ref() } else { None };
            send.write_all(&message(number, notice)).await?;
        }
        while let Some((at, exhibit)) = sites.evidence.next_for_hub()
            && is_hub
        {
            if let Exhibit::RevocationList(notice) = exhibit {
                send.write_all(&message(number, Some(&notice))).await?;
            }
            sites.evidence.mark_at_hub(at);
        }
        let present = health.borrow_and_update().clone();
        if is_hub && present.is_some() && present != reported {
            let report = SiteReport { health: present.clone(), ..SiteReport::default() };
            send.write_all(&frame(number, &report.encode_to_vec())).await?;
            reported = present;
        }
        is_first = false;
        // Reports need no look at the notice, which may be long.
        loop {
            let report = tokio::select! {
                _ = states.changed() => break,
                _ = numbers.changed() => break,
                _ = health.changed(), if is_hub => break,
                () = bundles.wanted.notified() => if is_hub {
                    SiteReport { bundle: sites.bundles.own().await, ..SiteReport::default() }
                } else {
                    SiteReport { wants_bundle: true, ..SiteReport::default() }
                },
                Some(Some(content)) = OptionFuture::from(from_forwarder.as_mut().map(mpsc::Receiver::recv)) => {
                    SiteReport { forwarded: Some(Forwarded { content: Some(content) }), ..SiteReport::default() }
                }
            };
            send.write_all(&frame(number, &report.encode_to_vec())).await?;
        }
    }
}

fn message(number: u64, notice: Option<&Signed>) -> Vec<u8> {
    frame(number, &notice.map(Signed::encode_to_vec).unwrap_or_default())
}

fn frame(number: u64, content: &[u8]) -> Vec<u8> {
    [&number.to_be_bytes()[..], &(content.len() as u32).to_be_bytes(), content].concat()
}

async fn read(
    sites: &Sites,
    mut recv: RecvStream,
    known: &watch::Sender<Option<u64>>,
    federated: &FederatedPeer,
    mut reporter: Option<Reporter<'_>>,
    bundles: &Exchange,
    to_forwarder: Option<mpsc::Sender<forwarded::Content>>,
) -> io::Result<()> {
    loop {
        let number = recv.read_u64().await?;
        let length = recv.read_u32().await? as usize;
        if length > MAX_ANSWER_BYTES {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut notice = vec![0; length];
        recv.read_exact(&mut notice).await.map_err(io::Error::other)?;
        if Some(number) > *known.borrow() {
            known.send_replace(Some(number));
        }
        match (SiteReport::decode(&notice[..]).unwrap_or_default(), &mut reporter) {
            (SiteReport { forwarded: Some(Forwarded { content }), .. }, _) => {
                if length <= MAX_REPORT_BYTES
                    && let Some((forwarder, content)) = to_forwarder.as_ref().zip(content)
                {
                    // Fails only if the forwarder has ended.
                    let _ = forwarder.send(content).await;
                }
            }
            (SiteReport { health: Some(health), .. }, Some(reporter)) if length <= MAX_REPORT_BYTES => {
                reporter.set(health)
            }
            (SiteReport { bundle, .. }, Some(_)) if !bundle.is_empty() => drop(bundles.arrived.send(bundle)),
            (SiteReport { wants_bundle: true, .. }, _) if federated.is_hub() => bundles.wanted.notify_one(),
            // Only a certificate can be an error.
            (_, _) => drop(sites.learn(&Answer { notice: Signed::decode(&notice[..]).ok(), ..Answer::default() })),
        }
    }
}
