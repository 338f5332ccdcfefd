//! Workloads whose domains change, as libvirt reports it, and those whose health check is to be repeated.

use super::health::{Failing, INTERVAL};
use super::inventory::Inventory;
use super::tool::DEADLINE;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use std::collections::{BTreeSet, HashMap};
use std::process::Stdio;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

/// Returns when libvirt reports events. The stream ends with the connection.
pub(super) async fn watch(
    inventory: Inventory,
    failing: Arc<Failing>,
) -> Result<BoxStream<'static, WorkloadId>, Failure> {
    let unreachable = |reason: &str| Failure::new(Cause::Unreachable, format!("wait for events of libvirt: {reason}"));
    // The first command tells that there is a connection.
    let mut command = inventory.virsh.command(&["uri; event --event lifecycle --loop"]);
    command.env("LC_ALL", "C").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    let mut virsh = command.spawn().map_err(|error| unreachable(&error.to_string()))?;
    let stdout = virsh.stdout.take().ok_or_else(|| unreachable("virsh has no output"))?;
    let mut lines = BufReader::new(stdout).lines();
    match tokio::time::timeout(DEADLINE, lines.next_line()).await {
        Ok(Ok(Some(_))) => {}
        _ => return Err(unreachable("there is no connection")),
    }
    inventory.reset();
    let names = names(&inventory).await?;
    let watch = Watch { inventory, lines, names, failing, _virsh: virsh };
    let changes = stream::unfold(watch, async |mut watch| Some((stream::iter(watch.next().await?), watch)));
    Ok(changes.flatten().boxed())
}

struct Watch {
    inventory: Inventory,
    lines: Lines<BufReader<ChildStdout>>,
    /// The workloads by the names of their domains.
    names: HashMap<String, WorkloadId>,
    failing: Arc<Failing>,
    /// Killed with this value.
    _virsh: Child,
}

impl Watch {
    /// The workloads of all events that have come since the last call.
    async fn next(&mut self) -> Option<BTreeSet<WorkloadId>> {
        let Ok(line) = tokio::time::timeout(INTERVAL, self.lines.next_line()).await else {
            return Some(self.failing.workloads());
        };
        let mut changed: Vec<_> = name(&line.ok()??).into_iter().collect();
        while let Some(Ok(Some(line))) = self.lines.next_line().now_or_never() {
            changed.extend(name(&line));
        }
        // Without an answer the connection is about to end.
        let names = names(&self.inventory).await.unwrap_or_default();
        // A domain that was removed is known from before.
        let before = std::mem::replace(&mut self.names, names);
        Some(changed.iter().filter_map(|name| self.names.get(name).or_else(|| before.get(name)).cloned()).collect())
    }
}

async fn names(inventory: &Inventory) -> Result<HashMap<String, WorkloadId>, Failure> {
    let workloads = inventory.workloads("--state").await?.into_iter();
    Ok(workloads.map(|(id, domain)| (domain.statistics.name, id)).collect())
}

/// The domain of `event 'lifecycle' for domain 'web': Started Booted`.
fn name(line: &str) -> Option<String> {
    let (name, _) = line.split_once(" for domain ")?.1.rsplit_once(": ")?;
    Some(name.trim_matches('\'').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_from_events() {
        let line = "event 'lifecycle' for domain 'a: b': Shutdown Finished after host request";
        assert_eq!(name(line).as_deref(), Some("a: b"));
        assert_eq!(name("events received: 0"), None);
    }
}
