//! Files of which a node has an earlier version.

use super::{CHUNK, content, file, get, info, node, put, received, stored, wait_for_state};
use peat_test_kit::node::{Node, OTHER_KEY, wait_until};
use peat_test_kit::run;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

/// Puts a version, and returns the bytes that the receiver gets for it.
async fn update(sender: &Node, receiver: &Node, bytes: &[u8]) -> usize {
    let before = received(receiver).await;
    put(sender, "disk", bytes, &[]);
    let hash = || info(receiver, "disk").map(|mut file| file["sha256"].take());
    let new = info(sender, "disk").unwrap()["sha256"].take();
    wait_until("the new description", async || hash().as_ref() == Some(&new)).await;
    assert!(get(receiver, "disk").await == bytes);
    received(receiver).await - before
}

#[tokio::test]
async fn only_the_changed_part_of_a_file_travels() {
    let key = tempfile::NamedTempFile::new().unwrap();
    fs::write(&key, OTHER_KEY).unwrap();
    let sender = node("wanted", &[], &[]).await;
    let receiver = node("wanted", &[&sender], &["--store-key-file", key.path().to_str().unwrap()]).await;
    let mut bytes = content(20 * CHUNK + 7, 1);
    assert!(update(&sender, &receiver, &bytes).await > bytes.len());
    for (replaced, added) in [(900_000..950_000, 50_000), (0..0, 1000), (70_000..3_000_000, 0), (100_000..2_000_000, 5)]
    {
        bytes.splice(replaced, content(added, 2));
        let cost = update(&sender, &receiver, &bytes).await;
        assert!(cost < added + 60_000, "{cost} bytes for {added}");
    }
    run(&mut file(&sender, &["delete", "disk"]));
    wait_until("the delete", async || info(&receiver, "disk").is_none()).await;
    // It has one chunk, and no list.
    bytes.truncate(200_000);
    assert!(update(&sender, &receiver, &bytes).await < 30_000);
}

#[tokio::test]
async fn encrypted_file_reuses_the_chunks_that_stay_in_place() {
    let sender = node("all", &[], &["--encryption-key", OTHER_KEY]).await;
    let receiver = node("all", &[&sender], &["--encryption-key", OTHER_KEY]).await;
    let mut bytes = content(8 * CHUNK, 1);
    update(&sender, &receiver, &bytes).await;
    bytes[CHUNK + 5] ^= 1;
    assert!(update(&sender, &receiver, &bytes).await < CHUNK + 20_000);
}

#[tokio::test]
async fn delta_continues_after_a_kill_and_survives_a_damaged_base() {
    let sender = node("all", &[], &[]).await;
    let mut receiver = node("all", &[&sender], &[]).await;
    let old = content(16 * CHUNK, 1);
    update(&sender, &receiver, &old).await;
    receiver.kill();
    File::options().write(true).open(&stored(&receiver)[0]).unwrap().write_all_at(b"rot", 9 * CHUNK as u64).unwrap();
    let new = [&content(4 * CHUNK + 100, 2), &old[..]].concat();
    put(&sender, "disk", &new, &[]);
    receiver.start(&["--files-rate", "500kB"]).await;
    wait_until("two chunks", async || received(&receiver).await > 2 * CHUNK + CHUNK / 2).await;
    receiver.kill();
    receiver.start(&[]).await;
    wait_for_state(&receiver, "disk", "here").await;
    assert!(get(&receiver, "disk").await == new);
    let cost = received(&receiver).await;
    assert!(cost < 3 * CHUNK, "{cost} bytes");
}
