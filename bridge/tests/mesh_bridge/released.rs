//! The bridge goes on with the streams and tables of earlier releases.
//!
//! `tests/released` has a folder for each release; its README says what belongs there.

use crate::harness::{Bridge, wait_for_equal, wait_until_freed};
use crate::servers::Postgres;
use crate::streams::{Collector, Sender};
use peat_test_kit::node::{KEY, Node, peat_node};
use peat_test_kit::run;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Gives the restored state the numbers of this server, as if the bridge had been upgraded beside a running database.
/// A dump has neither the slot nor the numbers of tables, files and transactions, by which the bridge notices a restore.
const ADOPT_DUMP: &str = r"
    UPDATE peat_cursors SET storage = regexp_replace(storage, '^\d+/\d+', concat(c.oid, '/', relfilenode))
        FROM pg_class AS c WHERE c.oid = 'reports'::regclass;
    UPDATE peat_imports SET shape = regexp_replace(
            regexp_replace(shape, ' \d+/\d+/', concat(' ', c.oid, '/', relfilenode, '/')),
            '/\d+,\d+ ', concat('/', r.oid, ',', p.xmin, ' '))
        FROM pg_class AS c, pg_publication_rel AS r, pg_publication AS p WHERE c.oid = 'orders'::regclass";

/// The folder `bridge` of every release that has one.
fn releases() -> Vec<PathBuf> {
    let released = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released")).unwrap();
    let releases: Vec<_> =
        released.map(|entry| entry.unwrap().path().join("bridge")).filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty(), "no release has a bridge");
    releases
}

/// Starts a node with the data folder in `NAME.tar.gz`.
async fn unpacked(release: &Path, name: &str, flags: &[&str]) -> Node {
    let mut node = Node::prepare(&["--shared-key", KEY]);
    run(Command::new("tar").arg("-xzf").arg(release.join(name).with_extension("tar.gz")).arg("-C").arg(node.dir()));
    fs::remove_dir_all(node.data()).unwrap();
    fs::rename(node.dir().join(name), node.data()).unwrap();
    node.id = run(peat_node(&["id", "--data-dir"]).arg(node.data())).trim().to_owned();
    node.start(flags).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn backlogs_of_earlier_releases_arrive_once_and_in_order() {
    for release in releases() {
        let hub = unpacked(&release, "hub", &[]).await;
        let ship = unpacked(&release, "ship", &["--peer", &hub.address()]).await;
        let collector = Collector::start().await;
        let hub_bridge = collector.bridge(&hub, "").await;
        let requests = async || {
            let requests = collector.requests.lock().unwrap();
            Vec::from_iter(requests.taken.iter().map(|(_, body)| body.to_vec()))
        };
        // Both nodes still have the batches of 0 to 3. Only the hub's receipt says that they are delivered.
        let large = format!("6 {}", "x".repeat(20_000));
        let mut expected = vec![b"4".to_vec(), b"5 \x00\x01\xff".to_vec(), large.into_bytes(), b"7".to_vec()];
        wait_for_equal("the backlog", expected.clone(), requests).await;
        // The request between 6 and 7 was too large, and has left a placeholder.
        hub_bridge.wait_for_metric("lost_total", "receive/otlp", 1).await;
        let (headers, _) = collector.requests.lock().unwrap().taken[1].clone();
        assert_eq!(headers["content-type"], "application/x-protobuf");
        assert_eq!(headers["x-scope-orgid"], "aurora");

        let sender = Sender::start(&ship, "aurora", "").await;
        assert_eq!(sender.post(8).await, 200);
        for node in [&ship, &hub] {
            wait_until_freed(node, "otlp").await;
        }
        expected.push(b"8".to_vec());
        assert_eq!(requests().await, expected);

        let quarantine = hub_bridge.run(&["rejected", "otlp"]);
        let rejected: Value = serde_json::from_str(quarantine.lines().next().unwrap()).unwrap();
        assert!(rejected["site"] == "aurora" && rejected["text"] == "2", "{rejected}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn export_and_import_of_earlier_releases_go_on_without_a_comparison() {
    for release in releases() {
        let Some(postgres) = Postgres::start().await else { return };
        postgres.sql(&fs::read_to_string(release.join("tables.sql")).unwrap()).await;
        postgres.sql(ADOPT_DUMP).await;
        postgres.sql("SELECT pg_create_logical_replication_slot(slot::name, 'pgoutput') FROM peat_imports").await;
        let node = unpacked(&release, "tables", &[]).await;

        // These happen during the upgrade.
        node.put("reports", "aurora:changed", r#"{"depth":5}"#).await;
        postgres.sql("UPDATE orders SET state = 1 WHERE id = 1; DELETE FROM orders WHERE id = 2").await;
        postgres.sql("ALTER TABLE reports DROP CONSTRAINT typo").await;
        let export = "export: [{collection: reports, table: reports}]";
        let import = "import: [{table: orders, collection: orders, id: '{site}:{id}'}]";
        let bridge =
            Bridge::ready(&node, &format!("postgres: {{url: '{}', {export}, {import}}}", postgres.url())).await;

        // The refused document has expired, so only `peat_rejects` has its content.
        let rows = ["aurora:changed|5|f|f", "aurora:gone|NULL|t|f", "aurora:kept|1|f|f", "aurora:refused|4|f|t"];
        let query = "SELECT id, doc->'depth', deleted_at IS NOT NULL, expired FROM reports ORDER BY id";
        wait_for_equal("the rows", rows, async || postgres.sql(query).await).await;
        wait_for_equal("the documents", ["aurora:1", "aurora:3"], async || node.list("orders").await).await;
        let order = node.get("orders", "aurora:1").await.unwrap();
        assert_eq!(serde_json::from_str::<Value>(&order).unwrap()["state"], 1);

        let rejects = async || postgres.sql("SELECT table_name, id FROM peat_rejects").await;
        wait_for_equal("the reject of the import", ["public.orders|a:b:4"], rejects).await;
        postgres.sql("UPDATE orders SET site = 'boreas' WHERE id = 4").await;
        wait_for_equal("no rejects", Vec::<String>::new(), rejects).await;
        assert_eq!(node.list("orders").await, ["aurora:1", "aurora:3", "boreas:4"]);
        assert!(!bridge.process.log().contains("is compared"), "{}", bridge.process.log());
    }
}
