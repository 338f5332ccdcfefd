//! Follows `docs/bridge/tutorial.md`, with free ports in place of its own.

use crate::harness::{Bridge, Process};
use crate::servers::{Postgres, mosquitto};
use peat_cluster::{apt, or_skip};
use peat_test_kit::shell::{self, Shell};
use peat_test_kit::{program, wait_for};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

#[tokio::test(flavor = "multi_thread")]
async fn reading_order_and_report_cross_an_outage() {
    let (Some(hub_broker), Some(ship_broker)) = (mosquitto("").await, mosquitto("").await) else { return };
    let (Some(postgres), Some(_)) = (Postgres::start().await, or_skip(apt::tool("mosquitto_pub").await)) else {
        return;
    };
    let mut mesh = Command::new(program("peat-node"));
    let mut mesh =
        mesh.args(["dev", "--nodes=2", "--output=json"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut answers = BufReader::new(mesh.stdout.take().unwrap()).lines();
    let nodes: serde_json::Value = serde_json::from_str(&answers.next().unwrap().unwrap()).unwrap();
    let [hub, ship] = [0, 1].map(|index| nodes["nodes"][index].as_str().unwrap());
    let page = shell::read("docs/bridge/tutorial.md")
        .replace("http://127.0.0.1:50051", hub)
        .replace("http://127.0.0.1:50052", ship)
        .replace("18831", &hub_broker.address.port().to_string())
        .replace("18832", &ship_broker.address.port().to_string())
        .replace("postgres://peat@127.0.0.1/fleet", &postgres.url());
    let folder = Process::new();
    let path = format!("{}:{}", program("peat-node").with_file_name("").display(), std::env::var("PATH").unwrap());
    let mut user = Shell::start(Command::new("bash").env("PATH", path).current_dir(folder.folder.path()));
    let mut follow = async |heading| {
        for step in shell::steps(&page, heading) {
            user.follow(&step).await;
        }
    };
    let mut type_in_mesh = |line| {
        writeln!(mesh.stdin.as_ref().unwrap(), "{line}").unwrap();
        answers.next().unwrap().unwrap();
    };

    follow("## Create a table").await;
    let bridges = [(hub, "`hub.yaml`"), (ship, "`ship.yaml`")]
        .map(|(api, name)| Bridge::spawned(api, shell::block(&page, name, "yaml"), &[]));
    for bridge in &bridges {
        bridge.wait_until_ready().await;
    }
    folder.write("ship.yaml", shell::block(&page, "`ship.yaml`", "yaml"));
    type_in_mesh("cut");
    follow("## Work during an outage").await;
    wait_for("the reading in the backlog", async || {
        (bridges[1].metric("backlog", "send/readings").await == 1).then_some(()).ok_or("none")
    })
    .await;
    type_in_mesh("restore");
    follow("## See it arrive").await;
    drop(mesh.stdin.take());
    mesh.wait().unwrap();
}
