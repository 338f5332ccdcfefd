//! Decides when the stores of a site take a new image, and when they give it up. See ADR 53.
//!
//! They are the site's registry and its link, so nobody could repair them from outside.

use peat_backoff::Backoff;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use peat_crds::mesh::status::{UpgradePhase, UpgradeStatus};
use peat_waves::health::{Limits, Observation, Verdict, since};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::stores::Stores;

/// The annotation of the StatefulSet with the [`UpgradeAttempt`]. It changes together with the template of its pods.
pub const ANNOTATION: &str = "peat.mesh/upgrade";

/// Seconds for which the new stores must run, in contact with the hub.
const HEALTH_CHECK_PERIOD: i64 = 60;

/// Seconds in which they must be back at the first attempt. Each further one has twice as long, for a slow migration.
const DEADLINE: i64 = 10 * 60;

/// The same for contact with a hub that was out of reach before, too.
const OFFLINE_DEADLINE: i64 = 24 * 3600;

/// Seconds between the first revert and the next attempt. It doubles, too. The cause may have been a link that was down.
const RETRY_TIME: i64 = 3600;

/// The times stop doubling when they have grown by this factor.
const MAX_FACTOR: u32 = 128;

/// `seconds`, doubled for each of the `failures`.
fn doubled(seconds: i64, failures: u32) -> i64 {
    let initial = Duration::from_secs(seconds.unsigned_abs());
    Backoff::new(initial, initial * MAX_FACTOR).delay_after(failures).as_secs().cast_signed()
}

/// An upgrade that has not proved itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeAttempt {
    /// The template of the pods before it.
    from: Value,
    /// The new image.
    to: String,
    /// When the present attempt began or was reverted, in seconds.
    since: i64,
    /// Since when the new stores have been back.
    back_since: Option<i64>,
    /// Whether the site was in contact with its hub when the attempt began.
    had_hub: bool,
    /// How many attempts have failed.
    failures: u32,
    /// Why the last attempt was reverted. None while it lasts.
    reverted: Option<String>,
}

/// What the decision depends on.
#[derive(Debug, Clone, Copy)]
pub struct Observed<'a> {
    /// The template of the pods in the StatefulSet.
    pub template: &'a Value,
    /// The revision of that template, once the controller of the StatefulSet has seen it.
    pub revision: Option<&'a str>,
    /// The annotation of the StatefulSet.
    pub attempt: Option<&'a UpgradeAttempt>,
    /// The pods.
    pub stores: &'a Stores,
    /// Why some Kubernetes node may lack the new image.
    pub lacks_image: Option<&'a str>,
    /// Whether the site is in contact with its hub.
    pub has_hub: bool,
}

/// What to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The template of the pods.
    pub template: Value,
    /// The annotation.
    pub attempt: Option<UpgradeAttempt>,
    /// None unless an upgrade is under way.
    pub status: Option<UpgradeStatus>,
}

/// The image in a template of the stores' pods.
pub fn image(template: &Value) -> &str {
    template["spec"]["containers"][0]["image"].as_str().unwrap_or_default()
}

/// The last template that has worked.
pub fn proven<'a>(template: &'a Value, attempt: Option<&'a UpgradeAttempt>) -> &'a Value {
    attempt.map_or(template, |attempt| &attempt.from)
}

/// The next step towards the template `desired`.
pub fn step(observed: Observed<'_>, desired: &Value, now: Timestamp) -> Step {
    let proven = proven(observed.template, observed.attempt);
    let upgrade = Upgrade { observed, proven, desired, now: now.as_second() };
    match observed.attempt.filter(|attempt| attempt.to == image(desired)) {
        _ if image(proven) == image(desired) => upgrade.done(),
        None => upgrade.begin(0),
        // A clock that was set back starts the time again.
        Some(attempt) => upgrade.follow(UpgradeAttempt { since: attempt.since.min(upgrade.now), ..attempt.clone() }),
    }
}

struct Upgrade<'a> {
    observed: Observed<'a>,
    proven: &'a Value,
    desired: &'a Value,
    /// In seconds.
    now: i64,
}

