//! Releases that no site may skip, such as one with a migration that later ones lack.
//!
//! The spec names them, the status keeps their locks, and the order of each site records which ones it has passed.

use std::collections::BTreeSet;

use peat_crds::delivery::{Goal, PeatDeliveryStatus, ReleaseStatus};
use peat_delivery::{Name, Order, Phase, Report};

use super::spec::Delivery;

/// Whether `name` is that of the release's artifact, with or without its digest.
pub fn is_named(release: &ReleaseStatus, name: &Name) -> bool {
    release.names.first().and_then(|text| Name::parse(text, "").ok()).is_some_and(|artifact| {
        (&artifact.repository, &artifact.tag) == (&name.repository, &name.tag)
            && (name.digest.is_none() || name.digest == artifact.digest)
    })
}

impl Delivery {
    /// Brings `status.mandatory` up to date. A release enters it only while it is the present one, and has passed all
    /// waves. So no site is sent back to an old release, or gets one that is untried.
    pub(super) fn record_mandatory(&self, status: &mut PeatDeliveryStatus) {
        let is_complete = status.rollout.as_ref().is_some_and(|rollout| rollout.complete);
        let complete = if is_complete { status.release.as_ref() } else { None };
        let known = Vec::from_iter(complete.into_iter().chain(&status.mandatory));
        let find = |name: &Name| known.iter().copied().find(|release| is_named(release, name)).cloned();
        status.mandatory = self.mandatory.iter().filter_map(find).collect();
    }

    /// Why the rollout must wait: the hub cannot send a mandatory release before the present one.
    pub(super) fn lacks_mandatory(&self, status: &PeatDeliveryStatus) -> Option<String> {
        let is_known = |name: &Name| status.release.iter().chain(&status.mandatory).any(|it| is_named(it, name));
        let name = self.mandatory.iter().find(|name| !is_known(name))?;
        let advice = "deliver it first, or remove it from that list";
        Some(format!("spec.mandatory: {name} has not passed all waves of this delivery: {advice}"))
    }

    /// The ids of the mandatory releases that a site has passed or does not need, and the next one that it does need.
    pub(super) fn progress_through_mandatory<'a>(
        &self,
        status: &'a PeatDeliveryStatus,
        order: Option<&Order>,
        report: Option<&Report>,
    ) -> (BTreeSet<String>, Option<&'a ReleaseStatus>) {
        let target = status.release.as_ref().map(|release| &release.id);
        let earlier = || status.mandatory.iter().take_while(|release| Some(&release.id) != target);
        let runs_nothing = order.is_none_or(|order| order.live.is_none())
            && report.is_none_or(|report| report.serving.is_none() && report.in_use.is_empty());
        let mut passed = BTreeSet::new();
        for id in status.mandatory.iter().map(|release| &release.id) {
            let was_passed = order.is_some_and(|order| order.passed.contains(id));
            if was_passed || report.is_some_and(|report| self.has_succeeded(report, id)) {
                passed.insert(id.clone());
            }
        }
        // A site that has the present release needs no earlier one, also if the hub has lost its order.
        let has_target = report.and_then(|report| report.serving.as_ref()).is_some_and(|it| Some(&it.id) == target);
        if runs_nothing || has_target {
            passed.extend(earlier().map(|release| release.id.clone()));
        }
        let next = earlier().find(|release| !passed.contains(&release.id));
        (passed, next)
    }

    /// Whether a site has reached the goal with the release `id`, now or before its present release.
    fn has_succeeded(&self, report: &Report, id: &String) -> bool {
        let serves = report.serving.as_ref().is_some_and(|serving| serving.id == *id);
        let is_ready = report.release == *id && report.phase == Phase::Ready && report.soaked;
        // With the goal `Staged`, people deploy the release themselves, so serving it is enough.
        let has_reached_goal = serves && (is_ready || self.goal == Goal::Staged);
        has_reached_goal || report.last_ready.as_ref() == Some(id)
    }
}
