//! `peat-agent deployment get` and `describe`, `rollout status` and `history`: how far deployments are.

use super::CommandError;
use super::headquarters::Headquarters;
use super::output::{age, one_line, print, table, warn};
use super::revisions;
use connectrpc::ErrorCode;
use peat_agent_core::command::is_target;
use peat_agent_core::fleet::assignment::Assignment;
use peat_agent_core::fleet::deployment::{Deployment, Revision, Wave};
use peat_agent_core::fleet::machine_state::MachineState;
use peat_agent_core::fleet::phase::Phase;
use peat_agent_core::fleet::reconcile::{Obstacle, Plan, Progress, Row};
use peat_agent_core::fleet::view::View;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a running controller takes at most to follow a change.
const CONTROLLER_TIME: Duration = Duration::from_secs(5);

const NO_CONTROLLER: &str = "no controller has followed the latest change yet. Start the agent on the machine where \
                             `init` created the signing key, or run `peat-agent rollout run`";

const OUTDATED: &str = "this node was restored, or lacks a later change. Nothing changes until you deploy the \
                        present manifest again, delete the deployment, or return to this revision by `rollout resume`";

/// What to do about a deleted deployment that is outdated. It has no revision, so `rollout resume` cannot help.
fn outdated_deletion(name: &str) -> String {
    format!(
        "this node lacks a change after the deletion, and machines keep the workload. To keep it, run `peat-agent \
         deploy` with its manifest and --to. To remove it, run `peat-agent deployment delete {name}`"
    )
}

/// A deployment that a command follows.
pub(super) struct Followed {
    pub(super) name: String,
    /// As the command has written it. None if it only watches.
    pub(super) change: Option<Deployment>,
}

