//! A site asks a gateway for its certificate, on a connection that carries nothing else.
//!
//! The site does not authenticate the node at a gateway's address, because the hub signs the certificate in the answer.
//! So the request also succeeds if the gateway has lost its key and has a new identity.
//!
//! Some machines reach their hub only [through another site](super::forward), which forwards their datagrams. That site
//! does so only for a machine with a valid certificate, so a machine whose certificate the hub has withdrawn could
//! never get a new one. Such a machine therefore sends its request to the other site itself. That site *passes the
//! request on*: it asks the hub, and returns the answer. It does so only if the machine's *passport*, the credentials
//! that it shows in a handshake, contains a certificate that the hub has issued.

use super::close;
use super::connection::Connection;
use super::datagram::is_relayed;
use super::dial::{first_echo, resolve};
use super::echo::ECHO_INTERVAL;
use super::handshake::{self, HandshakeError, MAX_MESSAGE};
use super::relay::Relay;
use super::sites::{self, OPERATOR_TIMEOUT};
use super::{Shared, Transport, handshake_timeout};
use noq::SendStream;
use peat_federation::{Answer, Gateway, MAX_ANSWER_BYTES, Message as _, Passport, Request};
use peat_node_core::ids::PeerId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The number of requests of the maximum size that fit into one message from a gateway to its operator. The 8 extra
/// bytes leave space for the protobuf framing of each request.
pub const MAX_REQUESTS_AT_ONCE: usize = MAX_ANSWER_BYTES / (MAX_MESSAGE + 8);

/// How long a site waits until any gateway replies to an *echo*: a small datagram that every node answers (`echo.rs`).
const ECHO_TIMEOUT: Duration = Duration::from_secs(12);

/// How long a machine waits for a site that passes its request on, perhaps over a radio link.
const PASSING_TIMEOUT: Duration = Duration::from_secs(90);

/// How long a site pauses after it has passed a request on, because each request costs a handshake on its link.
const PASSING_PAUSE: Duration = Duration::from_secs(5);

impl Shared {
    /// Answers a certificate request, which a site sends on a new QUIC connection in place of the mesh handshake.
    ///
    /// A gateway gets the answer from its operator. A node of another site passes the request on to the hub, if the
    /// sender's `passport` contains a certificate that the hub has issued.
    pub(super) async fn answer_request(
        &self,
        connection: &Connection,
        mut send: SendStream,
        request: &[u8],
        passport: Option<&Passport>,
    ) -> std::io::Result<()> {
        let sites = self.credentials.sites();
        let passed_on =
            sites.zip(passport).and_then(|(sites, passport)| sites.pass_on(&connection.peer, passport, request));
        let Some(answered) = passed_on else {
            handshake::answer(&mut send, &sites::answer(sites, &self.local_id, request.to_vec()).await).await?;
            // The site closes the connection when it has the answer.
            connection.closed().await;
            return Ok(());
        };
        // The caller cancels this function at the timeout of a handshake. The hub's answer may take longer, so a
        // separate task waits for it.
        let connection = connection.clone();
        let answer = async move {
            if let Ok(answer) = answered.await
                && handshake::answer(&mut send, &answer.encode_to_vec()).await.is_ok()
            {
                connection.closed().await;
            }
        };
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(timeout(PASSING_TIMEOUT, answer)));
        Ok(())
    }
}

impl Transport {
    /// Asks `gateways` until one gives a certificate or a permanent refusal. Any failure is a temporary refusal.
    pub async fn ask_hub(&self, gateways: &[Gateway], request: &Request) -> Answer {
        self.ask_each(gateways, request, None).await
    }

    /// Asks the hub through other `sites`. They pass the request on only if this machine's `passport` contains a
    /// certificate that their hub has issued.
    pub async fn ask_through(&self, sites: &[Gateway], request: &Request, passport: &Passport) -> Answer {
        self.ask_each(sites, request, Some(passport)).await
    }

    /// Passes the requests of other sites on to the hub, one at a time. Runs until it is dropped.
    pub async fn pass_on_requests(&self) {
        let Some(sites) = self.0.credentials.sites() else { return };
        let mut requests = sites.passed_requests.lock().await;
        while let Some((request, reply)) = requests.recv().await {
            if !reply.is_closed()
                && let Some(state) = sites.current()
            {
                // The send fails if the machine that has asked is no longer waiting.
                let _ = reply.send(self.ask_hub(&state.trust.gateways_to_dial(), &request).await);
                sleep(PASSING_PAUSE).await;
            }
        }
    }

