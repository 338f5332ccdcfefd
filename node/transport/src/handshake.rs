//! The mesh handshake: two nodes agree on a protocol version and authenticate each other.
//!
//! It runs on the first bidirectional stream of a connection. The caller applies a timeout and closes the connection.
//!
//! ```text
//! dialer                              acceptor
//! Hello(versions, mode), Proof   ->
//!                                     verifies, or closes with a reason
//!                                <-   Hello(versions, mode), Proof
//! verifies, or closes with a reason
//! Accept                         ->
//! ```
//!
//! The dialer proves itself first. It dialled a known key, which QUIC has authenticated. The acceptor knows nothing
//! about the dialer, and reveals nothing before the proof.
//!
//! A site that asks for its certificate sends a Hello of the mode `Request` and its request as the Proof, and gets an
//! Answer.
//!
//! A message is a 32-bit big-endian length and that many bytes, the first of which is a tag. Bytes behind the known
//! fields of a Hello are ignored, so that later versions can add fields. Version 4 has added the [`Offer`].

use super::certificate::MAX_CERTIFICATE_BYTES;
use super::close::Refusal;
use super::credentials::{Credentials, Mode, PeerProof};
use super::keyring::{ChannelBinding, Role};
use super::time::HandshakeTime;
use peat_cli::output::printable;
use peat_federation::{MAX_ANSWER_BYTES, Message as _, Passport};
use peat_node_core::capability::Capabilities;
use peat_node_core::sync::frame::VERSION_4;
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Lowest and highest version of the mesh protocol that this release speaks.
pub const PROTOCOL_VERSIONS: (u16, u16) = (1, 4);

/// The longest Hello or Proof with its tag. A passport with all links is a little longer than a certificate.
pub(super) const MAX_MESSAGE: usize = MAX_CERTIFICATE_BYTES + 2048;

const HELLO: u8 = 1;
const PROOF: u8 = 2;
const ACCEPT: u8 = 3;
const ANSWER: u8 = 4;

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// This node refuses the peer.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The connection was lost, or the peer closed it and the close code says why.
    #[error("handshake interrupted")]
    Interrupted(#[from] io::Error),
    /// The dialer is no peer yet, and waits for an [`answer`] to this request. It shows its passport to another site.
    #[error("a site asks for its certificate")]
    Request(Vec<u8>, Option<Box<Passport>>),
}

/// Most addresses in an offer.
pub(super) const MAX_ADDRESSES: usize = 8;

/// What a node says about itself: a count and that many numbers of capabilities, then a count and that many addresses,
/// each as a length and a text; then its name in the same way, and eight bytes for its process. Counts and lengths have
/// one byte. If it has a passport, the byte 1, a length of two bytes and the passport follow. Then the byte 2 and
/// eight bytes for its clock may follow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Offer {
    pub(super) capabilities: Capabilities,
    /// Where it can be dialled directly. Only the acceptor of a connection through the relay names any.
    pub(super) addresses: Vec<SocketAddr>,
    /// Its node id.
    pub(super) name: String,
    /// Random for each process.
    pub(super) process: u64,
    pub(super) passport: Option<Passport>,
    /// The time of the node, in seconds since the Unix epoch. Only a dialer with a passport names it.
    pub(super) clock: Option<u64>,
}

impl Offer {
    fn encode(&self) -> Vec<u8> {
        let counted = |bytes: &[u8]| [&[bytes.len() as u8][..], bytes].concat();
        let addresses =
            self.addresses.iter().take(MAX_ADDRESSES).map(|address| counted(address.to_string().as_bytes()));
        let addresses: Vec<_> = addresses.collect();
        let name = counted(&self.name.as_bytes()[..self.name.floor_char_boundary(u8::MAX.into())]);
        let numbers = counted(&self.capabilities.numbers());
        let count = vec![addresses.len() as u8];
        let passport = self.passport.as_ref().map(Passport::encode_to_vec);
        let passport = passport.map(|bytes| [&[1][..], &(bytes.len() as u16).to_be_bytes(), &bytes].concat());
        let clock = self.clock.map(|seconds| [&[2][..], &seconds.to_be_bytes()].concat()).unwrap_or_default();
        [
            numbers,
            count,
            addresses.concat(),
            name,
            self.process.to_be_bytes().into(),
            passport.unwrap_or_default(),
            clock,
        ]
        .concat()
    }

