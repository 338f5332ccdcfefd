//! Files between processes, through `peat-node file` and plain HTTP.

mod attachments;
mod backup;
mod deltas;
mod encryption;
mod faults;
mod flips;
mod http;
mod images;
mod many;
mod rescue;
mod space;

use peat_cluster::apt;
use peat_test_kit::node::{KEY, Node, peat_node, wait_for, wait_until};
use peat_test_kit::port::free_address;
use peat_test_kit::shell::{self, Shell};
use peat_test_kit::{program, run};
use rand::rngs::StdRng;
use rand::{RngCore as _, SeedableRng as _};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

const CHUNK: usize = 256 * 1024;

/// Bytes that differ for each size and seed.
fn content(size: usize, seed: u64) -> Vec<u8> {
    let mut bytes = vec![0; size];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

/// A node with `--files MODE`, connected to `peers`.
async fn node(mode: &str, peers: &[&Node], flags: &[&str]) -> Node {
    let mut node = Node::prepare(&["--shared-key", KEY, "--files", mode]);
    peers.iter().for_each(|peer| node.add_flags(&["--peer", &peer.address()]));
    node.add_flags(flags);
    node.start(&[]).await;
    node
}

/// `peat-node file ARGS` in the folder of `node`.
fn file(node: &Node, args: &[&str]) -> Command {
    let mut command = peat_node(&["file"]);
    command.args(args).args(["--api", &node.api_url()]).current_dir(node.dir());
    command
}

/// The standard error of a command that fails.
fn refusal(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert!(!output.status.success(), "{command:?} succeeded");
    String::from_utf8(output.stderr).unwrap()
}

fn put(node: &Node, name: &str, bytes: &[u8], flags: &[&str]) {
    fs::write(node.dir().join("in"), bytes).unwrap();
    run(file(node, &["put", "in", name]).args(flags));
}

async fn get(node: &Node, name: &str) -> Vec<u8> {
    wait_until("the description", async || info(node, name).is_some()).await;
    run(&mut file(node, &["get", name, "out", "--wait", "60"]));
    fs::read(node.dir().join("out")).unwrap()
}

fn info(node: &Node, name: &str) -> Option<Value> {
    let lines = run(&mut file(node, &["list", name, "-o", "json"]));
    lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).find(|file| file["name"] == name)
}

async fn wait_for_state(node: &Node, name: &str, state: &str) -> Value {
    wait_for(&format!("{name} to be {state}"), || async { info(node, name).filter(|file| file["state"] == state) })
        .await
}

/// Bytes that a node has got from its one neighbour on the present connection.
async fn received(node: &Node) -> usize {
    let bytes = || {
        let peers = run(&mut peat_node(&["peers", "-o", "json", "--api", &node.api_url()]));
        let peer: Value = serde_json::from_str(peers.lines().next()?).unwrap();
        peer["details"]["connection"]["bytesReceived"].as_str()?.parse().ok()
    };
    wait_for("a connection", async || bytes()).await
}

/// The files of the contents of a node.
fn stored(node: &Node) -> Vec<PathBuf> {
    let paths = fs::read_dir(node.data().join("files")).unwrap().map(|entry| entry.unwrap().path());
    paths
        .filter(|path| {
            !["seal", "seal.spare", "keeps-all", "keepers", "versions", "put", "evicted"]
                .iter()
                .any(|other| path.ends_with(other))
        })
        .collect()
}

#[tokio::test]
async fn files_of_all_sizes_cross_three_hops_when_they_are_read() {
    let first = node("wanted", &[], &[]).await;
    let second = node("wanted", &[&first], &[]).await;
    let (third, bystander) = (node("wanted", &[&second], &[]).await, node("wanted", &[&second], &[]).await);
    let last = node("wanted", &[&third], &[]).await;
    let sizes = [0, 1, CHUNK, CHUNK + 1, 20 * CHUNK];
    for size in sizes {
        put(&first, &format!("sizes/{size}"), &content(size, 1), &[]);
    }
    put(&first, "the same again", &content(20 * CHUNK, 1), &[]);
    wait_for_state(&last, "the same again", "elsewhere").await;
    wait_until("all descriptions", async || last.list("peat.files").await.len() == 6).await;
    run(&mut file(&last, &["get", "sizes/", "copy", "--wait", "60"]));
    for size in sizes {
        assert!(fs::read(last.dir().join(format!("copy/{size}"))).unwrap() == content(size, 1), "{size}");
    }
    assert_eq!(info(&last, "the same again").unwrap()["state"], "here");
    assert_eq!([&first, &second, &bystander, &last].map(|node| stored(node).len()), [5, 5, 0, 5]);
}

