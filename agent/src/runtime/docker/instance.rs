//! Reads the state of a workload from what Docker reports about its container.

use super::{labels, settings};
use crate::runtime::client::{restarts_of, start_of};
use bollard::models::{ContainerInspectResponse, ContainerStateStatusEnum, HealthStatusEnum, RestartPolicyNameEnum};
use peat_agent_core::instance::{HealthCheckPeriod, Instance, InstanceState};
use peat_agent_core::record::{Desired, Record, Time};
use peat_agent_core::secrets;
use peat_agent_core::spec::{Spec, SpecHash};
use std::collections::BTreeMap;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The instance of a workload, without the length of its trial.
pub(super) fn instance(container: &ContainerInspectResponse) -> Instance {
    let label = |name| labels::get(container, name).map(str::to_owned);
    let mut record = labels::record(container);
    let drift = record.as_ref().and_then(|record| edited(record, container));
    if let Some(record) = record.as_mut()
        && drift.is_none()
        && was_stopped(container)
    {
        record.intent.desired = Desired::Stopped;
    }
    let started_at = Time(start_of(container).as_millis() as u64);
    Instance {
        revision: label(labels::REVISION).unwrap_or_default(),
        hash: label(labels::SPEC_HASH).map(SpecHash),
        state: state(container),
        drift: drift.unwrap_or_default().to_owned(),
        started_at: started_at.seconds(),
        health_check_period: HealthCheckPeriod {
            started_at,
            restarts: restarts_of(container),
            ..HealthCheckPeriod::default()
        },
        details: details(container),
        record: record.map(Box::new),
    }
}

/// The output of a container without the values of the variables in its spec.
pub(super) fn redact(output: &str, container: &ContainerInspectResponse) -> String {
    match labels::record(container).map(|record| record.intent.spec) {
        Some(Spec::Container(mut spec)) => {
            let all = container.config.iter().flat_map(|config| config.env.iter().flatten());
            let secret =
                all.filter_map(|it| it.split_once('=')).filter(|it| spec.options.secret_env.contains_key(it.0));
            spec.env.extend(secret.map(|(name, value)| (name.to_owned(), value.to_owned())));
            secrets::redact(output, &spec.env)
        }
        _ => output.to_owned(),
    }
}

/// Whether the container runs.
pub(super) fn state(container: &ContainerInspectResponse) -> InstanceState {
    let state = container.state.clone().unwrap_or_default();
    let health = state.health.unwrap_or_default();
    match state.status {
        Some(ContainerStateStatusEnum::RUNNING | ContainerStateStatusEnum::STOPPING) => match health.status {
            Some(HealthStatusEnum::STARTING) => InstanceState::Starting,
            Some(HealthStatusEnum::UNHEALTHY) => {
                let last = health.log.unwrap_or_default().pop().and_then(|check| check.output).unwrap_or_default();
                InstanceState::Unhealthy(secrets::with_output("", &redact(last.trim(), container)))
            }
            _ => InstanceState::Running,
        },
        Some(ContainerStateStatusEnum::PAUSED) => InstanceState::Paused,
        Some(ContainerStateStatusEnum::REMOVING) => InstanceState::Removing,
        // This includes Docker's state `restarting`, the pause between two starts of a crashing container.
        _ => InstanceState::Exited {
            code: state.exit_code.unwrap_or_default(),
            reason: match state.oom_killed {
                Some(true) => "out of memory".to_owned(),
                _ => state.error.unwrap_or_default(),
            },
            restarts: restarts_of(container),
        },
    }
}

/// The first setting that has drifted from the spec.
fn edited(record: &Record, container: &ContainerInspectResponse) -> Option<&'static str> {
    let Spec::Container(spec) = &record.intent.spec else { return None };
    let policy = container.host_config.as_ref()?.restart_policy.as_ref()?;
    let is_restart_policy_edited =
        *policy != settings::restart_policy(spec.restart) && !was_stopped(container) && !keeps_policy(container);
    settings::edited(spec, container).or_else(|| is_restart_policy_edited.then_some("restart policy"))
}

/// Whether the agent leaves the restart policy of a container alone. One that it takes over may have to run again.
pub(super) fn keeps_policy(container: &ContainerInspectResponse) -> bool {
    labels::get(container, labels::FIXED_RESTART).is_some() || labels::get(container, labels::NODE).is_none()
}

/// Whether the container was stopped on purpose. The agent sets the restart policy to `no` before it stops one.
/// Podman restarts a container without a pause, so one that has ended stays so.
fn was_stopped(container: &ContainerInspectResponse) -> bool {
    let policy = container.host_config.as_ref().and_then(|host| host.restart_policy.as_ref()?.name);
    let stays = policy == Some(RestartPolicyNameEnum::NO) || keeps_policy(container);
    stays && matches!(state(container), InstanceState::Exited { .. })
}

/// The metadata that dashboards of the Persys agent read.
fn details(container: &ContainerInspectResponse) -> BTreeMap<String, String> {
    let state = container.state.clone().unwrap_or_default();
    let id = container.id.as_ref().map(|id| id.chars().take(12).collect());
    let exit_code = if matches!(self::state(container), InstanceState::Exited { .. }) { state.exit_code } else { None };
    let time = |text: Option<String>| text.filter(|text| seconds(Some(text)) > 0);
    [
        ("id", id),
        ("state", state.status.map(|status| status.to_string())),
        ("image", container.config.as_ref().and_then(|config| config.image.clone())),
        ("exit_code", exit_code.map(|code| code.to_string())),
        ("started_at", time(state.started_at)),
        ("finished_at", time(state.finished_at)),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((format!("container.{name}"), value?)))
    .collect()
}

/// Seconds since the Unix epoch. Docker writes the year 1 for "never".
fn seconds(time: Option<&str>) -> i64 {
    let time = time.and_then(|time| OffsetDateTime::parse(time, &Rfc3339).ok());
    time.map_or(0, |time| time.unix_timestamp().max(0))
}