    /// None if `bytes` are cut short.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let counted =
            |bytes| <[u8]>::split_first(bytes).and_then(|(count, rest)| rest.split_at_checked((*count).into()));
        let (numbers, rest) = counted(bytes)?;
        let (count, mut rest) = rest.split_first()?;
        let mut addresses = Vec::new();
        for _ in 0..*count {
            let (address, after) = counted(rest)?;
            addresses.extend(str::from_utf8(address).ok().and_then(|address| address.parse::<SocketAddr>().ok()));
            rest = after;
        }
        addresses.truncate(MAX_ADDRESSES);
        let (name, rest) = counted(rest)?;
        let name = printable(&String::from_utf8_lossy(name));
        let process = u64::from_be_bytes(*rest.first_chunk()?);
        let (passport, rest) = match &rest[8..] {
            [1, high, low, rest @ ..] => {
                let (passport, rest) = rest.split_at_checked(u16::from_be_bytes([*high, *low]).into())?;
                (Some(Passport::decode(passport).ok()?), rest)
            }
            rest => (None, rest),
        };
        let clock = match rest {
            [2, rest @ ..] => Some(u64::from_be_bytes(*rest.first_chunk()?)),
            _ => None,
        };
        Some(Self { capabilities: Capabilities::from_numbers(numbers), addresses, name, process, passport, clock })
    }
}

/// The result of a handshake.
#[derive(Debug)]
pub(super) struct HandshakeData {
    /// Negotiated version of the mesh protocol.
    pub(super) version: u16,
    /// That of the peer.
    pub(super) offer: Offer,
    pub(super) proof: PeerProof,
}

/// Runs this node's side of the handshake.
pub(super) async fn handshake(
    send: &mut (impl AsyncWrite + Unpin),
    recv: &mut (impl AsyncRead + Unpin),
    credentials: &Credentials,
    binding: &ChannelBinding,
    own: &Offer,
    now: HandshakeTime,
) -> Result<HandshakeData, HandshakeError> {
    let mode = credentials.mode()?;
    match binding.role {
        Role::Dialer => {
            send_hello_and_proof(send, mode, own, &credentials.prove(binding, None)?).await?;
            let (version, offer) = negotiate(&read(recv, HELLO).await?, mode)?;
            let proof = credentials.verify(binding, &read(recv, PROOF).await?, offer.passport.as_ref(), now)?;
            write(send, ACCEPT, &[]).await?;
            Ok(HandshakeData { version, offer, proof })
        }
        Role::Acceptor => {
            let hello = read(recv, HELLO).await?;
            if hello.get(4) == Some(&(Mode::Request as u8)) {
                let passport = hello.get(5..).and_then(Offer::decode).and_then(|offer| offer.passport);
                return Err(HandshakeError::Request(read(recv, PROOF).await?, passport.map(Box::new)));
            }
            let (version, offer) = negotiate(&hello, mode)?;
            let proof = credentials.verify(binding, &read(recv, PROOF).await?, offer.passport.as_ref(), now)?;
            let federation = match &proof {
                PeerProof::Federated(federated) => credentials.sites().zip(Some(federated)),
                PeerProof::SharedKey(_) | PeerProof::Certificate(_) => None,
            };
            let mut own = own.clone();
            if let Some((sites, federated)) = federation {
                own.passport = sites.passport_for(federated);
            }
            send_hello_and_proof(send, mode, &own, &credentials.prove(binding, Some(&proof))?).await?;
            let accepted = read(recv, ACCEPT).await;
            if let Some((sites, federated)) = federation
                && let Some(site) = federated.admitted_name()
            {
                // The operator has dated this node's certificate by the clock, even if the node distrusts that.
                let offset = offer.clock.and_then(|theirs| theirs.checked_signed_diff(now.wall.as_secs()));
                sites.clocks.record(site, if accepted.is_err() { offset } else { None });
            }
            accepted?;
            Ok(HandshakeData { version, offer, proof })
        }
    }
}

/// Sends the request of a site, and returns the answer.
pub(super) async fn request(
    send: &mut (impl AsyncWrite + Unpin),
    recv: &mut (impl AsyncRead + Unpin),
    request: &[u8],
    passport: Option<Passport>,
) -> Result<Vec<u8>, HandshakeError> {
    send_hello_and_proof(send, Mode::Request, &Offer { passport, ..Offer::default() }, request).await?;
    read(recv, ANSWER).await
}

/// Answers a [`HandshakeError::Request`].
pub(super) async fn answer(send: &mut (impl AsyncWrite + Unpin), answer: &[u8]) -> io::Result<()> {
    write(send, ANSWER, answer).await
}

