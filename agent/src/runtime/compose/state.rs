//! The state of a project, from its containers and what the agent knows about it.

use super::container::{Container, State};
use super::folder::{Ended, Saved, Service};
use bollard::models::RestartPolicyNameEnum;
use peat_agent_core::instance::{FAILED_JOB, HealthCheckPeriod, Instance, InstanceState, KEPT_FILES};
use std::collections::BTreeMap;
use std::time::Duration;

/// What is known about a project besides its containers.
#[derive(Clone, Copy)]
pub(super) struct Known<'a> {
    pub(super) saved: &'a Saved,
    pub(super) ended: &'a Ended,
    /// The present run of Docker.
    pub(super) run_id: &'a str,
}

impl Known<'_> {
    /// Whether a container has ended by itself, and must not run again.
    pub(super) fn is_done(&self, container: &Container) -> bool {
        let Some(service) = self.saved.services.get(&container.service) else { return false };
        let always_runs =
            matches!(service.restart.name, Some(RestartPolicyNameEnum::ALWAYS | RestartPolicyNameEnum::UNLESS_STOPPED));
        let may_end =
            container.state == State::Completed && !always_runs || container.state.has_ended() && service.runs_once;
        may_end && self.ended.has(container, self.run_id)
    }

    /// The services that lack a container, or have one that should run and does not.
    pub(super) fn down(&self, containers: &[Container]) -> Vec<String> {
        let down = self.saved.services.iter().filter(|(name, service)| self.is_down(name, service, containers));
        down.map(|(name, _)| name.clone()).collect()
    }

    fn is_down(&self, name: &str, service: &Service, containers: &[Container]) -> bool {
        let own: Vec<_> = containers.iter().filter(|it| it.service == name && !it.is_one_off).collect();
        // A finished job must not run again because somebody has removed its container.
        let lacks_container = own.len() < service.containers && !self.ended.jobs.contains(name);
        lacks_container || own.iter().any(|it| !it.state.is_up() && !self.is_done(it))
    }

    /// Whether a container is down without a failure, and is no finished job.
    fn is_stopped(&self, container: &Container) -> bool {
        match container.state {
            State::Created => true,
            State::Completed => !self.is_done(container),
            _ => false,
        }
    }
}

/// The instance of a workload, without the length of its trial. `run_id`: the present run of Docker.
pub(super) fn instance(saved: &Saved, ended: &Ended, containers: &[Container], run_id: &str) -> Instance {
    let known = Known { saved, ended, run_id };
    let mut services: BTreeMap<&str, Vec<&Container>> =
        saved.services.keys().map(|service| (service.as_str(), Vec::new())).collect();
    for container in containers.iter().filter(|container| !container.is_one_off) {
        services.entry(&container.service).or_default().push(container);
    }
    let record = saved.record.as_ref().or(saved.unfinished.as_ref());
    // A job that has failed for good must not hide a service that can be repaired.
    let worst =
        services.values().flatten().copied().max_by_key(|it| (it.state.is_bad() && !known.is_done(it), it.state));
    let mut details = details(known, &services);
    let failed_job = worst.filter(|worst| worst.state.is_bad() && known.is_done(worst));
    details.extend(failed_job.map(|job| (FAILED_JOB.to_owned(), job.service.clone())));
    let youngest = services.values().flatten().copied().max_by_key(|it| (it.up_since, it.restarts));
    let tried = worst.filter(|worst| worst.state.is_bad()).or(youngest);
    let health_check_period = tried.map(|container| HealthCheckPeriod {
        started_at: container.up_since.unwrap_or_default(),
        length: Duration::ZERO,
        restarts: container.restarts,
        last_exit_code: container.last_exit_code,
    });
    Instance {
        revision: record.map(|record| record.intent.revision.clone()).unwrap_or_default(),
        hash: record.map(|record| record.hash.clone()),
        state: state(worst),
        drift: drift(known, &services),
        started_at: saved.started_at,
        health_check_period: health_check_period.unwrap_or_default(),
        details,
        record: saved.latest().ok().cloned().map(Box::new),
    }
}

/// The state of a project with this worst container.
fn state(worst: Option<&Container>) -> InstanceState {
    let exited = |code, reason, restarts| InstanceState::Exited { code, reason, restarts };
    let Some(worst) = worst else {
        return exited(0, "it has no containers".to_owned(), 0);
    };
    let reason = format!("service {}: {}", worst.service, worst.state);
    match worst.state {
        State::Created | State::Completed => exited(0, String::new(), 0),
        State::Running => InstanceState::Running,
        State::Starting => InstanceState::Starting,
        State::Unhealthy => InstanceState::Unhealthy(reason),
        State::Paused => InstanceState::Paused,
        State::Restarting(code) | State::Failed(code) => exited(code, reason, worst.restarts),
        State::Removing => InstanceState::Removing,
    }
}

/// The drift that another deployment would repair.
fn drift(known: Known<'_>, services: &BTreeMap<&str, Vec<&Container>>) -> String {
    let Known { saved, ended, .. } = known;
    if saved.record.is_none() || saved.unfinished.is_some() {
        return "its last change was not completed".to_owned();
    }
    let mut drift = Vec::new();
    for (name, service) in &saved.services {
        let containers = services.get(name.as_str()).map_or(&[][..], Vec::as_slice);
        if containers.len() < service.containers && !ended.jobs.contains(name) {
            drift.push(format!("service {name} has {} of {} containers", containers.len(), service.containers));
        } else if !saved.is_stopped() && containers.iter().any(|container| known.is_stopped(container)) {
            drift.push(format!("service {name} was stopped"));
        } else if containers.iter().any(|container| container.lacks_network(service.networks)) {
            drift.push(format!("service {name} has lost a network"));
        }
    }
    drift.join(", ")
}

