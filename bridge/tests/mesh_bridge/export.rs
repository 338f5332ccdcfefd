//! From the mesh to PostgreSQL.

use crate::harness::{Bridge, kill_and_start, node, wait_for_equal};
use crate::servers::Postgres;
use crate::streams::noisy;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit::Edit as Change;
use peat_proto::sidecar::peat::node::v1::{Edit, WriteRequest};
use peat_test_kit::node::{Node, OTHER_KEY, wait_until};
use peat_test_kit::pki::{Authority, Files};

const LIVE: &str = "SELECT count(*) FROM reports WHERE deleted_at IS NULL";

pub(crate) async fn put_many(node: &Node, ids: impl Iterator<Item = String>, json: &str, ttl_secs: u64) {
    let edit = Some(Change::PutJson(json.to_owned()));
    let edit =
        |doc_id| Edit { collection: "reports".into(), doc_id, edit: edit.clone(), ttl_secs, ..Default::default() };
    for edits in Vec::from_iter(ids.map(edit)).chunks(1000) {
        let request = WriteRequest { edits: edits.to_vec(), ..Default::default() };
        assert!(
            node.node_client().write(request).await.unwrap().into_owned().results.iter().all(|it| !it.error.is_set())
        );
    }
}

fn config(postgres: &Postgres, table: &str) -> String {
    format!("postgres: {{url: '{}', export: [{{collection: reports, table: {table}}}]}}", postgres.url())
}

