//! `--access-policy-file`: which peers may read and write which collections.

use crate::support::{
    metrics::{free_admin_port, scrape, wait_for_metric},
    peat_node,
};
use peat_test_kit::node::{KEY, Node, wait_for, wait_until};
use std::fs;
use std::path::PathBuf;

/// The leader writes commands and reads reports, all others the reverse. Other collections are open.
const POLICY: &str = "\
# collection  right  peers
commands      read   *
commands      write  LEADER
reports       write  *
reports       read   LEADER
*             both   *
";

/// A leader and sensors with the same policy file.
struct Mesh {
    leader: Node,
    sensors: Vec<Node>,
    file: PathBuf,
    _folder: tempfile::TempDir,
}

impl Mesh {
    async fn start(sensors: usize, more: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("rights");
        let args = ["--shared-key", KEY, "--access-policy-file", file.to_str().unwrap()];
        let mut leader = Node::prepare(&args);
        fs::write(&file, POLICY.replace("LEADER", &leader.id)).unwrap();
        leader.start(more).await;
        let mut mesh = Self { leader, sensors: Vec::new(), file: file.clone(), _folder: folder };
        for _ in 0..sensors {
            let mut sensor = Node::prepare(&args);
            let known: Vec<String> = mesh.all().map(Node::address).collect();
            known.iter().for_each(|peer| sensor.add_flags(&["--peer", peer]));
            sensor.start(&[]).await;
            mesh.sensors.push(sensor);
        }
        let connected = || async { (mesh.leader.peers().await == sensors).then_some(()) };
        wait_for("the sensors to connect to the leader", connected).await;
        mesh
    }

    fn all(&self) -> impl Iterator<Item = &Node> {
        std::iter::once(&self.leader).chain(&self.sensors)
    }

    /// Adds lines to the policy and waits until the leader uses them.
    async fn add(&self, lines: &str) {
        let policy = POLICY.replace("LEADER", &self.leader.id);
        fs::write(&self.file, format!("{policy}{lines}\n")).unwrap();
        wait_until("the new rights", async || self.leader.log().contains("new rights are in force")).await;
    }
}

async fn wait_for_document(node: &Node, collection: &str, id: &str) {
    wait_for(&format!("{collection}/{id}"), || node.get(collection, id)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_read_and_write_as_permitted() {
    let mesh = Mesh::start(2, &[]).await;
    let [one, two] = [&mesh.sensors[0], &mesh.sensors[1]];
    mesh.leader.put("commands", "halt", r#"{"n":1}"#).await;
    mesh.leader.put("charts", "harbour", r#"{"n":1}"#).await;
    one.put("commands", "forged", r#"{"n":1}"#).await;
    one.put("reports", "one", r#"{"n":1}"#).await;
    two.put("reports", "two", r#"{"n":1}"#).await;
    for sensor in [one, two] {
        wait_for_document(sensor, "commands", "halt").await;
        wait_for_document(sensor, "charts", "harbour").await;
    }
    wait_for_document(&mesh.leader, "reports", "one").await;
    wait_for_document(&mesh.leader, "reports", "two").await;
    // Later documents have arrived everywhere, so the forbidden ones are not on their way any more.
    one.put("charts", "last", r#"{"n":1}"#).await;
    mesh.leader.put("charts", "late", r#"{"n":1}"#).await;
    for node in mesh.all() {
        wait_for_document(node, "charts", "last").await;
        wait_for_document(node, "charts", "late").await;
    }
    assert_eq!((mesh.leader.get("commands", "forged").await, two.get("commands", "forged").await), (None, None));
    assert_eq!((one.get("reports", "two").await, two.get("reports", "one").await), (None, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_reloads_and_an_invalid_file_changes_nothing() {
    let (flags, metrics) = free_admin_port();
    let mesh = Mesh::start(1, &[&flags[0], &flags[1]]).await;
    let sensor = &mesh.sensors[0];
    mesh.leader.put("reports", "own", r#"{"n":1}"#).await;
    mesh.leader.put("charts", "harbour", r#"{"n":1}"#).await;
    wait_for_document(sensor, "charts", "harbour").await;
    assert_eq!(sensor.get("reports", "own").await, None);
    mesh.add(&format!("reports read {}", sensor.id)).await;
    wait_for_document(sensor, "reports", "own").await;
    fs::write(&mesh.file, "reports see *\n").unwrap();
    wait_for_metric(metrics, "peat_node_rights_stale 1").await;
    let is_reported = |log: String| log.contains("the rights stay as they were") && log.contains("line 1: ");
    wait_until("the reason", async || is_reported(mesh.leader.log())).await;
    sensor.put("commands", "forged", r#"{"n":1}"#).await;
    sensor.put("charts", "last", r#"{"n":1}"#).await;
    mesh.leader.put("reports", "later", r#"{"n":1}"#).await;
    wait_for_document(sensor, "reports", "later").await;
    wait_for_document(&mesh.leader, "charts", "last").await;
    assert_eq!(mesh.leader.get("commands", "forged").await, None, "the old policy stays in use");
}

#[tokio::test(flavor = "multi_thread")]
async fn forbidden_writes_are_dropped_and_counted() {
    let (flags, metrics) = free_admin_port();
    let mesh = Mesh::start(0, &[&flags[0], &flags[1]]).await;
    // A peer sends a forbidden document only until it learns of its permissions, which it may do at once.
    for peer in 0.. {
        assert!(peer < 20, "no document is counted as refused");
        let unrestricted = Node::started(&["--shared-key", KEY]).await;
        let chart = format!("harbour-{peer}");
        unrestricted.put("commands", "forged", r#"{"n":1}"#).await;
        unrestricted.put("charts", &chart, r#"{"n":1}"#).await;
        unrestricted.connect(&mesh.leader).await.unwrap();
        wait_for_document(&mesh.leader, "charts", &chart).await;
        let text = wait_for("the metrics", || scrape(metrics)).await;
        assert_eq!(mesh.leader.get("commands", "forged").await, None);
        if text.lines().find_map(|line| line.strip_prefix("peat_node_docs_refused_total ")).unwrap() != "0" {
            break;
        }
    }
}

#[test]
fn invalid_policy_file_exits_with_one_line() {
    let node = Node::prepare(&[]);
    let file = node.dir().join("rights");
    let path = file.display();
    let run = |args: &[&str]| peat_node(args).arg("--data-dir").arg(node.data()).output().unwrap();
    for (text, reason) in [
        ("* both *\nships see *\n", format!("{path} is refused: line 2: \"see\" is not `read`, `write` or `both`")),
        ("# nothing yet\n", format!("{path} is refused: there is no rule in it")),
        ("", format!("read {path}: ")),
    ] {
        fs::write(&file, text).unwrap();
        if text.is_empty() {
            fs::remove_file(&file).unwrap();
        }
        let output = run(&["--access-policy-file", file.to_str().unwrap()]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{error}");
        let is_one_line = error.lines().count() == 1;
        assert!(error.starts_with(&format!("peat-node: --access-policy-file: {reason}")) && is_one_line, "{error}");
    }
    fs::write(&file, "* both *\n").unwrap();
    for flag in ["--access-policy-file", "--rights-file"] {
        let output = run(&["--print-config", flag, file.to_str().unwrap()]);
        let shown = String::from_utf8_lossy(&output.stdout);
        assert!(shown.contains(&format!("\n{}: {path} # {flag}\n", &flag[2..])), "{shown}");
    }
}