#[tokio::test]
async fn commands_of_the_manual_print_what_it_shows() {
    apt::tool("curl").await.unwrap();
    let ports = [(); 2].map(|()| free_address());
    let a = node("wanted", &[], &["--listen", &format!("tcp://{}", ports[0])]).await;
    let b = node("wanted", &[&a], &["--listen", &format!("tcp://{}", ports[1])]).await;
    fs::write(a.dir().join("LICENSE"), shell::read("LICENSE")).unwrap();
    let page = shell::read("docs/apps/files.md").replace("127.0.0.1:50051", &ports[0].to_string());
    let page = page.replace("127.0.0.1:50052", &ports[1].to_string());
    let mut bash = Shell::start(Command::new("bash").current_dir(a.dir()).env("PEAT_NODE_API", a.api_url()));
    bash.run(&format!("PATH={}:$PATH", program("peat-node").with_file_name("").display()));
    for heading in ["## Put and get", "## By HTTP"] {
        for step in shell::steps(&page, heading) {
            // The description may still be on its way.
            if step.command.contains("--retry") {
                wait_for_state(&b, "texts/LICENSE", "here").await;
            }
            bash.follow(&step).await;
        }
        bash.run("cmp LICENSE copy && rm copy");
    }
}

#[tokio::test]
async fn carrier_brings_a_file_to_its_target() {
    let mut harbour = node("wanted", &[], &[]).await;
    let mut ferry = node("all", &[&harbour], &[]).await;
    put(&harbour, "chart", &content(3 * CHUNK, 1), &["--to", "island"]);
    put(&harbour, "other", b"not for the island", &[]);
    run(&mut peat_node(&["drain", "--timeout", "60", "--api", &harbour.api_url()]));
    assert_eq!(info(&harbour, "chart").unwrap()["unconfirmed"], false);
    ferry.kill();
    assert!(
        refusal(peat_node(&["drain", "--timeout", "2", "--api", &harbour.api_url()])).contains("no peer"),
        "it asks again"
    );
    harbour.kill();

    let island = node("wanted", &[], &["--node-id", "island"]).await;
    ferry.start(&["--peer", &island.address()]).await;
    wait_for_state(&island, "chart", "here").await;
    wait_for_state(&island, "other", "elsewhere").await;
    ferry.kill();
    assert!(get(&island, "chart").await == content(3 * CHUNK, 1));
    let error = refusal(file(&island, &["get", "other", "--wait", "6"]));
    assert!(error.contains("0 of 18 bytes") && error.contains("no node in reach"), "{error}");
    assert!(!island.dir().join("other").exists());
}

#[tokio::test]
async fn replaced_deleted_and_expired_files_are_the_same_everywhere() {
    let a = node("all", &[], &[]).await;
    let b = node("all", &[], &[]).await;
    put(&a, "name", &content(CHUNK + 9, 1), &[]);
    put(&b, "name", &content(CHUNK + 9, 2), &[]);
    b.connect(&a).await.unwrap();
    wait_until("one winner", async || info(&a, "name").unwrap()["sha256"] == info(&b, "name").unwrap()["sha256"]).await;
    assert!(get(&a, "name").await == content(CHUNK + 9, 2), "the later put wins");

    put(&a, "brief", b"soon gone", &["--ttl", "2"]);
    run(&mut file(&b, &["delete", "name"]));
    wait_until("no files", async || a.list("peat.files").await.is_empty() && b.list("peat.files").await.is_empty())
        .await;
    assert!(refusal(file(&a, &["get", "name"])).contains("no such file"));
    assert!(refusal(file(&a, &["delete", "name"])).contains("no such file"));

    let config = r#"{"config":{"collection":"peat.files","deletionPolicy":"DELETION_POLICY_IMPLICIT_TTL","softDeleteTtlSecs":2}}"#;
    a.client().set_collection_config(serde_json::from_str(config).unwrap()).await.unwrap();
    put(&a, "by policy", b"soon gone", &[]);
    wait_until("its expiry", async || info(&a, "by policy").is_none()).await;
}

#[tokio::test]
async fn put_of_unchanged_bytes_wins_over_an_earlier_put_or_delete() {
    let a = node("all", &[], &[]).await;
    let b = node("all", &[], &[]).await;
    let names = ["replaced", "deleted"];
    for name in names {
        put(&a, name, b"good", &[]);
        put(&b, name, b"bad", &[]);
    }
    run(&mut file(&b, &["delete", "deleted"]));
    for name in names {
        put(&a, name, b"good", &[]);
    }
    b.connect(&a).await.unwrap();
    for name in names {
        wait_until("the later put", async || info(&b, name).is_some_and(|file| file["size"] == 4)).await;
    }
}

