//! Documents and files on a disk that rots or turns read-only.

use super::{CHUNK, KEY, content, file, get, node, peat_node, put, refusal, stored};
use peat_test_kit::node::{Node, wait_until};
use peat_test_kit::run;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

const DOCUMENT: &str = r#"{"text":"the only entry"}"#;

fn command(node: &Node, args: &[&str]) -> Command {
    let mut command = peat_node(args);
    command.args(["--api", &node.api_url()]);
    command
}

/// Flips a bit where `bytes` first occur in a file.
fn flip_in(path: &Path, bytes: &[u8]) {
    let place = fs::read(path).unwrap().windows(bytes.len()).position(|window| window == bytes).unwrap();
    fs::File::options().write(true).open(path).unwrap().write_all_at(&[bytes[0] ^ 1], place as u64).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_what_is_lost_until_a_peer_has_repaired_it() {
    let mut hub = node("all", &[], &[]).await;
    let mut ship = node("all", &[], &[]).await;
    let photo = content(2 * CHUNK, 1);
    ship.connect(&hub).await.unwrap();
    ship.put("logs", "one", DOCUMENT).await;
    put(&ship, "photo", &photo, &[]);
    put(&ship, "note", b"short", &[]);
    put(&ship, "chart", &content(3 * CHUNK, 2), &[]);
    run(&mut command(&ship, &["drain", "--timeout", "60"]));
    ship.kill();
    hub.kill();
    flip_in(&ship.data().join("store/0.jnl"), DOCUMENT.as_bytes());
    let mut contents = stored(&ship);
    contents.sort_by_key(|path| fs::metadata(path).unwrap().len());
    fs::write(&contents[0], [0; 100]).unwrap();
    fs::remove_file(&contents[2]).unwrap();
    flip_in(&contents[1], &photo[..16]);

    ship.start(&[]).await;
    refusal(file(&ship, &["get", "photo", "out", "--wait", "1"]));
    wait_until("all in the report", async || ship.mesh().await.damage.len() == 4).await;
    let status = run(&mut command(&ship, &["status"]));
    for line in ["document logs/one is lost", "file photo is damaged", "file note is damaged", "file chart is damaged"]
    {
        assert!(status.contains(line), "{status}");
    }

    hub.start(&[]).await;
    ship.connect(&hub).await.unwrap();
    wait_until("the repair", async || ship.mesh().await.damage.is_empty()).await;
    assert_eq!(ship.get("logs", "one").await.as_deref(), Some(DOCUMENT));
    assert!(get(&ship, "photo").await == photo);
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_version_from_a_peer_repairs_no_write_that_only_this_node_had() {
    let mut hub = node("all", &[], &[]).await;
    let mut ship = node("all", &[], &[]).await;
    ship.connect(&hub).await.unwrap();
    ship.put("logs", "one", "{}").await;
    run(&mut command(&ship, &["drain", "--timeout", "60"]));
    hub.kill();
    ship.put("logs", "one", DOCUMENT).await;
    ship.kill();
    flip_in(&ship.data().join("store/0.jnl"), DOCUMENT.as_bytes());
    ship.start(&[]).await;
    assert_eq!(ship.mesh().await.damage, ["document logs/one is lost"]);

    hub.start(&[]).await;
    ship.connect(&hub).await.unwrap();
    let outdated = ["document logs/one may lack its last write, which no peer had confirmed"];
    wait_until("the hub's version", async || ship.mesh().await.damage == outdated).await;
    assert_eq!(ship.get("logs", "one").await.as_deref(), Some("{}"));
    ship.kill();
    ship.start(&[]).await;
    assert_eq!(ship.mesh().await.damage, outdated);

    ship.put("logs", "one", DOCUMENT).await;
    assert!(ship.mesh().await.damage.is_empty());
    ship.kill();
    ship.start(&[]).await;
    assert!(ship.mesh().await.damage.is_empty());
}

/// Lets later starts of `node` see its data folder read-only.
fn mount_read_only(node: &mut Node) {
    let mount = r#"mount --bind "$0" "$0" && mount -o remount,bind,ro "$0" && exec "$@""#;
    let script = format!(
        "#!/bin/sh\nexport PATH='{}'\nexec unshare -rm sh -c '{mount}' '{}' '{}' \"$@\"\n",
        std::env::var("PATH").unwrap(),
        node.data().display(),
        node.command(&[]).get_program().display(),
    );
    let source = node.dir().join("read-only.sh");
    fs::write(&source, script).unwrap();
    // By another process: a file cannot be run while a child of this one has inherited it for writing.
    let program = node.dir().join("read-only");
    run(Command::new("install").args([&source, &program]));
    node.with_program(&program);
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_disk_without_its_files_reports_them_and_gives_up_its_documents() {
    for leaves_folder in [false, true] {
        let hub = node("all", &[], &[]).await;
        let mut ship = node("wanted", &[], &[]).await;
        ship.put("logs", "one", DOCUMENT).await;
        put(&ship, "photo", b"pixels", &[]);
        ship.kill();
        fs::remove_dir_all(ship.data().join("files")).unwrap();
        if leaves_folder {
            fs::create_dir(ship.data().join("files")).unwrap();
        }
        mount_read_only(&mut ship);

        ship.start(&[]).await;
        assert!(run(&mut command(&ship, &["status"])).contains("some writes were lost"), "{leaves_folder}");
        ship.connect(&hub).await.unwrap();
        run(&mut command(&ship, &["drain", "--timeout", "60"]));
        assert_eq!(hub.get("logs", "one").await.as_deref(), Some(DOCUMENT));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_starts_on_a_read_only_disk_and_is_drained() {
    let hub = node("all", &[], &[]).await;
    let mut ship = node("wanted", &[], &[]).await;
    let photo = content(2 * CHUNK, 1);
    hub.put("logs", "of the hub", "{}").await;
    for id in ["one", "two", "deleted"] {
        ship.put("logs", id, DOCUMENT).await;
    }
    ship.delete("logs", "deleted").await;
    put(&ship, "photo", &photo, &[]);
    ship.kill();
    // The history of the first document, which the node must repair before it can send it.
    flip_in(&ship.data().join("store/0.jnl"), b"the only entry");
    for lost in ["store/lock", "node-id"] {
        fs::remove_file(ship.data().join(lost)).unwrap();
    }
    mount_read_only(&mut ship);

    ship.start(&[]).await;
    assert_eq!(ship.list("logs").await, ["one", "two"]);
    assert!(get(&ship, "photo").await == photo);
    for args in [&["doc", "put", "logs", "new", "{}"][..], &["file", "put", "-", "new"]] {
        let error = refusal(command(&ship, args));
        assert!(error.contains("Read-only file system"), "{error}");
    }
    assert!(run(&mut command(&ship, &["status"])).contains("writes are refused: Read-only file system"));

    ship.connect(&hub).await.unwrap();
    run(&mut command(&ship, &["drain", "--timeout", "60"]));
    ship.kill();
    assert_eq!(hub.list("logs").await, ["of the hub", "one", "two"]);
    assert_eq!(hub.get("logs", "one").await.as_deref(), Some(DOCUMENT));
    assert!(get(&hub, "photo").await == photo);
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_repairs_rotten_documents_before_it_confirms_them_to_a_drain() {
    let mut hub = node("all", &[], &[]).await;
    let ship = node("wanted", &[&hub], &[]).await;
    ship.put("logs", "one", DOCUMENT).await;
    wait_until("the copy", async || hub.get("logs", "one").await.is_some()).await;
    flip_in(&hub.data().join("store/0.jnl"), DOCUMENT.as_bytes());
    refusal(command(&ship, &["drain", "--timeout", "2"]));
    assert_ne!(hub.wait_for_exit().await, Some(0), "a supervisor must restart it");
    hub.start(&[]).await;
    run(&mut command(&ship, &["drain", "--timeout", "60"]));
    assert_eq!(hub.get("logs", "one").await.as_deref(), Some(DOCUMENT));
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_verifies_its_documents_for_a_shutdown() {
    let hub = node("all", &[], &[]).await;
    let mut ship = node("wanted", &[&hub], &[]).await;
    ship.put("logs", "one", DOCUMENT).await;
    wait_until("the copy", async || hub.get("logs", "one").await.is_some()).await;
    flip_in(&hub.data().join("store/0.jnl"), DOCUMENT.as_bytes());
    ship.signal("TERM");
    ship.wait_for_exit().await;
    assert!(hub.log().contains("a file of the store is damaged"), "{}", hub.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn file_is_unsent_again_if_its_keeper_returns_empty_and_without_files() {
    let ship = node("wanted", &[], &[]).await;
    let mut hub = Node::prepare(&["--shared-key", KEY, "--peer", &ship.address()]);
    hub.start(&["--files", "all"]).await;
    put(&ship, "note", b"short", &[]);
    run(&mut command(&ship, &["drain", "--timeout", "60"]));
    let is_unconfirmed = || run(&mut file(&ship, &["list"])).contains("unconfirmed");
    wait_until("the receipt", async || !is_unconfirmed()).await;
    hub.kill();
    let old = hub.dir().join("old");
    fs::rename(hub.data(), &old).unwrap();
    fs::create_dir(hub.data()).unwrap();
    fs::copy(old.join("endpoint.key"), hub.data().join("endpoint.key")).unwrap();
    hub.start(&[]).await;
    wait_until("the loss", async || is_unconfirmed()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn file_stays_and_is_unsent_again_if_its_keeper_has_lost_only_its_files() {
    let mut ship = node("wanted", &[], &["--files-max-bytes", "1.5MiB"]).await;
    let mut hub = Node::prepare(&["--shared-key", KEY]);
    hub.start(&["--files", "all"]).await;
    ship.connect(&hub).await.unwrap();
    let photo = content(4 * CHUNK, 1);
    put(&ship, "photo", &photo, &[]);
    wait_until("the record of the keeper", async || ship.data().join("files/keepers").exists()).await;
    hub.kill();
    ship.kill();
    fs::remove_dir_all(hub.data().join("files")).unwrap();

    ship.start(&[]).await;
    fs::write(ship.dir().join("next"), content(4 * CHUNK, 2)).unwrap();
    let error = refusal(file(&ship, &["put", "next", "next"]));
    assert!(error.contains("gives way only while a neighbour"), "{error}");
    hub.start(&["--files", "wanted"]).await;
    ship.connect(&hub).await.unwrap();
    wait_until("the loss", async || run(&mut file(&ship, &["list"])).contains("unconfirmed")).await;
    assert!(get(&ship, "photo").await == photo);
}

#[tokio::test(flavor = "multi_thread")]
async fn put_that_was_evicted_and_read_again_is_no_mere_cached_copy() {
    let mut hub = node("all", &[], &[]).await;
    let mut ship = node("wanted", &[&hub], &["--files-max-bytes", "1.5MiB"]).await;
    let photo = content(4 * CHUNK, 1);
    for (name, bytes) in [("photo", &photo), ("next", &content(4 * CHUNK, 2))] {
        put(&ship, name, bytes, &[]);
        wait_until("the receipt", async || !run(&mut file(&ship, &["list"])).contains("unconfirmed")).await;
    }
    ship.kill();
    ship.start(&[]).await;
    assert!(get(&ship, "photo").await == photo);
    hub.kill();
    assert!(refusal(file(&ship, &["put", "in", "third"])).contains("gives way only while"));
    assert!(get(&ship, "photo").await == photo);
}
