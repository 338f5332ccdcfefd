//! `peat-agent health`, `actions`, `drain` and `undrain`.

use super::client::Agent;
use super::output::{age, fields, one_line, print, span, table, warn};
use super::{ApiArgs, CommandError, WaitArgs};
use peat_proto::agent::peat::agent::v1::{DrainRequest, DrainResponse};
use peat_proto::agent::persys::agent::v1::{AgentAction, HealthCheckRequest, ListActionsRequest};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between two questions how many workloads still run.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn health(args: &ApiArgs) -> Result<(), CommandError> {
    let agent = Agent::new(args)?;
    let health = agent.call(agent.workloads.health_check(HealthCheckRequest::default())).await?.into_owned();
    print(args.output, &health, |health| {
        let mut runtimes: Vec<_> =
            health.runtime_status.iter().map(|(name, state)| (name.as_str(), state.clone())).collect();
        runtimes.sort();
        let percent = |value: f64| format!("{value:.0}%");
        let mut lines = vec![("version", health.version.clone())];
        lines.extend(runtimes);
        lines.extend([
            ("cpu", percent(health.cpu_utilization)),
            ("memory", percent(health.memory_utilization)),
            ("disk", percent(health.disk_utilization)),
        ]);
        fields(&lines)
    })?;
    if health.healthy { Ok(()) } else { Err(CommandError::Failed("a runtime does not answer".to_owned())) }
}

/// `id`: of a workload, or none for all. `limit`: 0 for all.
pub(super) async fn actions(id: Option<String>, limit: i32, args: &ApiArgs) -> Result<(), CommandError> {
    let agent = Agent::new(args)?;
    let workload_id = id.clone().unwrap_or_default();
    let request = ListActionsRequest { workload_id, limit, newest_first: true, ..Default::default() };
    let mut answer = agent.call(agent.workloads.list_actions(request)).await?.into_owned();
    if limit > 0 && usize::try_from(limit) == Ok(answer.actions.len()) {
        warn(format_args!("the list ends at {limit}: `--limit 0` shows all actions"));
    } else if answer.actions.is_empty()
        && let Some(id) = id
    {
        warn(format_args!("the agent has no actions of a workload {id:?}"));
    }
    answer.actions.reverse();
    print(args.output, &answer, |answer| {
        let rows: Vec<_> = answer.actions.iter().map(row).collect();
        table(["AGE", "WORKLOAD", "ACTION", "STATUS", "TOOK", "ERROR"], &rows)
    })
}

fn row(action: &AgentAction) -> [String; 6] {
    let has_ended = action.started_at != 0 && action.ended_at != 0;
    [
        age(action.created_at),
        action.workload_id.clone(),
        action.action_type.clone(),
        action.status.clone(),
        if has_ended { span(action.ended_at - action.started_at) } else { "-".to_owned() },
        one_line(&action.error),
    ]
}

pub(super) async fn drain(wait: WaitArgs, args: &ApiArgs) -> Result<(), CommandError> {
    let agent = Agent::new(args)?;
    let end = Instant::now() + wait.timeout;
    loop {
        let answer = agent.set_drained(true).await?;
        if !wait.wait || answer.running == 0 {
            return print(args.output, &answer, |answer| match answer.running {
                0 => "drained: no workload runs".to_owned(),
                running => format!("draining: {running} still running"),
            });
        }
        if Instant::now() >= end {
            let reason = format!("{} still running after --timeout; see `peat-agent ps`", answer.running);
            return Err(CommandError::Failed(reason));
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn undrain(args: &ApiArgs) -> Result<(), CommandError> {
    let answer = Agent::new(args)?.set_drained(false).await?;
    print(args.output, &answer, |_| "undrained: workloads start again".to_owned())
}

impl Agent {
    async fn set_drained(&self, drained: bool) -> Result<DrainResponse, CommandError> {
        let request = DrainRequest { drained, ..Default::default() };
        Ok(self.call(self.machine.drain(request)).await?.into_owned())
    }
}