impl Upgrade<'_> {
    fn done(&self) -> Step {
        Step { template: self.desired.clone(), attempt: None, status: None }
    }

    fn says(&self, phase: UpgradePhase, message: String) -> Option<UpgradeStatus> {
        Some(UpgradeStatus { image: image(self.desired).to_owned(), phase, message })
    }

    fn begin(&self, failures: u32) -> Step {
        let Observed { stores, lacks_image, has_hub, attempt, .. } = self.observed;
        // Without a store, nothing serves the image and nothing can be lost. The new image may be the repair.
        let is_serving = attempt.is_some() || stores.pods.values().any(|pod| pod.problem.is_none());
        if is_serving && let Some(cause) = lacks_image {
            let message = format!("the stores keep their image until each Kubernetes node has the new one: {cause}");
            let status = self.says(UpgradePhase::Pulling, message);
            // They may be on their way back from another image.
            let attempt = attempt.map(|attempt| UpgradeAttempt { to: String::new(), ..attempt.clone() });
            return Step { template: self.proven.clone(), attempt, status };
        }
        let from = self.proven.clone();
        let to = image(self.desired).to_owned();
        let attempt =
            UpgradeAttempt { from, to, since: self.now, had_hub: has_hub, failures, ..UpgradeAttempt::default() };
        self.in_health_check_period(attempt, "the stores restart")
    }

    fn follow(&self, mut attempt: UpgradeAttempt) -> Step {
        let age = self.now - attempt.since;
        let has_hub = self.observed.has_hub;
        if attempt.reverted.is_some() {
            let is_due = age >= doubled(RETRY_TIME, attempt.failures.saturating_sub(1));
            let may_begin = has_hub && self.observed.lacks_image.is_none();
            return if is_due && may_begin { self.begin(attempt.failures) } else { self.reverted(attempt) };
        }
        let absent = self.absent_store();
        let is_offline = absent.is_none() && !has_hub && !attempt.had_hub;
        let deadline = if is_offline { OFFLINE_DEADLINE } else { doubled(DEADLINE, attempt.failures) };
        attempt.back_since = (absent.is_none() && has_hub).then(|| since(attempt.back_since, self.now));
        let observation = match attempt.back_since {
            Some(back_since) => Observation::WellFor(Duration::from_secs(self.now.abs_diff(back_since))),
            None => Observation::UnwellAfter(Duration::from_secs(age.unsigned_abs())),
        };
        let state = match absent {
            Some(cause) => cause,
            None if has_hub => "the stores are back".to_owned(),
            None if is_offline => "the stores have not reached the hub for a day".to_owned(),
            None => "the stores have not reached the hub".to_owned(),
        };
        match Limits::from_secs(HEALTH_CHECK_PERIOD.unsigned_abs(), deadline.unsigned_abs()).verdict(observation) {
            Verdict::Stable => self.done(),
            // They run, so nothing need wait for the link.
            Verdict::Open if is_offline => {
                Step { template: self.desired.clone(), attempt: Some(attempt), status: None }
            }
            Verdict::Open => self.in_health_check_period(attempt, &state),
            Verdict::Missed => self.reverted(UpgradeAttempt {
                since: self.now,
                failures: attempt.failures + 1,
                reverted: Some(state),
                ..attempt
            }),
        }
    }

    /// Names a store that does not run the new image.
    fn absent_store(&self) -> Option<String> {
        let Observed { stores, revision, .. } = self.observed;
        let is_new = |ordinal: &i32| stores.pods[ordinal].revision.as_deref().is_some_and(|own| Some(own) == revision);
        let back = Vec::from_iter(stores.healthy().filter(is_new));
        let absent = (0..stores.wanted()).rfind(|ordinal| !back.contains(ordinal))?;
        Some(
            stores.problem(absent).map_or_else(|| format!("{} is not back", stores.pod_name(absent)), |(_, text)| text),
        )
    }

    fn in_health_check_period(&self, attempt: UpgradeAttempt, state: &str) -> Step {
        let status = self.says(UpgradePhase::Trial, format!("{} is on trial: {state}", attempt.to));
        Step { template: self.desired.clone(), attempt: Some(attempt), status }
    }

    fn reverted(&self, attempt: UpgradeAttempt) -> Step {
        let to = &attempt.to;
        let from = image(self.proven);
        let cause = attempt.reverted.as_deref().unwrap_or_default();
        let message = format!("the stores have returned from {to} to {from}, and will try again later: {cause}");
        Step {
            template: self.proven.clone(),
            status: self.says(UpgradePhase::Reverted, message),
            attempt: Some(attempt),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::mesh::StorePod;

    /// One store, whose revision is its image. It does not start with `broken`, and reaches no hub with `mute`.
    struct Site {
        step: Step,
        lacks_image: bool,
        has_link: bool,
        now: i64,
    }

    fn template(image: &str) -> Value {
        json!({ "spec": { "containers": [{ "image": image }] } })
    }

    impl Site {
        fn new() -> Self {
            let step = Step { template: template("old"), attempt: None, status: None };
            Self { step, lacks_image: false, has_link: true, now: 1_800_000_000 }
        }

        /// Returns the image that runs, and the phase.
        fn run(&mut self, desired: &str, minutes: i64) -> String {
            for _ in 0..minutes * 3 {
                self.now += 20;
                let running = image(&self.step.template);
                let is_up = running != "broken";
                let pod = StorePod {
                    has_joined: is_up,
                    is_synced: true,
                    revision: Some(running.into()),
                    ..StorePod::default()
                };
                let spec = Some(serde_json::from_value(json!({ "replicas": 1 })).unwrap());
                // It passes through the annotation.
                let attempt: Option<UpgradeAttempt> =
                    serde_json::from_str(&json!(self.step.attempt).to_string()).unwrap();
                let observed = Observed {
                    template: &self.step.template,
                    revision: Some(running),
                    attempt: attempt.as_ref(),
                    stores: &Stores { spec, pods: [(0, pod)].into(), ..Stores::default() },
                    lacks_image: self.lacks_image.then_some("1 of 2"),
                    has_hub: self.has_link && is_up && running != "mute",
                };
                self.step = step(observed, &template(desired), Timestamp::from_second(self.now).unwrap());
            }
            let phase = self.step.status.as_ref().map(|status| format!(" {:?}", status.phase));
            format!("{}{}", image(&self.step.template), phase.unwrap_or_default())
        }
    }

    #[test]
    fn stores_stop_only_when_each_node_has_the_image_and_forget_the_old_one_after_the_proof() {
        let mut site = Site { lacks_image: true, ..Site::new() };
        assert_eq!(site.run("new", 600), "old Pulling");
        site.lacks_image = false;
        assert_eq!([site.run("new", 1), site.run("new", 1)], ["new Trial", "new"]);
        site.has_link = false;
        assert_eq!((site.run("new", 3000).as_str(), &site.step.attempt), ("new", &None));
    }

    #[test]
    fn image_that_does_not_start_or_reach_the_hub_is_reverted_and_tried_again_ever_more_rarely() {
        for bad in ["broken", "mute"] {
            let (mut site, attempt) = (Site::new(), format!("{bad} Trial"));
            let states = [9, 2, 58, 3, 17, 3, 110].map(|minutes| site.run(bad, minutes));
            let reverted = "old Reverted";
            assert_eq!(states, [&attempt, reverted, reverted, &attempt, &attempt, reverted, reverted]);
            assert_eq!(site.run("new", 2), "new");
        }
    }

    #[test]
    fn correction_during_an_attempt_is_pulled_from_the_old_stores_and_falls_back_to_them() {
        let mut site = Site::new();
        site.run("broken", 2);
        site.lacks_image = true;
        assert_eq!(site.run("mute", 2), "old Pulling");
        site.lacks_image = false;
        assert_eq!([site.run("mute", 11), site.run("old", 1)], ["old Reverted", "old"]);
    }

    #[test]
    fn upgrade_without_a_link_has_a_day_and_is_repeated_when_the_link_returns() {
        let mut site = Site { has_link: false, ..Site::new() };
        assert_eq!([site.run("new", 23 * 60), site.run("new", 48 * 60)], ["new", "old Reverted"]);
        site.has_link = true;
        assert_eq!(site.run("new", 2), "new");
    }

    #[test]
    fn clock_that_is_set_back_does_not_put_off_the_revert() {
        let mut site = Site::new();
        site.run("broken", 2);
        site.now -= 365 * 86_400;
        assert_eq!(site.run("broken", 11), "old Reverted");
    }
}