#[tokio::test]
async fn folder_is_put_without_its_links_and_names_stay_text() {
    let node = node("wanted", &[], &[]).await;
    let name = "Ærø 100%?#&+.jpg";
    fs::create_dir_all(node.dir().join("photos/2026")).unwrap();
    fs::write(node.dir().join("photos/2026").join(name), "a photo").unwrap();
    std::os::unix::fs::symlink("../data/endpoint.key", node.dir().join("photos/link")).unwrap();
    fs::write(node.dir().join("photos/Icon\r"), "").unwrap();
    let error = refusal(file(&node, &["put", "photos", "aurora/"]));
    assert!(error.contains("Icon\\r") && error.contains("1 file was not put"), "{error}");
    assert_eq!(node.list("peat.files").await, [format!("aurora/photos/2026/{name}")]);
    assert_eq!(get(&node, &format!("aurora/photos/2026/{name}")).await, b"a photo");
    for name in ["../up", "/etc/hosts", "a//b"] {
        assert!(refusal(file(&node, &["put", "log", name])).contains("the name"), "{name}");
    }
    assert!(refusal(file(&node, &["put", "missing"])).contains("read missing"));

    fs::create_dir(node.dir().join("empty")).unwrap();
    put(&node, "twice", b"one", &[]);
    for (args, note) in [
        (&["put", "empty"][..], "nothing was put"),
        (&["put", "in", "twice"][..], "replaces 1 existing file"),
        (&["put", "in", "sent", "--to", "*,nobody"][..], "`nobody` is no known peer"),
        (&["get", "twice", "in"][..], "in existed, and was replaced"),
    ] {
        let output = file(&node, args).output().unwrap();
        assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(note), "{output:?}");
    }
}

#[tokio::test]
async fn folder_is_written_as_far_as_it_can_be_and_modes_stay() {
    let (mut ship, harbour) = (node("wanted", &[], &[]).await, node("wanted", &[], &[]).await);
    put(&ship, "mix/a at sea", b"far", &[]);
    harbour.connect(&ship).await.unwrap();
    wait_for_state(&harbour, "mix/a at sea", "elsewhere").await;
    ship.kill();
    ["mix/b", "mix/b/inside", "mix/c"].into_iter().for_each(|name| put(&harbour, name, b"near", &[]));
    run(Command::new("sh")
        .args(["-c", "mkdir out && install -m 600 in private && ln -s ../private out/c"])
        .current_dir(harbour.dir()));
    fs::write(harbour.dir().join("private"), "old").unwrap();
    let error = refusal(file(&harbour, &["get", "mix/", "out", "--wait", "1"]));
    for words in ["mix/a at sea: 0 of 3 bytes", "would have to be a directory", "2 files were not written"] {
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(["out/b", "private"].map(|path| fs::read(harbour.dir().join(path)).unwrap()), [b"near"; 2]);
    assert_eq!(fs::metadata(harbour.dir().join("private")).unwrap().permissions().mode() & 0o777, 0o600);
    run(&mut file(&harbour, &["delete", "mix/b/", "mix/c"]));
    assert_eq!(harbour.list("peat.files").await, ["mix/a at sea", "mix/b"]);
}

#[tokio::test]
async fn node_without_files_lists_them_and_a_policy_keeps_content_in() {
    let policy = tempfile::NamedTempFile::new().unwrap();
    fs::write(&policy, "* both *\n").unwrap();
    let mut source = node("wanted", &[], &["--access-policy-file", policy.path().to_str().unwrap()]).await;
    let (plain, reader) = (node("none", &[&source], &[]).await, node("wanted", &[&source], &[]).await);
    put(&source, "wages", b"secret", &[]);
    wait_for_state(&plain, "wages", "elsewhere").await;
    assert!(refusal(file(&plain, &["get", "wages"])).contains("--files wanted"));
    assert!(!plain.data().join("files").exists());

    // The reader has the description already, and so the hash.
    wait_for_state(&reader, "wages", "elsewhere").await;
    source.kill();
    fs::write(&policy, "* both *\npeat.files read nobody\n").unwrap();
    source.start(&["--peer", &reader.address()]).await;
    source.put("notes", "one", "{}").await;
    wait_until("the connection", async || reader.get("notes", "one").await.is_some()).await;
    assert!(refusal(file(&reader, &["get", "wages", "--wait", "6"])).contains("no node in reach"));
    fs::write(&policy, "* both *\n").unwrap();
    assert_eq!(get(&reader, "wages").await, b"secret");
}