impl Followed {
    /// Fails if a change at another node has replaced that of the command.
    fn check_is_kept(&self, view: &View) -> Result<(), CommandError> {
        let name = &self.name;
        match self.change.as_ref().zip(view.deployments.get(name)) {
            Some((change, now)) if now.has_overwritten(change.generation) => Err(CommandError::Failed(format!(
                "{name}: another command has made a change at the same time, which has replaced this one; run it again"
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if the deployment is to end with something else than the command has asked for.
    fn check_is_desired(&self, view: &View) -> Result<(), CommandError> {
        self.check_is_kept(view)?;
        let Some((change, now)) = self.change.as_ref().zip(view.deployments.get(&self.name)) else { return Ok(()) };
        if change.revision().map(|it| it.id) == now.revision().map(|it| it.id) {
            return Ok(());
        }
        let other =
            now.revision().map_or_else(|| "deleted it".to_owned(), |it| format!("made {} its revision", it.name));
        Err(CommandError::Failed(format!("{}: another command has {other} meanwhile", self.name)))
    }
}

/// A deployment as it is shown.
#[derive(Serialize)]
struct Status<'a> {
    name: &'a str,
    revision: &'a str,
    selector: &'a [String],
    phase: Phase,
    /// From 1. None after the last.
    wave: Option<usize>,
    waves: usize,
    /// The number of machines by their state.
    counts: BTreeMap<String, usize>,
    message: String,
    /// Whether the controller has yet to write something.
    is_behind: bool,
    machines: &'a [Row],
}

impl<'a> Status<'a> {
    fn of(name: &'a str, view: &'a View, plan: &'a Plan) -> Result<Self, CommandError> {
        let deployment = find(view, name)?;
        let progress @ Progress { rollout, rows, is_outdated, .. } = &plan.progress[name];
        let is_own = |it: &Assignment| it.deployment.as_ref().is_some_and(|it| it.name == name);
        let has_writes = view.rollouts.get(name) != Some(rollout) || plan.assignments.values().any(is_own);
        let is_behind = has_writes && !is_outdated;
        let mut counts = BTreeMap::new();
        for row in rows {
            *counts.entry(row.shown_state()).or_default() += 1;
        }
        let phase = Phase::of(deployment, progress, is_behind);
        let explain = |row: &Row| format!("{}: {}", row.agent_id, row.message);
        let message = match phase {
            Phase::Halted => Some(rollout.reason.clone()),
            Phase::Outdated if deployment.deleted => Some(outdated_deletion(name)),
            Phase::Outdated if *is_outdated => Some(OUTDATED.to_owned()),
            Phase::Outdated => rows.iter().find(|row| row.obstacle == Some(Obstacle::Diverged)).map(explain),
            Phase::Degraded => first_failed(rows).or_else(|| first_unserved(rows)).map(explain),
            _ => None,
        };
        let waiting = (phase == Phase::Waiting).then(|| match deployment.waves.get(rollout.state.wave) {
            _ if rows.is_empty() => "--to selects no known machine".to_owned(),
            Some(wave) if !rollout.state.is_complete && is_empty(wave, deployment, view) => {
                format!("the wave {wave} selects no machine")
            }
            _ => "no machine that could pass this wave is online".to_owned(),
        });
        Ok(Self {
            name,
            revision: deployment.revision().map_or("-", |revision| &revision.name),
            selector: &deployment.selector,
            phase,
            wave: (!rollout.state.is_complete && !deployment.deleted).then_some(rollout.state.wave + 1),
            waves: deployment.waves.len() + 1,
            counts,
            message: message
                .or_else(|| rows.iter().find(|row| is_held(row)).map(explain))
                .or(waiting)
                .unwrap_or_default(),
            is_behind,
            machines: rows,
        })
    }

    fn counts(&self) -> String {
        let counts: Vec<_> = self.counts.iter().map(|(state, count)| format!("{count} {state}")).collect();
        if counts.is_empty() { "no machine".to_owned() } else { counts.join(", ") }
    }

    fn line(&self) -> String {
        let wave = self.wave.map(|wave| format!(" in wave {wave} of {}", self.waves)).unwrap_or_default();
        let message = if self.message.is_empty() { String::new() } else { format!("; {}", self.message) };
        one_line(&format!("{} {}: {}{wave}: {}{message}", self.name, self.revision, word(self.phase), self.counts()))
    }
}

/// Whether a machine is online and reports a reason for its state. A person may have to help such a machine.
fn is_held(row: &Row) -> bool {
    !row.is_away && !row.message.is_empty()
}

fn first_failed(rows: &[Row]) -> Option<&Row> {
    rows.iter().find(|row| row.state == MachineState::Failed)
}

fn first_unserved(rows: &[Row]) -> Option<&Row> {
    rows.iter().find(|row| row.obstacle == Some(Obstacle::Unserved))
}

fn word(value: impl Serialize) -> String {
    json!(value).as_str().unwrap_or_default().to_owned()
}

/// Whether a wave has a name or a label that no member has.
pub(super) fn is_empty(wave: &Wave, deployment: &Deployment, view: &View) -> bool {
    let mut members = view.reporting().filter(|(agent, _, it)| deployment.selects(agent, &it.labels));
    matches!(wave, Wave::Target(target) if !members.any(|(agent, _, it)| is_target(target, agent, &it.labels)))
}

fn find<'a>(view: &'a View, name: &str) -> Result<&'a Deployment, CommandError> {
    if let Some(deployment) = view.deployments.get(name) {
        return Ok(deployment);
    }
    let is_followed = view.unknown_changes().any(|(_, _, terms)| terms.name == name && terms.revision != 0);
    let advice = if is_followed {
        "machines still follow a deployment of that name, which this node lacks. Deploy it again first"
    } else {
        "`peat-agent deployment get` lists the deployments of the trusted signers"
    };
    Err(CommandError::Failed(format!("there is no deployment {name:?}; {advice}")))
}

pub(super) fn find_live<'a>(view: &'a View, name: &str) -> Result<&'a Deployment, CommandError> {
    let deployment = find(view, name)?;
    if !deployment.deleted {
        return Ok(deployment);
    }
    if view.is_outdated(name, deployment) {
        return Err(CommandError::Failed(format!("{name} is outdated: {}", outdated_deletion(name))));
    }
    Err(CommandError::Failed(format!("{name} was deleted")))
}

