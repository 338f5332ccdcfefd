//! More files than a start waits for, and than the cache of the catalog holds.

use super::{file, get, node, refusal, stored};
use peat_test_kit::node::{Node, peat_node};
use peat_test_kit::run;
use std::fs;

const FILES: usize = 1500;

fn drain(node: &Node, seconds: &str) -> std::process::Command {
    peat_node(&["drain", "--timeout", seconds, "--api", &node.api_url()])
}

#[tokio::test]
async fn large_catalog_is_read_behind_the_start_and_no_call_sees_a_part_of_it() {
    let mut ship = node("wanted", &[], &[]).await;
    let name = |number: usize| format!("{number}{}", "-".repeat(200));
    fs::create_dir(ship.dir().join("scans")).unwrap();
    for number in 0..FILES {
        fs::write(ship.dir().join("scans").join(name(number)), number.to_string()).unwrap();
    }
    run(&mut file(&ship, &["put", "scans"]));
    let without_files = Node::started(&["--shared-key", peat_test_kit::node::KEY, "--files=none"]).await;
    ship.kill();

    ship.start(&["--peer", &without_files.address()]).await;
    ship.put("notes", "a", "{}").await;
    assert!(refusal(drain(&ship, "1")).contains("peer"));
    let listed = run(&mut file(&ship, &["list", "-o", "json"]));
    assert_eq!(listed.lines().filter(|line| line.contains(r#""state":"here""#)).count(), FILES);
    assert!(ship.log().contains("calls for files wait"));

    let hub = node("all", &[], &[]).await;
    ship.kill();
    ship.start(&["--peer", &hub.address()]).await;
    run(&mut drain(&ship, "240"));
    ship.kill();
    assert_eq!(stored(&hub).len(), FILES);
    assert_eq!(get(&hub, &format!("scans/{}", name(77))).await, b"77");
}