async fn send_hello_and_proof(
    send: &mut (impl AsyncWrite + Unpin),
    mode: Mode,
    own: &Offer,
    proof: &[u8],
) -> io::Result<()> {
    let (min, max) = PROTOCOL_VERSIONS;
    write(send, HELLO, &[&min.to_be_bytes()[..], &max.to_be_bytes(), &[mode as u8], &own.encode()].concat()).await?;
    write(send, PROOF, proof).await
}

/// The highest version that both sides speak and the offer of the peer, if it has the same mode.
fn negotiate(hello: &[u8], mode: Mode) -> Result<(u16, Offer), Refusal> {
    let &[a, b, c, d, peer_mode, ref offer @ ..] = hello else { return Err(Refusal::Malformed) };
    let theirs_min = u16::from_be_bytes([a, b]);
    let theirs_max = u16::from_be_bytes([c, d]);
    let (ours_min, ours_max) = PROTOCOL_VERSIONS;
    let version = ours_max.min(theirs_max);
    if version < ours_min.max(theirs_min) {
        return Err(Refusal::Version { ours_min, ours_max, theirs_min, theirs_max });
    }
    if peer_mode != mode as u8 {
        return Err(Refusal::Mode);
    }
    let offer = if version >= VERSION_4 { Offer::decode(offer).ok_or(Refusal::Malformed)? } else { Offer::default() };
    Ok((version, offer))
}

async fn write(send: &mut (impl AsyncWrite + Unpin), tag: u8, fields: &[u8]) -> io::Result<()> {
    let length = u32::try_from(fields.len() + 1).map_err(io::Error::other)?;
    send.write_all(&[&length.to_be_bytes()[..], &[tag], fields].concat()).await?;
    send.flush().await
}