/// An outdated deletion can be repeated, because machines may have got the workload again since.
pub(super) fn find_deletable<'a>(view: &'a View, name: &str) -> Result<&'a Deployment, CommandError> {
    let deployment = find(view, name)?;
    if view.is_outdated(name, deployment) { Ok(deployment) } else { find_live(view, name) }
}

/// Prints a row for each deployment that still exists, or only for the named one.
pub(super) async fn list(headquarters: &Headquarters, only: Option<&str>) -> Result<(), CommandError> {
    let (view, plan) = settled(headquarters, |name| only.is_none_or(|only| only == name)).await?;
    let mut all = Vec::new();
    if let Some(name) = only {
        all.push(Status::of(name, &view, &plan)?);
    } else {
        for name in view.deployments.keys() {
            all.push(Status::of(name, &view, &plan)?);
        }
        all.retain(|status| status.phase != Phase::Deleted);
        warn_of_missing_deployments(&view);
    }
    print(headquarters.format, &json!({ "deployments": all }), |_| {
        let row = |it: &Status<'_>| {
            let wave = it.wave.map_or_else(|| "-".to_owned(), |wave| format!("{wave}/{}", it.waves));
            [it.name, it.revision, &it.selector.join(","), &word(it.phase), &wave, &it.counts(), &it.message]
                .map(one_line)
        };
        table(
            ["DEPLOYMENT", "REVISION", "TO", "STATUS", "WAVE", "MACHINES", "MESSAGE"],
            &Vec::from_iter(all.iter().map(row)),
        )
    })
}

/// Their workloads keep running, so a list without them must not pass for complete.
fn warn_of_missing_deployments(view: &View) {
    let mut members: BTreeMap<&String, usize> = BTreeMap::new();
    for (_, _, terms) in view.unknown_changes() {
        if terms.revision != 0 && !view.deployments.contains_key(&terms.name) {
            *members.entry(&terms.name).or_default() += 1;
        }
    }
    for (name, count) in members {
        warn(format_args!(
            "the deployment {} is missing here, or no trusted signer has signed it. Machines that still follow it: \
             {count}. Deploy it again",
            one_line(name)
        ));
    }
    for (workload, count) in view.orphaned_workloads() {
        warn(format_args!(
            "the workload {} was deployed after the backup. Machines that have it, and that no deployment here \
             selects: {count}. Deploy it again",
            one_line(workload)
        ));
    }
}

pub(super) async fn show(headquarters: &Headquarters, name: &str) -> Result<(), CommandError> {
    let (view, plan) = settled(headquarters, |other| other == name).await?;
    print(headquarters.format, &Status::of(name, &view, &plan)?, |status| {
        let row = |row: &Row| {
            let wave = row.wave.map_or_else(|| "-".to_owned(), |wave| (wave + 1).to_string());
            [&row.agent_id, &wave, &row.shown_state(), &row.message].map(|cell| one_line(cell))
        };
        let rows: Vec<_> = status.machines.iter().map(row).collect();
        format!("{}\n{}", status.line(), table(["MACHINE", "WAVE", "STATE", "MESSAGE"], &rows))
    })
}

/// Warns unless a controller follows the latest change of these deployments.
pub(super) async fn check_controller(headquarters: &Headquarters, changes: &[Followed]) -> Result<(), CommandError> {
    let (view, _) = settled(headquarters, |name| changes.iter().any(|it| it.name == name)).await?;
    changes.iter().try_for_each(|change| change.check_is_kept(&view))
}