    async fn ask_each(&self, gateways: &[Gateway], request: &Request, passport: Option<&Passport>) -> Answer {
        let shared = &self.0;
        let addresses: Vec<_> = gateways.iter().flat_map(|gateway| &gateway.addresses).collect();
        let resolved = resolve(shared, &addresses).await;
        let mut sockets = resolved.sockets;
        let tried = resolved.tried.join(", ");
        let relay = shared.endpoints.relay();
        let silent = match relay {
            Some(relay) => Some(format!("no answer from {tried} (UDP), nor through the relay {}", relay.url())),
            None => (!sockets.is_empty()).then(|| format!("no answer from {tried} (UDP)")),
        };
        // The loop below probes the addresses with echoes before it connects. If no address replies, the function
        // returns this initial value of `answer`.
        let reasons = silent.into_iter().chain(resolved.unusable).chain(relay.and_then(Relay::problem));
        let mut answer = Answer::later(reasons.collect::<Vec<_>>().join("; "));
        let ids = gateways.iter().filter_map(|gateway| Some(PeerId(gateway.id[..].try_into().ok()?)));
        let ids: Vec<PeerId> = ids.collect();
        sockets.extend(ids.iter().filter_map(|id| relay?.address_of(*id)));
        while answer.is_temporary
            && !sockets.is_empty()
            && let Some(first) = ids.first()
        {
            let Ok(echo) = timeout(ECHO_TIMEOUT, first_echo(shared, *first, &sockets, ECHO_INTERVAL)).await else {
                break;
            };
            // Each address is asked once, in the order in which they reply.
            sockets.retain(|socket| *socket != echo.address);
            let connect = || shared.endpoints.connect(echo, Arc::default());
            answer = match ask(connect(), request, passport, echo.first_answer).await {
                Some(answer) => answer,
                None if is_relayed(echo.address) => Answer::later("the handshake through the relay timed out"),
                None => ask_split(shared, echo.address, ask(connect(), request, passport, echo.first_answer)).await,
            };
        }
        answer
    }
}

/// Asks once more with each datagram split into small ones, because some links silently drop full-size packets.
async fn ask_split(
    shared: &Shared,
    address: std::net::SocketAddr,
    again: impl Future<Output = Option<Answer>>,
) -> Answer {
    let splitting = &shared.endpoints.common.splitting;
    let is_started = splitting.start(address);
    let answer = if is_started { again.await } else { None };
    if is_started && answer.is_none() {
        splitting.stop(address);
    }
    answer.unwrap_or_else(|| Answer::later(format!("{address} answers small datagrams, but no handshake succeeds")))
}

/// Connects, sends `request`, and returns the answer. Returns None if the handshake times out. `first_answer` estimates
/// how long the first packet of the handshake waits for a reply, so that a slow link gets a longer timeout.
async fn ask(
    connect: impl Future<Output = Result<Connection, String>>,
    request: &Request,
    passport: Option<&Passport>,
    first_answer: Duration,
) -> Option<Answer> {
    let limit = handshake_timeout(first_answer);
    let connection = match timeout(limit, connect).await.ok()? {
        Ok(connection) => connection,
        Err(reason) => return Some(Answer::later(reason)),
    };
    let exchange = async {
        let (mut send, mut recv) = connection.open_bi().await.map_err(std::io::Error::from)?;
        handshake::request(&mut send, &mut recv, &request.encode_to_vec(), passport.cloned()).await
    };
    let wait = if passport.is_some() { PASSING_TIMEOUT } else { OPERATOR_TIMEOUT };
    let answer = match timeout(limit + wait, exchange).await {
        Ok(Ok(answer)) => Answer::decode(&answer[..]).unwrap_or_else(Answer::later),
        Ok(Err(HandshakeError::Interrupted(error))) => {
            Answer::later(close::reason(&connection).unwrap_or_else(|| error.to_string()))
        }
        Ok(Err(error)) => Answer::later(error),
        Err(_) => Answer::later("the gateway did not answer in time"),
    };
    connection.close(0, "");
    Some(answer)
}