/// The fields of the next message, which must have this tag. The length is checked before anything is allocated.
async fn read(recv: &mut (impl AsyncRead + Unpin), tag: u8) -> Result<Vec<u8>, HandshakeError> {
    let length = recv.read_u32().await? as usize;
    let limit = if tag == ANSWER { MAX_ANSWER_BYTES } else { MAX_MESSAGE };
    if !(1..=limit).contains(&length) || recv.read_u8().await? != tag {
        return Err(Refusal::Malformed.into());
    }
    let mut fields = vec![0; length - 1];
    recv.read_exact(&mut fields).await?;
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::super::keyring::Keyring;
    use super::super::keyring::tests::bindings;
    use super::*;
    use peat_federation::{Lineage, MAX_LINKS, SecretKey, Signer as _};
    use peat_node_identity::{SharedKey, SharedKeys};
    use std::sync::Arc;
    use tokio::io::{duplex, split};

    fn credentials(first: u8, others: &[u8]) -> Credentials {
        let key = |key: u8| SharedKey::from([key; 32]);
        let keys = SharedKeys { first: key(first), others: others.iter().copied().map(key).collect() };
        Credentials::SharedKey(Arc::new(Keyring::new("harbour".to_owned(), Some(&keys))))
    }

    /// Connects two nodes. Returns the result of the dialer and of the acceptor.
    async fn connect(
        dialer: &Credentials,
        acceptor: &Credentials,
    ) -> (Result<HandshakeData, HandshakeError>, Result<HandshakeData, HandshakeError>) {
        let (near, far) = duplex(64 * 1024);
        let (at_dialer, at_acceptor) = bindings(9);
        let dial = async {
            let (mut recv, mut send) = split(near);
            handshake(&mut send, &mut recv, dialer, &at_dialer, &Offer::default(), HandshakeTime::default()).await
        };
        let accept = async {
            let (mut recv, mut send) = split(far);
            handshake(&mut send, &mut recv, acceptor, &at_acceptor, &Offer::default(), HandshakeTime::default()).await
        };
        tokio::join!(dial, accept)
    }

    /// An acceptor that receives `bytes`.
    async fn accept_bytes(bytes: &[u8]) -> Result<HandshakeData, HandshakeError> {
        let (mut near, far) = duplex(64 * 1024);
        near.write_all(bytes).await.unwrap();
        near.shutdown().await.unwrap();
        let (mut recv, mut send) = split(far);
        handshake(
            &mut send,
            &mut recv,
            &credentials(1, &[]),
            &bindings(9).1,
            &Offer::default(),
            HandshakeTime::default(),
        )
        .await
    }

    #[tokio::test]
    async fn members_agree_on_highest_version() {
        let (dialed, accepted) = connect(&credentials(1, &[]), &credentials(1, &[])).await;
        assert_eq!((dialed.unwrap().version, accepted.unwrap().version), (4, 4));
    }

    #[tokio::test]
    async fn acceptor_refuses_wrong_key_before_it_answers() {
        let (dialed, accepted) = connect(&credentials(1, &[]), &credentials(2, &[])).await;
        assert!(matches!(accepted, Err(HandshakeError::Refused(Refusal::Proof))));
        assert!(matches!(dialed, Err(HandshakeError::Interrupted(_))));
    }

    #[tokio::test]
    async fn nodes_connect_at_every_step_of_a_key_rotation() {
        let (old, new) = (1, 2);
        let steps = [credentials(old, &[]), credentials(old, &[new]), credentials(new, &[old]), credentials(new, &[])];
        for (here, there) in steps.iter().zip(&steps[1..]) {
            for (dialer, acceptor) in [(here, there), (there, here), (there, there)] {
                let (dialed, accepted) = connect(dialer, acceptor).await;
                assert_eq!(dialed.unwrap().proof, accepted.unwrap().proof);
            }
        }
        let (_, accepted) = connect(&steps[0], &steps[3]).await;
        assert!(matches!(accepted, Err(HandshakeError::Refused(Refusal::Proof))), "the old key after the rotation");
    }

    #[test]
    fn hello_negotiates_version_and_ignores_unknown_fields() {
        let (addresses, name) = (vec!["[::1]:7".parse().unwrap()], "Ærø".to_owned());
        let offer = Offer {
            capabilities: Capabilities::own(true),
            addresses,
            name,
            process: 7,
            passport: Some(Passport::default()),
            clock: Some(1_800_000_000),
        };
        let later = [&[0, 1, 0, 9, 1][..], &offer.encode(), &[0xff, 0xff]].concat();
        assert_eq!(negotiate(&later, Mode::SharedKey), Ok((4, offer)));
        assert_eq!(negotiate(&later[..20], Mode::SharedKey), Err(Refusal::Malformed));
        let unknown_capability = negotiate(&[&[0, 1, 0, 9, 1, 1, 200][..], &[0; 10]].concat(), Mode::SharedKey);
        assert_eq!(unknown_capability, Ok((4, Offer::default())));
        assert_eq!(negotiate(&[0, 1, 0, 1, 1], Mode::SharedKey), Ok((1, Offer::default())), "an earlier release");
        let newer = negotiate(&[0, 5, 0, 9, 1], Mode::SharedKey);
        assert_eq!(newer, Err(Refusal::Version { ours_min: 1, ours_max: 4, theirs_min: 5, theirs_max: 9 }));
        assert_eq!(negotiate(&[0, 1, 0, 1, 2], Mode::SharedKey), Err(Refusal::Mode));
        assert_eq!(negotiate(&[0, 1, 0], Mode::SharedKey), Err(Refusal::Malformed));
    }

    #[tokio::test]
    async fn hello_has_room_for_the_longest_passport_and_not_for_many_more_links() {
        let key = SecretKey::from_seed(&[1; 32]).unwrap();
        for (links, is_accepted) in [(MAX_LINKS, true), (2 * MAX_LINKS, false)] {
            let mut lineage = Lineage::new(key.key());
            (0..links).for_each(|_| lineage.push(&key, key.key(), u64::from(u32::MAX)));
            // Two more links stand for the certificate.
            let site_links = [&lineage.links[..], &lineage.links[..2]].concat();
            let passport = Some(Passport { hub_links: lineage.links, certificate: None, site_links });
            let addresses = vec!["[1111:2222:3333:4444:5555:6666:7777:8888]:11204".parse().unwrap(); MAX_ADDRESSES];
            let offer = Offer { addresses, name: "n".repeat(255), passport, clock: Some(1), ..Offer::default() };
            let mut bytes = Vec::new();
            send_hello_and_proof(&mut bytes, Mode::Certificate, &offer, &[]).await.unwrap();
            assert_eq!(read(&mut &bytes[..], HELLO).await.is_ok(), is_accepted, "{links} links");
        }
    }

    #[tokio::test]
    async fn malformed_messages_are_refused() {
        for bytes in [&[0xff; 8][..], &[0, 0, 0, 0, 0], &[0, 0, 0, 2, PROOF, 0], &[0, 0, 0, 2, HELLO, 0]] {
            assert!(matches!(accept_bytes(bytes).await, Err(HandshakeError::Refused(Refusal::Malformed))), "{bytes:?}");
        }
        assert!(matches!(accept_bytes(&[0, 0]).await, Err(HandshakeError::Interrupted(_))));
    }
}