fn details(
    Known { saved, ended, .. }: Known<'_>,
    services: &BTreeMap<&str, Vec<&Container>>,
) -> BTreeMap<String, String> {
    let mut details = BTreeMap::new();
    details
        .extend(services.values().flatten().next().map(|first| ("compose.project".to_owned(), first.project.clone())));
    if !saved.kept_files.is_empty() {
        details.insert(KEPT_FILES.to_owned(), saved.kept_files.join(", "));
    }
    let mut good = 0;
    for (name, containers) in services {
        let worst = containers.iter().map(|container| container.state).max();
        let worst = worst.or_else(|| ended.jobs.contains(*name).then_some(State::Completed));
        good += usize::from(matches!(worst, Some(State::Completed | State::Running)));
        let state = worst.map_or_else(|| "missing".to_owned(), |state| state.to_string());
        details.insert(format!("compose.service.{name}"), state);
    }
    details.insert("compose.services".to_owned(), format!("{good}/{}", services.len()));
    details
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::RestartPolicy;
    use peat_agent_core::id::WorkloadId;
    use peat_agent_core::record::{Desired, Intent, Record, Time};
    use peat_agent_core::spec::{Compose, Spec};

    fn container(service: &str, state: State) -> Container {
        Container {
            id: format!("{service}-1"),
            name: format!("shop-{service}-1"),
            project: "shop".to_owned(),
            folder: "/compose/shop".to_owned(),
            service: service.to_owned(),
            state,
            restarts: 0,
            last_exit_code: None,
            up_since: None,
            network_of: None,
            is_cut_off: false,
            networks: None,
            is_one_off: false,
        }
    }

    /// Started, with one container for each service. Those in `always` have this restart policy.
    fn project(services: &[&str], always: &[&str]) -> Saved {
        let intent = Intent {
            desired: Desired::Running,
            revision: "r1".to_owned(),
            generation: 1,
            spec: Spec::Compose(Compose::default()),
        };
        let service = |name: &&str| {
            let policy =
                if always.contains(name) { RestartPolicyNameEnum::ALWAYS } else { RestartPolicyNameEnum::EMPTY };
            let restart = RestartPolicy { name: Some(policy), maximum_retry_count: None };
            ((*name).to_owned(), Service { containers: 1, restart, ..Service::default() })
        };
        Saved {
            record: Some(Record::new(WorkloadId::parse("shop").unwrap(), intent, Time(1))),
            services: services.iter().map(service).collect(),
            ..Saved::default()
        }
    }

    fn in_run(run_id: &str) -> Ended {
        Ended { run_id: run_id.to_owned(), ..Ended::default() }
    }

    #[test]
    fn a_project_is_as_its_worst_container() {
        let exited = |code, reason: &str| InstanceState::Exited { code, reason: reason.to_owned(), restarts: 0 };
        for (web, job, expected, services) in [
            (State::Running, State::Running, InstanceState::Running, "2/2"),
            (State::Running, State::Completed, InstanceState::Running, "2/2"),
            (State::Completed, State::Completed, exited(0, ""), "2/2"),
            (State::Running, State::Failed(3), exited(3, "service job: failed with exit code 3"), "1/2"),
            (State::Running, State::Restarting(1), exited(1, "service job: restarting after exit code 1"), "1/2"),
            (State::Starting, State::Completed, InstanceState::Starting, "1/2"),
            (State::Unhealthy, State::Running, InstanceState::Unhealthy("service web: unhealthy".to_owned()), "1/2"),
            (State::Paused, State::Running, InstanceState::Paused, "1/2"),
            (State::Created, State::Created, exited(0, ""), "0/2"),
        ] {
            let containers = [container("web", web), container("job", job)];
            let instance = instance(&project(&["web", "job"], &[]), &in_run("a"), &containers, "a");
            assert_eq!(instance.state, expected, "{web} {job}");
            assert_eq!(instance.details["compose.services"], services, "{web} {job}");
            assert_eq!(instance.details["compose.service.web"], web.to_string());
        }
    }

    #[test]
    fn removed_and_stopped_services_are_drift() {
        let mut project = project(&["db", "job", "web"], &["db"]);
        let all =
            [container("db", State::Running), container("job", State::Completed), container("web", State::Running)];
        let drift = |project: &Saved, containers: &[Container]| instance(project, &in_run("a"), containers, "a").drift;
        assert_eq!(drift(&project, &all), "");
        assert_eq!(drift(&project, &all[..2]), "service web has 0 of 1 containers");

        let mut stopped = all.clone();
        stopped[0].state = State::Completed;
        assert_eq!(drift(&project, &stopped), "service db was stopped");
        let unfinished = Saved { unfinished: project.record.clone(), ..project.clone() };
        assert_eq!(drift(&unfinished, &all), "its last change was not completed");

        project.record.as_mut().unwrap().intent.desired = Desired::Stopped;
        assert_eq!(drift(&project, &stopped), "");
    }

    #[test]
    fn a_service_that_was_stopped_with_docker_is_no_finished_job() {
        let project = project(&["job", "web"], &[]);
        let containers = [container("job", State::Completed), container("web", State::Completed)];
        let mut ended = in_run("a");
        ended.containers.insert("job-1".to_owned());
        assert_eq!(instance(&project, &ended, &containers, "a").drift, "");
        assert_eq!(instance(&project, &ended, &containers, "b").drift, "service web was stopped");
    }
}
