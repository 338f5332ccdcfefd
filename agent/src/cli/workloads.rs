//! `peat-agent ps`, `status`, `apply`, `delete`, and the other commands for workloads.

use super::client::Agent;
use super::manifest::{self, Sources};
use super::output::{age, enum_name, fields, one_line, print, size, table, warn};
use super::{ApiArgs, CommandError, SwitchArgs, WaitArgs};
use crate::mesh::issue::has_new_fields;
use connectrpc::ErrorCode;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{KEPT_FILES, describe_kept};
use peat_agent_core::spec::Spec;
use peat_agent_core::status::{HEALTH_CHECK_PERIOD_ENDS, PULL_FAILURE, has_converged, has_given_up};
use peat_proto::agent::peat::agent::v1::{CheckFieldsRequest, PutFileRequest, RedeployAction, RedeployRequest};
use peat_proto::agent::persys::agent::v1::{
    ActualState, ApplyWorkloadRequest, DeleteWorkloadRequest, DesiredState, GetWorkloadStatusRequest,
    ListWorkloadsRequest, WorkloadStatus, WorkloadType,
};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between two looks at a workload.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The most bytes of a file in one call.
const PART_BYTES: u64 = 1 << 20;

pub(super) async fn list(args: &ApiArgs) -> Result<(), CommandError> {
    let agent = Agent::new(args)?;
    let answer = agent.call(agent.workloads.list_workloads(ListWorkloadsRequest::default())).await?.into_owned();
    print(args.output, &answer, |answer| {
        let head = ["ID", "TYPE", "STATE", "REVISION", "CPU", "MEMORY", "AGE", "MESSAGE"];
        table(head, &answer.workloads.iter().map(row).collect::<Vec<_>>())
    })
}

