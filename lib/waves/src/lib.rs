//! Plans a rollout in waves, for machines or clusters that may be offline. No I/O and no clock.
//!
//! The caller stores the [`State`] and the wave of each member that has the release. It calls [`plan`] again after every
//! change, also after a restart. Members measure their own soak time, so a late report cannot shorten it.

use serde::{Deserialize, Serialize};

#[cfg(test)]
mod tests;

/// How many more members a wave gets if all of its own go offline. The release itself may be what cuts them off.
const MAX_REPLACEMENTS: usize = 2;

/// The members of a wave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// So many.
    Count(usize),
    /// This share of all, rounded up.
    Percent(usize),
    /// Those whose [`Member::selected_for`] names the wave.
    Selected,
}

/// How a release spreads.
#[derive(Debug, Clone, Copy)]
pub struct Policy<'a> {
    /// A last wave with all other members follows these.
    pub waves: &'a [Size],
    /// The rollout halts if more members have failed, or all.
    pub max_failures: usize,
    /// Whether no further member may switch to the release for now.
    pub is_paused: bool,
}

/// What a member has reported about the release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Nothing yet.
    Sent,
    /// It installs the release, or its soak time is not over.
    Pending,
    /// It has been healthy for the soak time.
    Passed,
    /// It has refused the release, or is unhealthy.
    Failed,
}

/// A machine or a cluster that is to get the release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    /// Whether it can be expected to answer. Other members neither block a wave nor let it pass.
    pub is_online: bool,
    /// The first wave of [`Size::Selected`] that selects it.
    pub selected_for: Option<usize>,
    /// The wave in which it got the release, and the outcome. None if it has not got it.
    pub release: Option<(usize, Outcome)>,
}

/// How far a rollout is. The default is that of a new release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The open wave, from 0.
    pub wave: usize,
    /// Whether too many members have failed. Only the caller clears it.
    pub is_halted: bool,
    /// Whether all waves have passed. New members then get the release at once.
    pub is_complete: bool,
}

/// The next step of a rollout. Members are named by their index.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The state to store.
    pub state: State,
    /// The members that get the release now, each with its wave.
    pub send: Vec<(usize, usize)>,
    /// The members to take the release back from, because the rollout has halted or paused before they reported on it.
    pub recall: Vec<usize>,
    /// Whether the open wave has no member that is online and may pass.
    pub lacks_members: bool,
}

/// The next step of a rollout. A wave takes the first members that are online.
pub fn plan(policy: &Policy<'_>, state: State, members: &[Member]) -> Plan {
    let (mut plan, mut members) = (Plan { state, ..Plan::default() }, members.to_vec());
    let last = policy.waves.len();
    let having = |outcome| indexes(&members, |member| member.release.is_some_and(|(_, it)| it == outcome));
    if policy.is_paused {
        plan.recall = having(Outcome::Sent);
    }
    if state.is_complete && policy.is_paused {
        return plan;
    }
    if state.is_complete {
        plan.send = indexes(&members, |member| member.release.is_none()).into_iter().map(|it| (it, last)).collect();
        return plan;
    }
    let failures = having(Outcome::Failed).len();
    if state.is_halted || failures > policy.max_failures || failures > 0 && failures == members.len() {
        (plan.state.is_halted, plan.recall) = (true, having(Outcome::Sent));
        return plan;
    }
    plan.state.wave = state.wave.min(last);
    while !policy.is_paused && !plan.state.is_complete {
        let wave = plan.state.wave;
        let quota = match policy.waves.get(wave) {
            Some(Size::Count(count)) => Some(*count),
            Some(Size::Percent(percent)) => Some((members.len() * percent).div_ceil(100)),
            Some(Size::Selected) => None,
            None => Some(members.len()),
        };
        for (index, wave) in fill(wave, quota, &members) {
            members[index].release = Some((wave, Outcome::Sent));
            plan.send.push((index, wave));
        }
        let count = |outcome| members.iter().filter(|it| it.is_online && it.outcome_in(wave) == Some(outcome)).count();
        let is_waiting = |it: &Member| it.release.is_none() && (quota.is_none() || it.selected_for.is_none());
        let open = count(Outcome::Sent) + count(Outcome::Pending);
        // In a large fleet some members are always new. Nothing follows the last wave, so it need not wait for them.
        if open > if wave == last { count(Outcome::Passed) / 10 } else { 0 } {
            break;
        }
        // A wave needs one success, unless an earlier one had it and no member is left to try.
        if count(Outcome::Passed) == 0 && (wave == 0 || members.iter().any(is_waiting)) {
            plan.lacks_members = true;
            break;
        }
        (plan.state.wave, plan.state.is_complete) = ((wave + 1).min(last), wave == last);
    }
    plan
}

impl Member {
    /// Its outcome, if it belongs to the open wave. After a change of the policy, its own wave may be a later one.
    fn outcome_in(&self, open: usize) -> Option<Outcome> {
        self.release.filter(|(wave, _)| *wave >= open).map(|(_, outcome)| outcome)
    }
}

/// The members that get the release while `wave` is open, each with its wave.
fn fill(wave: usize, quota: Option<usize>, members: &[Member]) -> Vec<(usize, usize)> {
    let lacking = || members.iter().enumerate().filter(|(_, member)| member.release.is_none());
    let selected = lacking().filter_map(|(index, it)| Some((index, it.selected_for.filter(|own| *own <= wave)?)));
    let Some(quota) = quota else { return selected.collect() };
    let others: Vec<_> = lacking().filter(|(_, member)| member.selected_for.is_none()).collect();
    let sent: Vec<_> = members.iter().filter_map(|it| Some((it.is_online, it.outcome_in(wave)?))).collect();
    let room = quota.saturating_sub(sent.len());
    let unfailed: Vec<_> = sent.iter().filter(|(_, outcome)| *outcome != Outcome::Failed).collect();
    let needs_replacement =
        unfailed.iter().all(|(is_online, _)| !is_online) && unfailed.len() < quota.saturating_add(MAX_REPLACEMENTS);
    // An offline member gets a place only if there is one for each.
    let chosen = others.iter().filter(|(_, member)| member.is_online || others.len() <= room);
    selected.chain(chosen.take(room.max(needs_replacement.into())).map(|(index, _)| (*index, wave))).collect()
}

fn indexes(members: &[Member], is_in: impl Fn(&Member) -> bool) -> Vec<usize> {
    members.iter().enumerate().filter(|(_, member)| is_in(member)).map(|(index, _)| index).collect()
}
