//! Real QUIC on loopback, between two transports or a transport and a raw endpoint.

mod raw_peer;

use super::certificate::TrustBundle;
use super::certificate::tests::{Authority, MESH, authority, leaf_of};
use super::*;
use peat_node_core::event::CloseReason;
use peat_node_core::sync::frame::MAX_FRAME_BYTES;
use peat_node_identity::{SharedKey, SharedKeys};
use peat_node_messages::Traffic as _;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use std::net::Ipv4Addr;
use std::time::{SystemTime, UNIX_EPOCH};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(30);
const DIAL_TIMEOUT: Duration = Duration::from_secs(6);

/// `key`: None for `--allow-empty-key`.
fn shared_key(app_id: &str, key: Option<u8>) -> Credentials {
    let keys = key.map(|key| SharedKeys { first: SharedKey::from([key; 32]), others: Vec::new() });
    Credentials::SharedKey(Arc::new(Keyring::new(app_id.to_owned(), keys.as_ref())))
}

/// A transport whose driver is the test.
struct TestNode {
    transport: Transport,
    inputs: mpsc::Receiver<Message>,
    identity: Identity,
    metrics: Arc<TransportMetrics>,
    _folder: TempDir,
}

impl TestNode {
    async fn new(credentials: impl FnOnce(&Identity) -> Credentials) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let identity = Identity::generate(folder.path()).unwrap();
        let (messages, inputs) = mpsc::channel(1024);
        let metrics = Arc::<TransportMetrics>::default();
        let config = Config {
            udp_port: 0,
            bind: Some(Ipv4Addr::LOCALHOST.into()),
            relay: None,
            memory_limit: 256 << 20,
            proxy: Default::default(),
            tariff: Default::default(),
            is_metered: false,
            is_partial: false,
            is_ephemeral: false,
        };
        let setup = Setup {
            identity: &identity,
            name: "test",
            config: &config,
            credentials: credentials(&identity),
            view: Arc::default(),
            messages,
            traffic: Arc::default(),
            metrics: Arc::clone(&metrics),
            files: None,
            silence: Default::default(),
            stop: CancellationToken::new(),
        };
        let transport = Transport::bind(setup).await.unwrap();
        transport.listen();
        Self { transport, inputs, identity, metrics, _folder: folder }
    }

    async fn with_key(app_id: &str, key: u8) -> Self {
        Self::new(|_| shared_key(app_id, Some(key))).await
    }

    /// Two nodes of one mesh, and the ids of the connection between them.
    async fn connected_pair() -> ((Self, ConnId), (Self, ConnId)) {
        let (mut a, mut b) = (Self::with_key("harbour", 1).await, Self::with_key("harbour", 1).await);
        a.dial(&b);
        let (at_a, at_b) = (a.connected().await, b.connected().await);
        ((a, at_a), (b, at_b))
    }

    fn dial(&self, other: &Self) {
        let addresses = other.transport.bound_sockets().iter().map(ToString::to_string).collect();
        self.dial_at(other.identity.id(), addresses);
    }

    fn dial_at(&self, peer: PeerId, addresses: Vec<Address>) {
        self.transport.execute(NetworkAction::Dial {
            peer,
            addresses,
            timeout: DIAL_TIMEOUT,
            repeats: true,
            is_configured: true,
        });
    }

    async fn next(&mut self) -> Input {
        loop {
            match timeout(LIMIT, self.inputs.recv()).await.unwrap().unwrap() {
                // Dropped: nothing is to be persisted here.
                Message::View(_)
                | Message::Event(Input::LinkMeasured { .. } | Input::NetworkChanged | Input::HandshakeWasted { .. }) => {
                }
                Message::Event(input) | Message::Frame { input, .. } => return input,
                other => panic!("unexpected {other:?}"),
            }
        }
    }

    async fn connected(&mut self) -> ConnId {
        match self.next().await {
            Input::Connected { conn, .. } => conn,
            other => panic!("not connected: {other:?}"),
        }
    }

    async fn dial_error(&mut self) -> String {
        match self.next().await {
            Input::DialFailed { failure, .. } => failure.to_string(),
            other => panic!("the dial did not fail: {other:?}"),
        }
    }

    /// Whether this node has refused one peer for this reason.
    fn has_refused(&self, reason: &str) -> bool {
        self.has_counted("handshake_refusals", reason)
    }

    fn has_counted(&self, metric: &str, reason: &str) -> bool {
        let (mut registry, mut text) = (Registry::default(), String::new());
        self.metrics.register(&mut registry);
        encode(&mut text, &registry).unwrap();
        text.contains(&format!("{metric}_total{{reason=\"{reason}\"}} 1"))
    }

    fn has_no_input(&mut self) -> bool {
        let is_measurement = |message| {
            matches!(
                message,
                Message::Event(Input::LinkMeasured { .. } | Input::NetworkChanged | Input::HandshakeWasted { .. })
            )
        };
        std::iter::from_fn(|| self.inputs.try_recv().ok()).all(is_measurement)
    }
}