/// The view and the plan when the controller has caught up with some deployments, or else after a warning.
async fn settled(headquarters: &Headquarters, is_meant: impl Fn(&str) -> bool) -> Result<(View, Plan), CommandError> {
    let began = Instant::now();
    loop {
        let (view, plan) = headquarters.plan().await?;
        let is_behind = |name: &String| Status::of(name, &view, &plan).is_ok_and(|it| it.is_behind);
        if view.deployments.keys().filter(|name| is_meant(name)).any(is_behind) {
            if began.elapsed() < CONTROLLER_TIME {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            warn(NO_CONTROLLER);
        }
        return Ok((view, plan));
    }
}

/// Prints each change of some rollouts, until all are complete or one has halted.
pub(super) async fn wait(
    headquarters: &Headquarters,
    followed: &[Followed],
    limit: Option<Duration>,
) -> Result<(), CommandError> {
    let began = Instant::now();
    let mut lines = BTreeMap::new();
    let mut caught_up = Some(began);
    loop {
        let poll = Instant::now();
        let is_late = limit.is_some_and(|limit| began.elapsed() >= limit);
        let has_answered = !lines.is_empty() || followed.iter().any(|it| it.change.is_some());
        match headquarters.plan().await {
            // The node may restart meanwhile.
            Err(CommandError::Node(error)) if error.code == ErrorCode::Unavailable && has_answered => {}
            read => {
                let (view, plan) = read?;
                followed.iter().try_for_each(|it| it.check_is_desired(&view))?;
                let all =
                    followed.iter().map(|it| Status::of(&it.name, &view, &plan)).collect::<Result<Vec<_>, _>>()?;
                if !all.iter().any(|status| status.is_behind) {
                    caught_up = Some(Instant::now());
                } else if caught_up.take_if(|since| is_late || since.elapsed() >= CONTROLLER_TIME).is_some() {
                    warn(NO_CONTROLLER);
                }
                for status in all.iter().filter(|status| !status.is_behind) {
                    if lines.insert(status.name.to_owned(), status.line()) != Some(status.line()) {
                        print(headquarters.format, status, Status::line)?;
                    }
                    if status.phase == Phase::Outdated {
                        return Err(CommandError::Failed(format!("{} is outdated", status.name)));
                    }
                    // The revision has failed nowhere, so neither a correction nor an undo would help.
                    if status.phase == Phase::Degraded && first_failed(status.machines).is_none() {
                        let name = status.name;
                        return Err(CommandError::Failed(format!(
                            "{name} is degraded: not all online machines can get the revision; `peat-agent deployment \
                             describe {name}` shows why"
                        )));
                    }
                    if matches!(status.phase, Phase::Halted | Phase::Degraded) {
                        let name = status.name;
                        let phase = word(status.phase);
                        let deployment = find(&view, name)?;
                        let can_undo = deployment.clone().undo(None, &view.rollout(name, deployment)).is_ok();
                        let way_back = if can_undo { "rollout undo" } else { "deployment delete" };
                        let advice = format!(
                            "correct the manifest or the machine's values, or run `peat-agent {way_back} {name}` or \
                             `rollout resume {name}`"
                        );
                        return Err(CommandError::Failed(format!("{name} is {phase}: {advice}")));
                    }
                }
                if all.iter().all(|status| matches!(status.phase, Phase::Complete | Phase::Deleted)) {
                    return Ok(());
                }
            }
        }
        if is_late {
            return Err(CommandError::Failed("the rollout is not complete after --timeout, and goes on".to_owned()));
        }
        sleep(POLL_INTERVAL.max(poll.elapsed() * 4)).await;
    }
}

pub(super) async fn history(headquarters: &Headquarters, name: &str) -> Result<(), CommandError> {
    let view = headquarters.read().await?;
    let deployment = find_live(&view, name)?;
    let completed = view.rollout(name, deployment).completed;
    let replaced = revisions::replaced(headquarters, &view, name, deployment);
    let row = |it: &Revision| {
        let notes = [
            (replaced.contains(it), "replaced by a change at another node"),
            (deployment.revision() == Some(it), "desired"),
            (completed.contains(&it.id), "completed"),
            (it.is_stopped, "stopped"),
            (it.is_undone, "undone"),
        ];
        let notes: Vec<_> = notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note).collect();
        [one_line(&it.name), age((it.id / 1000).cast_signed()), notes.join(", ")]
    };
    print(
        headquarters.format,
        &json!({ "revisions": deployment.history, "completed": completed, "replaced": replaced }),
        |_| table(["REVISION", "AGE", "STATE"], &Vec::from_iter(replaced.iter().chain(&deployment.history).map(row))),
    )
}
