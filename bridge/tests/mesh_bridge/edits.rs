//! Each field of the configuration is wrong for a while, and is then corrected.
//!
//! The fields come from the bridge's own errors, so a new one fails this test until it has a line in [`OTHER_VALUES`].

use crate::harness::{Bridge, node, wait_for_equal};
use crate::mqtt::{Application, message};
use crate::nats::create_stream;
use crate::servers::{Postgres, mosquitto, nats};
use crate::streams::{Collector, http};
use async_nats::jetstream;
use peat_test_kit::node::{Node, admin_get, wait_until};
use peat_test_kit::port::free_address;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// Fields, with a value that is valid somewhere. A near miss, an empty value and none at all are tried too.
const OTHER_VALUES: &[(&str, &str)] = &[
    ("ca_file cert_file key_file password_file credentials_file url_file", "/dev/null"),
    ("client_id collection name prefix site stream table username", "other"),
    ("columns", "[id]"),
    ("export import receive send", "[]"),
    ("handshake_first jetstream", "true"),
    ("headers", "{X-Other: '1'}"),
    ("id", "'all:{id}'"),
    ("limit", "10kB"),
    ("listen", "127.0.0.1:0"),
    ("mqtt nats otlp postgres prometheus tls", "{}"),
    ("on_expiry", "delete"),
    ("subjects topics", "[other, 'more/#']"),
    ("url", "mqtt://127.0.0.1:1"),
    ("version", "3.1.1"),
    ("wal_limit", "32Mi"),
    ("when_full", "refuse"),
    ("where", "'id < 0'"),
];

/// So many of the edits that `check` accepts are run by the short test.
const SAMPLE: usize = 5;

struct End {
    bridge: Bridge,
    config: Value,
}

/// A configuration of one end.
struct Edit {
    end: usize,
    description: String,
    config: Value,
}

impl End {
    async fn start(node: &Node, config: Value) -> Self {
        Self { bridge: Bridge::ready(node, &config.to_string()).await, config }
    }

    /// The error of `check`.
    fn check(&self, config: &Value) -> Option<String> {
        let file = self.bridge.process.write("edited.yaml", &config.to_string());
        let output = self.bridge.try_run(&["check", "--config", &file.to_string_lossy()]);
        (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn restart_with(&mut self, config: &Value) {
        self.bridge.process.end("TERM");
        self.bridge.process.write("config.yaml", &config.to_string());
        self.bridge.spawn();
    }

    /// Each variation of each field below `path`, which is a JSON pointer.
    fn edits(&self, end: usize, path: &str, edits: &mut Vec<Edit>) {
        let with = |field: &str, value: Option<Value>| {
            let mut config = self.config.clone();
            let fields = config.pointer_mut(path).unwrap().as_object_mut().unwrap();
            fields.remove(field);
            fields.extend(value.map(|value| (field.to_owned(), value)));
            config
        };
        // The names under `headers` are free.
        let Some(error) = self.check(&with("unknown", Some(json!("a")))) else { return };
        for field in error.split_once("expected").unwrap().1.split('`').skip(1).step_by(2) {
            let other = OTHER_VALUES.iter().find(|(names, _)| names.split(' ').any(|name| name == field));
            let other =
                serde_yaml::from_str(other.unwrap_or_else(|| panic!("add another value of {field}")).1).unwrap();
            let present = self.config.pointer(&format!("{path}/{field}"));
            let near_miss = present.and_then(Value::as_str).map(|text| Some(json!(format!("{text}x"))));
            for value in [None, Some(json!("")), Some(other)].into_iter().chain(near_miss) {
                let description = format!("{path}/{field}: {value:?}");
                edits.extend((value.as_ref() != present).then(|| Edit {
                    end,
                    description,
                    config: with(field, value),
                }));
            }
            match present {
                Some(Value::Object(_)) => self.edits(end, &format!("{path}/{field}"), edits),
                Some(Value::Array(_)) => self.edits(end, &format!("{path}/{field}/0"), edits),
                Some(_) | None => {}
            }
        }
    }
}

/// Where the items of all routes begin.
struct Sources<'a> {
    sensor: Application,
    jetstream: jetstream::Context,
    otlp: SocketAddr,
    prometheus: SocketAddr,
    node: &'a Node,
    postgres: &'a Postgres,
}

impl Sources<'_> {
    /// Sends one item by each route, and returns when the ship's bridge has acknowledged its four.
    async fn send(&mut self, number: usize, ship: &Bridge) {
        let before = ship.metric("carried_total", "send/readings").await;
        self.sensor.publish([message("sensors/a", format!("<{number}>"))]).await;
        wait_until("the reading", async || ship.metric("carried_total", "send/readings").await > before).await;
        let before = ship.metric("carried_total", "send/sales").await;
        self.jetstream.publish("sales.a", format!("<{number}>").into()).await.unwrap().await.unwrap();
        wait_until("the sale", async || ship.metric("carried_total", "send/sales").await > before).await;
        let request = http().post(format!("http://{}/v1/logs", self.otlp)).header("content-type", "application/json");
        assert_eq!(request.body(format!("<{number}>")).send().await.unwrap().status(), 200);
        let request = http().post(format!("http://{}/api/v1/write", self.prometheus));
        let request = request.header("content-encoding", "snappy").body(snappy(&format!("[{number}]")));
        assert_eq!(request.send().await.unwrap().status(), 204);
        self.node.put("reports", &number.to_string(), "{}").await;
        self.postgres.sql(&format!("INSERT INTO orders VALUES ({number}, 'open')")).await;
    }
}