fn new_authority() -> Authority {
    authority("authority", |params| {
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(2020, 1, 1), rcgen::date_time_ymd(2100, 1, 1));
    })
}

/// A certificate for `peer` that expires `expires_in` seconds from now.
fn certificate(authority: &Authority, peer: &PeerId, expires_in: i64) -> Vec<u8> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    leaf_of(peer, authority, |params| {
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs((now + expires_in) as u64);
    })
}

fn issued(authority: &Authority, certificate: Vec<u8>) -> IssuedCertificate {
    let (trust_bundle, _) = TrustBundle::load([authority.der().as_ref()]);
    IssuedCertificate { certificate, trust_bundle, expiry_grace: Duration::from_secs(3600), ..Default::default() }
}

/// A node with a certificate. `knows_peers`: whether its peers are dial candidates.
async fn member(authority: &Authority, expires_in: i64, knows_peers: bool) -> (TestNode, Arc<MeshCredentials>) {
    let certificates = Arc::new(MeshCredentials::new(MESH.to_owned(), move |_| knows_peers));
    let node = TestNode::new(|identity| {
        certificates.install(issued(authority, certificate(authority, &identity.id(), expires_in)));
        Credentials::Certificate(Arc::clone(&certificates))
    });
    (node.await, certificates)
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_of_all_sizes_arrive_in_order() {
    let ((mut a, at_a), (mut b, at_b)) = TestNode::connected_pair().await;
    let sizes = [0, 1, 70_000, MAX_FRAME_BYTES, 5];
    for size in sizes {
        let frame = vec![size as u8; size].into();
        a.transport.execute(NetworkAction::Send {
            conn: at_a,
            peer: b.identity.id(),
            priority: Priority::Normal,
            frame,
        });
    }
    for size in sizes {
        let Input::Frame { frame, conn, peer } = b.next().await else { panic!("no frame") };
        assert_eq!((frame.len(), conn, peer), (size, at_b, a.identity.id()));
        assert!(frame.iter().all(|byte| *byte == size as u8));
    }
    let mut sent = 0;
    while sent < sizes.iter().sum() {
        let Input::Sent { bytes, .. } = a.next().await else { panic!("not reported as sent") };
        sent += bytes;
    }
    for (node, conn, other) in [(&a, at_a, &b), (&b, at_b, &a)] {
        let link = node.transport.0.traffic.connection(conn).unwrap();
        assert_eq!(
            (link.remote, link.version),
            (Some(other.transport.bound_sockets()[0].to_string()), PROTOCOL_VERSIONS.1)
        );
        assert!(link.round_trip.is_some() && link.certificate.is_none());
    }
    let (sender, receiver) = (a.transport.0.traffic.totals(), b.transport.0.traffic.totals());
    assert!(
        sender.bytes_sent > MAX_FRAME_BYTES as u64 && receiver.bytes_received > MAX_FRAME_BYTES as u64,
        "{sender:?} {receiver:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn both_drivers_receive_one_disconnect() {
    let ((mut a, at_a), (mut b, _)) = TestNode::connected_pair().await;
    a.transport.execute(NetworkAction::Close { conn: at_a, peer: b.identity.id(), reason: CloseReason::Requested });
    assert!(matches!(a.next().await, Input::Disconnected { conn, .. } if conn == at_a));
    assert!(matches!(b.next().await, Input::Disconnected { .. }));
    assert!(a.has_no_input() && b.has_no_input());
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_key_or_app_id_is_refused() {
    for (app_id, key) in [("harbour", 2), ("harbor", 1)] {
        let (mut a, mut b) = (TestNode::with_key("harbour", 1).await, TestNode::with_key(app_id, key).await);
        a.dial(&b);
        assert!(a.dial_error().await.starts_with("refused by the peer: wrong shared key or app id"));
        assert!(b.has_refused("proof"));
        assert!(b.has_no_input());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_different_modes_refuse_each_other() {
    const NO_KEY: &str = "this node has no shared key and refuses all peers: set --shared-key-file";
    let mut keyed = TestNode::with_key("harbour", 1).await;
    let (mut managed, _) = member(&new_authority(), 3600, true).await;
    let mut without_key = TestNode::new(|_| Credentials::Absent).await;
    keyed.dial(&managed);
    assert_eq!(
        keyed.dial_error().await,
        "refused by the peer: one side proves membership by shared key, the other by certificate: see `kubectl peat invite`"
    );
    keyed.dial(&without_key);
    assert_eq!(keyed.dial_error().await, format!("refused by the peer: {NO_KEY}"));
    without_key.dial(&keyed);
    assert_eq!(without_key.dial_error().await, format!("this node refuses the peer: {NO_KEY}"));
    assert!(keyed.has_no_input() && managed.has_no_input());
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_empty_key_connect_only_to_each_other() {
    let empty = || TestNode::new(|_| shared_key("harbour", None));
    let (mut a, mut b, mut keyed) = (empty().await, empty().await, TestNode::with_key("harbour", 0).await);
    a.dial(&b);
    a.connected().await;
    b.connected().await;
    keyed.dial(&b);
    assert!(keyed.dial_error().await.starts_with("refused by the peer: wrong shared key or app id"));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_one_authority_connect() {
    let (authority, other_authority) = (new_authority(), new_authority());
    let (mut a, _) = member(&authority, 3600, false).await;
    let (mut b, _) = member(&authority, 3600, false).await;
    let (mut untrusted, _) = member(&other_authority, 3600, false).await;
    a.dial(&b);
    for node in [&mut a, &mut b] {
        let conn = node.connected().await;
        let certificate = node.transport.0.traffic.connection(conn).unwrap().certificate.unwrap();
        assert_eq!(certificate.spiffe_id, format!("spiffe://{MESH}/ns/pier/sa/ferry/pod/ferry-0"));
        assert!(certificate.not_before < certificate.not_after, "{certificate:?}");
    }
    untrusted.dial(&b);
    let error = untrusted.dial_error().await;
    assert!(error.starts_with("refused by the peer: certificate is not signed by a CA"), "{error}");
    assert!(b.has_refused("certificate") && b.has_no_input());
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_of_another_node_is_refused() {
    let authority = new_authority();
    let (mut b, _) = member(&authority, 3600, false).await;
    let stolen = issued(&authority, certificate(&authority, &PeerId([9; 32]), 3600));
    let mut thief = TestNode::new(|_| {
        let certificates = MeshCredentials::new(MESH.to_owned(), |_| true);
        certificates.install(stolen);
        Credentials::Certificate(Arc::new(certificates))
    })
    .await;
    thief.dial(&b);
    assert_eq!(thief.dial_error().await, "refused by the peer: certificate is for another key than this connection's");
    assert!(b.has_no_input());
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_certificate_is_accepted_only_from_known_peers() {
    let authority = new_authority();
    let (mut expired, _) = member(&authority, -60, false).await;
    let (mut knows_peers, _) = member(&authority, 3600, true).await;
    let (mut knows_none, _) = member(&authority, 3600, false).await;
    expired.dial(&knows_peers);
    expired.connected().await;
    knows_peers.connected().await;
    expired.dial(&knows_none);
    assert_eq!(expired.dial_error().await, "refused by the peer: certificate has expired");
    assert!(knows_none.has_no_input());
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_peer_is_refused_within_grace_period() {
    let authority = new_authority();
    let ((mut a, _), (mut b, certificates)) =
        (member(&authority, -60, true).await, member(&authority, 3600, true).await);
    certificates.revoke([a.identity.id()]);
    a.dial(&b);
    assert_eq!(a.dial_error().await, "refused by the peer: revoked");
    assert!(b.has_refused("revoked") && b.has_no_input());
}

#[tokio::test(flavor = "multi_thread")]
async fn reinstated_peer_connects_with_its_old_certificate() {
    let authority = new_authority();
    let (mut a, _) = member(&authority, 3600, false).await;
    let (mut b, certificates) = member(&authority, 3600, false).await;
    let peers = std::collections::BTreeSet::from([a.identity.id()]);
    certificates.revoke(peers.iter().copied());
    a.dial(&b);
    assert_eq!(a.dial_error().await, "refused by the peer: revoked");
    assert_eq!((certificates.take_turned_away(9), certificates.take_turned_away(9)), (vec![a.identity.id()], vec![]));
    certificates.reinstate(&peers);
    a.dial(&b);
    a.connected().await;
    b.connected().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_connects_once_it_has_a_certificate() {
    let authority = new_authority();
    let (mut b, _) = member(&authority, 3600, false).await;
    let certificates = Arc::new(MeshCredentials::new(MESH.to_owned(), |_| false));
    let mut new = TestNode::new(|_| Credentials::Certificate(Arc::clone(&certificates))).await;
    new.dial(&b);
    assert_eq!(new.dial_error().await, "this node refuses the peer: this node has no certificate yet");
    b.dial(&new);
    assert_eq!(b.dial_error().await, "refused by the peer: this node has no certificate yet");
    certificates.install(issued(&authority, certificate(&authority, &new.identity.id(), 3600)));
    b.dial(&new);
    b.connected().await;
    new.connected().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dial_error_names_the_addresses() {
    let mut a = TestNode::with_key("harbour", 1).await;
    let peer = TestNode::with_key("harbour", 1).await.identity.id();
    a.dial_at(peer, vec!["no-such-host.invalid:1".to_owned()]);
    assert_eq!(a.dial_error().await, "no address of no-such-host.invalid:1 could be resolved");
    let closed = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let addresses = [closed.to_string(), "no-such-host.invalid:1".to_owned(), "[2001:db8::1]:1".to_owned()];
    a.dial_at(peer, addresses.to_vec());
    let unusable = "no address of no-such-host.invalid:1 could be resolved; [2001:db8::1]:1 needs IPv6, which this \
                    node does not use";
    assert_eq!(a.dial_error().await, format!("no answer from {closed}; {unusable}"));
    assert!(a.has_counted("dial_failures", "unresolved") && a.has_counted("dial_failures", "silent"));
}

#[tokio::test(flavor = "multi_thread")]
async fn dial_error_names_the_node_that_answers_in_place_of_the_peer() {
    let (mut a, b) = (TestNode::with_key("harbour", 1).await, TestNode::with_key("harbour", 1).await);
    let old_id = TestNode::with_key("harbour", 1).await.identity.id();
    let (address, new_id) = (b.transport.bound_sockets()[0], b.identity.id());
    a.dial_at(old_id, vec![address.to_string()]);
    let error = a.dial_error().await;
    assert!(error.ends_with(&format!("replace its old id: {new_id}@{address}")), "{error}");
    assert!(a.has_counted("dial_failures", "other_node"));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_reachable_address_is_sufficient() {
    let (mut a, mut b) = (TestNode::with_key("harbour", 1).await, TestNode::with_key("harbour", 1).await);
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    // The first one has no route: these nodes have IPv4 only.
    let mut addresses = vec!["[2001:db8::1]:1".to_owned(), "no-such-host.invalid:1".to_owned()];
    addresses.push(silent.local_addr().unwrap().to_string());
    addresses.push(b.transport.bound_sockets()[0].to_string());
    a.dial_at(b.identity.id(), addresses);
    a.connected().await;
    b.connected().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_frames_arrive_before_shutdown() {
    let ((a, at_a), (mut b, _)) = TestNode::connected_pair().await;
    for number in 0..200_u32 {
        let frame = number.to_be_bytes().repeat(2000).into();
        let priority = Priority::ALL[number as usize % 2];
        a.transport.execute(NetworkAction::Send { conn: at_a, peer: b.identity.id(), priority, frame });
    }
    let closing = tokio::spawn(async move {
        a.transport.close(LIMIT).await;
        a
    });
    // Frames of one priority keep their order.
    let mut next = [0_u32, 1];
    for arrived in 0..200 {
        let Input::Frame { frame, .. } = b.next().await else { panic!("{} of 200 frames are lost", 200 - arrived) };
        let priority = usize::from(frame[3] % 2);
        assert_eq!(frame[..4], next[priority].to_be_bytes());
        next[priority] += 2;
    }
    assert!(matches!(b.next().await, Input::Disconnected { .. }));
    closing.await.unwrap();
}
