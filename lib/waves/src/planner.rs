//! Decides which members get a release next, when a wave has passed, and when failures halt the waves.
//!
//! A *release* is one version of the software that rolls out. The *members* are the machines or clusters that are to
//! get it. They get it in *waves*, one group after another. The *quota* of a wave is the number of members that it
//! takes.

use serde::{Deserialize, Serialize};

#[cfg(test)]
pub(crate) mod tests;

/// How many more members a wave gets if all of its own go offline. The number is limited, because the release itself
/// may be what takes them offline.
const MAX_REPLACEMENTS: usize = 2;

/// A wave tolerates one *straggler* for every 10 of its members that have passed. In the last wave, a straggler is a
/// member that is still unfinished when the wave passes. In any other wave, it is a place of the quota that stays
/// empty.
const PASSED_PER_STRAGGLER: usize = 10;

/// How a wave chooses its members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// This number of members.
    Count(usize),
    /// This share of all, rounded up.
    Percent(usize),
    /// Those whose [`Member::selected_for`] names the wave.
    Selected,
}

/// How a release spreads.
#[derive(Debug, Clone, Copy)]
pub struct Policy<'a> {
    /// The waves in order. An implicit last wave takes all remaining members.
    pub waves: &'a [Size],
    /// The rollout halts if more members than this have failed, or if all have.
    pub max_failures: usize,
    /// Whether no further member may switch to the release for now.
    pub is_paused: bool,
}

/// What a member has reported about the release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It has not reported yet.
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
    /// Whether it can be expected to answer. If not, its wave does not wait for it, and does not count its success.
    pub is_online: bool,
    /// The first wave of [`Size::Selected`] that selects it.
    pub selected_for: Option<usize>,
    /// None if it has not got the release.
    pub switch: Option<Switch>,
}

/// A member's switch to the release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Switch {
    /// The wave in which it got the release.
    pub wave: usize,
    /// What it has reported since.
    pub outcome: Outcome,
}

/// How far a rollout is. The default is that of a new release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The open wave, from 0.
    pub wave: usize,
    /// Whether too many members have failed. Only a retry or another release clears it.
    pub is_halted: bool,
    /// Whether all waves have passed. New members then get the release at once.
    pub is_complete: bool,
}

/// The next step of a rollout. Members are named by their index.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The state to store.
    pub(crate) state: State,
    /// The members that get the release now.
    pub(crate) send: Vec<Admission>,
    /// The members to take the release back from, because the rollout has halted or paused before they reported on it.
    pub(crate) recall: Vec<usize>,
    /// Whether the open wave is stuck, because each of its members has failed or is offline, or it has none.
    pub(crate) lacks_members: bool,
}

/// A member that joins a wave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Admission {
    pub(crate) member: usize,
    pub(crate) wave: usize,
}

/// The wave that takes members now.
#[derive(Clone, Copy)]
struct OpenWave {
    number: usize,
    /// How many members it takes. None if it takes those that it selects.
    quota: Option<usize>,
    is_last: bool,
}

/// What the reports say about the open wave.
enum Verdict {
    Passed,
    Unfinished,
    LacksMembers,
}

/// The next step of a rollout. A wave takes online members in the order of `members`.
pub(crate) fn plan(policy: &Policy<'_>, state: State, members: &[Member]) -> Plan {
    let mut plan = Plan { state, ..Plan::default() };
    let last = policy.waves.len();
    // After the last wave, a halt has nobody left to protect.
    let halts = !state.is_complete && (state.is_halted || has_too_many_failures(policy, members));
    if halts || policy.is_paused {
        // The release is taken back from the members that have not reported yet. Otherwise an offline member would
        // install it when it returns, however long the rollout has stood still.
        plan.recall = having(members, Some(Outcome::Sent));
    }
    if halts {
        plan.state.is_halted = true;
        return plan;
    }
    if state.is_complete {
        if !policy.is_paused {
            plan.send = having(members, None).into_iter().map(|member| Admission { member, wave: last }).collect();
        }
        return plan;
    }
    // A person may have removed waves from the policy since the state was stored.
    plan.state.wave = state.wave.min(last);
    if policy.is_paused {
        return plan;
    }

    // Several waves may pass in one step, such as those that find no members left.
    let mut members = members.to_vec();
    loop {
        let wave = OpenWave::new(policy, plan.state.wave, members.len());
        for admission in wave.fill(&members) {
            members[admission.member].switch = Some(Switch { wave: admission.wave, outcome: Outcome::Sent });
            plan.send.push(admission);
        }
        match wave.verdict(&members) {
            Verdict::Passed if wave.is_last => {
                plan.state.is_complete = true;
                return plan;
            }
            Verdict::Passed => plan.state.wave += 1,
            Verdict::Unfinished => return plan,
            Verdict::LacksMembers => {
                plan.lacks_members = true;
                return plan;
            }
        }
    }
}

