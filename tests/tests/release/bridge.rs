//! The bridge as a service on the machine, and from its chart at the hub.

use peat_cluster::apt;
use peat_test_kit::shell;
use peat_test_kit::wait_for;
use serde_json::json;

use crate::site::Site;

/// The hub's server is the listener of a second bridge in the cluster, whose stream the test then reads.
const AT_THE_HUB: &str = r#"helm install out peat-bridge-*.tgz --wait --set mesh=coast,config.site=loop \
  --set config.otlp.send.listen=0.0.0.0:4318,config.otlp.send.stream=arrived
helm install in peat-bridge-*.tgz --wait --set mesh=coast,config.otlp.receive.url=http://out-peat-bridge.default:4318"#;

pub(crate) async fn carries_from_a_machine_to_the_hub(site: &mut Site) {
    site.follow(&shell::steps(&shell::read("docs/bridge/operate.md"), "## On a machine")).await;
    let post = r#"curl --fail-with-body -sS -H 'content-type: application/json' -d '{"from":"tablet"}' http://127.0.0.1:4318/v1/logs"#;
    wait_for("the machine's bridge", async || site.user.try_run(post)).await;
    site.user.run(AT_THE_HUB);
    let arrived = "kubectl exec deployment/out-peat-bridge -c bridge -- peat-bridge status | grep -E '^arrived +loop .* 0 +0 +1 '";
    wait_for("the request at the hub", async || site.user.try_run(arrived)).await;
    wait_for("the receipt", async || site.root.try_run("peat-bridge status | grep -E '^otlp +tablet .* 1 +0 +0 '"))
        .await;
    mqtt_crosses_too(site).await;
    site.user.run("helm uninstall in out --wait");
    site.root.run("dpkg -r peat-bridge && ! systemctl is-active peat-bridge");
}

/// MQTT needs a local socket, which the unit and the pod must allow. Both ends use one broker in the test's network.
async fn mqtt_crosses_too(site: &mut Site) {
    for tool in ["mosquitto", "mosquitto_pub"] {
        apt::tool(tool).await.unwrap();
    }
    site.user.run(r"printf 'user root\nallow_anonymous true\nlistener 1883\n' > ~/mosquitto.conf");
    site.user.run("mosquitto -c ~/mosquitto.conf &> ~/mosquitto.log &");
    let publish = "mosquitto_pub -h 127.0.0.1 -q 1 -r -t sensors/engine -m 88";
    wait_for("the broker", async || site.user.try_run(publish)).await;
    let send = "mqtt: {url: 'mqtt://127.0.0.1', send: [{stream: readings, topics: 'sensors/#'}]}";
    site.root.run(&format!(r#"echo "{send}" >> /etc/peat-bridge/config.yaml && systemctl restart peat-bridge"#));
    // That network has no route to the pods.
    site.cluster.run_on_workers("iptables -t nat -A POSTROUTING -p tcp --dport 1883 -j MASQUERADE").await.unwrap();
    let broker = site.cluster.server().replace("https", "mqtt").replace("6443", "1883");
    let mqtt = json!({"url": broker, "receive": [{"stream": "readings", "topics": "sensors/#", "prefix": "{site}/"}]});
    site.user.run(&format!("helm upgrade in peat-bridge-*.tgz --wait --reuse-values --set-json 'config.mqtt={mqtt}'"));
    let read = "mosquitto_sub -h 127.0.0.1 -t tablet/sensors/engine -C 1 -W 5 | grep -x 88";
    wait_for("the reading at the hub", async || site.user.try_run(read)).await;
}