/// A short text stays readable in it.
fn snappy(text: &str) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(text.as_bytes()).unwrap()
}

async fn payloads(jetstream: &jetstream::Context) -> String {
    let stream = jetstream.get_stream("SALES").await.unwrap();
    let mut text = String::new();
    for sequence in 1..=stream.cached_info().state.last_sequence {
        text += str::from_utf8(&stream.get_raw_message(sequence).await.unwrap().payload).unwrap();
    }
    text
}

/// Returns the numbers of the edits that were refused, and of those that were run.
async fn try_edits(most: usize) -> Option<(usize, usize)> {
    let ship_broker = mosquitto("").await?;
    let hub_broker = mosquitto("").await?;
    let postgres = Postgres::start().await?;
    postgres.sql("CREATE TABLE orders (id int PRIMARY KEY, state text)").await;
    let node = node(None, &[]).await;
    let collector = Collector::start().await;
    let ship_nats = nats(&[]).await?;
    let hub_nats = nats(&[]).await?;
    let jetstream = create_stream(&ship_nats, "SALES", "sales.>").await;
    let accounts = create_stream(&hub_nats, "SALES", "sales.>").await;
    let sales = json!([{"stream": "sales", "subjects": "sales.>", "jetstream": true}]);
    let otlp = free_address();
    let prometheus = free_address();
    let rules = json!([{"stream": "readings", "topics": "sensors/#"}]);
    let ship = json!({
        "site": "aurora", "otlp": {"send": {"listen": otlp}}, "prometheus": {"send": {"listen": prometheus}},
        "nats": {"url": format!("nats://{}", ship_nats.address), "send": sales},
        "mqtt": {"url": format!("mqtt://{}", ship_broker.address), "tls": {}, "send": rules},
    });
    let hub = json!({
        "mqtt": {"url": format!("mqtt://{}", hub_broker.address), "receive": rules},
        "otlp": {"receive": {"url": format!("http://{}/otlp/", collector.address), "headers": {"X-Scope-OrgID": "{site}"}}},
        "nats": {"url": format!("nats://{}", hub_nats.address), "receive": sales},
        "prometheus": {"receive": {"url": format!("http://{}/api/v1/write", collector.address)}},
        "postgres": {
            "url": postgres.url(), "export": [{"collection": "reports", "table": "reports"}],
            "import": [{"table": "orders", "collection": "orders", "id": "{id}"}],
        },
    });
    let mut ends = [End::start(&node, ship).await, End::start(&node, hub).await];
    let sensor = Application::subscribed(&ship_broker, "none").await;
    let mut sources = Sources { sensor, jetstream, otlp, prometheus, node: &node, postgres: &postgres };
    let office = Application::subscribed(&hub_broker, "#").await;
    let mut edits = Vec::new();
    ends.iter().enumerate().for_each(|(index, end)| end.edits(index, "", &mut edits));
    let all = edits.len();
    edits.retain(|edit| {
        let Some(error) = ends[edit.end].check(&edit.config) else { return true };
        // It names a field of the path, or the one that another field needs.
        let mut words = edit.description.split(['/', ':']).filter(|word| word.len() > 1);
        assert!(words.any(|word| error.contains(word)), "{}: {error}", edit.description);
        false
    });
    let refused = all - edits.len();
    edits.shuffle(&mut StdRng::seed_from_u64(peat_cluster::seed()));
    edits.truncate(most);
    for (index, Edit { end, description, config }) in edits.iter().enumerate() {
        eprintln!("end {end}: {description}");
        ends[1].bridge.process.end("TERM");
        sources.send(2 * index, &ends[0].bridge).await;
        ends[*end].restart_with(config);
        let admin = ends[*end].bridge.admin();
        wait_until("its start", async || admin_get(admin, "/readyz").await.is_some_and(|it| !it.contains("starting")))
            .await;
        for end in &mut ends {
            end.restart_with(&end.config.clone());
        }
        ends[0].bridge.wait_until_ready().await;
        sources.send(2 * index + 1, &ends[0].bridge).await;
        let count = 2 * index + 2;
        let quarantined = |stream| ends[1].bridge.run(&["rejected", stream]);
        let has_all = |text: String| (0..count).all(|number| text.contains(&format!("<{number}>")));
        let readings = || office.first_deliveries().into_iter().flat_map(|(_, payload)| payload).collect();
        wait_until("the readings", async || has_all(String::from_utf8(readings()).unwrap() + &quarantined("readings")))
            .await;
        let requests = || collector.requests.lock().unwrap().taken.iter().flat_map(|(_, body)| body.to_vec()).collect();
        wait_until("the requests", async || has_all(String::from_utf8(requests()).unwrap() + &quarantined("otlp")))
            .await;
        wait_until("the samples", async || {
            let text = String::from_utf8(requests()).unwrap() + &quarantined("prometheus");
            (0..count).all(|number| text.contains(&format!("[{number}]")))
        })
        .await;
        wait_until("the sales", async || has_all(payloads(&accounts).await + &quarantined("sales"))).await;
        wait_for_equal("the rows", [count.to_string()], async || postgres.sql("SELECT count(*) FROM reports").await)
            .await;
        for number in 0..count {
            let row = Some(format!(r#"{{"id":{number},"state":"open"}}"#));
            wait_for_equal("the document", row, async || node.get("orders", &number.to_string()).await).await;
        }
        if description.contains("import/0/id") {
            // The documents of the other ids go only after a confirmation.
            ends[1].bridge.run_when_possible(&["confirm-deletes", "orders"]).await;
        }
        ends[1].bridge.wait_until_ready().await;
    }
    Some((refused, edits.len()))
}

#[tokio::test(flavor = "multi_thread")]
async fn some_wrong_fields_are_refused_or_undone_without_a_loss() {
    let Some((refused, run)) = try_edits(SAMPLE).await else { return };
    assert!(refused > 100 && run == SAMPLE, "{refused} were refused");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn all_wrong_fields_are_refused_or_undone_without_a_loss() {
    let Some((refused, run)) = try_edits(usize::MAX).await else { return };
    eprintln!("{refused} edits were refused, and {run} were undone");
    assert!(run > SAMPLE);
}
