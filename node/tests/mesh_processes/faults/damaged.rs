//! Damaged files of the store, while the node is down and while it runs.

use super::number;
use super::pair::{Documents, documents, node, policy, report, set_policy, wait_until_equal, write_all};
use peat_proto::sidecar::peat::sidecar::v1::CollectionConfig;
use peat_test_kit::node::{Node, put, wait_for};
use rand::rngs::StdRng;
use rand::{Rng as _, RngCore as _, SeedableRng as _};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Number of damaged copies. Each has another seed, and so another place and kind of damage.
const SEEDS: u64 = 24;

/// Every file below `folder`, in a fixed order, without empty ones.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (path, meta) = (entry.path(), entry.metadata().unwrap());
        if meta.is_dir() {
            found.extend(files(&path));
        } else if meta.len() > 0 {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Copies a folder.
pub(crate) fn copy(from: &Path, to: &Path) {
    peat_test_kit::run(std::process::Command::new("cp").arg("-rT").args([from, to]));
}

/// Length of a file without zeros at its end, which a journal allocates in advance.
pub(crate) fn used_length(path: &Path) -> u64 {
    fs::read(path).unwrap().iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1)
}

/// Chooses a file and an offset; returns the length too. Odd seeds choose a file and then a byte in it, even ones any
/// byte of all files.
fn choose_byte(store: &Path, seed: u64, rng: &mut StdRng) -> (PathBuf, u64, u64) {
    let lengths = files(store).into_iter().map(|path| (used_length(&path), path));
    let mut files: Vec<(u64, PathBuf)> = lengths.filter(|(length, _)| *length > 0).collect();
    if seed % 2 == 1 {
        let (length, path) = files.swap_remove(rng.random_range(0..files.len()));
        return (path, rng.random_range(0..length), length);
    }
    let mut offset = rng.random_range(0..files.iter().map(|(length, _)| length).sum::<u64>());
    for (length, path) in files {
        if offset < length {
            return (path, offset, length);
        }
        offset -= length;
    }
    unreachable!("the offset is below the sum of the lengths")
}

/// Damages one file of the store. Returns a description.
fn damage(store: &Path, seed: u64) -> String {
    let mut rng = StdRng::seed_from_u64(seed);
    let (path, offset, length) = choose_byte(store, seed, &mut rng);
    let file = fs::File::options().read(true).write(true).open(&path).unwrap();
    let kind = match seed / 2 % 4 {
        0 => {
            let mut byte = [0];
            file.read_exact_at(&mut byte, offset).unwrap();
            file.write_all_at(&[byte[0] ^ (1 << rng.random_range(0..8))], offset).unwrap();
            "a flipped bit"
        }
        1 => {
            let mut garbage = vec![0; (length - offset).min(512) as usize];
            rng.fill_bytes(&mut garbage);
            file.write_all_at(&garbage, offset).unwrap();
            "garbage"
        }
        2 => {
            file.set_len(offset).unwrap();
            "truncation"
        }
        _ => {
            file.set_len(0).unwrap();
            "an empty file"
        }
    };
    format!("seed {seed}: {kind} at {offset} of {length} in {}", path.strip_prefix(store).unwrap().display())
}

fn is_journal(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "jnl")
}

const COLLECTIONS: [&str; 3] = ["wide", "reports", "tracks"];

/// The collection that has a policy.
const POLICY_COLLECTION: &str = "reports";

/// How `b` ended.
#[derive(Debug, Clone, Copy)]
enum End {
    /// By SIGTERM: nearly everything is in tables.
    Stopped,
    /// By SIGKILL: the last writes are in the journal only.
    Killed,
}

