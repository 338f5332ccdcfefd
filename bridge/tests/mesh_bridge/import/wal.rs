//! The replication connection, and what the slot costs the server.

use super::{ORDERS, config, wait_until_equal, wait_until_examined, wait_until_swept};
use crate::harness::{Bridge, node, wait_for_equal};
use crate::servers::Postgres;
use peat_test_kit::pki::{Authority, Files};

#[tokio::test(flavor = "multi_thread")]
async fn slot_is_given_up_at_its_limit_while_the_node_is_down_and_the_gap_is_repaired() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres
        .sql(&format!("{ORDERS}; INSERT INTO orders SELECT 'a', generate_series(1, 4); CREATE TABLE other (t text)"))
        .await;
    let mut node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "wal_limit: 40Mi")).await;
    wait_until_swept(&postgres).await;
    wait_until_examined(&node).await;
    // A restarted node does not say who has made such a late write, which must not put the other documents in doubt.
    postgres.sql("UPDATE orders SET state = 1 WHERE id = 4").await;
    wait_until_equal(&postgres, &node).await;
    node.kill();
    postgres.sql("UPDATE orders SET state = 1 WHERE id = 1; DELETE FROM orders WHERE id = 2").await;
    let write = "INSERT INTO other SELECT repeat('x', 1000) FROM generate_series(1, 25000)";
    let slots = async || postgres.sql("SELECT count(*) FROM pg_replication_slots").await;
    postgres.sql(write).await;
    wait_for_equal("the size", true, async || bridge.metric("backlog_bytes", "import").await > 24 << 20).await;
    assert_eq!(slots().await, ["1"]);
    postgres.sql(write).await;
    wait_for_equal("the end of the slot", ["0"], slots).await;
    node.start(&[]).await;
    wait_until_equal(&postgres, &node).await;
    assert!(bridge.process.log().contains("above the limit"));
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_connection_logs_in_as_the_ordinary_ones_do() {
    let authority = Authority::new("databases");
    let pair = authority.server();
    let logins = [("scram-sha-256", "prefer"), ("scram-sha-256", "require"), ("md5", "prefer"), ("password", "prefer")];
    let rules = logins.iter().enumerate().map(|(index, (method, _))| format!("hostssl all u{index} all {method}\n"));
    let rules = String::from_iter(rules);
    let files = [
        ("server.crt", &*pair.chain),
        ("server.key", &pair.key),
        ("postgresql.conf", "ssl = on"),
        ("pg_hba.conf", &rules),
    ];
    let Some(postgres) = Postgres::with_files(&files).await else { return };
    postgres.sql(ORDERS).await;
    let node = node(None, &[]).await;
    let files = Files::new();
    let secrets = format!(
        "password_file: {}, tls: {{ca_file: {}}}",
        files.write("password", "quince"),
        files.write("ca", &authority.pem())
    );
    for (index, (method, binding)) in logins.into_iter().enumerate() {
        let stored = if method == "md5" { "md5" } else { "scram-sha-256" };
        postgres
            .sql(&format!(
                "SET password_encryption = '{stored}'; CREATE ROLE u{index} LOGIN SUPERUSER PASSWORD 'quince'"
            ))
            .await;
        let url = format!("postgres://u{index}@{}/postgres?channel_binding={binding}", postgres.0.address);
        let _bridge = Bridge::ready(&node, &config(&postgres, &secrets).replace(&postgres.url(), &url)).await;
        wait_until_swept(&postgres).await;
        postgres.sql(&format!("INSERT INTO orders VALUES ('a', {index})")).await;
        wait_until_equal(&postgres, &node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn server_shuts_down_and_never_takes_the_bridge_for_a_standby() {
    let Some(mut postgres) = Postgres::with_files(&[("postgresql.conf", "synchronous_commit = local")]).await else {
        return;
    };
    postgres.sql(ORDERS).await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    postgres.sql("INSERT INTO orders VALUES ('a', 1)").await;
    // It waits for each WAL sender.
    assert_eq!(postgres.0.process.end("INT"), Some(0));
    postgres.0.start().await;
    wait_until_equal(&postgres, &node).await;
    postgres.sql("ALTER SYSTEM SET synchronous_standby_names = '*'").await;
    postgres.sql("SELECT pg_reload_conf()").await;
    bridge.wait_for_readiness("list the standbys by name").await;
    wait_for_equal("no sender", ["0"], async || postgres.sql("SELECT count(*) FROM pg_stat_replication").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn huge_value_in_the_wal_costs_no_memory() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; ALTER TABLE orders ADD note text")).await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    wait_until_swept(&postgres).await;
    let before = bridge.process.peak_memory();
    postgres.sql("INSERT INTO orders VALUES ('a', 1, 0, repeat('x', 100000000))").await;
    bridge.wait_for_metric("rejected_total", "import", 1).await;
    assert!(bridge.process.peak_memory() - before < 16 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_that_somebody_else_has_advanced_or_recreated_starts_a_comparison() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders VALUES ('a', 1)")).await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    let advance = "SELECT pg_replication_slot_advance('peat_bridge_postgres', pg_current_wal_lsn())";
    let recreate = "SELECT pg_drop_replication_slot('peat_bridge_postgres');
        SELECT pg_create_logical_replication_slot('peat_bridge_postgres', 'pgoutput')";
    for statements in [advance, recreate] {
        wait_until_swept(&postgres).await;
        // Otherwise the restart might compare the table for another reason.
        wait_until_examined(&node).await;
        bridge.process.kill();
        let is_active = async || postgres.sql("SELECT active FROM pg_replication_slots").await;
        wait_for_equal("the release of the slot", ["f"], is_active).await;
        postgres.sql("UPDATE orders SET state = state + 1").await;
        postgres.sql(statements).await;
        bridge.spawn();
        wait_until_equal(&postgres, &node).await;
    }
    assert_eq!(bridge.process.log().matches("advanced or recreated the slot").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn role_that_may_not_migrate_its_table_still_imports() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(ORDERS).await;
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    wait_until_swept(&postgres).await;
    bridge.process.kill();
    let setup = "ALTER TABLE peat_imports DROP slot_position; CREATE ROLE peat LOGIN REPLICATION;
        GRANT ALL ON ALL TABLES IN SCHEMA public TO peat; INSERT INTO orders VALUES ('a', 1)";
    postgres.sql(setup).await;
    bridge.spawn_with("postgres@", "peat@");
    wait_until_equal(&postgres, &node).await;
    assert!(bridge.process.log().contains("ADD IF NOT EXISTS slot_position"));
}
