//! What a broker promises its applications holds across a stream, and no site blocks another.

use super::{Application, hub_config, message, ship_config};
use crate::harness::{Bridge, batches, node, wait_for_equal, wait_until_freed};
use crate::servers::{Server, mosquitto};
use crate::streams::noisy;
use peat_test_kit::node::wait_until;
use peat_test_kit::shell;
use rumqttc::v5::mqttbytes::v5::{Publish, PublishProperties};

fn retained(topic: &str, payload: &str) -> Publish {
    Publish { retain: true, ..message(topic, payload) }
}

fn payloads(application: &Application) -> Vec<String> {
    application.first_deliveries().into_iter().map(|(_, payload)| String::from_utf8(payload).unwrap()).collect()
}

/// What a new subscriber gets before a message of its own.
async fn retained_values(broker: &Server) -> Vec<String> {
    let mut application = Application::subscribed(broker, "orders/#").await;
    application.client.unsubscribe("orders/#").await.unwrap();
    application.publish([message("end", "")]).await;
    let mut values = payloads(&application);
    values.sort();
    values
}

#[tokio::test(flavor = "multi_thread")]
async fn retained_values_return_only_to_a_broker_that_has_lost_them() {
    for version in ["5", "3.1.1"] {
        let (Some(mut ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
        let node = node(None, &[]).await;
        let mut ship_bridge = Bridge::ready(&node, &ship_config(&ship_broker, version)).await;
        let hub_bridge = Bridge::ready(&node, &hub_config(&hub_broker, "5")).await;
        let values = [("a", "old"), ("a", "new"), ("b", "removed"), ("b", ""), ("c", "kept")];
        let values = values.map(|(topic, value)| retained(&format!("ships/aurora/orders/{topic}"), value));
        Application::subscribed(&hub_broker, "none").await.publish(values).await;
        ship_bridge.wait_for_metric("carried_total", "receive/orders", 5).await;
        wait_until_freed(&node, "orders").await;
        drop(hub_bridge);

        Application::subscribed(&ship_broker, "none").await.publish([retained("orders/c", "local")]).await;
        ship_bridge.kill_and_spawn();
        ship_bridge.wait_until_ready().await;
        assert_eq!(retained_values(&ship_broker).await, ["local", "new"]);
        // A power cut, before the broker has saved anything.
        ship_bridge.process.kill();
        ship_broker.process.kill();
        ship_broker.start().await;
        ship_bridge.spawn();
        ship_bridge.wait_until_ready().await;
        assert_eq!(retained_values(&ship_broker).await, ["kept", "new"]);

        assert!(ship_bridge.run(&["status"]).contains("orders: retained values are kept of aurora (2)."));
        ship_bridge.run(&["discard", "orders", "aurora", "--yes"]);
        assert!(!ship_bridge.run(&["status"]).contains("retained"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_message_is_dropped_and_another_keeps_the_rest_of_its_time() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let mut ship = node(None, &[]).await;
    let hub_bridge = Bridge::ready(&ship, &hub_config(&hub_broker, "5")).await;
    let expiring = |seconds, message: Publish| Publish {
        properties: Some(PublishProperties { message_expiry_interval: Some(seconds), ..Default::default() }),
        ..message
    };
    let orders = [
        retained("ships/aurora/orders/valve", "closed"),
        expiring(60, retained("ships/aurora/orders/valve", "open")),
        expiring(60, message("ships/aurora/orders/horn", "blow")),
        expiring(7200, message("ships/aurora/orders/course", "north")),
    ];
    Application::subscribed(&hub_broker, "none").await.publish(orders).await;
    hub_bridge.wait_for_metric("carried_total", "send/orders", 4).await;
    let Some(library) = peat_cluster::or_skip(peat_cluster::apt::tool("faketime/libfaketimeMT.so.1").await) else {
        return;
    };
    let on_ship = Application::subscribed(&ship_broker, "orders/#").await;
    // Only the receiver's bridge gets this clock.
    ship.with_clock(&library);
    ship.set_clock("+1h");
    let mut ship_bridge = Bridge::spawned("http://127.0.0.1:1", &ship_config(&ship_broker, "5"), &[]);
    ship_bridge.environment = ship.clock_env();
    ship_bridge.api = ship.api_url();
    ship_bridge.kill_and_spawn();
    wait_for_equal("the orders", ["closed", "", "north"], async || payloads(&on_ship)).await;
    let properties = on_ship.received.lock().unwrap().pop().unwrap().properties.unwrap();
    assert!(
        (3400..=3601).contains(&properties.message_expiry_interval.unwrap()) && properties.user_properties.is_empty()
    );
    assert_eq!(ship_bridge.metric("lost_total", "receive/orders").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn several_filters_keep_one_order_and_both_ends_have_their_client_ids() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let node = node(None, &[]).await;
    let up = "[{stream: up, client_id: plant-7, topics: ['sp/+/NBIRTH/#', 'sp/+/NDATA/#', 'sp/+/NDEATH/#']}]";
    let down = "[{stream: down, topics: 'sp/+/NCMD/#'}]";
    let config = format!("site: aurora\nmqtt: {{url: 'mqtt://{}', send: {up}, receive: {down}}}", ship_broker.address);
    let _ship_bridge = Bridge::ready(&node, &config).await;
    let kinds = ["NBIRTH", "NDATA", "NCMD", "NDEATH", "NBIRTH", "NDATA"].into_iter().enumerate();
    let messages = kinds.map(|(number, kind)| message(&format!("sp/plant/{kind}/edge"), number.to_string()));
    Application::subscribed(&ship_broker, "none").await.publish(messages).await;
    let host = Application::subscribed(&hub_broker, "sp/#").await;
    let _hub_bridge =
        Bridge::ready(&node, &format!("mqtt: {{url: 'mqtt://{}', receive: {up}}}", hub_broker.address)).await;
    wait_for_equal("the order", ["0", "1", "3", "4", "5"], async || payloads(&host)).await;
    assert!([ship_broker, hub_broker].iter().all(|broker| broker.process.log().contains("as plant-7")));
}

#[tokio::test(flavor = "multi_thread")]
async fn message_for_all_reaches_each_site_until_that_is_discarded() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let node = node(None, &[]).await;
    let receiver = |site: &str| {
        let rule = "[{stream: orders, topics: 'orders/#', prefix: '{site}/'}]";
        format!("site: {site}\nmqtt: {{url: 'mqtt://{}', receive: {rule}}}", ship_broker.address)
    };
    let _aurora = Bridge::ready(&node, &receiver("aurora")).await;
    let boreas = Bridge::ready(&node, &receiver("boreas")).await;
    let hub_bridge = Bridge::ready(&node, &hub_config(&hub_broker, "5")).await;
    let aboard = Application::subscribed(&ship_broker, "#").await;
    let mut office = Application::subscribed(&hub_broker, "none").await;
    office.publish([message("ships/all/orders/1", "storm")]).await;
    wait_for_equal("both copies", 2, async || aboard.first_deliveries().len()).await;
    wait_until_freed(&node, "orders").await;
    drop(boreas);
    hub_bridge.run(&["discard", "orders", "boreas", "--yes"]);
    let mut hub_bridge = hub_bridge;
    hub_bridge.process.end("TERM");
    hub_bridge.spawn();
    office.publish([message("ships/all/orders/2", "calm")]).await;
    wait_for_equal("one more", 3, async || aboard.first_deliveries().len()).await;
    wait_until_freed(&node, "orders").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn absent_site_blocks_no_other_and_loses_nothing_until_it_is_discarded() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let node = node(None, &[]).await;
    let config =
        hub_config(&hub_broker, "5").replace("stream: orders,", "stream: orders, limit: 50kB, when_full: refuse,");
    let hub_bridge = Bridge::ready(&node, &config).await;
    let _ship_bridge = Bridge::ready(&node, &ship_config(&ship_broker, "5")).await;
    let on_ship = Application::subscribed(&ship_broker, "orders/#").await;
    let mut office = Application::subscribed(&hub_broker, "none").await;
    office.publish([message("ships/aurroa/orders/chart", noisy(0, 60_000))]).await;
    hub_bridge.wait_for_metric("backlog", "send/orders", 1).await;
    office.publish([message("ships/aurroa/orders/chart", "1"), message("ships/aurora/orders/urgent", "return")]).await;
    wait_for_equal("the order", ["return"], async || payloads(&on_ship)).await;
    hub_bridge.wait_for_metric("backlog", "send/orders", 2).await;
    assert_eq!(hub_bridge.metric("lost_total", "send/orders").await, 0);

    wait_until("the advice", async || hub_bridge.run(&["status"]).contains("`peat-bridge discard orders aurroa`"))
        .await;
    let unconfirmed = hub_bridge.try_run(&["discard", "orders", "aurroa"]);
    assert!(String::from_utf8(unconfirmed.stderr).unwrap().contains("2 undelivered messages"));
    assert!(!batches(&node, "orders").await.is_empty());
    let page = shell::read("docs/bridge/operate.md").replace("212 messages", "2 messages");
    let mut user = hub_bridge.shell();
    for step in shell::steps(&page, "## Remove what is left behind") {
        user.follow(&step).await;
    }
    hub_bridge.wait_for_metric("backlog", "send/orders", 0).await;
    wait_until_freed(&node, "orders").await;
}
