//! The examples of `docs/apps/consistency.md`, run on two nodes.

use crate::Api;
use crate::support::mesh::{connect, pair};
use crate::support::peat_node;
use peat_test_kit::node::wait_until;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

const PAGE: &str = include_str!("../../../docs/apps/consistency.md");

/// Two connected nodes, which an example cuts apart.
pub(crate) struct Pair {
    pub(crate) nodes: [Api; 2],
    collections: BTreeSet<String>,
}

impl Pair {
    pub(crate) async fn start() -> Self {
        let (a, b) = pair().await;
        connect(&a, &b).await;
        // Until then, a new node writes a keyed list as a plain one.
        for api in [&a, &b] {
            let is_done = async || api.call("Peers", &json!({})).await.1["firstSync"] == "FIRST_SYNC_DONE";
            wait_until("the initial sync", is_done).await;
        }
        Self { nodes: [a, b], collections: BTreeSet::new() }
    }

    pub(crate) async fn ok(&self, node: usize, method: &str, request: Value) -> Value {
        let (status, answer) = self.nodes[node].call(method, &request).await;
        assert_eq!(status, 200, "{request}: {answer}");
        answer
    }

    /// Makes an edit that is earlier than the next one on either node.
    pub(crate) async fn edit(&mut self, node: usize, edit: Value) {
        self.collections.insert(edit["collection"].as_str().unwrap().to_owned());
        let answer = self.ok(node, "Write", json!({"edits": [edit]})).await;
        assert!(answer["results"][0].get("error").is_none(), "{edit}: {answer}");
        next_millisecond().await;
    }

    /// Runs `peat-node`. What it writes is earlier than the next edit on either node.
    async fn command(&self, node: usize, words: &[&str]) {
        let output = peat_node(words).env("PEAT_NODE_API", self.nodes[node].node.api_url()).output().unwrap();
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        next_millisecond().await;
    }

    pub(crate) async fn apart(&self) {
        self.wait_until_equal().await;
        self.ok(0, "StopSync", json!({})).await;
    }

    pub(crate) async fn together(&self) {
        self.ok(0, "StartSync", json!({})).await;
        self.wait_until_equal().await;
    }

    pub(crate) async fn wait_until_equal(&self) {
        let state = async |node| {
            let mut state = vec![self.ok(node, "ListCollectionConfigs", json!({})).await];
            for collection in &self.collections {
                state.push(self.ok(node, "List", json!({"collection": collection})).await);
            }
            state
        };
        wait_until("equal nodes", async || state(0).await == state(1).await).await;
    }

    /// Runs a command of the page, and returns what it prints.
    async fn run(&mut self, command: &str) -> Option<String> {
        let (words, text) =
            command.split_once(" '").map_or((command, ""), |(words, text)| (words, &text[..text.len() - 1]));
        let node = |name: &str| usize::from(matches!(name, "b" | "50052"));
        match words.split(' ').collect::<Vec<_>>()[..] {
            ["apart"] => self.apart().await,
            ["together"] => self.together().await,
            ["config"] => drop(self.ok(0, "SetCollectionConfig", json!({"config": parse(text)})).await),
            ["edit", port] => self.edit(node(port), parse(text)).await,
            ["peat-node", ref words @ .., ">", "/dev/null"] => self.command(0, words).await,
            [name, verb, collection, id, "--element", element] => {
                let mut words = vec!["doc", verb, collection, id, "--element", element];
                if !text.is_empty() {
                    words.push(text);
                }
                self.command(node(name), &words).await;
            }
            [name, "get", collection, id] => {
                let found = self.nodes[node(name)].node.get(collection, id).await;
                return Some(found.unwrap_or_else(|| format!("peat-node: no document {collection}/{id}")));
            }
            [name, "delete", collection, id] => {
                self.edit(node(name), json!({"collection": collection, "docId": id, "delete": {}})).await;
            }
            [name, verb @ ("put" | "merge"), collection, id] => {
                self.edit(node(name), json!({"collection": collection, "docId": id, format!("{verb}Json"): text}))
                    .await;
            }
            _ => panic!("unknown command: {command}"),
        }
        None
    }
}

async fn next_millisecond() {
    let millis = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let written = millis();
    wait_until("the next millisecond", async || millis() > written).await;
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// A document with its `crew` in a fixed order: the page allows either.
fn normalized(printed: &str) -> Value {
    let mut document = serde_json::from_str(printed).unwrap_or_else(|_| Value::from(printed));
    if let Some(crew) = document.get_mut("crew").and_then(Value::as_array_mut) {
        crew.sort_by_key(Value::to_string);
    }
    document
}

#[tokio::test(flavor = "multi_thread")]
async fn examples_print_what_the_page_shows() {
    let (mut pair, mut checked) = (Pair::start().await, 0);
    let mut lines = PAGE.lines();
    while let Some(line) = lines.next() {
        let Some(command) = line.strip_prefix("$ ").filter(|command| !command.contains("() {")) else { continue };
        if let Some(printed) = pair.run(command).await {
            assert_eq!(normalized(&printed), normalized(lines.next().unwrap()), "{command}");
            checked += 1;
        }
    }
    assert_eq!(checked, PAGE.matches("```console").count() - 1, "each block but the first ends with a document");
}
