//! An import asks before it replaces or deletes a document that it has not written.

use super::{ORDERS, config, states, wait_until_equal, wait_until_swept};
use crate::harness::{Bridge, cut, kill_and_start, node, restore, wait_for_equal};
use crate::servers::Postgres;

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_collection_keeps_its_documents_through_changes_and_a_restart() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders SELECT 'a', generate_series(1, 3)")).await;
    let node = node(None, &[]).await;
    for id in ["a:1", "a:2"] {
        node.put("reports", id, r#"{"state":"mine"}"#).await;
    }
    let mistyped = config(&postgres, "").replace("collection: orders", "collection: reports");
    let mut bridge = Bridge::spawned(&node.api_url(), &mistyped, &[]);
    bridge.wait_for_readiness("2 documents of reports differ from their rows").await;
    assert_eq!(postgres.sql("SELECT id FROM peat_rejects ORDER BY id").await, ["a:1", "a:2"]);
    assert!(bridge.run(&["status"]).contains("needs confirm-deletes"));
    bridge.kill_and_spawn();
    postgres.sql("UPDATE orders SET state = 1; DELETE FROM orders WHERE id = 2").await;
    let kept = [r#"a:1|"mine""#, r#"a:2|"mine""#, "a:3|1"];
    wait_for_equal("the change of its own document", kept, async || states(&node, "reports").await).await;

    // The file is corrected, but the bridge still runs with the old one.
    bridge.process.write("config.yaml", &config(&postgres, ""));
    let status = bridge.run(&["status"]);
    assert!(status.contains("another configuration") && !status.contains("drop-import"), "{status}");
    let refused = bridge.try_run(&["drop-import", "reports", "--yes"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("another configuration"), "{refused:?}");
    assert_eq!(states(&node, "reports").await, kept);

    bridge.process.end("TERM");
    bridge.spawn();
    wait_until_equal(&postgres, &node).await;
    bridge.wait_until_ready().await;
    assert_eq!(states(&node, "reports").await, kept);
    assert!(bridge.run(&["status"]).contains("`peat-bridge drop-import reports`"));

    let refusal = |arguments: &[&str]| String::from_utf8(bridge.try_run(arguments).stderr).unwrap();
    assert!(refusal(&["drop-import", "orders", "--yes"]).contains("orders is still imported"));
    assert!(refusal(&["drop-import", "others", "--yes"]).contains("no earlier import into others"));
    assert!(refusal(&["drop-import", "reports"]).contains("such as: a:3. "));
    assert_eq!(states(&node, "reports").await, kept);
    bridge.run(&["drop-import", "reports", "--yes"]);
    assert_eq!(states(&node, "reports").await, kept[..2]);
    assert!(!bridge.run(&["status"]).contains("reports"));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_pod_asks_about_what_others_have_written_and_not_about_changed_rows() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders SELECT 'a', generate_series(1, 9)")).await;
    let store = node(None, &[]).await;
    let ship = node(Some(&store), &[]).await;
    let mut pod = node(Some(&store), &["--ephemeral"]).await;
    let mut bridge = Bridge::ready(&pod, &config(&postgres, "")).await;
    wait_until_equal(&postgres, &ship).await;
    cut(&ship).await;
    // It is older than the import's last write, and arrives while no bridge runs.
    ship.put("orders", "a:1", r#"{"state":"mine"}"#).await;
    for (round, has_other_writer) in [(1, false), (2, true)] {
        wait_until_swept(&postgres).await;
        bridge.process.end("TERM");
        postgres
            .sql(&format!("UPDATE orders SET state = {round} WHERE id = 2; DELETE FROM orders WHERE id = 2 + {round}"))
            .await;
        if has_other_writer {
            ship.put("orders", "a:new", "{}").await;
            restore(&ship).await;
            let has_both = async || {
                let all = states(&store, "orders").await;
                all.len() == 9 && all[0].contains("mine")
            };
            wait_for_equal("its documents", true, has_both).await;
        }
        drop(pod);
        pod = node(Some(&store), &["--ephemeral"]).await;
        bridge.api = pod.api_url();
        bridge.spawn();
        if has_other_writer {
            bridge
                .wait_for_readiness("1 of the 8 documents of orders have no row in public.orders. 1 others differ")
                .await;
            assert_eq!(states(&store, "orders").await[..2], [r#"a:1|"mine""#, "a:2|2"]);
            bridge.run(&["confirm-deletes", "orders"]);
        }
        wait_until_equal(&postgres, &store).await;
        bridge.wait_until_ready().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_of_a_row_does_not_replace_what_an_application_has_written() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders VALUES ('a', 1), ('a', 2)")).await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&postgres, "")).await;
    wait_until_swept(&postgres).await;
    node.put("orders", "a:1", r#"{"state":"mine"}"#).await;
    postgres.sql("UPDATE orders SET state = 1").await;
    bridge.wait_for_readiness("1 documents of orders differ").await;
    assert_eq!(states(&node, "orders").await, [r#"a:1|"mine""#, "a:2|1"]);
    // To remove it is an answer too.
    node.delete("orders", "a:1").await;
    wait_until_equal(&postgres, &node).await;
    bridge.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_that_wait_in_the_slot_raise_no_question_on_a_new_or_restarted_node() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql(&format!("{ORDERS}; INSERT INTO orders SELECT 'a', generate_series(1, 5000)")).await;
    let mut store = node(None, &[]).await;
    let application = postgres.connect().await;
    let deletes = tokio::spawn(async move {
        let mut ticks = tokio::time::interval(std::time::Duration::from_millis(10));
        for id in 1..2400 {
            ticks.tick().await;
            application.batch_execute(&format!("DELETE FROM orders WHERE id = {id}")).await.unwrap();
        }
    });
    let mut bridge = Bridge::ready(&store, &config(&postgres, "")).await;
    let comparisons = async |bridge: &Bridge, count| {
        wait_for_equal("a comparison", true, async || bridge.process.log().matches("are equal").count() >= count).await;
    };
    comparisons(&bridge, 1).await;
    kill_and_start(&mut store).await;
    let before = bridge.process.log().matches("are equal").count();
    let pod = node(Some(&store), &["--ephemeral"]).await;
    bridge.api = pod.api_url();
    bridge.kill_and_spawn();
    comparisons(&bridge, before + 1).await;
    deletes.abort();
    let _ = deletes.await;
    postgres.sql("UPDATE orders SET state = 1").await;
    wait_until_equal(&postgres, &store).await;
    assert_eq!(postgres.sql("SELECT count(*) FROM peat_rejects").await, ["0"]);
    assert!(!bridge.process.log().contains("confirm-deletes"));
}
