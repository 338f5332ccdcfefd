//! From PostgreSQL to the mesh, and both directions under kills.

mod choice;
mod owners;
mod wal;

use crate::export::put_many;
use crate::harness::{Bridge, cut, kill_and_start, node, restore, wait_for_equal};
use crate::servers::Postgres;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_client::{Client, Options};
use peat_proto::sidecar::peat::node::v1::WatchRequest;
use peat_test_kit::node::{Node, OTHER_KEY, wait_until};
use peat_test_kit::wait_for;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

const ORDERS: &str = "CREATE TABLE orders (site text, id int, state int DEFAULT 0, PRIMARY KEY (site, id))";

const MARKERS: &str = "peat.bridge.imports";

fn config(postgres: &Postgres, more: &str) -> String {
    format!(
        "postgres: {{url: '{}', import: [{{table: orders, collection: orders, id: '{{site}}:{{id}}'}}], {more}}}",
        postgres.url()
    )
}

fn client(node: &Node) -> Client {
    Client::new(&Options { api: Some(node.api_url()), ..Options::default() }).unwrap()
}

async fn document(node: &Node, id: &str) -> Value {
    node.get("orders", id).await.map_or(Value::Null, |json| serde_json::from_str(&json).unwrap())
}

/// `ID|STATE` of each document, in the order of the ids.
async fn states(node: &Node, collection: &str) -> Vec<String> {
    let client = client(node);
    let mut export = client.export(vec![collection.to_owned()]).await.unwrap();
    let mut states = Vec::new();
    while let Some(event) = export.next().await.unwrap() {
        states.push(format!(
            "{}|{}",
            event.doc_id,
            serde_json::from_str::<Value>(&event.json_data.unwrap()).unwrap()["state"]
        ));
    }
    states
}

async fn wait_until_equal(postgres: &Postgres, node: &Node) {
    let rows = postgres.sql("SELECT site || ':' || id AS name, state FROM orders ORDER BY name").await;
    wait_for_equal("the documents of the rows", rows, async || states(node, "orders").await).await;
}

async fn wait_until_swept(postgres: &Postgres) {
    let phases = async || postgres.sql("SELECT phase FROM peat_imports").await;
    wait_for_equal("the end of the sweep", ["follow"], phases).await;
}

