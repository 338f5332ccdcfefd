//! Translates between the status of a PeatDelivery and the rollout of `peat_waves`.

use peat_crds::delivery::{PeatDeliveryStatus, RolloutStatus};
use peat_waves::{Rollout, State};

/// The rollout of the release in `status`.
pub(super) fn load(status: &PeatDeliveryStatus) -> Rollout<String> {
    let RolloutStatus { wave, complete, halted, retry } = status.rollout.clone().unwrap_or_default();
    // The status counts waves from 1.
    let wave = usize::try_from(wave - 1).unwrap_or_default();
    Rollout {
        release: status.release.as_ref().map(|release| release.id.clone()).unwrap_or_default(),
        state: State { wave, is_halted: halted.is_some(), is_complete: complete },
        halt_reason: halted.unwrap_or_default(),
        attempt: retry.cast_unsigned(),
        history: status.completed_ids(),
    }
}

/// Writes the rollout of the release in `status`.
pub(super) fn save(rollout: &Rollout<String>, status: &mut PeatDeliveryStatus) {
    status.rollout = Some(RolloutStatus {
        wave: i32::try_from(rollout.state.wave + 1).unwrap_or_default(),
        complete: rollout.state.is_complete,
        halted: rollout.state.is_halted.then(|| rollout.halt_reason.clone()),
        retry: rollout.attempt.cast_signed(),
    });
    // The status has whole releases, so that a rollback needs no registry.
    let mut history = Vec::new();
    for id in rollout.history.ids() {
        history.extend(status.completed_release(id).or(status.release.as_ref()).cloned());
    }
    status.history = history;
}
