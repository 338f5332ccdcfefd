//! The guides whose commands need only the binaries.

use crate::guide::{Guide, follow, save};
use peat_cluster::{apt, or_skip};
use peat_test_kit::cgroup::MemoryGroup;
use peat_test_kit::daemons::Sandbox;
use peat_test_kit::node::{KEY, Node};
use peat_test_kit::shell::{Shell, Step};
use peat_test_kit::{program, wait_for};
use std::process::Command;

/// A shell in a network of its own, so that the ports of the guides are free.
async fn shell() -> Option<(Shell, Sandbox)> {
    or_skip(apt::tool("curl").await.and(apt::tool("openssl").await))?;
    let sandbox = or_skip(Sandbox::new().await)?;
    let mut shell = Shell::start(&mut sandbox.command("bash"));
    let programs = program("peat-node").with_file_name("");
    shell.run(&format!("cd {} && PATH={}:$PATH", sandbox.folder().display(), programs.display()));
    Some((shell, sandbox))
}

/// Starts the two nodes that the guides assume.
async fn start_two_nodes(shell: &mut Shell) {
    let steps = Guide::read("two-nodes").steps("--shared-key-file");
    // The first command compiles the node.
    for step in &steps[1..] {
        follow(shell, step).await;
    }
}

#[tokio::test]
async fn guides_for_applications_print_what_they_show() {
    let Some((mut shell, _sandbox)) = shell().await else { return };
    start_two_nodes(&mut shell).await;

    let guide = Guide::read("apps/applications");
    for block in ["call Write", "--expire-after", "--priority"] {
        guide.follow(&mut shell, block).await;
    }
    let watch = guide.steps("Node/Watch").remove(0);
    shell.run(&format!("{} > watched 2> /dev/null &", watch.command));
    follow(&mut shell, &Step { command: "cat watched".to_owned(), ..watch }).await;

    let guide = Guide::read("apps/queries");
    for block in ["doc put", "--index"] {
        guide.follow(&mut shell, block).await;
    }
    assert!(shell.run(&guide.steps("Node/List")[0].command).contains(r#""docId":"leak""#));

    let guide = Guide::read("apps/first-sync");
    shell.run("ln -s /bin/true start-application");
    for block in ["peat-node first-sync", "asDefault"] {
        guide.follow(&mut shell, block).await;
    }
    assert_eq!(shell.run("peat-node doc get settings site"), "{\"limit\":10}\n");

    Guide::read("operate/import").follow(&mut shell, "peat-node import").await;
    assert!(shell.run("peat-node doc get stock 00501").contains(r#""price":4.9"#));
    shell.run("kill $(jobs -p)");
}

/// A shell whose commands go to `node`.
fn shell_of(node: &Node) -> Shell {
    let mut shell = Shell::start(Command::new("bash").env("PEAT_NODE_API", node.api_url()));
    shell.run(&format!("PATH={}:$PATH", program("peat-node").with_file_name("").display()));
    shell
}

#[tokio::test(flavor = "multi_thread")]
async fn status_of_an_offline_node_shows_its_unsent_writes() {
    let mut harbour = Node::started(&["--shared-key", KEY, "--node-id", "harbour"]).await;
    harbour.put("charts", "coast", "{}").await;
    let ship = Node::started(&["--shared-key", KEY, "--peer", &harbour.address()]).await;
    let mut shell = shell_of(&ship);
    wait_for("the sync", async || shell.try_run("peat-node status | grep 'harbour.*up to date'")).await;
    harbour.shut_down().await;
    for number in 0..25 {
        ship.put("cargo", &number.to_string(), "{}").await;
    }
    let guide = Guide::read("apps/first-sync").with("5b1f0e6c2a", &harbour.id.to_string()[..10]);
    guide.with("3 h ago", "…").follow(&mut shell, "firstSync").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_a_document_that_needs_too_much_memory() {
    let Some(group) = or_skip(MemoryGroup::new(128 << 20)) else { return };
    let writer = Node::started(&["--shared-key", KEY, "--document-format", "1"]).await;
    writer.put("scans", "a", &format!(r#"{{"depths":{:?}}}"#, vec![0; 100_000])).await;
    let mut small = Node::prepare(&["--shared-key", KEY, "--peer", &writer.address()]);
    small.in_group(group);
    small.start(&[]).await;
    let guide = Guide::read("operate/memory").with("90 MiB", "… MiB");
    guide.follow(&mut shell_of(&small), "grep quarantined").await;
}

#[tokio::test]
async fn guide_to_security_makes_a_node_that_needs_its_token() {
    let Some((mut shell, _sandbox)) = shell().await else { return };
    let guide = Guide::read("security");
    let mut steps = guide.steps("--api-tls-cert");
    let node = steps.pop().unwrap();
    for step in steps.iter().chain(&guide.steps("issuer-key")).chain(&guide.steps("documents.key")) {
        follow(&mut shell, step).await;
    }
    shell.run(&format!("{} --encryption-key-file documents.key &> node.log &", node.command));
    let status = guide.steps("peat-node status").remove(0).command;
    wait_for("the node", async || shell.try_run(&status)).await;
    let refusal = shell.try_run(&status.replace("--api-token-file tokens", "")).unwrap_err();
    assert!(refusal.contains("token"), "{refusal}");
    shell.run("kill $(jobs -p)");
}

#[tokio::test]
async fn owner_of_a_directory_gets_a_new_key_but_no_file_that_is_linked_there() {
    let Some((mut shell, _sandbox)) = shell().await else { return };
    shell.run("install -d -o 1234 data && touch soft hard");
    shell.run("ln -s ../soft data/endpoint.key.spare && ln hard data/endpoint.key.damaged");
    shell.run("peat-node id --data-dir data");
    assert_eq!(shell.run("stat -c %u data/endpoint.key soft hard"), "1234\n0\n0\n");
}

#[tokio::test]
async fn bridge_accepts_the_configurations_of_its_guides() {
    let Some((mut shell, _sandbox)) = shell().await else { return };
    shell.run("echo secret | tee token > password");
    let mut configurations = Vec::new();
    let messages = Guide::read("bridge/messages");
    configurations.extend(messages.yaml_blocks().map(str::to_owned));
    let telemetry = Guide::read("bridge/telemetry").with("/etc/peat-bridge/", "./");
    configurations.extend(["send:", "receive:"].map(|text| telemetry.block(text).to_owned()));
    let postgres = Guide::read("bridge/postgres").with("/etc/peat-bridge/", "./");
    let whole = postgres.block("export:");
    let without_import = whole.split_once("  import:").unwrap().0;
    configurations.extend([whole.to_owned(), format!("{without_import}{}", postgres.block("columns:"))]);
    assert!(configurations.len() > 5);
    for configuration in configurations {
        save(&mut shell, "bridge.yaml", &configuration);
        assert!(shell.run("peat-bridge check --config bridge.yaml").contains("is valid"), "{configuration}");
    }
}

#[tokio::test]
async fn agent_accepts_the_manifests_of_its_guide() {
    let Some((mut shell, _sandbox)) = shell().await else { return };
    let guide = Guide::read("workloads/manifests");
    save(&mut shell, "redis.conf", "save 60 1\n");
    save(&mut shell, "compose.yaml", "services: {web: {image: 'nginx:1.29'}}\n");
    let with_files = [guide.block("id: db"), guide.block("secret_env")].concat();
    for manifest in [&with_files, guide.block("id: shop"), guide.block("id: router")] {
        save(&mut shell, "workload.yaml", manifest);
        shell.run("peat-agent apply -f workload.yaml --dry-run");
    }
    guide.follow(&mut shell, "peat-agent manifest").await;
    shell.run("peat-agent apply -f web.yaml --dry-run");
}

#[tokio::test]
async fn python_programs_of_the_guides_run() {
    let Some(_) = or_skip(apt::tool("python3").await) else { return };
    let Some((mut shell, _sandbox)) = shell().await else { return };
    // Another test installs the library's package.
    shell.run(concat!(
        "export PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=",
        env!("CARGO_MANIFEST_DIR"),
        "/../clients/python/src"
    ));
    shell.run("peat-node --data-dir ./data &> node.log &");
    wait_for("the node", async || shell.try_run("peat-node status")).await;

    save(&mut shell, "tasks.py", Guide::read("apps/client-libraries").block("client.merge"));
    let task = shell.run("python3 tasks.py");
    assert!(task.starts_with("leak ") && task.contains("Ann") && task.contains("deck 2"), "{task}");

    let fleets = Guide::read("apps/fleets");
    save(&mut shell, "agent.py", fleets.block("peat.Agent"));
    save(&mut shell, "send.py", fleets.block("send_command"));
    shell.run("python3 agent.py &> agent.log &");
    assert_eq!(shell.run("python3 send.py"), "{'restarted': 'radar'}\n");
    shell.run("kill $(jobs -p)");
}
