//! Holds the updates of deployments until the maintenance window of the machine, and fetches their images meanwhile.

use super::node::OrderTime;
use super::task::Task;
use crate::manager::Manager;
use peat_agent_core::order::Order;
use peat_agent_core::progress::CommandProgress;
use peat_agent_core::record::{CommandState, Desired};
use peat_agent_core::spec::Kind;
use peat_waves::window::is_open;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The fetches for held updates, each with its revision, by the key of the assignment.
#[derive(Debug, Default)]
pub(super) struct HeldUpdates(BTreeMap<String, (String, Task)>);

impl HeldUpdates {
    /// The progress of an order that must wait. None if it can be executed.
    pub(super) fn check(
        &mut self,
        (key, order): (&str, &Order),
        window: Result<String, String>,
        time: OrderTime,
        manager: &Arc<Manager>,
    ) -> Option<CommandProgress> {
        let fetch = self.0.remove(key).filter(|(revision, _)| *revision == order.revision);
        if !order.follows_deployment || order.is_undo || !is_update(order, manager) {
            return None;
        }
        let window = match window {
            Ok(window) if window.is_empty() => return None,
            Ok(window) => window,
            Err(reason) => return Some(CommandProgress(CommandState::Pending, reason)),
        };
        let id = order.id.clone();
        let revision = order.revision.clone();
        let spec = order.spec.clone()?;
        let fetch =
            fetch.unwrap_or_else(|| (revision.clone(), Task::prefetch(Arc::clone(manager), id, revision, spec)));
        let CommandProgress(state, reason) = fetch.1.report.borrow().0.clone();
        let is_open = !time.is_in_doubt && is_open(&window, time.now.0 / 1000) == Some(true);
        // Fetching may take longer than the window is open, so the order is stored only afterwards.
        let progress = match state {
            CommandState::Completed if is_open => return None,
            CommandState::Failed => return Some(CommandProgress(state, reason)),
            CommandState::Completed => {
                CommandProgress(CommandState::Pending, format!("it waits for its window, {window} UTC"))
            }
            _ if is_open && reason.is_empty() => CommandProgress::EXECUTING,
            _ => {
                let obstacle = if reason.is_empty() { reason } else { format!(": {reason}") };
                CommandProgress(
                    CommandState::Pending,
                    format!("it fetches the revision for its window, {window} UTC{obstacle}"),
                )
            }
        };
        self.0.insert(key.to_owned(), fetch);
        Some(progress)
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.remove(key);
    }
}

/// Whether an order is new, and replaces a revision that is installed, or the packages of Peat.
fn is_update(order: &Order, manager: &Manager) -> bool {
    // The record decides, because no instance is known for a while after a restart of either.
    let Some(record) = manager.record(&order.id).filter(|record| record.intent.desired != Desired::Deleted) else {
        return order.spec.as_ref().is_some_and(|spec| spec.kind() == Kind::System);
    };
    let has_run = record.was_running || record.previous.is_some() || record.attempts.last.is_none();
    let is_system = record.intent.spec.kind() == Kind::System;
    let is_installed =
        is_system || has_run || manager.status(&order.id).is_some_and(|status| !status.revision_id.is_empty());
    let is_other_revision = record.is_update || record.intent.revision != order.revision;
    is_installed && is_other_revision && Some(record.spec_generation()) < order.generation
}