/// Starts two nodes that agree on documents in tables, journal and history, of which `wide_documents` have 10 kB. `b`
/// has ended.
async fn agreeing_nodes(end: End, wide_documents: usize) -> (Node, Node) {
    let (mut a, mut b) = (node("127.0.0.1"), node("127.0.0.1"));
    tokio::join!(a.start(&[]), b.start(&[]));
    b.connect(&a).await.unwrap();
    let wide = "x".repeat(10_000);
    let wide = (0..wide_documents).map(|n| (format!("{n:03}"), Some(format!(r#"{{"n":{n},"wide":"{wide}"}}"#))));
    write_all(&a, "wide", wide).await;
    for round in 0..3 {
        write_all(&a, "reports", (0..100).map(|n| (format!("{n:03}"), Some(report(n + round))))).await;
        write_all(&b, "tracks", (0..100).map(|n| (format!("{n:03}"), Some(report(n + round))))).await;
    }
    set_policy(&a.client(), POLICY_COLLECTION, 86_400).await.unwrap();
    agree_on_all(&a, &b).await;
    match end {
        End::Stopped => b.shut_down().await,
        End::Killed => b.kill(),
    }
    (a, b)
}

/// Waits until both have the same documents, and the same policy.
async fn agree_on_all(a: &Node, b: &Node) {
    for collection in COLLECTIONS {
        wait_until_equal(a, b, collection).await;
    }
    let expected = policy(a, POLICY_COLLECTION).await;
    assert!(expected.is_some(), "the policy that was set");
    let same = || async { (policy(b, POLICY_COLLECTION).await == expected).then_some(()) };
    wait_for("both to agree on a policy", same).await;
}

/// The documents of [`COLLECTIONS`] on one node, and the policy.
struct Content {
    documents: Vec<Documents>,
    policy: Option<CollectionConfig>,
}

async fn content(node: &Node) -> Content {
    let mut all = Vec::new();
    for collection in COLLECTIONS {
        all.push(documents(node, collection).await);
    }
    Content { documents: all, policy: policy(node, POLICY_COLLECTION).await }
}

/// Counts documents that are missing or different in `now`. The policy counts as one.
fn missing(before: &Content, now: &Content) -> usize {
    let mut missing = usize::from(before.policy != now.policy);
    for (before, now) in std::iter::zip(&before.documents, &now.documents) {
        for (id, (json, version)) in now {
            let (expected, last) = &before[id];
            assert!(version != last || json == expected, "{id} has the expected version but other content");
        }
        missing += before.iter().filter(|(id, document)| now.get(*id) != Some(document)).count();
    }
    missing
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn stopped_node_with_damaged_files_starts_and_is_repaired_by_its_peer() {
    damage_and_repair(End::Stopped).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_node_with_damaged_files_starts_and_is_repaired_by_its_peer() {
    damage_and_repair(End::Killed).await;
}

async fn damage_and_repair(end: End) {
    let (a, mut b) = agreeing_nodes(end, 700).await;
    // Read once: a document whose history is repaired gets another version, on `a` too.
    let expected = content(&a).await;
    let whole = tempfile::tempdir().unwrap();
    copy(&b.data(), whole.path());
    let (first, count) = (number("PEAT_SEED", 0), number("PEAT_DAMAGES", SEEDS));
    for seed in first..first + count {
        fs::remove_dir_all(b.data()).unwrap();
        copy(whole.path(), &b.data());
        let what = damage(&b.data().join("store"), seed);
        let before = b.log().len();
        b.start(&[]).await;
        let missing = missing(&expected, &content(&b).await);
        let log = b.log().split_off(before);
        let messages = log.lines().filter(|line| line.contains(" ERROR ") || line.contains(" WARN ")).count();
        eprintln!("{what}: {missing} documents missing, {messages} log lines");
        assert!(missing == 0 || messages > 0, "{what}: {missing} documents are missing without a log line");
        b.connect(&a).await.unwrap();
        agree_on_all(&a, &b).await;
        b.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_whose_store_is_damaged_while_it_runs_ends_and_restarts_repaired() {
    // A start fills the cache of 8 MiB with the last rows. These are twice as many, so some must be read from disk.
    const WIDE_DOCUMENTS: usize = 1700;
    let (a, mut b) = agreeing_nodes(End::Stopped, WIDE_DOCUMENTS).await;
    b.start(&[]).await;
    for table in files(&b.data().join("store/keyspaces/1/tables")) {
        let length = fs::metadata(&table).unwrap().len();
        fs::File::options().write(true).open(&table).unwrap().write_all_at(&vec![7; length as usize], 0).unwrap();
    }
    let client = b.client();
    let mut failed = false;
    for n in 0..WIDE_DOCUMENTS {
        failed |= put(&client, "wide", &format!("{n:03}"), "{}").await.is_err();
        if failed {
            break;
        }
    }
    assert!(failed, "a row that cannot be read cannot be replaced");
    assert_ne!(b.wait_for_exit().await, Some(0), "a supervisor must restart it");
    b.start(&[]).await;
    b.connect(&a).await.unwrap();
    agree_on_all(&a, &b).await;
}

/// Documents that are written one after another, so that nearly each has its own batch.
const WRITES: usize = 120;

/// Flips a bit in the first occurrence of a document in the journal. Returns whether there is one.
fn flip_in_document(store: &Path, text: &str) -> bool {
    for path in files(store).into_iter().filter(|path| is_journal(path)) {
        let bytes = fs::read(&path).unwrap();
        let place = bytes.windows(text.len()).position(|window| window == text.as_bytes());
        if let Some(place) = place.map(|place| place + text.len() / 2) {
            let file = fs::File::options().write(true).open(&path).unwrap();
            file.write_all_at(&[bytes[place] ^ 4], place as u64).unwrap();
            return true;
        }
    }
    false
}

#[tokio::test(flavor = "multi_thread")]
async fn flipped_bit_in_the_journal_loses_one_document_only() {
    let mut node = Node::started(&[]).await;
    let marked = |n: usize| format!("document-{n:03}-{}", "x".repeat(200));
    for n in 0..WRITES {
        node.put("alone", &format!("{n:03}"), &format!(r#"{{"text":"{}"}}"#, marked(n))).await;
    }
    node.kill();
    let whole = tempfile::tempdir().unwrap();
    copy(&node.data(), whole.path());
    for n in [0, 1, WRITES / 2, WRITES - 1] {
        fs::remove_dir_all(node.data()).unwrap();
        copy(whole.path(), &node.data());
        assert!(flip_in_document(&node.data().join("store"), &marked(n)), "document {n} is in no journal");
        let before = node.log().len();
        node.start(&[]).await;
        let found = node.list("alone").await;
        let expected: Vec<String> = (0..WRITES).filter(|other| *other != n).map(|n| format!("{n:03}")).collect();
        let missing: Vec<_> = expected.iter().filter(|id| !found.contains(id)).collect();
        assert!(missing.is_empty(), "after damage to document {n}: {missing:?}");
        let log = node.log().split_off(before);
        assert_eq!(log.lines().filter(|line| line.contains(" ERROR ")).count(), 1, "document {n}: {log}");
        node.put("alone", "after", "{}").await;
        node.shut_down().await;
    }
}
