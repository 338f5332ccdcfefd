//! `peat-agent fleet` and `order` at a hub, for real agents with a Docker each.

use peat_test_kit::agent::{Machine, SERVE};
use peat_test_kit::daemons::BUSYBOX;
use peat_test_kit::fleet::{Node, pair};
use peat_test_kit::wait_for;
use serde_json::json;
use tokio::process::Command;

/// Whether the command succeeded, and its output with single blanks.
async fn run(hub: &Node, args: &str) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_peat-agent"));
    let output = command.env_clear().env("PEAT_NODE_API", hub.url()).args(args.split(' ')).output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), Vec::from_iter(text.split(' ').filter(|word| !word.is_empty())).join(" "))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_stops_at_a_failure_which_the_fleet_and_the_logs_show() {
    let ((hub, edge), flags) = (pair(), ["--compose-enabled=false", "--node-labels=kind=ship", "--node-api"]);
    let url = edge.url();
    let flags = [&flags[..], &[&url]].concat();
    let (Some(a), Some(b)) = tokio::join!(Machine::start("aurora", &flags), Machine::start("boreas", &flags)) else {
        return;
    };
    for agent in ["aurora", "boreas"] {
        hub.wait_for("platforms", agent, json!({ "runtimes": { "container": "healthy" } })).await;
    }
    hub.put("platforms", "away", &json!({ "platform_type": "peat-agent", "agent_id": "away", "last_seen": 1 })).await;
    hub.put("platforms", "uds", &json!({ "platform_type": "uds-remote-agent", "labels": { "kind": "ship" } })).await;
    let order = async |revision: &str, script: &str, flags: &str| {
        let spec = json!({ "image": BUSYBOX, "command": ["sh", "-c", script] });
        std::fs::write(a.path("web.json"), json!({ "id": "web", "revision": revision, "container": spec }).to_string())
            .unwrap();
        run(&hub, &format!("order -f {} {flags}", a.path("web.json").display())).await
    };
    let script = format!("echo one; echo private-word; {SERVE}");
    let done = order("r1", &script, "--to=boreas,label:kind=ship --stages=1").await;
    assert_eq!(done, (true, "boreas: COMPLETED web\naurora: COMPLETED web\n".to_owned()));

    let (is_done, said) = order("r2", "echo port $((6*7)) is missing; exit 3", "--to=* --stages=1").await;
    assert!(!is_done && said.starts_with("aurora: FAILED web: ") && said.contains("exit code 3"), "{said}");
    assert!(said.ends_with("nothing was sent to boreas, away\n"), "{said}");
    assert_eq!(hub.count("commands").await, 3);
    assert!(!b.status("web").await.unwrap().metadata.contains_key("target_revision"));

    let (is_done, said) = run(&hub, "order stop nothing --to=boreas --wait").await;
    assert_eq!((is_done, said.lines().next()), (false, Some("boreas: FAILED nothing: not found: nothing")));
    let (is_done, said) = run(&hub, "order undrain --to=away --wait --timeout=1s").await;
    assert_eq!((is_done, said.lines().next()), (false, Some("away: NO ANSWER: the order waits in the mesh")));

    let (_, table) = run(&hub, "fleet").await;
    let (warnings, rows): (Vec<_>, Vec<_>) = table.lines().skip(1).partition(|row| row.contains("warning: "));
    assert!(matches!(warnings[..], [it] if it.contains("anybody may have written the reports of away")), "{table}");
    let rows = rows.iter().map(|row| row.split_whitespace().enumerate().filter(|(at, _)| *at != 2 && *at < 6));
    let rows: Vec<_> = rows.map(|cells| Vec::from_iter(cells.map(|(_, cell)| cell)).join(" ")).collect();
    let expected = [
        "aurora ready web rolled_back r1",
        "away away - - -",
        "boreas ready web running r1",
        "boreas ready - order_failed -",
    ];
    assert_eq!(rows, expected, "{table}");

    assert!(!table.contains("port 42"), "{table}");

    let results = hub.count("command_results").await;
    for order in ["logs web", "inspect web", "inspect"] {
        let (is_done, said) = run(&hub, &format!("order {order} --to=aurora")).await;
        assert!(
            is_done && said.contains("[revision r2 of web failed") && said.contains("aurora: port 42 is missing"),
            "{said}"
        );
        assert_eq!(said.contains("aurora: disk: ") && said.contains("WARN"), order != "logs web", "{said}");
    }
    assert_eq!(run(&hub, "order logs web --to=boreas --tail=1").await, (true, "boreas: private-word\n".to_owned()));
    let is_deleted =
        async || Some(hub.count("command_results").await).filter(|now| *now != results).map_or(Ok(()), Err);
    wait_for("the answer to be deleted", is_deleted).await;

    let key = "CQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
    let payload = json!({ "workload_id": "web", "generation": 1, "tail": 9, "reply_key": key }).to_string();
    hub.put(
        "commands",
        "logs",
        &json!({ "target_id": "boreas", "command_type": "workload.logs", "payload_json": payload }),
    )
    .await;
    let answer = hub.wait_for("command_results", "boreas:logs", json!({ "state": "COMPLETED" })).await;
    let content =
        base64::Engine::decode(&base64::prelude::BASE64_STANDARD, answer["sealed_output"]["content"].as_str().unwrap());
    assert!(!format!("{answer}{}", String::from_utf8_lossy(&content.unwrap())).contains("private"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn site_that_holds_its_part_gets_its_orders_and_those_for_all_and_no_others() {
    let (hub, _) = pair();
    let edge = hub.neighbour_holding("*:aurora");
    let Some(machine) = Machine::start("aurora", &["--compose-enabled=false", "--node-api", &edge.url()]).await else {
        return;
    };
    hub.wait_for("platforms", "aurora", json!({ "runtimes": { "container": "healthy" } })).await;
    assert!(run(&hub, "order drain --to=boreas").await.0);
    let manifest = json!({ "id": "web", "container": { "image": BUSYBOX, "command": ["sh", "-c", SERVE] } });
    std::fs::write(machine.path("web.json"), manifest.to_string()).unwrap();
    for target in ["aurora", "*"] {
        let done = run(&hub, &format!("order -f {} --to={target} --wait", machine.path("web.json").display())).await;
        assert_eq!(done, (true, "aurora: COMPLETED web\n".to_owned()));
    }
    // With an id as earlier releases choose it.
    hub.order("aurora", "workload.apply", "db", &machine.container("db", SERVE)).await;
    hub.wait_for("command_results", "aurora:db", json!({ "state": "COMPLETED" })).await;
    assert_eq!((hub.count("commands").await, edge.count("commands").await), (4, 3));
    let (is_done, refusal) = run(&edge, "order undrain --to=* --wait").await;
    assert!(!is_done && refusal.contains("is a partial replica"), "{refusal}");
    let (_, table) = run(&edge, "fleet").await;
    assert!(table.contains("aurora ready") && table.contains("is a partial replica"), "{table}");
    let (is_done, table) = run(&edge, "fleet aurora nobody").await;
    assert!(is_done && table.contains("knows no agent for nobody"), "{table}");
}
