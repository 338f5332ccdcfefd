//! The files beside the database of an earlier release still count.
//!
//! A node starts even if it cannot read one of them, so each test looks for the effect of its file.

use super::{client, releases_with, unpacked};
use peat_cluster::{apt, or_skip};
use peat_test_kit::node::{KEY, Node, wait_until};
use peat_test_kit::run;
use serde_json::{from_value, json};
use std::fs;

const SHIP: &str = "ship.tar.gz";

#[tokio::test(flavor = "multi_thread")]
async fn ledgers_and_saved_indexes_of_earlier_releases_are_not_built_again() {
    for release in releases_with(SHIP) {
        let mut ship = unpacked(&release, "ship");
        ship.start(&["--log-level=info,peat_node_service::indexes=debug"]).await;
        // An index is only opened together with its ledger.
        assert!(ship.log().contains("a saved index is open"), "{}", release.display());

        ship.put("soundings", "new", r#"{"depth":8000}"#).await;
        let request = json!({ "collection": "soundings", "orderBy": "/depth", "descending": true, "pageSize": 3 });
        let page = ship.node_client().list(from_value(request).unwrap()).await.unwrap().into_owned();
        assert_eq!(page.index, "/depth");
        // The release wrote `deepest` after it had saved the index.
        let ids = Vec::from_iter(page.documents.iter().map(|document| document.doc_id.trim_start_matches('0')));
        assert_eq!(ids, ["deepest", "new", "257"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn spare_copies_of_earlier_releases_repair_a_damaged_key() {
    for release in releases_with(SHIP) {
        let mut ship = unpacked(&release, "ship");
        let file = ship.data().join("endpoint.key");
        let key = fs::read_to_string(&file).unwrap();
        // It is still a valid key, of another node.
        let digit = if key.starts_with('0') { '1' } else { '0' };
        fs::write(&file, format!("{digit}{}", &key[1..])).unwrap();
        ship.start(&[]).await;
        assert_eq!(fs::read_to_string(&file).unwrap(), key, "{}", release.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keepers_of_earlier_releases_are_noticed_when_they_return_empty() {
    for release in releases_with(SHIP) {
        let mut ship = unpacked(&release, "ship");
        ship.start(&["--files=wanted", "--shared-key", KEY]).await;
        let files = || run(&mut client(&ship, &["file", "list"]));
        assert!(files().contains("photo.txt") && !files().contains("unconfirmed"), "{}", files());

        let mut keeper = Node::prepare(&["--shared-key", KEY, "--peer", &ship.address()]);
        fs::remove_file(keeper.data().join("endpoint.key.spare")).unwrap();
        fs::copy(release.join("keeper.key"), keeper.data().join("endpoint.key")).unwrap();
        keeper.start(&[]).await;
        wait_until("the loss of the copy", async || files().contains("unconfirmed")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn time_of_earlier_releases_outlasts_a_boot_without_a_clock() {
    let Some(libfaketime) = or_skip(apt::tool("faketime/libfaketimeMT.so.1").await) else { return };
    for release in releases_with(SHIP) {
        let mut ship = unpacked(&release, "ship");
        let file = ship.data().join("clock");
        let text = fs::read_to_string(&file).unwrap();
        let fields = Vec::from_iter(text.split(' '));
        let stopped_at = fields[0].parse::<i64>().unwrap() / 1000;
        // The machine that wrote the file may not have rebooted since.
        fs::write(&file, text.replace(fields[1], "earlier")).unwrap();
        ship.with_clock(&libfaketime);
        ship.set_clock("-20000d");
        ship.start(&[]).await;
        let time = ship.mesh().await.time.seconds;
        assert!((stopped_at..stopped_at + 600).contains(&time), "{time} does not continue {stopped_at}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn losses_of_earlier_releases_are_named_until_they_are_written_again() {
    for release in releases_with("damaged.tar.gz") {
        let mut node = unpacked(&release, "damaged");
        node.start(&[]).await;
        assert_eq!(run(&mut client(&node, &["export"])), fs::read_to_string(release.join("damaged.jsonl")).unwrap());
        let recorded = fs::read_to_string(release.join("damaged.txt")).unwrap();
        let lost = Vec::from_iter(recorded.lines());
        assert_eq!(node.mesh().await.damage, lost);

        let (id, _) = lost[0].strip_prefix("document logs/").unwrap().split_once(' ').unwrap();
        node.put("logs", id, "{}").await;
        wait_until("the end of one loss", async || node.mesh().await.damage == lost[1..]).await;
    }
}
