//! Data folders and backups of earlier releases open in this node with every document.
//!
//! `tests/released` has a folder for each release; its README says what belongs there.

mod offline;
mod outbox;
mod side_files;

use peat_cluster::{apt, or_skip};
use peat_test_kit::node::{KEY, Node, peat_node, wait_until};
use peat_test_kit::run;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

fn releases() -> impl Iterator<Item = PathBuf> {
    let released = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released")).unwrap();
    released.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir())
}

/// The releases that have `file`.
fn releases_with(file: &str) -> Vec<PathBuf> {
    let releases: Vec<_> = releases().filter(|release| release.join(file).exists()).collect();
    assert!(!releases.is_empty(), "no release has {file}");
    releases
}

/// A node with the data folder in `STORE.tar.gz`, not started.
fn unpacked(release: &Path, store: &str) -> Node {
    let mut node = Node::prepare(&[]);
    run(Command::new("tar").arg("-xzf").arg(release.join(store).with_extension("tar.gz")).arg("-C").arg(node.dir()));
    fs::remove_dir_all(node.data()).unwrap();
    fs::rename(node.dir().join(store), node.data()).unwrap();
    node.id = run(peat_node(&["id", "--data-dir"]).arg(node.data())).trim().to_owned();
    node
}

/// A node with the store of a backup, not started.
fn restored(release: &Path, backup: &str) -> Node {
    let node = Node::prepare(&[]);
    fs::remove_dir_all(node.data()).unwrap();
    run(peat_node(&["restore"]).arg(release.join(backup)).arg("--data-dir").arg(node.data()));
    node
}

/// `peat-node ARGS` for the API of `node`, in its folder.
fn client(node: &Node, args: &[&str]) -> Command {
    let mut command = peat_node(args);
    command.args(["--api", &node.api_url()]).current_dir(node.dir());
    command
}

/// An export whose lines lack their last member `expires`, which releases up to `753cf511` do not export.
fn without_expiry(export: &str) -> String {
    let strip = |line: &str| match line.rsplit_once(r#"},"expires":""#) {
        Some((start, time)) if time.matches('}').count() == 1 => format!("{start}}}}}"),
        Some(_) | None => line.to_owned(),
    };
    export.split('\n').map(strip).collect::<Vec<_>>().join("\n")
}

