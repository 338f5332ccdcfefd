//! Waits for the results of orders in the mesh, and prints a line for each machine.

use super::output::{one_line, print};
use super::{CommandError, Format};
use crate::mesh::seal::ReplyKey;
use peat_agent_core::fleet::report::{Heartbeat, OrderResult, RESULTS};
use peat_agent_core::record::CommandState;
use peat_client::{CallError, Client};
use peat_proto::sidecar::peat::node::v1::{ReadRequest, Reference};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The most documents of one `Read`.
const MAX_READ: usize = 1000;

/// An order whose result one agent has yet to report.
pub(super) struct Awaited {
    pub(super) agent: String,
    pub(super) order: String,
    /// Empty for an order to the machine.
    pub(super) workload: String,
    /// The heartbeat of the agent, if it signs. Results without its signature are then ignored.
    pub(super) signer: Option<Heartbeat>,
    /// The latest result, or null.
    pub(super) result: Value,
}

/// Prints each result when it is final, and the others at the timeout. Returns the agents that have not completed all.
pub(super) async fn wait(
    client: &Client,
    mut open: Vec<Awaited>,
    timeout: Duration,
    format: Format,
    key: Option<&ReplyKey>,
) -> Result<BTreeSet<String>, CommandError> {
    let start = Instant::now();
    let mut failed = BTreeSet::new();
    loop {
        let read = read(client, &mut open).await;
        let is_late = start.elapsed() >= timeout;
        // The node may restart meanwhile.
        if let Err(error) = read
            && (is_late || error.code != connectrpc::ErrorCode::Unavailable)
        {
            return Err(error.into());
        }
        for ended in open.extract_if(.., |it| is_late || it.state().is_some_and(CommandState::is_final)) {
            if !ended.print(format, key)? {
                failed.insert(ended.agent);
            }
        }
        if open.is_empty() {
            return Ok(failed);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn read(client: &Client, open: &mut [Awaited]) -> Result<(), CallError> {
    for open in open.chunks_mut(MAX_READ) {
        let reference = |it: &Awaited| Reference {
            collection: RESULTS.to_owned(),
            doc_id: format!("{}:{}", it.agent, it.order),
            ..Default::default()
        };
        let request = ReadRequest { documents: open.iter().map(reference).collect(), ..Default::default() };
        let answer = client.call(client.node.read_with_options(request, client.deadline())).await?.into_owned();
        for (awaited, read) in open.iter_mut().zip(answer.results).filter(|(_, read)| read.found) {
            let result: Value = serde_json::from_str(&read.json_data).unwrap_or_default();
            if result != awaited.result && is_authentic(&result, awaited) {
                awaited.result = result;
            }
        }
    }
    Ok(())
}

/// Whether to believe a result. If the agent signs, the result needs its signature and the id of this order, so that
/// nobody can forge it or replay an earlier one.
fn is_authentic(result: &Value, awaited: &Awaited) -> bool {
    let Some(signer) = &awaited.signer else { return true };
    OrderResult::deserialize(result).is_ok_and(|it| it.command_id == awaited.order && it.is_from(signer))
}

impl Awaited {
    fn state(&self) -> Option<CommandState> {
        OrderResult::deserialize(&self.result).ok().map(|result| result.state)
    }

    /// Returns whether the order is completed.
    fn print(&self, format: Format, key: Option<&ReplyKey>) -> Result<bool, CommandError> {
        let mut reason = self.result["reason"].as_str().unwrap_or("the order waits in the mesh").to_owned();
        let mut state = self.state();
        let mut output = None;
        if let Some(key) = key
            && state == Some(CommandState::Completed)
        {
            match key.open(&self.order, self.result["sealed_output"].clone()) {
                Ok(bytes) => output = Some(String::from_utf8_lossy(&bytes).into_owned()),
                Err(_) => (state, reason) = (Some(CommandState::Failed), "its answer cannot be opened".to_owned()),
            }
        }
        let Self { agent, order, workload, .. } = self;
        let mut line = json!({ "agent_id": agent, "command_id": order, "workload_id": workload, "state": state, "reason": reason });
        if let Some(output) = &output {
            line["output"] = output.as_str().into();
        }
        print(format, &line, |line| match output.filter(|output| !output.is_empty()) {
            Some(output) => {
                output.lines().map(|text| format!("{}: {}\n", one_line(agent), without_controls(text))).collect()
            }
            None => {
                let state = line["state"].as_str().unwrap_or("NO ANSWER");
                let subject = format!("{state} {workload}");
                one_line(&[agent, subject.trim_end(), &reason].join(": ")).trim_end_matches(':').to_owned()
            }
        })?;
        Ok(state == Some(CommandState::Completed))
    }
}

/// Replaces control characters other than tabs, so that a workload's output cannot control the terminal.
fn without_controls(text: &str) -> String {
    text.replace(|c: char| c.is_control() && c != '\t', " ")
}
