//! Echoes: finds out with 43 bytes whether a node listens at an address, and how slow the link to it is.
//!
//! A QUIC handshake begins with 1,228 bytes and repeats them until it gets an answer. That floods a slow link unless the
//! round trip is known, and is wasted on a peer that is away. So a dial first asks for an echo.
//!
//! The request is a QUIC packet of a reserved version, and the reply a Version Negotiation packet (RFC 9000, sections
//! 15 and 17.2.1). Earlier releases therefore answer too. The reply of this one is no longer than the request.
//!
//! A hole-punching packet is a reply without a request. It [opens address translation](super::punch), and shows where
//! it comes from.

use super::datagram::is_relayed;
use peat_backoff::Backoff;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

/// Long header, version, and the length of the destination id, which is the nonce.
const REQUEST: [u8; 6] = [0xc0, 0x0a, 0x5a, 0x0a, 0x5a, 4];
/// What follows the first byte of a reply: version 0, no destination id, and the length of the nonce.
const REPLY: [u8; 6] = [0, 0, 0, 0, 0, 4];

/// Sending the first packets of a handshake, one in each direction, takes as long as this many echoes.
const ECHOES_PER_HANDSHAKE: u32 = 2 * 1228 / 43;

/// How long one echo takes to send at 2.4 kbit/s, the slowest supported link.
const MAX_SPACING: Duration = Duration::from_millis(150);

/// The first interval between two echo requests of a dial.
pub(super) const ECHO_INTERVAL: Duration = Duration::from_millis(500);

/// Longest wait for two replies to one request.
const SECOND_REPLY_TIMEOUT: Duration = Duration::from_millis(700);

/// Longest time that a handshake is expected to need for its first answer.
pub(super) const MAX_FIRST_ANSWER: Duration = Duration::from_secs(24);

/// Least time that a handshake through the relay is expected to need for its first answer.
const MIN_RELAYED_FIRST_ANSWER: Duration = Duration::from_secs(1);

/// Replies that may wait to be read. Further ones count as lost.
const QUEUED_REPLIES: usize = 64;

pub(super) type Nonce = [u8; 4];

fn request(nonce: Nonce) -> Vec<u8> {
    [&REQUEST[..], &nonce, &[0; 5]].concat()
}

/// It names version 1.
pub(super) fn reply(nonce: &Nonce) -> Vec<u8> {
    [&[0xc0][..], &REPLY, nonce, &[0, 0, 0, 1]].concat()
}

/// The reply, if `datagram` is a request.
pub(super) fn reply_to(datagram: &[u8]) -> Option<Vec<u8>> {
    Some(reply(datagram.strip_prefix(&REQUEST)?.strip_suffix(&[0; 5])?.try_into().ok()?))
}

/// The nonce, if `datagram` is a reply.
fn nonce_of_reply(datagram: &[u8]) -> Option<&Nonce> {
    let (_, rest) = datagram.split_first().filter(|(first, _)| *first & 0x80 != 0)?;
    rest.strip_prefix(&REPLY)?.first_chunk()
}

/// Whether `datagram` may be a request or a reply.
pub(super) fn is_echo(datagram: &[u8]) -> bool {
    datagram.starts_with(&REQUEST) || nonce_of_reply(datagram).is_some()
}

/// An address at which something answers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Echo {
    pub(super) address: SocketAddr,
    /// How long the first packet of a handshake will wait for its answer.
    pub(super) first_answer: Duration,
}

/// A reply, with the request that it answers.
#[derive(Debug, Clone, Copy)]
struct Reply {
    address: SocketAddr,
    sent: Instant,
    received: Instant,
}

/// Where and when each request was sent, and the dial that waits for it.
type Requests = HashMap<Nonce, (SocketAddr, Instant, mpsc::Sender<Reply>)>;

/// The unanswered requests of a node, and the dials that wait for hole-punching packets, by nonce.
#[derive(Debug, Default)]
pub(super) struct Echoes(Mutex<Requests>, Mutex<HashMap<Nonce, mpsc::Sender<SocketAddr>>>);