#[tokio::test(flavor = "multi_thread")]
async fn table_follows_writes_deletes_and_expiries() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = node(None, &[]).await;
    let table = r#""Odd; ""name""""#;
    let keeps = Bridge::ready(&node, &config(&postgres, &format!("'{table}'"))).await;
    let deletes = Bridge::ready(&node, &config(&postgres, "reports, on_expiry: delete")).await;
    node.put("reports", "aurora:it's", r#"{"n":9007199254740993}"#).await;
    node.put("reports", "aurora:gone", "{}").await;
    put_many(&node, ["short".to_owned()].into_iter(), r#"{"a":1}"#, 3).await;
    wait_for_equal("the rows", ["3"], async || postgres.sql(&format!("SELECT count(*) FROM {table}")).await).await;
    wait_for_equal("the rows", ["3"], async || postgres.sql("SELECT count(*) FROM reports").await).await;
    node.delete("reports", "aurora:gone").await;
    let rows = async |table: &str| {
        postgres
            .sql(&format!("SELECT id, partition, doc, deleted_at IS NOT NULL, expired FROM {table} ORDER BY id"))
            .await
    };
    let (gone, stays) = ("aurora:gone|aurora|NULL|t|f", r#"aurora:it's|aurora|{"n": 9007199254740993}|f|f"#);
    wait_for_equal("the archive", [gone, stays, r#"short|short|{"a": 1}|f|t"#], async || rows(table).await).await;
    wait_for_equal("the copy", [gone, stays, "short|short|NULL|t|t"], async || rows("reports").await).await;
    assert_eq!(keeps.metric("lost_total", r#"export/\"Odd; \"\"name\"\"\""#).await, 0);
    assert_eq!(deletes.metric("lag_seconds", "export/reports").await, 0);

    postgres.sql("TRUNCATE reports").await;
    wait_for_equal("the rows again", ["1"], async || postgres.sql(LIVE).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_document_is_quarantined_by_name_and_stalls_nothing() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "reports")).await;
    postgres.sql("ALTER TABLE reports ADD CHECK (id <> 's:500')").await;
    node.put("reports", "nul", r#"{"a":"\u0000"}"#).await;
    put_many(&node, (0..1000).map(|number| format!("s:{number}")), "{}", 0).await;
    wait_for_equal("the other rows", ["999"], async || postgres.sql(LIVE).await).await;
    let rejects = "SELECT id, doc FROM peat_rejects WHERE table_name = 'public.reports' ORDER BY id";
    wait_for_equal("both rejects", [r#"nul|{"a":"\u0000"}"#, "s:500|{}"], async || postgres.sql(rejects).await).await;
    node.put("reports", "nul", "{}").await;
    wait_for_equal("the end of one", ["s:500|{}"], async || postgres.sql(rejects).await).await;
    bridge.wait_for_metric("rejects", "export/reports", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_continues_on_another_store_and_an_empty_one_deletes_nothing() {
    let Some(postgres) = Postgres::start().await else { return };
    let first = node(None, &[]).await;
    let second = node(Some(&first), &[]).await;
    put_many(&first, (0..5000).map(|number| format!("site-{:03}:{number}", number / 50)), "{}", 0).await;
    let active = Bridge::ready(&first, &config(&postgres, "reports")).await;
    wait_for_equal("all rows", ["5000"], async || postgres.sql(LIVE).await).await;
    let mut standby = Bridge::ready(&second, &config(&postgres, "reports")).await;
    assert!(standby.process.log().contains("stands by"));
    standby.process.kill();
    drop(active);
    for number in 2000..2050 {
        first.delete("reports", &format!("site-040:{number}")).await;
    }
    wait_until("equal stores", async || second.list("reports").await == first.list("reports").await).await;
    drop(first);
    standby.spawn();
    wait_for_equal("the deletes", ["4950"], async || postgres.sql(LIVE).await).await;
    let carried = standby.metric("carried_total", "export/reports").await;
    assert!(carried <= 100, "{carried} rows for 50 deletes");

    drop(standby);
    let empty = node(None, &[]).await;
    let _bridge = Bridge::ready(&empty, &config(&postgres, "reports")).await;
    empty.put("reports", "new", "{}").await;
    wait_for_equal("one more row", ["4951"], async || postgres.sql(LIVE).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_is_verified_and_the_password_is_in_no_message() {
    let authority = Authority::new("databases");
    let pair = authority.server();
    let files = [
        ("server.crt", pair.chain.as_str()),
        ("server.key", &pair.key),
        ("postgresql.conf", "ssl = on"),
        ("pg_hba.conf", "hostssl all peat all scram-sha-256\nhost all peat all reject"),
    ];
    let Some(postgres) = Postgres::with_files(&files).await else { return };
    postgres.sql("CREATE ROLE peat LOGIN PASSWORD 'quince'; GRANT CREATE ON SCHEMA public TO peat").await;
    let node = node(None, &[]).await;
    let files = Files::new();
    let url = format!("postgres://peat@{}/postgres?sslmode=verify-full", postgres.0.address);
    let secrets = format!(
        "password_file: {}, tls: {{ca_file: {}}}",
        files.write("password", "quinc"),
        files.write("ca", &Authority::new("other").pem())
    );
    let config = format!("postgres: {{url: '{url}', {secrets}, export: [{{collection: reports, table: reports}}]}}");
    let bridge = Bridge::spawned(&node.api_url(), &config, &[]);
    bridge.wait_for_readiness("tls.ca_file").await;
    files.write("ca", &authority.pem());
    bridge.wait_for_readiness("password authentication failed").await;
    files.write("password", "quince\n");
    bridge.wait_until_ready().await;
    assert!(!bridge.process.log().contains("quinc"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_arrive_when_their_cause_is_removed() {
    let Some(postgres) = Postgres::start().await else { return };
    let mut hub = node(None, &[]).await;
    let ship = node(Some(&hub), &["--encryption-key", OTHER_KEY]).await;
    let bridge = Bridge::ready(&hub, &config(&postgres, "reports")).await;
    postgres.sql("ALTER TABLE reports ADD CONSTRAINT typo CHECK (doc ? 'm')").await;
    ship.put("reports", "secret", r#"{"n":1}"#).await;
    put_many(&hub, ["short".to_owned()].into_iter(), r#"{"n":2}"#, 5).await;
    let rejects = "SELECT id, reason LIKE '%key that this node lacks' FROM peat_rejects ORDER BY id";
    wait_for_equal("both rejects", ["secret|t", "short|f"], async || postgres.sql(rejects).await).await;
    bridge.wait_for_metric("carried_total", "export/reports", 1).await;
    assert_eq!(bridge.metric("lost_total", "export/reports").await, 0, "the reject has the expired document");
    postgres.sql("ALTER TABLE reports DROP CONSTRAINT typo").await;
    hub.kill();
    hub.start(&["--encryption-key", OTHER_KEY]).await;
    let rows = "SELECT id, doc->'n', expired FROM reports ORDER BY id";
    wait_for_equal("both rows", ["secret|1|f", "short|2|t"], async || postgres.sql(rows).await).await;
    assert!(postgres.sql(rejects).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn emptied_partition_is_filled_again() {
    let Some(postgres) = Postgres::start().await else { return };
    let columns = "id text PRIMARY KEY, partition text, doc jsonb, version bytea, written timestamptz,
        deleted_at timestamptz, expired boolean";
    postgres.sql(&format!("CREATE TABLE reports ({columns}) PARTITION BY LIST (id)")).await;
    postgres.sql("CREATE TABLE rest PARTITION OF reports DEFAULT").await;
    let node = node(None, &[]).await;
    node.put("reports", "one", "{}").await;
    let _bridge = Bridge::ready(&node, &config(&postgres, "reports")).await;
    wait_for_equal("the row", ["1"], async || postgres.sql(LIVE).await).await;
    for mistake in ["TRUNCATE rest", "DELETE FROM rest; SELECT pg_stat_force_next_flush()"] {
        postgres.sql(mistake).await;
        wait_for_equal("the row again", ["1"], async || postgres.sql(LIVE).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_rows_return_if_their_documents_exist() {
    let Some(postgres) = Postgres::start().await else { return };
    let mut node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "reports")).await;
    put_many(&node, ["a", "b", "gone"].map(String::from).into_iter(), "{}", 0).await;
    wait_for_equal("the rows", ["3"], async || postgres.sql(LIVE).await).await;
    node.delete("reports", "gone").await;
    wait_for_equal("the delete", ["2"], async || postgres.sql(LIVE).await).await;
    let ids = async || postgres.sql("SELECT id FROM reports ORDER BY id").await;
    // A session that was busy in the last second reports its statistics ten seconds later.
    postgres.sql("DELETE FROM reports WHERE id <> 'a'; SELECT pg_stat_force_next_flush()").await;
    wait_for_equal("the row again", ["a", "b"], ids).await;

    bridge.process.kill();
    put_many(&node, ["short".to_owned()].into_iter(), "{}", 1).await;
    wait_until("the expiry", async || node.get("reports", "short").await.is_none()).await;
    // A running node remembers its recent changes.
    kill_and_start(&mut node).await;
    postgres.sql("DELETE FROM reports; SELECT pg_stat_force_next_flush()").await;
    bridge.spawn();
    wait_for_equal("the rows after a start", ["a", "b"], ids).await;
    bridge.wait_for_metric("lost_total", "export/reports", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_reject_hides_no_loss_of_a_later_version() {
    let Some(postgres) = Postgres::start().await else { return };
    let mut node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "reports")).await;
    postgres.sql("ALTER TABLE reports ADD CONSTRAINT typo CHECK (doc ? 'm')").await;
    node.put("reports", "one", r#"{"n":1}"#).await;
    wait_for_equal("the reject", ["one"], async || postgres.sql("SELECT id FROM peat_rejects").await).await;
    bridge.process.kill();
    let between = postgres.sql("SELECT now()").await.remove(0);
    put_many(&node, ["one".to_owned()].into_iter(), r#"{"n":2}"#, 1).await;
    wait_until("the expiry", async || node.get("reports", "one").await.is_none()).await;
    // A running node remembers its recent changes.
    kill_and_start(&mut node).await;
    postgres.sql("ALTER TABLE reports DROP CONSTRAINT typo").await;
    bridge.spawn();
    let row = format!("SELECT doc->'n', written < '{between}', expired FROM reports");
    wait_for_equal("the rejected version with its own time", ["1|t|t"], async || postgres.sql(&row).await).await;
    bridge.wait_for_metric("lost_total", "export/reports", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_of_format_1_are_migrated() {
    let Some(postgres) = Postgres::start().await else { return };
    let format_1 = r#"CREATE TABLE peat_rejects (table_name text, id text COLLATE "C", reason text NOT NULL, doc text,
            key text[], rejected_at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (table_name, id));
        INSERT INTO peat_rejects VALUES ('public.reports', 'one', 'a typo', '{"n":1}')"#;
    postgres.sql(format_1).await;
    let node = node(None, &[]).await;
    put_many(&node, ["one".to_owned()].into_iter(), r#"{"n":1}"#, 1).await;
    wait_until("the expiry", async || node.get("reports", "one").await.is_none()).await;
    let _bridge = Bridge::ready(&node, &config(&postgres, "reports")).await;
    wait_for_equal("the row", ["1|t"], async || postgres.sql("SELECT doc->'n', expired FROM reports").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_that_hang_hold_up_no_other_route() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = node(None, &[]).await;
    let exports = ["a", "b", "c", "d"].map(|table| format!("{{collection: {table}, table: {table}}}, ")).concat();
    let _bridge = Bridge::ready(&node, &config(&postgres, "reports").replace('[', &format!("[{exports}"))).await;
    postgres.sql("CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); END'").await;
    for table in ["a", "b", "c", "d"] {
        postgres.sql(&format!("CREATE TRIGGER hang BEFORE INSERT ON {table} EXECUTE FUNCTION hang()")).await;
    }
    // More than the bridge reads ahead, so that the rest waits in its connection to the node.
    let large = format!(r#"{{"text":"{}"}}"#, noisy(0, 200_000));
    for number in 0..25 {
        for collection in ["a", "b", "c", "d"] {
            node.put(collection, &number.to_string(), &large).await;
        }
    }
    node.put("reports", "one", "{}").await;
    wait_for_equal("the row", ["1"], async || postgres.sql(LIVE).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_error_of_one_document_is_its_own_and_a_missing_column_is_the_tables() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "reports")).await;
    postgres.sql("CREATE EXTENSION ltree; ALTER TABLE reports ADD part ltree GENERATED ALWAYS AS (text2ltree(doc->>'part')) STORED").await;
    node.put("reports", "a:1", r#"{"part":"engine room"}"#).await;
    node.put("reports", "b:1", r#"{"part":"deck"}"#).await;
    wait_for_equal("the other row", ["1"], async || postgres.sql(LIVE).await).await;
    postgres.sql("ALTER TABLE reports RENAME written TO at").await;
    node.put("reports", "b:2", "{}").await;
    bridge.wait_for_readiness("does not have the columns of an export").await;
    postgres.sql("ALTER TABLE reports RENAME at TO written").await;
    wait_for_equal("the later row", ["2"], async || postgres.sql(LIVE).await).await;
    assert_eq!(postgres.sql("SELECT id FROM peat_rejects").await, ["a:1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_that_are_valid_only_together_arrive_beside_one_that_never_is() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "reports")).await;
    postgres
        .sql(
            r#"ALTER TABLE reports ADD berth text GENERATED ALWAYS AS (doc->>'berth') STORED UNIQUE,
        ADD mate text COLLATE "C" GENERATED ALWAYS AS (doc->>'mate') STORED REFERENCES reports"#,
        )
        .await;
    node.put("reports", "a", r#"{"berth":1}"#).await;
    node.put("reports", "b", r#"{"berth":2}"#).await;
    wait_for_equal("both rows", ["2"], async || postgres.sql(LIVE).await).await;
    let documents =
        [("a", "berth", "2"), ("b", "berth", "1"), ("c", "mate", "d"), ("d", "mate", "c"), ("e", "mate", "nobody")];
    for (count, (id, field, value)) in (1..).zip(documents) {
        node.put("reports", id, &format!(r#"{{"{field}":"{value}"}}"#)).await;
        bridge.wait_for_metric("rejected_total", "export/reports", count).await;
    }
    // A start begins a round of retries.
    bridge.kill_and_spawn();
    let rows = async || postgres.sql("SELECT id, coalesce(berth, mate) FROM reports ORDER BY id").await;
    wait_for_equal("the pairs", ["a|2", "b|1", "c|d", "d|c"], rows).await;
    assert_eq!(postgres.sql("SELECT id FROM peat_rejects").await, ["e"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_just_before_a_crash_of_the_server_is_repaired() {
    let Some(mut postgres) = Postgres::start().await else { return };
    let node = node(None, &[]).await;
    node.put("reports", "a", "{}").await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "reports")).await;
    wait_for_equal("the cursor", ["f"], async || postgres.sql("SELECT in_snapshot FROM peat_cursors").await).await;
    bridge.process.end("TERM");
    postgres.sql("DELETE FROM reports").await;
    postgres.kill_and_start().await;
    bridge.spawn();
    wait_for_equal("the row", ["1"], async || postgres.sql(LIVE).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn comparison_counts_a_document_that_has_expired_while_the_bridge_was_down() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &config(&postgres, "reports")).await;
    bridge.process.end("TERM");
    put_many(&node, ["short".to_owned()].into_iter(), "{}", 1).await;
    wait_until("its expiry", async || node.get("reports", "short").await.is_none()).await;
    postgres.sql("UPDATE peat_cursors SET token = ''").await;
    bridge.spawn();
    bridge.wait_for_metric("lost_total", "export/reports", 1).await;
}