/// Waits until the import has saved a token that follows all its writes.
async fn wait_until_examined(node: &Node) {
    let marker = node.list(MARKERS).await.remove(0);
    let client = client(node);
    let is_saved = async || {
        let marker: Value = serde_json::from_str(&node.get(MARKERS, &marker).await.unwrap()).unwrap();
        let after = STANDARD.decode(marker["token"].as_str().unwrap()).unwrap();
        let request = WatchRequest { collections: vec!["orders".into()], after, mirror: true, ..Default::default() };
        let mut changes = client.watch(request).await.unwrap();
        loop {
            match changes.next().await.unwrap().progress.as_option() {
                Some(progress) if progress.behind > 0 => {}
                progress => return progress.is_some(),
            }
        }
    };
    wait_until("the token after the rows", is_saved).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_exact_or_rejected_by_name() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(r#"
        CREATE DOMAIN price AS numeric;
        CREATE TABLE orders (id bigint PRIMARY KEY, site text, "Price" price, due timestamptz, photo bytea, r jsonb, t text);
        ALTER TABLE orders REPLICA IDENTITY FULL, ALTER t SET STORAGE EXTERNAL;
        INSERT INTO orders VALUES (9007199254740993, 'aurora', 0.12345678901234567890123, '2027-01-02 09:00+09', '\xff00', '[1]', repeat('x', 9000));
        INSERT INTO orders (id, site, t) VALUES (2, 'aurora', repeat('x', 3000000)), (3, 'a:b', ''), (4, NULL, ''), (5, 'aurora', repeat('x', 1800000))"#).await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    let mut expected = json!({
        "id": 9_007_199_254_740_993_u64, "site": "aurora", "Price": "0.12345678901234567890123",
        "due": "2027-01-02T00:00:00+00:00", "photo": "/wA=", "r": [1], "t": "x".repeat(9000),
    });
    wait_for_equal("the row", expected.clone(), async || document(&node, "aurora:9007199254740993").await).await;
    let rejects = async || postgres.sql("SELECT id FROM peat_rejects ORDER BY id").await;
    wait_for_equal("the rejects", [":4", "a:b:3", "aurora:2", "aurora:5"], rejects).await;

    // The large column is unchanged, and so not in the message.
    postgres.sql("UPDATE orders SET id = 1, site = 'borealis', r = NULL WHERE id > 5").await;
    (expected["id"], expected["site"], expected["r"]) = (json!(1), json!("borealis"), Value::Null);
    wait_for_equal("the changed key", expected.clone(), async || document(&node, "borealis:1").await).await;
    postgres.sql("UPDATE orders SET t = '' WHERE id = 2; DELETE FROM orders WHERE id IN (3, 5); UPDATE orders SET site = 'c' WHERE id = 4").await;
    wait_for_equal("no rejects", Vec::<String>::new(), rejects).await;
    wait_for_equal("the ids", ["aurora:2", "borealis:1", "c:4"], async || node.list("orders").await).await;
    postgres.sql("ALTER TABLE orders ADD urgent boolean DEFAULT true").await;
    expected["urgent"] = json!(true);
    wait_for_equal("the new column", expected, async || document(&node, "borealis:1").await).await;
    bridge.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn table_without_a_usable_key_is_not_published() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql("CREATE TABLE orders (site text, id int); INSERT INTO orders VALUES ('aurora', 1)").await;
    let node = node(None, &[]).await;
    let bridge = Bridge::spawned(&node.api_url(), &config(&postgres, ""), &[]);
    bridge.wait_for_readiness("no primary key").await;
    postgres.sql("ALTER TABLE orders ADD PRIMARY KEY (site, id) DEFERRABLE").await;
    let other = Bridge::spawned(&node.api_url(), &format!("name: other\n{}", config(&postgres, "")), &[]);
    other.wait_for_readiness("deferrable").await;
    drop(other);
    // This fails for a published table without a replica identity.
    postgres
        .sql("UPDATE orders SET id = 2; ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD PRIMARY KEY (id)")
        .await;
    bridge.wait_for_readiness("a delete would not name `site`").await;
    postgres.sql("ALTER TABLE orders REPLICA IDENTITY FULL").await;
    wait_for_equal("the document", ["aurora:2"], async || node.list("orders").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_slot_and_new_mesh_are_compared_and_many_deletes_need_a_confirmation() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders SELECT 'aurora', generate_series(1, 2000)")).await;
    let first = node(None, &[]).await;
    first.put("orders", "of another application", "{}").await;
    let mut bridge = Bridge::spawned(&first.api_url(), &config(&postgres, ""), &[]);
    bridge.wait_for_readiness("1 of the 2001 documents of orders have no row").await;
    assert!(!bridge.try_run(&["drop-slot"]).status.success());
    bridge.run(&["confirm-deletes", "orders"]);
    wait_until_equal(&postgres, &first).await;
    wait_until_swept(&postgres).await;

    assert_eq!(bridge.process.end("TERM"), Some(0));
    bridge.run_when_possible(&["drop-slot"]).await;
    postgres.sql("DELETE FROM orders WHERE id <= 10; UPDATE orders SET state = 1 WHERE id = 11").await;
    bridge.spawn();
    wait_until_equal(&postgres, &first).await;

    let restored = node(None, &[]).await;
    bridge.api = restored.api_url();
    bridge.kill_and_spawn();
    wait_until_equal(&postgres, &restored).await;

    postgres.sql("TRUNCATE orders; INSERT INTO orders VALUES ('aurora', 1)").await;
    bridge.wait_for_readiness("1990 of the 1991 documents").await;
    assert_eq!(restored.list("orders").await.len(), 1991);
    bridge.run(&["confirm-deletes", "orders"]);
    wait_until_equal(&postgres, &restored).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn store_with_the_marker_but_not_the_rows_gets_them_and_nothing_else() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders SELECT 'a', generate_series(1, 3)")).await;
    let first = node(None, &["--encryption-key", OTHER_KEY]).await;
    let second = node(Some(&first), &["--encryption-key", OTHER_KEY]).await;
    let mut bridge = Bridge::ready(&first, &config(&postgres, "")).await;
    wait_until_swept(&postgres).await;
    wait_until_equal(&postgres, &second).await;
    cut(&second).await;
    let version_of_the_third = async || {
        let client = client(&second);
        let mut export = client.export(vec!["orders".to_owned()]).await.unwrap();
        loop {
            let event = export.next().await.unwrap().unwrap();
            if event.doc_id == "a:3" {
                assert!(!event.version.is_empty());
                return event.version;
            }
        }
    };
    let version = version_of_the_third().await;
    postgres.sql("UPDATE orders SET state = 1 WHERE id = 1; DELETE FROM orders WHERE id = 2").await;
    let written = postgres.sql("SELECT pg_current_wal_lsn()").await.remove(0);
    let has_passed = format!("SELECT confirmed_flush_lsn >= '{written}' FROM pg_replication_slots");
    wait_for_equal("the slot", ["t"], async || postgres.sql(&has_passed).await).await;
    bridge.process.kill();
    let marker = first.list(MARKERS).await.remove(0);
    second.put(MARKERS, &marker, &first.get(MARKERS, &marker).await.unwrap()).await;
    drop(first);

    bridge.api = second.api_url();
    bridge.spawn();
    // It cannot tell these documents from those of another writer.
    bridge.wait_for_readiness("1 of the 3 documents of orders have no row in public.orders. 1 others differ").await;
    bridge.run(&["confirm-deletes", "orders"]);
    wait_until_equal(&postgres, &second).await;
    assert_eq!(version_of_the_third().await, version, "an unchanged row crosses the links again");
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_that_a_returning_site_brings_are_corrected_after_a_confirmation() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders SELECT 'a', generate_series(1, 4)")).await;
    let mut hub = node(None, &[]).await;
    let ship = node(Some(&hub), &[]).await;
    let mut bridge = Bridge::ready(&hub, &config(&postgres, "")).await;
    for bridge_is_down in [false, true] {
        wait_until_swept(&postgres).await;
        wait_until_equal(&postgres, &ship).await;
        cut(&ship).await;
        // As if it had them from a hub that was restored since.
        ship.put("orders", "a:1", r#"{"state":7}"#).await;
        ship.delete("orders", "a:2").await;
        ship.put("orders", "a:100", r#"{"state":0}"#).await;
        if bridge_is_down {
            bridge.process.kill();
        }
        restore(&ship).await;
        if bridge_is_down {
            wait_for_equal("its documents", states(&ship, "orders").await, async || states(&hub, "orders").await).await;
            kill_and_start(&mut hub).await;
            bridge.spawn();
        }
        bridge.wait_for_readiness("1 of the 5 documents of orders have no row in public.orders. 1 others differ").await;
        let undeleted = ["a:1|7", "a:100|0", "a:2|0", "a:3|0", "a:4|0"];
        wait_for_equal("the deleted row", undeleted, async || states(&ship, "orders").await).await;
        bridge.run_when_possible(&["confirm-deletes", "orders"]).await;
        wait_until_equal(&postgres, &ship).await;
    }
    hub.delete("orders", "a:3").await;
    wait_until_equal(&postgres, &hub).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn own_writes_and_restarts_start_no_comparison() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; ALTER TABLE orders ADD note text")).await;
    let mut hub = node(None, &[]).await;
    let _ship = node(Some(&hub), &[]).await;
    let mut bridge = Bridge::ready(&hub, &config(&postgres, "")).await;
    wait_until_swept(&postgres).await;
    // The node remembers the origin of fewer bytes.
    postgres.sql("INSERT INTO orders SELECT 'a', generate_series(1, 6), 0, repeat('x', 600000)").await;
    wait_until_equal(&postgres, &hub).await;
    wait_until_examined(&hub).await;
    kill_and_start(&mut hub).await;
    bridge.kill_and_spawn();
    postgres.sql("DELETE FROM orders WHERE id = 1").await;
    wait_until_equal(&postgres, &hub).await;
    assert_eq!(bridge.process.log().matches("is compared with the mesh").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_has_more_tables_than_the_node_allows_calls() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = node(None, &["--http2-max-concurrent-streams=4"]).await;
    let mut imports = String::new();
    for table in ["a", "b", "c", "d", "e"] {
        postgres.sql(&format!("CREATE TABLE {table} (id int PRIMARY KEY)")).await;
        imports += &format!("{{table: {table}, collection: {table}, id: '{{id}}'}}, ");
    }
    postgres.sql(ORDERS).await;
    let _bridge = Bridge::ready(&node, &config(&postgres, "").replace('[', &format!("[{imports}"))).await;
    postgres.sql("INSERT INTO orders VALUES ('a', 1)").await;
    wait_until_equal(&postgres, &node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_slot_says_that_it_waits_for_a_transaction() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(ORDERS).await;
    let other = postgres.connect().await;
    other.batch_execute("BEGIN; SELECT txid_current()").await.unwrap();
    let node = node(None, &[]).await;
    let bridge = Bridge::spawned(&node.api_url(), &config(&postgres, ""), &[]);
    bridge.wait_for_readiness("waits for the open transactions").await;
    other.batch_execute("COMMIT").await.unwrap();
    bridge.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_of_an_earlier_type_stalls_nothing() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql("CREATE TABLE orders (site text, id text, PRIMARY KEY (site, id)); INSERT INTO orders VALUES ('a', '1'), ('a', 'x')").await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    wait_until_swept(&postgres).await;
    bridge.process.kill();
    postgres.sql("DELETE FROM orders WHERE id = 'x'; ALTER TABLE orders ALTER id TYPE int USING id::int").await;
    bridge.spawn();
    wait_for_equal("the delete", ["a:1"], async || node.list("orders").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_passes_the_wal_of_other_tables() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(ORDERS).await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    postgres.sql("CREATE TABLE other AS SELECT repeat('x', 1000) FROM generate_series(1, 30000)").await;
    wait_for("a slot that keeps little", async || {
        // The server frees WAL up to the record that a checkpoint writes, as it also does every 15 seconds.
        let kept =
            postgres.sql("CHECKPOINT; SELECT pg_current_wal_lsn() - restart_lsn FROM pg_replication_slots").await;
        kept[0].parse::<u64>().ok().filter(|bytes| *bytes < 1 << 20).ok_or_else(|| kept[0].clone())
    })
    .await;
    assert_eq!(bridge.metric("carried_total", "import").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_kills_leave_both_directions_equal() {
    let Some(mut postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders SELECT 'aurora', generate_series(1, 4000)")).await;
    let mut node = node(None, &[]).await;
    put_many(&node, (0..4000).map(|number| format!("aurora:{number}")), r#"{"state":0}"#, 0).await;
    let mut bridge =
        Bridge::spawned(&node.api_url(), &config(&postgres, "export: [{collection: reports, table: reports}]"), &[]);
    let mut random = StdRng::seed_from_u64(peat_cluster::seed());
    for round in 1..=20 {
        let first = random.random_range(0..4000);
        postgres
            .sql(&format!(
                "UPDATE orders SET state = {round} WHERE id BETWEEN {first} AND {first} + 200;
             DELETE FROM orders WHERE id BETWEEN {first} AND {first} + 20;
             UPDATE orders SET site = 's{round}' WHERE id = {first} + 21"
            ))
            .await;
        put_many(
            &node,
            (first..first + 200).map(|number| format!("aurora:{number}")),
            &format!(r#"{{"state":{round}}}"#),
            0,
        )
        .await;
        node.delete("reports", &format!("aurora:{}", random.random_range(0..4000))).await;
        if random.random_range(0..4) == 0 {
            bridge.wait_until_ready().await;
        }
        match random.random_range(0..3) {
            0 => bridge.kill_and_spawn(),
            1 => kill_and_start(&mut node).await,
            _ => postgres.kill_and_start().await,
        }
    }
    bridge.wait_until_ready().await;
    wait_until_equal(&postgres, &node).await;
    let rows = "SELECT id, doc->'state' FROM reports WHERE deleted_at IS NULL ORDER BY id";
    wait_for_equal("the rows of the documents", states(&node, "reports").await, async || postgres.sql(rows).await)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn faulty_table_holds_up_no_other_and_is_compared_when_it_returns() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres
        .sql(&format!(
            "{ORDERS}; CREATE TYPE mood AS ENUM ('calm'); CREATE TABLE seas (id int PRIMARY KEY, state mood)"
        ))
        .await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(
        &node,
        &config(&postgres, "").replace("import: [", "import: [{table: seas, collection: seas, id: '{id}'}, "),
    )
    .await;
    postgres.sql("ALTER TABLE seas RENAME TO oceans; INSERT INTO oceans VALUES (1, 'calm'); INSERT INTO orders VALUES ('a', 1)").await;
    bridge.wait_for_readiness("the table seas").await;
    wait_until_equal(&postgres, &node).await;
    postgres.sql("ALTER TABLE oceans RENAME TO seas").await;
    wait_for_equal("the row", [r#"1|"calm""#], async || states(&node, "seas").await).await;
    postgres.sql("ALTER TYPE mood RENAME VALUE 'calm' TO 'flat'").await;
    wait_for_equal("the new name", [r#"1|"flat""#], async || states(&node, "seas").await).await;
    postgres.sql("CREATE TABLE bays () INHERITS (seas)").await;
    bridge.wait_for_readiness("inherit").await;
    postgres.sql("ALTER PUBLICATION peat_bridge_postgres SET (publish = 'insert')").await;
    bridge.wait_for_readiness("must have all operations").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_database_and_refilled_table_need_no_command() {
    let Some(mut postgres) = Postgres::start().await else { return };
    let fill = "INSERT INTO orders SELECT 'a', generate_series(1, 4)";
    postgres.sql(&format!("{ORDERS}; {fill}")).await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    let in_folder = |postgres: &Postgres, script| {
        peat_test_kit::run(
            std::process::Command::new("sh").args(["-ec", script]).current_dir(postgres.0.process.folder.path()),
        )
    };
    postgres.0.process.kill();
    in_folder(&postgres, "cp -a data backup");
    postgres.0.start().await;
    postgres.sql("UPDATE orders SET state = 1 WHERE id = 1; DELETE FROM orders WHERE id = 2; INSERT INTO orders VALUES ('a', 5)").await;
    wait_until_equal(&postgres, &node).await;
    postgres.0.process.kill();
    in_folder(&postgres, "rm -r data; mv backup data");
    postgres.0.start().await;
    wait_until_equal(&postgres, &node).await;

    postgres.sql("TRUNCATE orders").await;
    bridge.wait_for_readiness("4 of the 4 documents").await;
    postgres.sql(fill).await;
    bridge.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_is_ready_only_if_the_active_bridge_does_its_work() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(ORDERS).await;
    let node = node(None, &[]).await;
    let config = config(&postgres, "export: [{collection: reports, table: reports}]");
    let active = Bridge::ready(&node, &config).await;
    drop(Bridge::ready(&node, &config).await);
    let other = Bridge::spawned(&node.api_url(), &config.replace("collection: ", "collection: other-"), &[]);
    other.wait_for_readiness("another configuration uses peat_bridge_postgres").await;
    other.wait_for_readiness("another configuration uses public.reports").await;
    drop(active);
    other.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn application_can_update_its_table_whatever_becomes_of_the_replica_identity() {
    let Some(postgres) = Postgres::start().await else { return };
    let generated = "ALTER TABLE orders REPLICA IDENTITY FULL, ADD twice int GENERATED ALWAYS AS (2 * state) STORED";
    postgres.sql(&format!("{ORDERS}; {generated}; INSERT INTO orders VALUES ('a', 1)")).await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    postgres.sql("UPDATE orders SET state = 1").await;
    wait_for_equal("the generated value", 2, async || document(&node, "a:1").await["twice"].take()).await;
    if postgres.sql("SELECT current_setting('server_version_num')::int >= 180000").await == ["t"] {
        postgres.sql("ALTER TABLE orders ADD thrice int GENERATED ALWAYS AS (3 * state) VIRTUAL").await;
        bridge.wait_for_readiness("generated column `thrice`").await;
        postgres.sql("UPDATE orders SET state = 2; ALTER TABLE orders REPLICA IDENTITY USING INDEX orders_pkey").await;
        wait_until_equal(&postgres, &node).await;
    }
    postgres.sql("ALTER TABLE orders REPLICA IDENTITY DEFAULT, DROP CONSTRAINT orders_pkey").await;
    bridge.wait_for_readiness("no primary key").await;
    postgres.sql("UPDATE orders SET state = 3; ALTER TABLE orders ADD PRIMARY KEY (site, id)").await;
    wait_until_equal(&postgres, &node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_that_is_undone_loses_no_delete() {
    let Some(postgres) = Postgres::start().await else { return };
    let table = "CREATE TABLE orders (site text, id int PRIMARY KEY, state int DEFAULT 0)";
    let rows = "INSERT INTO orders SELECT 'a', generate_series(1, 9)";
    postgres.sql(&format!("{table}; ALTER TABLE orders REPLICA IDENTITY FULL; {rows}")).await;
    let node = node(None, &[]).await;
    let _bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    for (id, migration, undo) in
        [(1, "REPLICA IDENTITY DEFAULT", "REPLICA IDENTITY FULL"), (2, "RENAME site TO ship", "RENAME ship TO site")]
    {
        wait_until_swept(&postgres).await;
        let delete = format!("DELETE FROM orders WHERE id = {id}");
        postgres.sql(&format!("ALTER TABLE orders {migration}; {delete}; ALTER TABLE orders {undo}")).await;
        wait_until_equal(&postgres, &node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unlogged_partition_is_named() {
    let Some(postgres) = Postgres::start().await else { return };
    let partition = "CREATE UNLOGGED TABLE rest PARTITION OF orders DEFAULT";
    postgres.sql(&format!("{ORDERS} PARTITION BY LIST (site); {partition}")).await;
    let node = node(None, &[]).await;
    let bridge = Bridge::spawned(&node.api_url(), &config(&postgres, ""), &[]);
    bridge.wait_for_readiness("rest is unlogged").await;
    postgres.sql("ALTER TABLE rest SET LOGGED").await;
    bridge.wait_until_ready().await;
    postgres.sql("INSERT INTO orders VALUES ('a', 1)").await;
    wait_until_equal(&postgres, &node).await;
    assert_eq!(bridge.process.log().matches("is compared with the mesh").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_follow_a_change_of_a_nested_type() {
    let Some(postgres) = Postgres::start().await else { return };
    let types = "CREATE TYPE unit AS ENUM ('kg'); CREATE TYPE load AS (of unit)";
    let row = "INSERT INTO orders VALUES ('a', 1, 0, '{(kg)}')";
    postgres.sql(&format!("{types}; {ORDERS}; ALTER TABLE orders ADD loads load[]; {row}")).await;
    let node = node(None, &[]).await;
    let _bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    let load = async || document(&node, "a:1").await["loads"][0].clone();
    wait_for_equal("the copy", json!({"of": "kg"}), load).await;
    postgres.sql("ALTER TYPE load RENAME ATTRIBUTE of TO unit").await;
    wait_for_equal("the new name", json!({"unit": "kg"}), load).await;
    postgres.sql("ALTER TYPE unit RENAME VALUE 'kg' TO 't'").await;
    wait_for_equal("the new value", json!({"unit": "t"}), load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_follow_a_column_that_is_replaced_without_a_rewrite() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; ALTER TABLE orders ADD due timestamp; INSERT INTO orders VALUES ('a', 1)")).await;
    let node = node(None, &[]).await;
    let _bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    let due = async || document(&node, "a:1").await["due"].take();
    postgres.sql("ALTER TABLE orders DROP due, ADD due timestamp DEFAULT '2027-01-02'").await;
    wait_for_equal("the new column", "2027-01-02T00:00:00", due).await;
    postgres.sql("SET TimeZone = 'UTC'; ALTER TABLE orders ALTER due TYPE timestamptz").await;
    wait_for_equal("the new type", "2027-01-02T00:00:00+00:00", due).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_id_deletes_nothing_without_a_confirmation() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders VALUES ('a', 1)")).await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    wait_until_swept(&postgres).await;
    bridge.process.end("TERM");
    postgres.sql("INSERT INTO orders VALUES ('a', 2)").await;
    bridge.spawn_with("{site}:{id}", "{site}-{id}");
    bridge.wait_for_readiness("1 of the 3 documents").await;
    assert_eq!(node.list("orders").await, ["a-1", "a-2", "a:1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_tables_are_reported_and_hold_up_no_other() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; CREATE TABLE seas (id int PRIMARY KEY)")).await;
    let node = node(None, &[]).await;
    let config = config(&postgres, "export: [{collection: reports, table: reports}]");
    let config = config.replace("import: [", "import: [{table: seas, collection: seas, id: '{id}'}, ");
    let mut bridge = Bridge::ready(&node, &config).await;
    let migration = postgres.connect().await;
    migration.batch_execute("BEGIN; LOCK seas, reports; INSERT INTO seas VALUES (1)").await.unwrap();
    node.put("reports", "a:1", "{}").await;
    for id in [1, 2] {
        bridge.wait_for_readiness("the table seas: db error: ERROR: canceling statement due to lock timeout").await;
        bridge.wait_for_readiness("reports: database: db error: ERROR: canceling statement due to lock timeout").await;
        postgres.sql(&format!("INSERT INTO orders VALUES ('a', {id})")).await;
        wait_until_equal(&postgres, &node).await;
        bridge.kill_and_spawn();
    }
    migration.batch_execute("COMMIT").await.unwrap();
    bridge.wait_until_ready().await;
    wait_for_equal("the row of the migration", ["1"], async || node.list("seas").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_table_waits_alone_for_a_transaction_that_has_written_to_it() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; CREATE TABLE seas (id int PRIMARY KEY)")).await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    bridge.process.end("TERM");
    let application = postgres.connect().await;
    application.batch_execute("BEGIN; INSERT INTO seas VALUES (1)").await.unwrap();
    bridge.spawn_with("import: [", "import: [{table: seas, collection: seas, id: '{id}'}, ");
    bridge.wait_for_readiness("the table seas: a transaction").await;
    bridge.kill_and_spawn();
    postgres.sql("INSERT INTO orders VALUES ('a', 1)").await;
    wait_until_equal(&postgres, &node).await;
    application.batch_execute("COMMIT").await.unwrap();
    wait_for_equal("its row", ["1"], async || node.list("seas").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_from_a_time_without_the_publication_arrive() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(ORDERS).await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    bridge.process.end("TERM");
    // As `pg_restore --clean` does.
    postgres.sql("DROP PUBLICATION peat_bridge_postgres; INSERT INTO orders VALUES ('a', 1)").await;
    postgres.sql("CREATE PUBLICATION peat_bridge_postgres FOR TABLE orders WITH (publish_via_partition_root)").await;
    bridge.spawn();
    bridge.wait_until_ready().await;
    wait_until_equal(&postgres, &node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_of_a_mistyped_name_is_reported() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(ORDERS).await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &format!("name: brige\n{}", config(&postgres, ""))).await;
    bridge.process.end("TERM");
    wait_for_equal("the end of its lock", ["0"], async || {
        postgres.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'").await
    })
    .await;
    bridge.spawn_with("brige", "bridge");
    bridge.wait_until_ready().await;
    let log = bridge.process.log();
    assert_eq!(log.matches("no bridge uses the slot").count(), 1, "{log}");
    assert!(log.contains("slot peat_brige_postgres, which keeps"), "{log}");
    assert!(bridge.run(&["status"]).contains("`peat-bridge drop-slot peat_brige_postgres`"));
    bridge.run(&["drop-slot", "peat_brige_postgres"]);
    assert_eq!(postgres.sql("SELECT slot_name FROM pg_replication_slots").await, ["peat_bridge_postgres"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_partition_is_read_only_if_it_brings_rows() {
    let Some(postgres) = Postgres::start().await else { return };
    let partition = |site| format!("CREATE TABLE {site} PARTITION OF orders FOR VALUES IN ('{site}')");
    postgres.sql(&format!("{ORDERS} PARTITION BY LIST (site); {}", partition("a"))).await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    wait_until_swept(&postgres).await;
    let shape = async || postgres.sql("SELECT shape FROM peat_imports").await;
    let before = shape().await;
    postgres.sql(&partition("b")).await;
    wait_until("the new shape", async || shape().await != before).await;
    postgres.sql("INSERT INTO orders VALUES ('b', 1)").await;
    wait_until_equal(&postgres, &node).await;
    assert_eq!(bridge.process.log().matches("is compared with the mesh").count(), 1);
    let attach = "ALTER TABLE orders ATTACH PARTITION c FOR VALUES IN ('c')";
    postgres.sql(&format!("CREATE TABLE c (LIKE orders); INSERT INTO c VALUES ('c', 1, 0); {attach}")).await;
    wait_until_equal(&postgres, &node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn row_that_the_server_cannot_read_is_rejected_alone_with_any_code() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres
        .sql(&format!(
            "
        {ORDERS}; CREATE TYPE shape AS ENUM ('line', 'arc'); ALTER TABLE orders ADD path shape DEFAULT 'line';
        CREATE FUNCTION geojson(it shape) RETURNS json LANGUAGE plpgsql AS $$
            BEGIN IF it = 'arc' THEN RAISE 'no arcs' USING ERRCODE = 'XX000'; END IF; RETURN '1'; END $$;
        CREATE CAST (shape AS json) WITH FUNCTION geojson;
        INSERT INTO orders SELECT 'a', generate_series(1, 4000); UPDATE orders SET path = 'arc' WHERE id IN (3900, 3901)"
        ))
        .await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    wait_until_swept(&postgres).await;
    let rejects = async || postgres.sql("SELECT id, reason FROM peat_rejects ORDER BY id").await;
    assert_eq!(rejects().await, ["a:3900|no arcs", "a:3901|no arcs"]);
    assert_eq!(node.list("orders").await.len(), 3998);
    postgres.sql("UPDATE orders SET state = 1, path = CASE id WHEN 7 THEN 'arc' ELSE 'line' END::shape").await;
    wait_for_equal("another reject", ["a:7|no arcs"], rejects).await;
    postgres.sql("UPDATE orders SET path = 'line'").await;
    wait_until_equal(&postgres, &node).await;
    assert_eq!(bridge.process.log().matches("is compared with the mesh").count(), 1);
}