impl Echoes {
    /// Passes a reply to its dial. Returns whether `datagram` is a reply.
    pub(super) fn receive(&self, from: SocketAddr, datagram: &[u8]) -> bool {
        let Some(nonce) = nonce_of_reply(datagram) else { return false };
        if let Some((address, sent, replies)) = self.requests().get(nonce) {
            let _ = replies.try_send(Reply { address: *address, sent: *sent, received: Instant::now() });
        }
        if let Some(punches) = self.punches().get(nonce)
            && !is_relayed(from)
        {
            let _ = punches.try_send(from);
        }
        true
    }

    /// A new nonce, and the addresses from which hole-punching packets with it come.
    pub(super) fn expect_punches(&self) -> (Nonce, mpsc::Receiver<SocketAddr>) {
        let nonce = rand::random();
        let (sender, receiver) = mpsc::channel(QUEUED_REPLIES);
        let mut punches = self.punches();
        punches.retain(|_, sender| !sender.is_closed());
        punches.insert(nonce, sender);
        (nonce, receiver)
    }

    /// Asks at all `addresses` until one answers: now, after `interval`, and then after twice as long each time, up to
    /// `longest`.
    pub(super) async fn ask(
        &self,
        addresses: &[SocketAddr],
        (mut interval, longest): (Duration, Duration),
        send: impl Fn(SocketAddr, &[u8]),
    ) -> Echo {
        let (sender, mut replies) = mpsc::channel(QUEUED_REPLIES);
        // The first interval may be longer than all later ones.
        let mut backoff = Backoff::new(interval * 2, longest);
        let first = loop {
            let now = Instant::now();
            // Also forgets the requests of dials that have ended.
            self.requests().retain(|_, (_, sent, replies)| !replies.is_closed() && now < *sent + MAX_FIRST_ANSWER);
            for address in addresses {
                let nonce = rand::random();
                self.requests().insert(nonce, (*address, now, sender.clone()));
                // Twice: the replies arrive as far apart as the link needs to send one.
                (0..if is_relayed(*address) { 1 } else { 2 }).for_each(|_| send(*address, &request(nonce)));
            }
            if let Ok(Some(reply)) = timeout_at(now + interval, replies.recv()).await {
                break reply;
            }
            interval = backoff.next_delay();
        };
        let round_trip = first.received - first.sent;
        if is_relayed(first.address) {
            // TCP hides the rate. It also repeats what is lost, so it costs nothing to expect a late answer.
            return Echo {
                address: first.address,
                first_answer: MAX_FIRST_ANSWER.min(round_trip * 4 + MIN_RELAYED_FIRST_ANSWER),
            };
        }
        let most = MAX_SPACING.min(round_trip / 2);
        // If the second reply to this request is lost, the replies to the next request may be on their way.
        let both_replies = async {
            let mut last = first;
            while let Some(reply) = replies.recv().await {
                match (reply.address == last.address, reply.sent == last.sent) {
                    (true, true) => return most.min(reply.received - last.received),
                    (true, false) => last = reply,
                    (false, _) => {}
                }
            }
            most
        };
        let spacing = timeout(round_trip.min(SECOND_REPLY_TIMEOUT), both_replies).await.unwrap_or(most);
        Echo { address: first.address, first_answer: MAX_FIRST_ANSWER.min(round_trip + spacing * ECHOES_PER_HANDSHAKE) }
    }

    fn punches(&self) -> MutexGuard<'_, HashMap<Nonce, mpsc::Sender<SocketAddr>>> {
        self.1.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn requests(&self) -> MutexGuard<'_, Requests> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_is_no_longer_than_the_request_and_gets_no_reply() {
        let reply = reply_to(&request([7; 4])).unwrap();
        assert!(reply.len() <= request([7; 4]).len() && reply_to(&reply).is_none());
        let (echoes, from) = (Echoes::default(), SocketAddr::from(([192, 0, 2, 1], 7)));
        assert!(echoes.receive(from, &reply) && !echoes.receive(from, &request([7; 4])));
    }
}
