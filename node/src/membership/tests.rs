//! Updates from the operator, and what the transport and the engine receive.

use super::mounts::tests::managed;
use super::revocations::Revocations;
use super::*;
use peat_node_messages::NoTraffic;
use std::path::Path;

const NOW: Duration = Duration::from_secs(1_800_000_000);
const ONE: PeerId = PeerId([1; 32]);
const TWO: PeerId = PeerId([2; 32]);
const SEVEN: PeerId = PeerId([7; 32]);

/// The state of a node with the peers `ONE` and `TWO`.
fn state() -> MeshState {
    MeshState {
        mesh_id: "mesh".to_owned(),
        credentials: Credentials { certificate: vec![1], trust_bundle: vec![vec![2]], pod_rights: Vec::new() },
        expiry_grace: Duration::from_secs(3),
        peers: PeerAddresses::from([(ONE, vec!["a:1".to_owned()]), (TWO, vec!["b:1".to_owned()])]),
        revocations: Revocations::default(),
    }
}

fn after(before: &MeshState, update: Update) -> MeshState {
    MeshState::after(Some(before), update, "mesh", NOW).unwrap()
}

fn revoked(peers: &[PeerId]) -> Update {
    Update::Revoked(peers.iter().copied().collect())
}

fn joined(peers: PeerAddresses) -> Update {
    let credentials = Credentials { certificate: vec![9], ..Credentials::default() };
    Update::Joined { credentials, peers, expiry_grace: Duration::ZERO }
}

fn renewed() -> Update {
    Update::Renewed(Credentials::default())
}

fn upserted(peer: PeerId) -> Update {
    Update::Peers { upserted: PeerAddresses::from([(peer, vec!["a:1".to_owned()])]), removed: BTreeSet::new() }
}

fn describe(input: &Input) -> String {
    let first_bytes = |peers: &BTreeSet<PeerId>| peers.iter().map(|peer| peer.0[0].to_string()).collect::<String>();
    match input {
        Input::RemoveCandidate { peer, .. } => format!("-{}", peer.0[0]),
        Input::AddCandidate { peer, addresses, .. } => format!("+{}@{}", peer.0[0], addresses.join(",")),
        Input::Revoke { peers } => format!("revoke {}", first_bytes(peers)),
        Input::Reinstate { peers } => format!("reinstate {}", first_bytes(peers)),
        other => format!("{other:?}"),
    }
}

/// A membership without an operator, and the messages that it sends to the driver.
fn membership(folder: &Path) -> (Membership, mpsc::Receiver<Message>) {
    let identity = Identity::generate(folder).unwrap();
    let (messages, inputs) = mpsc::channel(16);
    let membership = Membership {
        deliveries: crate::deliveries::Operator::new().1,
        managed: managed(None),
        key_dir: folder.to_owned(),
        port: 11204,
        relay: None,
        credentials: Arc::new(MeshCredentials::new("mesh".to_owned(), |_| false)),
        messages,
        node: NodeHandle::starting(identity.id(), Arc::new(NoTraffic)),
        identity,
        peers_known: watch::Sender::new(false),
        metrics: Arc::default(),
    };
    (membership, inputs)
}

#[test]
fn backoff_and_log_begin_anew_after_a_session() {
    let mut retry = Retry::default();
    let (short, long) = (Duration::ZERO, RESET_BACKOFF_AFTER);
    let mut after = |has_joined, lasted| retry.after("unavailable", has_joined, lasted);
    assert_eq!(after(false, short), (MIN_BACKOFF, true));
    assert_eq!(after(false, short), (MIN_BACKOFF * 2, false));
    assert_eq!(after(true, long), (MIN_BACKOFF, true), "the end of a session");
    assert_eq!(after(false, short), (MIN_BACKOFF * 2, false));
    assert_eq!(after(false, long), (MIN_BACKOFF, false), "an attempt that timed out");
    let later: Vec<_> = (0..2 * LOG_EVERY).map(|_| after(false, short)).collect();
    assert_eq!(later.last().unwrap().0, MAX_BACKOFF);
    assert_eq!(later.iter().filter(|(_, is_logged)| *is_logged).count(), 2);
    assert_eq!(retry.after("timeout", false, short), (MAX_BACKOFF, true));
}

