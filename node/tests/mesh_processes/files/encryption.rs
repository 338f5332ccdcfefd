//! Files in meshes that encrypt documents or stores.

use super::{CHUNK, file, get, info, node, put, refusal, stored, wait_for_state};
use peat_test_kit::node::{Node, OTHER_KEY};
use std::fs;

const TEXT: &[u8] = b"the patient's name. ";

fn shows_text(node: &Node) -> bool {
    stored(node).iter().any(|path| fs::read(path).unwrap().windows(TEXT.len()).any(|bytes| bytes == TEXT))
}

#[tokio::test]
async fn node_without_the_key_carries_a_file_that_it_cannot_read() {
    let clinic = node("wanted", &[], &["--encryption-key", OTHER_KEY]).await;
    let carrier = node("all", &[&clinic], &[]).await;
    let hospital = node("wanted", &[&carrier], &["--encryption-key", OTHER_KEY]).await;
    let scan = TEXT.repeat(CHUNK / 4);
    put(&clinic, "scan", &scan, &["--content-type", "image/png"]);
    put(&clinic, "the same scan", &scan, &[]);
    put(&clinic, "empty", b"", &[]);
    assert!(get(&hospital, "scan").await == scan && get(&hospital, "empty").await.is_empty());
    let (open, carried) = (info(&hospital, "scan").unwrap(), wait_for_state(&carrier, "scan", "here").await);
    assert!(open["size"] == scan.len() && open["contentType"] == "image/png", "{open}");
    assert!(carried["sha256"] == "" && carried["contentType"] == "", "{carried}");
    assert!(refusal(file(&carrier, &["get", "scan"])).contains("encrypted"));
    assert_eq!([&clinic, &carrier, &hospital].map(|node| (shows_text(node), stored(node).len())), [(false, 2); 3]);
}

#[tokio::test]
async fn store_key_encrypts_old_and_new_files_on_this_disk_only() {
    let peer = node("all", &[], &[]).await;
    let mut tablet = node("all", &[&peer], &[]).await;
    put(&tablet, "old", &TEXT.repeat(CHUNK / 8), &[]);
    assert!(shows_text(&tablet));
    tablet.kill();
    let key = tablet.dir().join("store.key");
    fs::write(&key, OTHER_KEY).unwrap();
    tablet.start(&["--store-key-file", key.to_str().unwrap()]).await;
    put(&peer, "fetched", TEXT, &[]);
    put(&tablet, "new", &TEXT.repeat(2), &[]);
    for node in [&tablet, &peer] {
        assert!(get(node, "old").await == TEXT.repeat(CHUNK / 8));
        assert_eq!([get(node, "fetched").await, get(node, "new").await], [TEXT.to_vec(), TEXT.repeat(2)]);
    }
    assert!(!shows_text(&tablet) && shows_text(&peer));
}
