//! Limits of space, and a disk that is nearly full.

use super::{CHUNK, content, file, get, info, node, put, refusal, wait_for_state};
use peat_test_kit::node::{KEY, Node, wait_until};
use peat_test_kit::run;
use std::fs;

const SIZE: usize = 4 * CHUNK;

#[tokio::test]
async fn fetched_copies_give_way_and_the_only_copy_never_does() {
    let source = node("wanted", &[], &[]).await;
    let mut tablet = node("wanted", &[&source], &["--files-max-bytes", "2.5MiB"]).await;
    put(&tablet, "own", &content(SIZE, 0), &[]);
    tablet.kill();
    tablet.start(&[]).await;
    for seed in [1, 2] {
        put(&source, &seed.to_string(), &content(SIZE, seed), &[]);
        assert!(get(&tablet, &seed.to_string()).await == content(SIZE, seed));
    }
    assert_eq!(
        ["own", "1", "2"].map(|name| info(&tablet, name).unwrap()["state"].clone()),
        ["here", "elsewhere", "here"]
    );

    put(&tablet, "own too", &content(SIZE, 3), &[]);
    run(&mut file(&tablet, &["put", "in", "own too"]));
    assert!(refusal(file(&tablet, &["put", "in", "a third"])).contains("--files-max-bytes"));
    assert!(refusal(file(&tablet, &["get", "1", "--wait", "60"])).contains("does not fit"));
    let _keeper = node("all", &[&tablet], &[]).await;
    wait_until("a confirmation", async || info(&tablet, "own").unwrap()["unconfirmed"] == false).await;
    wait_for_state(&tablet, "1", "here").await;
}

#[tokio::test]
async fn folder_passes_through_a_node_that_is_too_small_for_it() {
    let source = node("wanted", &[], &[]).await;
    let tablet = node("wanted", &[&source], &["--files-max-bytes", "3.5MiB"]).await;
    (0..7).for_each(|seed| put(&source, &format!("photos/{seed}"), &content(SIZE, seed), &[]));
    wait_until("all descriptions", async || tablet.list("peat.files").await.len() == 7).await;
    run(&mut file(&tablet, &["get", "photos/", "out", "--wait", "60"]));
    assert!((0..7).all(|seed| fs::read(tablet.dir().join(format!("out/{seed}"))).unwrap() == content(SIZE, seed)));
}

#[tokio::test]
async fn files_leave_room_for_documents() {
    let source = node("wanted", &[], &[]).await;
    let mut small = Node::prepare_on_disk(&["--shared-key", KEY, "--files", "all", "--peer", &source.address()], "32m");
    small.start(&[]).await;
    put(&source, "first", &content(20 << 20, 1), &[]);
    wait_for_state(&small, "first", "here").await;
    put(&source, "second", &content(10 << 20, 2), &[]);
    wait_for_state(&small, "second", "no-space").await;

    // Its size is not known before it is read.
    let mut stream = file(&small, &["put", "-", "third"]);
    stream.stdin(fs::File::open(source.dir().join("in")).unwrap());
    assert!(refusal(stream).contains("room for"));
    small.put("notes", "one", &format!(r#"{{"text":"{}"}}"#, "x".repeat(1 << 19))).await;
    run(&mut file(&source, &["delete", "first"]));
    wait_for_state(&small, "second", "here").await;
}
