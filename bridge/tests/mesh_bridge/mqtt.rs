//! MQTT between two Mosquittos.

mod promises;

use crate::harness::{Bridge, cut, kill_and_start, node, restore, wait_for_equal, wait_until_freed};
use crate::servers::{Server, mosquitto};
use peat_test_kit::pki::{Authority, Files};
use peat_test_kit::{TIMEOUT, shell, wait_for};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use rumqttc::v5::mqttbytes::QoS;
use rumqttc::v5::mqttbytes::v5::{Filter, Packet, Publish, PublishProperties};
use rumqttc::v5::{AsyncClient, Event, MqttOptions};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// An application of a broker, whose session outlasts a restart of that broker.
pub(crate) struct Application {
    client: AsyncClient,
    received: Arc<Mutex<Vec<Publish>>>,
    /// How many requests the broker has acknowledged.
    acknowledged: watch::Receiver<usize>,
    _events: AbortOnDropHandle<()>,
}

impl Application {
    pub(crate) async fn subscribed(broker: &Server, filter: &str) -> Self {
        let mut options = MqttOptions::new("application", "127.0.0.1", broker.address.port());
        options.set_clean_start(false).set_session_expiry_interval(Some(3600)).set_max_packet_size(Some(1 << 24));
        let (client, mut events) = AsyncClient::new(options, 10_000);
        let received = Arc::new(Mutex::new(Vec::new()));
        let (count, mut acknowledged) = watch::channel(0);
        let list = Arc::clone(&received);
        let events = tokio::spawn(async move {
            loop {
                match events.poll().await {
                    Ok(Event::Incoming(Packet::Publish(message))) => list.lock().unwrap().push(message),
                    Ok(Event::Incoming(Packet::PubAck(_) | Packet::SubAck(_))) => {
                        count.send_modify(|count| *count += 1)
                    }
                    Ok(_) => {}
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        });
        client
            .subscribe_many([Filter { preserve_retain: true, ..Filter::new(filter, QoS::AtLeastOnce) }])
            .await
            .unwrap();
        acknowledged.changed().await.unwrap();
        Self { client, received, acknowledged, _events: AbortOnDropHandle::new(events) }
    }

    /// Returns when the broker has them all.
    pub(crate) async fn publish(&mut self, messages: impl IntoIterator<Item = Publish>) {
        let mut expected = *self.acknowledged.borrow();
        for Publish { topic, payload, retain, properties, .. } in messages {
            let topic = str::from_utf8(&topic).unwrap();
            self.client
                .publish_with_properties(topic, QoS::AtLeastOnce, retain, payload, properties.unwrap_or_default())
                .await
                .unwrap();
            expected += 1;
        }
        tokio::time::timeout(TIMEOUT, self.acknowledged.wait_for(|count| *count >= expected)).await.unwrap().unwrap();
    }

    /// Topic and payload of each message, without repeats.
    pub(crate) fn first_deliveries(&self) -> Vec<(String, Vec<u8>)> {
        let mut seen = std::collections::BTreeSet::new();
        let all = self.received.lock().unwrap();
        let all =
            all.iter().map(|message| (String::from_utf8(message.topic.to_vec()).unwrap(), message.payload.to_vec()));
        all.filter(|message| seen.insert(message.clone())).collect()
    }
}

pub(crate) fn message(topic: &str, payload: impl Into<Vec<u8>>) -> Publish {
    Publish::new(topic, QoS::AtLeastOnce, payload.into(), None)
}

/// The first configuration after the text `start` in the guide.
fn config_of_guide(start: &str, broker: &Server, version: &str) -> String {
    let page = shell::read("docs/bridge/messages.md").replace("mosquitto:1883", &broker.address.to_string());
    format!("{}  version: {version}", shell::block(&page, start, "yaml"))
}

fn ship_config(broker: &Server, version: &str) -> String {
    config_of_guide("## MQTT", broker, version)
}

fn hub_config(broker: &Server, version: &str) -> String {
    config_of_guide("The hub has no `site`", broker, version)
}

async fn both_directions_cross_an_outage(version: &str) {
    let (Some(mut ship_broker), Some(mut hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let hub = node(None, &[]).await;
    let ship = node(Some(&hub), &[]).await;
    let ship_bridge = Bridge::ready(&ship, &ship_config(&ship_broker, version)).await;
    let hub_bridge = Bridge::ready(&hub, &hub_config(&hub_broker, version)).await;
    let mut on_ship = Application::subscribed(&ship_broker, "orders/#").await;
    let mut at_hub = Application::subscribed(&hub_broker, "ships/+/sensors/#").await;
    cut(&ship).await;
    let payloads =
        [br#"{"b": 1.10, "a": 1e400}"#.to_vec(), vec![0xff, 0, 0xfe], Vec::new(), "ü".repeat(400_000).into_bytes()];
    on_ship.publish(payloads.iter().map(|payload| message("sensors/it's \"ü\"", payload.clone()))).await;
    at_hub.publish([message("ships/other/orders/1", "not yours"), message("ships/aurora/orders/1", "return")]).await;
    ship_bridge.wait_for_metric("backlog", "send/readings", 4).await;
    hub_bridge.wait_for_metric("backlog", "send/orders", 2).await;
    ship_broker.restart().await;
    hub_broker.restart().await;
    restore(&ship).await;

    let expected = payloads.map(|payload| ("ships/aurora/sensors/it's \"ü\"".to_owned(), payload));
    wait_for_equal("the readings", expected, async || at_hub.first_deliveries()).await;
    wait_for_equal("the order", [("orders/1".to_owned(), b"return".to_vec())], async || on_ship.first_deliveries())
        .await;
    wait_until_freed(&ship, "readings").await;
    hub_bridge.wait_for_metric("backlog", "send/orders", 1).await;
    if version == "5" {
        let properties = PublishProperties {
            user_properties: vec![("unit".to_owned(), "Cel".to_owned())],
            content_type: Some("text/plain".to_owned()),
            payload_format_indicator: Some(1),
            correlation_data: Some(vec![0, 255].into()),
            ..Default::default()
        };
        on_ship
            .publish([Publish { retain: true, properties: Some(properties.clone()), ..message("sensors/last", "21") }])
            .await;
        let last =
            async || at_hub.received.lock().unwrap().last().map(|message| (message.retain, message.properties.clone()));
        wait_for_equal("the flag and the properties", Some((true, Some(properties))), last).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn version_5_crosses_an_outage_in_both_directions() {
    both_directions_cross_an_outage("5").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn version_3_crosses_an_outage_in_both_directions() {
    both_directions_cross_an_outage("3.1.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_kills_lose_nothing_and_keep_the_order() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let mut hub = node(None, &[]).await;
    let mut ship = node(Some(&hub), &[]).await;
    let mut ship_bridge = Bridge::ready(&ship, &ship_config(&ship_broker, "5")).await;
    let mut hub_bridge = Bridge::ready(&hub, &hub_config(&hub_broker, "5")).await;
    let mut on_ship = Application::subscribed(&ship_broker, "orders/#").await;
    let at_hub = Application::subscribed(&hub_broker, "ships/#").await;
    let mut random = StdRng::seed_from_u64(peat_cluster::seed());
    let mut sent = 0;
    for _ in 0..20 {
        let count = random.random_range(1..600);
        on_ship.publish((sent..sent + count).map(|number| message("sensors/count", number.to_string()))).await;
        sent += count;
        match random.random_range(0..5) {
            0 | 1 => ship_bridge.kill_and_spawn(),
            2 => hub_bridge.kill_and_spawn(),
            3 => kill_and_start(&mut ship).await,
            _ => kill_and_start(&mut hub).await,
        }
        if random.random() {
            ship_bridge.wait_until_ready().await;
        }
    }
    wait_for_equal("all messages", sent, async || at_hub.first_deliveries().len()).await;
    let numbers = at_hub
        .first_deliveries()
        .into_iter()
        .map(|(_, payload)| String::from_utf8(payload).unwrap().parse::<usize>().unwrap());
    assert_eq!(numbers.enumerate().find(|(place, number)| place != number), None);
    wait_until_freed(&hub, "readings").await;
    assert_eq!(hub_bridge.metric("lost_total", "receive/readings").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_the_hub_may_not_publish_is_quarantined() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("max_packet_size 1000").await) else {
        return;
    };
    let node = node(None, &[]).await;
    let send =
        format!("site: aurora\nmqtt: {{url: 'mqtt://{}', send: [{{stream: s, topics: '#'}}]}}", ship_broker.address);
    let receive =
        format!("mqtt: {{url: 'mqtt://{}', receive: [{{stream: s, topics: 'ships/{{site}}/#'}}]}}", hub_broker.address);
    let _ship_bridge = Bridge::ready(&node, &send).await;
    let hub_bridge = Bridge::ready(&node, &receive).await;
    let at_hub = Application::subscribed(&hub_broker, "#").await;
    let messages =
        [message("ships/other/a", "1"), message("ships/aurora/big", [b'x'; 2000]), message("ships/aurora/a", "3")];
    Application::subscribed(&ship_broker, "none").await.publish(messages).await;
    wait_for_equal("the last message", [("ships/aurora/a".to_owned(), b"3".to_vec())], async || {
        at_hub.first_deliveries()
    })
    .await;
    let rejected = hub_bridge.run(&["rejected", "s"]);
    let lines: Vec<&str> = rejected.lines().collect();
    assert!(
        lines.len() == 2 && lines[0].contains("outside of what aurora") && lines[1].contains("limit of 1000"),
        "{rejected}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_is_verified_and_gets_the_certificate_of_the_bridge() {
    let (files, authority) = (Files::new(), Authority::new("brokers"));
    let (server, client) = (authority.server(), authority.client(Some(Duration::from_secs(3600))));
    let ca = files.write("ca", &authority.pem());
    let settings = format!(
        "cafile {ca}\ncertfile {}\nkeyfile {}\nrequire_certificate true",
        files.write("a", &server.chain),
        files.write("b", &server.key)
    );
    let Some(broker) = mosquitto(&settings).await else { return };
    let node = node(None, &[]).await;
    let identity =
        format!("cert_file: {}, key_file: {}", files.write("c", &client.chain), files.write("d", &client.key));
    let trusted = files.write("trusted", &Authority::new("other").pem());
    let server = format!("url: 'mqtts://{}', tls: {{ca_file: {trusted}, {identity}}}", broker.address);
    let bridge = Bridge::spawned(
        &node.api_url(),
        &format!("site: a\nmqtt: {{{server}, send: [{{stream: s, topics: a}}]}}"),
        &[],
    );
    bridge.wait_for_readiness("invalid peer certificate").await;
    files.write("trusted", &authority.pem());
    bridge.wait_until_ready().await;
    wait_for("the session", async || broker.process.log().contains("peat-a-bridge-s").then_some(()).ok_or("none"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_filter_costs_no_waiting_message_and_leaves_no_subscription() {
    let Some(broker) = mosquitto("").await else { return };
    let node = node(None, &[]).await;
    let mut bridge = Bridge::ready(&node, &ship_config(&broker, "5")).await;
    let mut application = Application::subscribed(&broker, "none").await;
    bridge.process.end("TERM");
    application.publish((0..50).map(|number| message("sensors/a", number.to_string()))).await;
    bridge.spawn_with("sensors/#", "typo/#");
    bridge.wait_for_metric("backlog", "send/readings", 50).await;
    bridge.wait_until_ready().await;
    application.publish([message("sensors/a", "not subscribed"), message("typo/a", "subscribed")]).await;
    bridge.wait_for_metric("backlog", "send/readings", 51).await;
    assert_eq!(bridge.metric("lost_total", "send/readings").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_message_for_which_a_broker_closes_its_connection_is_quarantined() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("max_packet_size 1000").await) else {
        return;
    };
    let node = node(None, &[]).await;
    let ship_bridge = Bridge::ready(&node, &ship_config(&ship_broker, "5")).await;
    let messages =
        (0..60).map(|number| message(&format!("sensors/{number}"), vec![b'x'; if number == 10 { 2000 } else { 5 }]));
    Application::subscribed(&ship_broker, "none").await.publish(messages).await;
    ship_bridge.wait_for_metric("carried_total", "send/readings", 60).await;
    let hub_bridge = Bridge::spawned(&node.api_url(), &hub_config(&hub_broker, "3.1.1"), &[]);
    wait_until_freed(&node, "readings").await;
    let steps = shell::steps(&shell::read("docs/bridge/messages.md"), "## Rejected messages");
    let rejected = hub_bridge.shell().run(&steps[0].command);
    assert!(rejected.lines().count() == 1 && rejected.contains("sensors/10"), "{rejected}");
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_without_acknowledgements_is_named() {
    let Some(broker) = mosquitto("max_qos 0").await else { return };
    let node = node(None, &[]).await;
    let bridge = Bridge::spawned(&node.api_url(), &hub_config(&broker, "5"), &[]);
    bridge
        .wait_for_readiness(&format!(
            "receive/readings: broker: connect to {}: the broker allows only QoS 0",
            broker.address
        ))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_topics_hold_up_no_other_and_are_not_retained_later() {
    let files = Files::new();
    let settings = format!("message_size_limit 1000\nacl_file {}", files.write("acl", "topic ships/+/sensors/ok\n"));
    let (Some(ship_broker), Some(mut hub_broker)) = (mosquitto("").await, mosquitto(&settings).await) else { return };
    let node = node(None, &[]).await;
    let _ship_bridge = Bridge::ready(&node, &ship_config(&ship_broker, "5")).await;
    let mut hub_bridge = Bridge::ready(&node, &hub_config(&hub_broker, "5")).await;
    let at_hub = Application::subscribed(&hub_broker, "ships/#").await;
    let denied = (0..30).map(|number| Publish { retain: true, ..message("sensors/denied", number.to_string()) });
    let others = [message("sensors/ok", [b'x'; 2000]), message("sensors/ok", "last")];
    Application::subscribed(&ship_broker, "none").await.publish(denied.chain(others)).await;
    hub_bridge.wait_for_metric("carried_total", "receive/readings", 1).await;
    let rejected = hub_bridge.run(&["rejected", "readings"]);
    assert_eq!(["NotAuthorized", "too large"].map(|reason| rejected.matches(reason).count()), [30, 1], "{rejected}");
    assert!(!hub_bridge.process.log().contains("the connection has ended"), "a refusal must not pause the other sites");

    hub_bridge.process.end("TERM");
    files.write("acl", "topic #\n");
    hub_broker.restart().await;
    hub_bridge.spawn_with("readings", "readings.rejected");
    wait_for_equal("the denied messages", 31, async || at_hub.first_deliveries().len()).await;
    assert!(at_hub.received.lock().unwrap().iter().all(|message| !message.retain));
}

#[tokio::test(flavor = "multi_thread")]
async fn version_3_leaves_no_outdated_value_retained() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let node = node(None, &[]).await;
    let at_hub = Application::subscribed(&hub_broker, "ships/#").await;
    let state = Publish { retain: true, ..message("sensors/state", "online") };
    Application::subscribed(&ship_broker, "none").await.publish([state]).await;
    let _ship_bridge = Bridge::ready(&node, &ship_config(&ship_broker, "3.1.1")).await;
    let _hub_bridge = Bridge::ready(&node, &hub_config(&hub_broker, "5")).await;
    wait_for_equal("the value", 1, async || at_hub.first_deliveries().len()).await;
    assert!(!at_hub.received.lock().unwrap()[0].retain);
}

#[tokio::test(flavor = "multi_thread")]
async fn hub_counts_and_names_a_message_that_was_too_large_for_the_site() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let node = node(None, &[]).await;
    let ship_bridge = Bridge::ready(&node, &ship_config(&ship_broker, "5")).await;
    let hub_bridge = Bridge::ready(&node, &hub_config(&hub_broker, "5")).await;
    let at_hub = Application::subscribed(&hub_broker, "ships/#").await;
    let mut noise = vec![0_u8; 2 << 20];
    StdRng::seed_from_u64(peat_cluster::seed()).fill(&mut noise[..]);
    let messages = [vec![1], vec![0; 5 << 20], noise, vec![2]].map(|payload| message("sensors/camera", payload));
    Application::subscribed(&ship_broker, "none").await.publish(messages).await;
    let expected = [1, 2].map(|byte| ("ships/aurora/sensors/camera".to_owned(), vec![byte]));
    wait_for_equal("the others", expected, async || at_hub.first_deliveries()).await;
    wait_until_freed(&node, "readings").await;
    assert_eq!(ship_bridge.metric("lost_total", "send/readings").await, 2);
    assert_eq!(hub_bridge.metric("lost_total", "receive/readings").await, 2);
    assert!(hub_bridge.process.log().contains("a message of aurora for `sensors/camera` is above 4 MiB"));
    let status = hub_bridge.run(&["status"]);
    let row = Vec::from_iter(status.lines().nth(1).unwrap().split_whitespace().skip(3)).join(" ");
    assert_eq!(row, "2 2 0 0 B 0", "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn huge_message_is_counted_without_its_memory() {
    for version in ["5", "3.1.1"] {
        let Some(broker) = mosquitto("").await else { return };
        let node = node(None, &[]).await;
        let bridge = Bridge::ready(&node, &ship_config(&broker, version)).await;
        let before = bridge.process.peak_memory();
        let messages = [message("sensors/camera", vec![1; 100 << 20]), message("sensors/a", "behind it")];
        Application::subscribed(&broker, "none").await.publish(messages).await;
        bridge.wait_for_metric("carried_total", "send/readings", 1).await;
        assert_eq!(bridge.metric("lost_total", "send/readings").await, 1);
        let growth = bridge.process.peak_memory() - before;
        assert!(growth < 32 << 20, "{growth} bytes with MQTT {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn session_that_the_broker_has_lost_is_reported() {
    let Some(mut broker) = mosquitto("").await else { return };
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &ship_config(&broker, "5")).await;
    let is_reported = async || bridge.process.log().contains("the broker has no session");
    assert!(!is_reported().await);
    broker.process.kill();
    broker.start().await;
    wait_for_equal("the warning", true, is_reported).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_stream_that_refuses_repeats_no_message() {
    let (Some(ship_broker), Some(hub_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let node = node(None, &[]).await;
    let config =
        ship_config(&ship_broker, "5").replace("stream: readings,", "stream: readings, limit: 1Mi, when_full: refuse,");
    let mut ship_bridge = Bridge::ready(&node, &config).await;
    let mut random = StdRng::seed_from_u64(peat_cluster::seed());
    let noise = (0..80).map(|_| message("sensors/a", Vec::from_iter((0..100_000).map(|_| random.random::<u8>()))));
    Application::subscribed(&ship_broker, "none").await.publish(noise).await;
    wait_for_equal("a pause", true, async || ship_bridge.process.log().contains("they wait at the broker")).await;
    assert_eq!(ship_bridge.process.end("TERM"), Some(0));
    let at_hub = Application::subscribed(&hub_broker, "ships/#").await;
    let _hub_bridge = Bridge::ready(&node, &hub_config(&hub_broker, "5")).await;
    ship_bridge.spawn();
    wait_for_equal("all messages", 80, async || at_hub.first_deliveries().len()).await;
    assert_eq!(at_hub.received.lock().unwrap().len(), 80);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_qos_0_that_cannot_wait_are_counted() {
    let Some(broker) = mosquitto("").await else { return };
    let mut node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &ship_config(&broker, "5")).await;
    let application = Application::subscribed(&broker, "none").await;
    node.kill();
    for _ in 0..50 {
        application.client.publish("sensors/a", QoS::AtMostOnce, false, vec![0; 200_000]).await.unwrap();
    }
    let lost = async || bridge.metric("lost_total", "send/readings").await;
    wait_for_equal("a full queue", true, async || lost().await >= 30).await;
    node.start(&[]).await;
    wait_for_equal("all messages", 50, async || lost().await + bridge.metric("carried_total", "send/readings").await)
        .await;
}
