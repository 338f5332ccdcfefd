//! An import sends only the columns and rows that its configuration and its publication choose.

use super::{config, document, wait_until_swept};
use crate::harness::{Bridge, node, wait_for_equal};
use crate::servers::Postgres;
use serde_json::json;

const USERS: &str = "CREATE TABLE orders (site text, id int, name text, hash text, rank int, PRIMARY KEY (site, id));
    INSERT INTO orders SELECT 'a', n, 'crew', 'private', n FROM generate_series(1, 4) AS n";

fn choosing(postgres: &Postgres, fields: &str) -> String {
    config(postgres, "").replace("collection: orders,", &format!("collection: orders, {fields},"))
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_follow_columns_and_where_and_a_row_on_which_that_fails_is_rejected() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(USERS).await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &choosing(&postgres, "columns: [name], where: '6 / rank > 1 -- low'")).await;
    wait_until_swept(&postgres).await;
    assert_eq!(node.list("orders").await, ["a:1", "a:2", "a:3"]);
    assert_eq!(document(&node, "a:1").await, json!({"name": "crew"}));
    postgres.sql("UPDATE orders SET rank = CASE id WHEN 1 THEN 9 WHEN 2 THEN 0 ELSE 1 END").await;
    wait_for_equal("the other rows", ["a:2", "a:3", "a:4"], async || node.list("orders").await).await;
    wait_for_equal("the reject", ["a:2|division by zero"], async || {
        postgres.sql("SELECT id, reason FROM peat_rejects").await
    })
    .await;

    for (right, wrong, problem) in
        [("[name]", "[nam]", "columns: it has no column `nam`"), ("6 / rank", "random()", "IMMUTABLE")]
    {
        bridge.process.end("TERM");
        bridge.spawn_with(right, wrong);
        bridge.wait_for_readiness(problem).await;
        bridge.process.end("TERM");
        bridge.spawn_with(wrong, right);
        bridge.wait_until_ready().await;
        wait_until_swept(&postgres).await;
        assert_eq!(node.list("orders").await, ["a:2", "a:3", "a:4"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn list_and_filter_of_a_publication_outlast_a_typo_and_are_missed() {
    let Some(postgres) = Postgres::start().await else { return };
    let publish = "CREATE PUBLICATION peat_bridge_postgres FOR TABLE orders (site, id, name) WHERE (id < 3)";
    postgres.sql(&format!("{USERS}; {publish} WITH (publish_via_partition_root)")).await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::spawned(&node.api_url(), &choosing(&postgres, "columns: [hash]"), &[]);
    bridge.wait_for_readiness("the column list of its publication leaves `hash` out").await;
    bridge.process.end("TERM");
    bridge.spawn_with("table: orders, collection: orders, columns: [hash]", "table: typo, collection: orders");
    bridge.wait_for_readiness("no such table").await;
    bridge.process.end("TERM");
    bridge.spawn_with("typo", "orders");
    wait_until_swept(&postgres).await;
    postgres.sql("UPDATE orders SET name = 'cook'").await;
    let expected = json!({"site": "a", "id": 2, "name": "cook"});
    wait_for_equal("the change", expected.clone(), async || document(&node, "a:2").await).await;

    let renamed = Bridge::spawned(&node.api_url(), &format!("name: other\n{}", config(&postgres, "")), &[]);
    renamed.wait_for_readiness("the publication peat_bridge_postgres has a column list").await;
    drop(renamed);

    // As `pg_restore --clean` does at first.
    postgres.sql("DROP PUBLICATION peat_bridge_postgres; UPDATE orders SET name = 'mate'").await;
    bridge.wait_for_readiness("has left the publication").await;
    assert_eq!(node.list("orders").await, ["a:1", "a:2"]);
    assert_eq!(document(&node, "a:2").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_row_loses_a_column_that_is_no_longer_chosen() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{USERS}; ALTER TABLE orders ADD more json DEFAULT '1'")).await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &choosing(&postgres, "columns: [more, hash]")).await;
    postgres.sql("UPDATE orders SET more = '1e999' WHERE id = 1").await;
    bridge.wait_for_metric("rejected_total", "import", 1).await;
    bridge.process.end("TERM");
    bridge.spawn_with("[more, hash]", "[more]");
    wait_for_equal("the earlier value alone", json!({"more": 1}), async || document(&node, "a:1").await).await;
    wait_until_swept(&postgres).await;
    assert_eq!(postgres.sql("SELECT id FROM peat_rejects").await, ["a:1"]);
}