/// Starts `node` and compares its documents with an export of the release.
async fn assert_documents(mut node: Node, flags: &[&str], export: &Path) {
    let file = node.data().join("store/format");
    let format = fs::read_to_string(&file).unwrap();
    node.start(flags).await;
    assert_eq!(fs::read_to_string(&file).unwrap(), format, "its release must be able to open it again");
    let api = node.api_url();
    let documents = tokio::task::spawn_blocking(move || run(&mut peat_node(&["export", "--api", &api]))).await.unwrap();
    let expected = fs::read_to_string(export).unwrap();
    assert_eq!(without_expiry(&documents), expected, "{}", export.display());
    // A change needs the document's whole history.
    node.put("counters", "long", r#"{"i":0}"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_of_earlier_releases_open_whole() {
    for release in releases() {
        let [store_key, document_key] =
            ["store.key", "document.key"].map(|name| release.join(name).display().to_string());
        let keys = ["--store-key-file", &store_key, "--encryption-key-file", &document_key];
        for (store, export, flags) in
            [("clear", "clear.jsonl", &[][..]), ("killed", "clear.jsonl", &[]), ("sealed", "sealed.jsonl", &keys)]
        {
            assert_documents(unpacked(&release, store), flags, &release.join(export)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_of_earlier_releases_are_restored_whole() {
    for release in releases() {
        assert_documents(restored(&release, "clear.peat"), &[], &release.join("clear.jsonl")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_nodes_of_earlier_releases_keep_their_part_and_leftovers() {
    for release in releases_with("partial.tar.gz") {
        for (hold, export, first_sync) in
            [("--hold=charts,counters,*:aurora", "partial.jsonl", true), ("--hold=*", "partial-all.jsonl", false)]
        {
            for (source, mut node) in
                [("data folder", unpacked(&release, "partial")), ("backup", restored(&release, "partial.peat"))]
            {
                let case = format!("{source} of {} with {hold}", release.display());
                node.start(&[hold]).await;
                let documents = run(&mut client(&node, &["export"]));
                assert_eq!(documents, fs::read_to_string(release.join(export)).unwrap(), "{case}");
                // Only the stored part tells the node that it now holds more, and must sync again.
                let status = run(&mut client(&node, &["status"]));
                let done = status.lines().any(|line| line.split_whitespace().eq(["firstSync", "done"]));
                assert_eq!(done, first_sync, "{case}: {status}");
                node.put("counters", "long", r#"{"i":0}"#).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_earlier_releases_keep_their_content() {
    for release in releases_with("chart.bin") {
        for store in ["clear", "killed"] {
            let mut node = unpacked(&release, store);
            node.start(&["--files=all"]).await;
            run(&mut client(&node, &["file", "get", "charts/north.bin", "copy", "--wait=60"]));
            let [copy, chart] =
                [node.dir().join("copy"), release.join("chart.bin")].map(|file| fs::read(file).unwrap());
            assert!(copy == chart, "{store} of {}", release.display());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn images_of_earlier_releases_are_served_whole() {
    let Some(curl) = or_skip(apt::tool("curl").await) else { return };
    for release in releases_with("image.digest") {
        let mut node = unpacked(&release, "files");
        node.start(&["--files=wanted", "--registry"]).await;
        assert_image(&curl, &node, "1.2", &release.join("image.digest"));
    }
}

/// Pulls a tag of the repository `app` with all its blobs. The manifest must have the digest in `digest_file`.
fn assert_image(curl: &Path, node: &Node, tag: &str, digest_file: &Path) {
    let pull = |path: &str, digest: &str| {
        let mut command = Command::new(curl);
        command.current_dir(node.dir()).args(["-sSf", "-o", "body", "--unix-socket"]).arg(node.socket());
        run(command.arg(format!("http://localhost/v2/app/{path}")));
        let body = fs::read(node.dir().join("body")).unwrap();
        let hash: Vec<_> = Sha256::digest(&body).iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(format!("sha256:{}", hash.concat()), digest, "{path} of {}", digest_file.display());
        body
    };
    let digest = fs::read_to_string(digest_file).unwrap();
    let digest = digest.trim();
    pull(&format!("manifests/{digest}"), digest);
    let manifest: Value = serde_json::from_slice(&pull(&format!("manifests/{tag}"), digest)).unwrap();
    for blob in manifest["layers"].as_array().unwrap().iter().chain([&manifest["config"]]) {
        let digest = blob["digest"].as_str().unwrap();
        pull(&format!("blobs/{digest}"), digest);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_attachments_of_earlier_releases_are_delivered() {
    let Some(libfaketime) = or_skip(apt::tool("faketime/libfaketimeMT.so.1").await) else { return };
    for release in releases_with("attachment.csv") {
        let (mut sender, mut receiver) = (unpacked(&release, "files"), Node::prepare(&[]));
        // An attachment expires after 30 days, so both nodes run a minute after the release wrote the folder.
        let written = fs::metadata(sender.data().join("clock")).unwrap().modified().unwrap();
        let [written, now] =
            [written, SystemTime::now()].map(|time| i128::from(time.duration_since(UNIX_EPOCH).unwrap().as_secs()));
        for node in [&mut sender, &mut receiver] {
            node.with_clock(&libfaketime);
            node.set_clock(&format!("{:+}", written + 60 - now));
            node.add_flags(&["--shared-key", KEY]);
        }
        sender.start(&["--files=wanted"]).await;
        let inbox = receiver.dir().join("inbox");
        receiver.start(&["--peer", &sender.address(), "--attachment-inbox", inbox.to_str().unwrap()]).await;
        let file = inbox.join("reports/day-1.csv");
        wait_until("the attachment", async || file.exists()).await;
        assert_eq!(fs::read(file).unwrap(), fs::read(release.join("attachment.csv")).unwrap());
    }
}
