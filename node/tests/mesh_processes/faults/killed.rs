//! SIGKILL or SIGTERM at random moments of a burst of writes.

use super::number;
use super::pair::{node, policy, set_policy, wait_until_equal};
use connectrpc::ConnectError;
use peat_proto::sidecar::peat::sidecar::v1::DeleteDocumentRequest;
use peat_test_kit::node::{Client, Node, TIMEOUT, put, wait_for};
use rand::rngs::StdRng;
use rand::{Rng as _, RngCore as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

const WRITERS: usize = 8;

/// Documents of one writer: so few that each is edited, deleted and created again.
const DOCUMENTS: usize = 12;

/// Number of rounds with SIGKILL for each round with SIGTERM.
const KILLS_PER_STOP: u64 = 4;

/// The states that a document may have: that of the last acknowledged write, or that of a write without an answer.
/// `None`: it does not exist.
#[derive(Debug, Clone, Default)]
struct Expected {
    acknowledged: Option<String>,
    unanswered: Option<Option<String>>,
}

type Documents = BTreeMap<String, Expected>;

/// A collection without documents, whose policy is set.
const POLICY_COLLECTION: &str = "kill-policies";

/// The expected state of the node: the documents of each writer, and the tombstone time of a policy.
struct State {
    documents: Vec<Documents>,
    policy: Expected,
}

impl Expected {
    /// Checks the state that was found, which then is the expected one.
    fn check(&mut self, found: Option<String>, what: &str) {
        let is_unanswered = self.unanswered.as_ref().is_some_and(|wanted| *wanted == found);
        assert!(found == self.acknowledged || is_unanswered, "{what} is {found:?}, expected {self:?}");
        *self = Self { acknowledged: found, unanswered: None };
    }
}

/// Counts acknowledged writes. No call may fail before the node is ending.
#[derive(Default)]
struct Acknowledged {
    count: AtomicUsize,
    changed: Notify,
    is_ending: AtomicBool,
}

impl Acknowledged {
    fn increment(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.changed.notify_one();
    }

    async fn wait_for_count(&self, count: usize) {
        let reached = async {
            while self.count.load(Ordering::SeqCst) < count {
                self.changed.notified().await;
            }
        };
        tokio::time::timeout(TIMEOUT, reached).await.unwrap();
    }
}

async fn delete(client: &Client, id: &str) -> Result<(), ConnectError> {
    let request = DeleteDocumentRequest { collection: "kill".into(), doc_id: id.into(), ..Default::default() };
    client.delete_document(request).await.map(drop)
}

/// Puts and deletes its `documents` one after another until the node ends.
async fn write(
    client: Client,
    mut documents: Documents,
    mut rng: StdRng,
    acknowledged: Arc<Acknowledged>,
) -> Documents {
    let ids: Vec<String> = documents.keys().cloned().collect();
    loop {
        let id = &ids[rng.random_range(0..ids.len())];
        let wanted =
            rng.random_ratio(3, 4).then(|| format!(r#"{{"a":{},"b":{}}}"#, rng.next_u32(), rng.next_u32() % 3));
        let done = match &wanted {
            Some(json) => put(&client, "kill", id, json).await,
            None => delete(&client, id).await,
        };
        let entry = documents.get_mut(id).unwrap();
        if let Err(error) = done {
            assert!(acknowledged.is_ending.load(Ordering::SeqCst), "a running node returned an error: {error}");
            entry.unanswered = Some(wanted);
            return documents;
        }
        entry.acknowledged = wanted;
        acknowledged.increment();
    }
}

/// Sets a policy repeatedly until the node ends.
async fn write_policy(
    client: Client,
    mut entry: Expected,
    mut rng: StdRng,
    acknowledged: Arc<Acknowledged>,
) -> Expected {
    loop {
        let secs = rng.random_range(1..u32::MAX);
        let wanted = Some(secs.to_string());
        if let Err(error) = set_policy(&client, POLICY_COLLECTION, secs.into()).await {
            assert!(acknowledged.is_ending.load(Ordering::SeqCst), "a running node returned an error: {error}");
            entry.unanswered = Some(wanted);
            return entry;
        }
        entry.acknowledged = wanted;
        acknowledged.increment();
    }
}

/// How a process ends.
#[derive(Debug, Clone, Copy)]
enum End {
    /// SIGKILL.
    Kill,
    /// SIGTERM.
    Stop,
}

/// Runs all writers, ends the node after a random number of acknowledgements, and returns the expected state.
async fn burst(node: &mut Node, expected: State, rng: &mut StdRng, end: End) -> State {
    let acknowledged = Arc::new(Acknowledged::default());
    let client = node.client();
    let dice = StdRng::seed_from_u64(rng.next_u64());
    let policy_writer = tokio::spawn(write_policy(client.clone(), expected.policy, dice, Arc::clone(&acknowledged)));
    let writers: Vec<_> = expected
        .documents
        .into_iter()
        .map(|documents| {
            let rng = StdRng::seed_from_u64(rng.next_u64());
            tokio::spawn(write(client.clone(), documents, rng, Arc::clone(&acknowledged)))
        })
        .collect();
    acknowledged.wait_for_count(rng.random_range(1..300)).await;
    // So that the end may come anywhere between two acknowledgements.
    tokio::time::sleep(Duration::from_micros(rng.random_range(0..5_000))).await;
    acknowledged.is_ending.store(true, Ordering::SeqCst);
    match end {
        End::Kill => node.kill(),
        End::Stop => node.shut_down().await,
    }
    let mut documents = Vec::new();
    for writer in writers {
        documents.push(writer.await.unwrap());
    }
    State { documents, policy: policy_writer.await.unwrap() }
}

/// Compares the node with its expected state.
async fn check_all(node: &Node, expected: &mut State, what: &str) {
    for (id, entry) in expected.documents.iter_mut().flatten() {
        entry.check(node.get("kill", id).await, &format!("{what}: {id}"));
    }
    expected.policy.check(tombstone_secs(node).await, &format!("{what}: the policy"));
}

/// The tombstone time of the policy, in seconds.
async fn tombstone_secs(node: &Node) -> Option<String> {
    policy(node, POLICY_COLLECTION).await?.tombstone_ttl_secs.map(|secs| secs.to_string())
}

fn empty() -> State {
    let documents = |writer: usize| -> Documents {
        (0..DOCUMENTS).map(|n| (format!("{writer}-{n}"), Expected::default())).collect()
    };
    State { documents: (0..WRITERS).map(documents).collect(), policy: Expected::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_or_stopped_node_keeps_every_acknowledged_write() {
    let seed = peat_cluster::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let (mut a, mut b) = (node("127.0.0.1"), node("127.0.0.1"));
    b.start(&[]).await;
    let mut expected = empty();
    let (kills, mut stops) = (number("PEAT_KILLS", 25), 0);
    for kill in 1..=kills {
        round(&mut a, &b, &mut expected, &mut rng, End::Kill, &format!("PEAT_SEED={seed}, kill {kill}")).await;
        if kill % KILLS_PER_STOP == 0 {
            stops += 1;
            round(&mut a, &b, &mut expected, &mut rng, End::Stop, &format!("PEAT_SEED={seed}, stop {stops}")).await;
        }
        if kill % 50 == 0 {
            eprintln!("{kill} of {kills} kills, nothing lost");
        }
    }
    check_both(&mut a, &b, &expected, seed).await;
    eprintln!("{kills} kills and {stops} stops, nothing lost");
}

/// Runs a burst with this end, restarts the node, and checks its state.
async fn round(a: &mut Node, b: &Node, expected: &mut State, rng: &mut StdRng, end: End, what: &str) {
    a.start(&["--peer", &b.address()]).await;
    *expected = burst(a, std::mem::replace(expected, empty()), rng, end).await;
    a.start(&[]).await;
    check_all(a, expected, what).await;
    a.kill();
}

/// Checks that in the end both nodes have the expected state, and that no start found damage.
async fn check_both(a: &mut Node, b: &Node, expected: &State, seed: u64) {
    a.start(&["--peer", &b.address()]).await;
    let documents = wait_until_equal(a, b, "kill").await;
    let count = expected.documents.iter().flatten().filter(|(_, entry)| entry.acknowledged.is_some()).count();
    assert_eq!(documents.len(), count, "PEAT_SEED={seed}");
    let same = || async { (tombstone_secs(b).await == expected.policy.acknowledged).then_some(()) };
    wait_for("the peer to have the policy", same).await;
    let log = a.log();
    let errors: Vec<&str> = log.lines().filter(|line| line.contains(" ERROR ")).collect();
    assert!(errors.is_empty(), "PEAT_SEED={seed}: a start found damage: {errors:?}");
}