fn row(status: &WorkloadStatus) -> [String; 8] {
    let usage = status.usage.as_option();
    [
        status.id.clone(),
        enum_name(&status.r#type),
        enum_name(&status.actual_state),
        one_line(&status.revision_id),
        usage.map_or_else(|| "-".to_owned(), |usage| format!("{:.1}%", usage.cpu_percent)),
        usage.map_or_else(|| "-".to_owned(), |usage| size(usage.memory_bytes)),
        age(status.created_at),
        one_line(&status.message),
    ]
}

pub(super) async fn status(id: String, args: &ApiArgs) -> Result<(), CommandError> {
    let agent = Agent::new(args)?;
    let status = agent.status(&id).await?.ok_or_else(|| CommandError::no_workload(&id))?;
    print(args.output, &status, |status| {
        let mut lines = vec![
            ("id", status.id.clone()),
            ("type", enum_name(&status.r#type)),
            ("desired", enum_name(&status.desired_state)),
            ("state", enum_name(&status.actual_state)),
            ("revision", status.revision_id.clone()),
            ("message", status.message.clone()),
            ("created", format!("{} ago", age(status.created_at))),
            ("updated", format!("{} ago", age(status.updated_at))),
        ];
        if let Some(usage) = status.usage.as_option() {
            lines.extend([
                ("cpu", format!("{:.1}%", usage.cpu_percent)),
                ("memory", size(usage.memory_bytes)),
                ("disk", format!("{} read, {} written", size(usage.disk_read_bytes), size(usage.disk_write_bytes))),
                ("network", format!("{} received, {} sent", size(usage.net_rx_bytes), size(usage.net_tx_bytes))),
            ]);
        }
        let mut metadata: Vec<_> = status.metadata.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
        metadata.sort();
        lines.extend(metadata);
        fields(&lines)
    })
}

/// Applies the manifests at `path`. A dry run only prints them.
pub(super) async fn apply(path: &str, is_dry_run: bool, wait: WaitArgs, args: &ApiArgs) -> Result<(), CommandError> {
    let mut sources = Sources::direct();
    let workloads = manifest::read_for_mesh(path, Some(&mut sources))?;
    manifest::warn_of_variables(&workloads);
    if !is_dry_run {
        return order(workloads, &sources, wait, args).await;
    }
    let line = |workload: &ApplyWorkloadRequest| format!("valid {}: revision {}", workload.id, workload.revision_id);
    workloads.iter().try_for_each(|workload| print(args.output, workload, line))
}

/// Starts or stops a workload.
pub(super) async fn switch(args: SwitchArgs, desired: DesiredState) -> Result<(), CommandError> {
    // Without a spec, the stored one stays.
    let request = ApplyWorkloadRequest { id: args.id, desired_state: desired.into(), ..Default::default() };
    order(vec![request], &Sources::direct(), args.wait, &args.api).await
}

/// Restarts a workload, pulls its images or rolls it back.
pub(super) async fn redeploy(
    SwitchArgs { id, wait, api }: SwitchArgs,
    action: RedeployAction,
) -> Result<(), CommandError> {
    let agent = Agent::new(&api)?;
    let request = RedeployRequest { id: id.clone(), action: action.into(), ..Default::default() };
    let starts = action != RedeployAction::Pull && agent.is_stopped(&id).await?;
    agent.call(agent.machine.redeploy(request)).await?;
    if starts {
        warn_of_start(&id);
    }
    let status = if wait.wait {
        agent.settled(&ApplyWorkloadRequest { id, ..Default::default() }, Instant::now() + wait.timeout).await?
    } else {
        agent.status(&id).await?.ok_or_else(|| CommandError::no_workload(&id))?
    };
    if action == RedeployAction::Pull
        && let Some(failure) = status.metadata.get(PULL_FAILURE)
    {
        return Err(CommandError::Failed(format!("{} keeps its images: {failure}", status.id)));
    }
    if action == RedeployAction::Pull && status.r#type == WorkloadType::Vm {
        warn(format_args!("nothing was pulled: {} is a virtual machine", status.id));
    }
    warn_if_drained(&status);
    print(api.output, &status, |status| {
        let revision = status.metadata.get("target_revision").unwrap_or(&status.revision_id);
        format!("{}: revision {revision}, {}", status.id, enum_name(&status.actual_state))
    })
}

fn warn_of_start(id: &str) {
    warn(format_args!("{id} was stopped, and this starts it again"));
}

fn warn_if_drained(status: &WorkloadStatus) {
    if status.metadata.get("reason").is_some_and(|reason| reason == "drained") {
        warn(format_args!("the machine is drained: {} does not run until `peat-agent undrain`", status.id));
    }
}

/// Sends all requests, then reports each; with `--wait`, once it is done.
async fn order(
    requests: Vec<ApplyWorkloadRequest>,
    sources: &Sources,
    wait: WaitArgs,
    args: &ApiArgs,
) -> Result<(), CommandError> {
    let agent = Agent::new(args)?;
    for request in requests.iter().filter(|request| has_new_fields(request)) {
        agent.check_fields(request).await?;
        agent.put_files(request, sources).await?;
    }
    let mut stored = Vec::new();
    let mut failures = Vec::new();
    for request in requests {
        let may_start = request.spec.is_set() && request.desired_state != DesiredState::Stopped;
        let starts = may_start && agent.is_stopped(&request.id).await?;
        let answer = agent.call(agent.workloads.apply_workload(request.clone())).await?.into_owned();
        if answer.applied || answer.skipped {
            if starts {
                warn_of_start(&request.id);
            }
            stored.push((request, answer));
        } else {
            failures.push(format!("{}: {}", request.id, answer.message));
        }
    }
    let end = Instant::now() + wait.timeout;
    for (request, mut answer) in stored {
        if wait.wait {
            match agent.settled(&request, end).await {
                Ok(status) => answer.status = status.into(),
                Err(error) => {
                    failures.push(error.to_string());
                    continue;
                }
            }
        }
        if wait.wait
            && let Some(kept) = answer.status.metadata.get(KEPT_FILES)
        {
            warn(format_args!("{}: {}", request.id, describe_kept(kept)));
        }
        warn_if_drained(&answer.status);
        print(args.output, &answer, |answer| {
            let action = if answer.skipped { "unchanged" } else { "applied" };
            format!("{action} {}: {}", request.id, enum_name(&answer.status.actual_state))
        })?;
    }
    if failures.is_empty() { Ok(()) } else { Err(CommandError::Failed(failures.join("; "))) }
}

pub(super) async fn delete(ids: Vec<String>, wait: WaitArgs, args: &ApiArgs) -> Result<(), CommandError> {
    let agent = Agent::new(args)?;
    let mut answers = Vec::new();
    for id in ids {
        let is_there = agent.status(&id).await?.is_some();
        let request = DeleteWorkloadRequest { id: id.clone(), ..Default::default() };
        let answer = agent.call(agent.workloads.delete_workload(request)).await?.into_owned();
        if !answer.success {
            return Err(CommandError::Failed(format!("{id}: {}", answer.message)));
        }
        answers.push((id, answer, is_there));
    }
    let end = Instant::now() + wait.timeout;
    for (id, answer, is_there) in answers {
        while wait.wait
            && let Some(status) = agent.status(&id).await?
        {
            pause(&status, end).await?;
        }
        print(args.output, &answer, |_| match (is_there, wait.wait) {
            (false, _) => format!("there was no {id}"),
            (true, true) => format!("deleted {id}"),
            (true, false) => format!("deleting {id}"),
        })?;
    }
    Ok(())
}

impl Agent {
    /// Fails if the agent is too old for a field of the spec, which it would ignore.
    async fn check_fields(&self, request: &ApplyWorkloadRequest) -> Result<(), CommandError> {
        let spec_json = serde_json::json!(request.spec.as_option()).to_string();
        let reason =
            match self.call(self.machine.check_fields(CheckFieldsRequest { spec_json, ..Default::default() })).await {
                Err(CommandError::Refused { code: ErrorCode::Unimplemented, .. }) => {
                    "the agent is too old for some fields of this manifest, and would ignore them: upgrade it"
                        .to_owned()
                }
                Err(CommandError::Refused { code: ErrorCode::InvalidArgument, message }) => message,
                checked => return checked.map(drop),
            };
        Err(CommandError::Failed(format!("{}: {reason}", request.id)))
    }

    /// Sends the files that are too large for the order, as far as the agent lacks them.
    async fn put_files(&self, request: &ApplyWorkloadRequest, sources: &Sources) -> Result<(), CommandError> {
        let spec = WorkloadId::parse(&request.id).ok().and_then(|id| Spec::parse(&id, None, &request.spec).ok());
        for (name, file) in spec.iter().flat_map(Spec::mesh_files) {
            let Some(path) = sources.files.get(&file) else { continue };
            let failed =
                |reason: &dyn std::fmt::Display| CommandError::Failed(format!("{}: {name}: {reason}", request.id));
            let content = File::open(path).map_err(|error| failed(&error))?;
            // The first call has no data, and only asks where to go on.
            let mut part = PutFileRequest { id: request.id.clone(), file: file.to_string(), ..Default::default() };
            loop {
                part.offset = match self.call(self.machine.put_file(part.clone())).await {
                    Err(CommandError::Refused { code: ErrorCode::Unimplemented, .. }) => {
                        return Err(failed(&"the agent is too old for a project of more than 1 MiB: upgrade it"));
                    }
                    answer => answer?.into_owned().size,
                };
                if part.offset >= file.size {
                    break;
                }
                part.data = vec![0; PART_BYTES.min(file.size - part.offset) as usize];
                content.read_exact_at(&mut part.data, part.offset).map_err(|error| failed(&error))?;
            }
        }
        Ok(())
    }

    /// The state of a workload. None: the agent has no such workload.
    async fn status(&self, id: &str) -> Result<Option<WorkloadStatus>, CommandError> {
        let request = GetWorkloadStatusRequest { id: id.to_owned(), ..Default::default() };
        match self.call(self.workloads.get_workload_status(request)).await {
            Ok(answer) => Ok(answer.into_owned().status.into_option()),
            Err(CommandError::Refused { code: ErrorCode::NotFound, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether a workload was stopped on purpose.
    async fn is_stopped(&self, id: &str) -> Result<bool, CommandError> {
        Ok(self.status(id).await?.is_some_and(|status| status.desired_state == DesiredState::Stopped))
    }

    /// The state of a workload once it is as `request` wants it. Tells people on standard error what it waits for.
    async fn settled(&self, request: &ApplyWorkloadRequest, end: Instant) -> Result<WorkloadStatus, CommandError> {
        let mut shown = BTreeSet::new();
        loop {
            let status = self.status(&request.id).await?.ok_or_else(|| CommandError::no_workload(&request.id))?;
            let has_revision = request.revision_id.is_empty() || request.revision_id == status.revision_id;
            let is_done = match status.actual_state.as_known() {
                _ if has_given_up(&status) => {
                    return Err(CommandError::Failed(format!("{} failed: {}", status.id, status.message)));
                }
                Some(ActualState::Running) => request.desired_state != DesiredState::Stopped,
                // Also a job that has ended with success.
                Some(ActualState::Stopped) => true,
                _ => false,
            };
            // The agent never resumes a workload that a user has paused.
            let is_paused = status.metadata.get("reason").is_some_and(|reason| reason == "paused");
            if is_done && has_revision && (has_converged(&status) || is_paused) {
                return Ok(status);
            }
            let remark = if status.metadata.contains_key(HEALTH_CHECK_PERIOD_ENDS) {
                "; waiting to see that it stays up"
            } else {
                ""
            };
            let line = format!("{}: {}{remark}", status.id, one_line(&status.message));
            if shown.insert(line.clone()) {
                // Without standard error there is nobody to tell.
                let _ = writeln!(io::stderr(), "{line}");
            }
            pause(&status, end).await?;
        }
    }
}

/// Waits until the next look at a workload, or fails after `end`.
async fn pause(status: &WorkloadStatus, end: Instant) -> Result<(), CommandError> {
    if Instant::now() >= end {
        let WorkloadStatus { id, message, .. } = status;
        let state = enum_name(&status.actual_state);
        return Err(CommandError::Failed(format!("{id} is still {state} after --timeout: {message}")));
    }
    sleep(POLL_INTERVAL).await;
    Ok(())
}
