//! Reads the reports of all agents from a node.

use super::outbox::{AGENT_TYPE, DELETED, DEPLOYMENTS, PLATFORMS, RESULTS};
use peat_agent_core::record::CommandState;
use peat_client::{CallError, Client};
use peat_proto::sidecar::peat::node::v1::ListRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Seconds that a report may take through the mesh.
const DELAY: i64 = 60;

/// A document of [`PLATFORMS`], with the reports that belong to it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Machine {
    pub(crate) agent_id: String,
    #[serde(skip_serializing)]
    platform_type: String,
    #[serde(skip_serializing)]
    pub(super) seal_key: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) last_seen: i64,
    heartbeat_s: i64,
    pub(crate) drained: bool,
    pub(crate) runtimes: BTreeMap<String, String>,
    #[serde(skip_deserializing)]
    pub(crate) workloads: Vec<Deployment>,
    /// The result of its newest order.
    #[serde(skip_deserializing)]
    pub(crate) last_order: Option<OrderResult>,
}

/// A document of [`DEPLOYMENTS`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Deployment {
    #[serde(rename(deserialize = "package"))]
    pub(crate) id: String,
    #[serde(rename(deserialize = "version"))]
    pub(crate) revision: String,
    #[serde(rename(deserialize = "actual"))]
    pub(crate) state: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) generation: u64,
}

/// A document of [`RESULTS`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OrderResult {
    pub(crate) command_id: String,
    pub(crate) state: CommandState,
    pub(crate) reason: String,
    generation: u64,
}

impl Machine {
    /// False for the platforms that other programs report, such as a UDS Remote Agent.
    pub(super) fn may_be_agent(&self) -> bool {
        self.platform_type.is_empty() || self.platform_type == AGENT_TYPE
    }

    /// Whether it has missed two heartbeats. `now`: seconds since the Unix epoch.
    pub(crate) const fn is_away(&self, now: i64) -> bool {
        now.saturating_sub(self.last_seen) > self.heartbeat_s.saturating_mul(2).saturating_add(DELAY)
    }
}

/// The machines that have a workload agent, by name. Other programs write these collections too.
pub(crate) async fn read(client: &Client) -> Result<BTreeMap<String, Machine>, CallError> {
    let mut machines = BTreeMap::new();
    for_each(client, PLATFORMS, |id, json| {
        let machine = serde_json::from_str(json).ok().filter(|it: &Machine| it.platform_type == AGENT_TYPE);
        machines.extend(machine.map(|machine| (id.to_owned(), machine)));
    })
    .await?;
    let agent = |id: &str| id.split(':').next().unwrap_or_default().to_owned();
    for_each(client, DEPLOYMENTS, |id, json| {
        if let Some(machine) = machines.get_mut(&agent(id)) {
            machine.workloads.extend(serde_json::from_str(json).ok().filter(|it: &Deployment| it.state != DELETED));
        }
    })
    .await?;
    for_each(client, RESULTS, |id, json| {
        if let (Some(machine), Ok(result)) = (machines.get_mut(&agent(id)), serde_json::from_str::<OrderResult>(json))
            && machine.last_order.as_ref().is_none_or(|last| last.generation < result.generation)
        {
            machine.last_order = Some(result);
        }
    })
    .await?;
    Ok(machines)
}

/// Whether the node holds the reports of only some machines.
pub(crate) async fn is_partial(client: &Client) -> Result<bool, CallError> {
    let request = ListRequest { collection: PLATFORMS.to_owned(), page_size: 1, ..Default::default() };
    Ok(client.call(client.node.list_with_options(request, client.deadline())).await?.view().partial)
}

/// Calls `visit` with the id and the JSON of each document of a collection.
pub(super) async fn for_each(
    client: &Client,
    collection: &str,
    mut visit: impl FnMut(&str, &str),
) -> Result<(), CallError> {
    let mut request = ListRequest {
        collection: collection.to_owned(),
        page_size: 1000,
        include_documents: true,
        ..Default::default()
    };
    loop {
        let page = client.call(client.node.list_with_options(request.clone(), client.deadline())).await?.into_owned();
        for document in &page.documents {
            visit(&document.doc_id, document.json_data.as_deref().unwrap_or_default());
        }
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}