/// The failures of all waves count, also those of members that are offline now.
fn has_too_many_failures(policy: &Policy<'_>, members: &[Member]) -> bool {
    let failures = having(members, Some(Outcome::Failed)).len();
    // A fleet may have fewer members than the policy allows to fail.
    let have_all_failed = failures > 0 && failures == members.len();
    failures > policy.max_failures || have_all_failed
}

/// The indexes of the members with this outcome. None stands for those without the release.
fn having(members: &[Member], outcome: Option<Outcome>) -> Vec<usize> {
    (0..members.len()).filter(|index| members[*index].outcome() == outcome).collect()
}

impl Member {
    pub(crate) fn wave(&self) -> Option<usize> {
        self.switch.map(|switch| switch.wave)
    }

    pub(crate) fn outcome(&self) -> Option<Outcome> {
        self.switch.map(|switch| switch.outcome)
    }
}

impl OpenWave {
    fn new(policy: &Policy<'_>, number: usize, members: usize) -> Self {
        let quota = match policy.waves.get(number) {
            Some(Size::Count(count)) => Some(*count),
            Some(Size::Percent(percent)) => Some((members * percent).div_ceil(100)),
            Some(Size::Selected) => None,
            None => Some(members),
        };
        Self { number, quota, is_last: number == policy.waves.len() }
    }

    /// Whether a member belongs to this wave. Members of later waves count too: they exist if the policy was changed to
    /// have fewer waves.
    fn has(self, member: &Member) -> bool {
        member.wave().is_some_and(|own| own >= self.number)
    }

    /// The members that get the release while this wave is open.
    fn fill(self, members: &[Member]) -> Vec<Admission> {
        let mut admissions = Vec::new();
        let mut unselected = Vec::new();
        for member in having(members, None) {
            match members[member].selected_for {
                // The member may have joined the fleet after the wave that selects it had passed.
                Some(wave) if wave <= self.number => admissions.push(Admission { member, wave }),
                Some(_) => {}
                None => unselected.push(member),
            }
        }
        let Some(quota) = self.quota else { return admissions };

        // A wave that has nearly reached its quota takes no more members. Members keep leaving a large fleet, and a
        // wave that replaced each of them would never end.
        let passed = members.iter().filter(|it| self.has(it) && it.outcome() == Some(Outcome::Passed)).count();
        let is_nearly_done = passed >= PASSED_PER_STRAGGLER && passed + passed / PASSED_PER_STRAGGLER >= quota;
        if is_nearly_done && !self.is_last && !self.needs_replacement(quota, members) {
            return admissions;
        }
        let taken = members.iter().filter(|member| self.has(member)).count();
        let mut places = quota.saturating_sub(taken);
        // If places are scarce, an offline member must not take the place of one that could answer. If there is a place
        // for every member, the offline ones are admitted too.
        if unselected.len() > places {
            unselected.retain(|member| members[*member].is_online);
        }
        // The wave needs one success, so it takes one more member if none of its own can pass.
        if places == 0 && self.needs_replacement(quota, members) {
            places = 1;
        }
        for member in unselected.into_iter().take(places) {
            admissions.push(Admission { member, wave: self.number });
        }
        admissions
    }

    /// Whether the wave may take a member beyond its quota, because each of its members has failed or is offline.
    fn needs_replacement(self, quota: usize, members: &[Member]) -> bool {
        let mut offline = 0;
        for member in members {
            if !self.has(member) || member.outcome() == Some(Outcome::Failed) {
                continue;
            }
            if member.is_online {
                return false;
            }
            offline += 1;
        }
        offline < quota.saturating_add(MAX_REPLACEMENTS)
    }

    fn verdict(self, members: &[Member]) -> Verdict {
        let mut passed = 0;
        let mut unfinished = 0;
        for member in members.iter().filter(|member| member.is_online && self.has(member)) {
            match member.outcome() {
                Some(Outcome::Passed) => passed += 1,
                Some(Outcome::Sent | Outcome::Pending) => unfinished += 1,
                Some(Outcome::Failed) | None => {}
            }
        }
        // In a large fleet, some members have always just joined, and are still unfinished. Nothing follows the last
        // wave, so it need not wait for them.
        let stragglers = if self.is_last { passed / PASSED_PER_STRAGGLER } else { 0 };
        if unfinished > stragglers {
            return Verdict::Unfinished;
        }
        // A wave needs one member that has passed. Only a wave after the first may pass without one, and only if no
        // member is left to try.
        if passed == 0 && (self.number == 0 || members.iter().any(|member| self.waits_for(member))) {
            return Verdict::LacksMembers;
        }
        Verdict::Passed
    }

    /// Whether this wave must wait for `member` to try the release, given that none of its own members has passed.
    fn waits_for(self, member: &Member) -> bool {
        // A wave with a quota cannot take a member that a later wave selects, so it does not wait for one. A wave of
        // `Size::Selected` waits in any case, because a person wants its members to try the release before the rest.
        member.switch.is_none() && (self.quota.is_none() || member.selected_for.is_none())
    }
}