#[test]
fn core_receives_only_changed_candidates() {
    let before = state().peers;
    let mut after = before.clone();
    after.remove(&ONE);
    after.insert(TWO, vec!["b:2".to_owned()]);
    after.insert(PeerId([3; 32]), vec!["c:1".to_owned()]);
    let texts: Vec<String> = candidate_changes(Source::Membership, &before, &after).iter().map(describe).collect();
    assert_eq!(texts, ["-1", "+2@b:2", "+3@c:1"]);
    assert!(candidate_changes(Source::Membership, &before, &before).is_empty());
}

#[test]
fn updates_before_joined_are_ignored() {
    assert_eq!(MeshState::after(None, revoked(&[]), "mesh", NOW), None);
    assert_eq!(MeshState::after(None, renewed(), "mesh", NOW), None);
}

#[test]
fn revocation_removes_the_peer_and_outlives_a_new_join() {
    let state = after(&state(), revoked(&[ONE]));
    assert_eq!(state.peers.len(), 1);
    let rejoined = after(&state, joined(PeerAddresses::new()));
    assert_eq!((rejoined.credentials.certificate, rejoined.revocations.peers()), (vec![9], BTreeSet::from([ONE])));
}

#[test]
fn naming_a_revoked_peer_lifts_its_revocation() {
    let before = after(&state(), revoked(&[ONE, SEVEN]));
    for update in [upserted(ONE), joined(PeerAddresses::from([(ONE, vec!["a:1".to_owned()])]))] {
        let state = after(&before, update);
        assert_eq!(state.revocations.peers(), BTreeSet::from([SEVEN]));
        assert!(state.peers.contains_key(&ONE));
    }
}

#[test]
fn reinstated_peer_is_not_revoked_and_not_dialled() {
    let before = after(&state(), revoked(&[ONE, SEVEN]));
    let state = after(&before, Update::Reinstated(BTreeSet::from([ONE])));
    assert_eq!(state.revocations.peers(), BTreeSet::from([SEVEN]));
    assert_eq!(state.peers, before.peers);
}

#[test]
fn revocation_does_not_expire() {
    let before = after(&state(), revoked(&[ONE]));
    for now in [Duration::ZERO, NOW + Duration::from_secs(10 * 365 * 24 * 3600)] {
        let state = MeshState::after(Some(&before), renewed(), "mesh", now).unwrap();
        assert_eq!(state.revocations, before.revocations);
    }
}

#[test]
fn peer_delta_upserts_and_removes() {
    let upserted = PeerAddresses::from([(PeerId([4; 32]), vec![])]);
    let state = after(&state(), Update::Peers { upserted, removed: BTreeSet::from([TWO]) });
    assert_eq!(state.peers.keys().map(|peer| peer.0[0]).collect::<Vec<_>>(), [1, 4]);
}

#[tokio::test]
async fn core_reinstates_a_peer_before_it_becomes_a_candidate() {
    let folder = tempfile::tempdir().unwrap();
    let (membership, mut inputs) = membership(folder.path());
    let mut current = Some(state());
    for update in [revoked(&[ONE]), upserted(ONE), upserted(ONE)] {
        membership.apply(&mut current, update).await;
    }
    drop(membership);
    let mut texts = Vec::new();
    while let Some(message) = inputs.recv().await {
        match message {
            Message::Event(input) => texts.push(describe(&input)),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(texts, ["revoke 1", "-1", "reinstate 1", "+1@a:1"]);
    let saved = MeshState::load(folder.path(), NOW).unwrap();
    assert_eq!(saved.revocations, Revocations::default());
}
