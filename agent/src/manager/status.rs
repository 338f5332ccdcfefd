//! Completes the status that the core derives with what only the manager knows: pulls, maintenance, eviction, action and usage.

use super::Manager;
use super::workload::Workload;
use crate::clock::now;
use peat_agent_core::instance::Observed;
use peat_agent_core::spec::Kind;
use peat_agent_core::status::status;
use peat_proto::agent::persys::agent::v1::{ActualState, WorkloadStatus, WorkloadUsageSnapshot};

const EVICTED: &str =
    "the agent has stopped it, because it keeps filling the disk: undo or restart it, or free some space";

pub(super) fn of(manager: &Manager, workload: &Workload) -> WorkloadStatus {
    let is_running = workload.is_running();
    let state = workload.state();
    let record = &state.record;
    let step = state.current_step.as_ref().map(|current_step| &current_step.step);
    let mut status = status(record, &state.observation, step, now());
    if let Some(progress) = step.and(state.progress.as_ref()) {
        status.message = format!("{}: {progress}", status.message);
    }
    let is_stopped = state.current_step.is_none() && state.observation.outage.is_none() && !is_running;
    if is_stopped && manager.evicts(record) {
        status.actual_state = ActualState::Failed.into();
        EVICTED.clone_into(&mut status.message);
        status.metadata.insert("reason".to_owned(), "evicted".to_owned());
    } else if is_stopped && manager.drains(record) {
        let is_new = state.observation.latest == Observed::Absent;
        status.actual_state = if is_new { ActualState::Pending } else { ActualState::Stopped }.into();
        status.message = "it waits for the end of the maintenance".to_owned();
        status.metadata.insert("reason".to_owned(), "drained".to_owned());
    }
    if let Some(action) = state.action.and_then(|number| manager.actions.get(number)) {
        status.metadata.insert("task_id".to_owned(), action.task_id);
        status.metadata.insert("task_status".to_owned(), action.status);
    }
    if let Some((usage, at)) = state.usage {
        status.usage = WorkloadUsageSnapshot {
            workload_id: status.id.clone(),
            r#type: status.r#type,
            cpu_percent: usage.cpu_percent,
            memory_bytes: usage.memory_bytes,
            disk_read_bytes: usage.disk_read_bytes,
            disk_write_bytes: usage.disk_write_bytes,
            net_rx_bytes: usage.net_rx_bytes,
            net_tx_bytes: usage.net_tx_bytes,
            collected_at: at.seconds(),
            source: if record.intent.spec.kind() == Kind::Vm { "libvirt" } else { "docker" }.to_owned(),
            ..WorkloadUsageSnapshot::default()
        }
        .into();
    }
    status
}
