//! Decides which machines lose the workload of a deployment.

use super::candidate::is_forged;
use super::{Plan, Planner, Row};
use crate::fleet::assignment::Assignment;
use crate::fleet::machine_state::MachineState;
use crate::fleet::report::Heartbeat;
use crate::fleet::view::Reported;
use crate::record::CommandState;

impl Planner<'_> {
    /// Takes the workload from the machines that have it from this deployment, and that no deployment selects. Returns
    /// those that keep it, because nobody has allowed the selector to drop them.
    pub(super) fn remove_from_others(&self, plan: &mut Plan) -> Vec<Row> {
        let mut kept = Vec::new();
        for (agent, machine) in &self.view.machines {
            let Some(Assignment { deleted, deployment: Some(old), .. }) = self.assigned(machine) else { continue };
            let is_redeployed = *deleted && self.view.has_workload_from_lost_change(machine, &self.deployment.workload);
            match &machine.heartbeat {
                Some(heartbeat) if !is_forged(machine) => {
                    // The deployment that selects it writes its assignment.
                    if self.owner(agent, heartbeat).is_some() {
                        continue;
                    }
                    // If the old selector still has it, the selector has changed and not its labels. That needs a
                    // person's consent, given after the machine got its revision.
                    let is_allowed = *deleted || self.deployment.deleted || self.deployment.removals > old.removals;
                    let is_dropped = old.selects(agent, &heartbeat.labels) && !is_allowed;
                    // A consent from the backup does not cover a workload that the machine has got since.
                    let needs_new_consent = is_redeployed && self.deployment.removals < self.view.restored_at;
                    if is_dropped || needs_new_consent {
                        let message = "--to no longer selects it: add it again, or deploy with --allow-removal";
                        kept.push(self.row_without_wave(agent, heartbeat, MachineState::Excluded, message));
                        continue;
                    }
                }
                // Its labels are unknown, so only the end of the whole deployment is a reason.
                _ if !self.deployment.deleted => continue,
                _ => {}
            }
            // The machine decides by the selector in its assignment, so a removal must have the present one.
            if !deleted || is_redeployed || old.has_siblings || old.selector != self.deployment.selector_for(agent) {
                self.add_assignment(agent, machine, self.removal_terms(agent), plan);
            }
        }
        kept
    }

    /// The machines that have yet to remove the workload.
    pub(super) fn removing(&self) -> Vec<Row> {
        let workload = &self.deployment.workload;
        let mut rows = Vec::new();
        for (agent, machine, heartbeat) in self.view.reporting() {
            let Some(assignment) = self.assigned(machine) else { continue };
            if machine.reported(workload) == Reported::Absent {
                continue;
            }
            let mut message = "";
            if assignment.deleted
                && let Some(result) = machine.result(workload, assignment.generation)
            {
                // The machine has declined the removal, so waiting for it would never end.
                if result.state == CommandState::Cancelled {
                    continue;
                }
                message = &result.reason;
            }
            rows.push(self.row_without_wave(agent, heartbeat, MachineState::Removing, message));
        }
        rows
    }

    fn row_without_wave(&self, agent: &str, heartbeat: &Heartbeat, state: MachineState, message: &str) -> Row {
        let is_away = heartbeat.is_away(self.now.seconds());
        let message = message.to_owned();
        Row { agent_id: agent.to_owned(), wave: None, state, is_away, counts: false, message, obstacle: None }
    }
}
