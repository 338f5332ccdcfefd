//! Starts the services of a revision, and judges an update by the rule of [`peat_agent_core::status::stability`].

use super::container::{self, Container, State};
use super::model::Model;
use crate::runtime::client::Client;
use crate::runtime::health_check_period::{self, RESTART_DELAY, Subject};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::spec::Stability;
use peat_agent_core::status::stability::Rule;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The start of one revision.
pub(super) struct Startup<'a> {
    pub(super) client: &'a Client,
    /// The label of the project's containers.
    pub(super) label: String,
    pub(super) model: &'a Model,
    pub(super) times: Stability,
    /// The stable time of a spec that sets none.
    pub(super) default_time: Duration,
    /// The completed containers of the revision that this one replaces. None: there is nothing to roll back to.
    pub(super) old: Option<&'a [Container]>,
}

impl Startup<'_> {
    /// Runs `up`, and waits until an update is stable. The status judges any other revision.
    pub(super) async fn run<F>(&self, up: impl Fn() -> F) -> Result<(), Failure>
    where
        F: Future<Output = Result<(), Failure>>,
    {
        let mut rule = Rule::new(self.times, self.default_time);
        let mut failed_at = None;
        // `up` fails as soon as a service exits that another one waits for.
        while let Err(failure) = tokio::select! { result = up() => result, failure = self.deadline() => failure } {
            let failure = self.explain(failure).await?;
            let elapsed = failed_at.get_or_insert_with(Instant::now).elapsed();
            if self.old.is_none() || failure.cause != Cause::Crashed || failure.is_final || elapsed >= rule.grace() {
                return Err(failure);
            }
            sleep(RESTART_DELAY).await;
        }
        let Some(old) = self.old else { return Ok(()) };
        rule.spend(failed_at.map(|time| time.elapsed()).unwrap_or_default());
        let mut containers = self.containers().await?;
        // A service that failed before, and that the update has not touched, says nothing about the update.
        containers.retain(|it| !old.iter().any(|old| old.id == it.id && (old.state.is_bad() || old.restarts > 0)));
        if containers.iter().all(|container| container.is_among(old)) {
            return Ok(());
        }
        let subject = |container: &Container| Subject {
            id: container.id.clone(),
            title: format!("service {}", container.service),
            is_job: true,
            runs_once: self.runs_once(container),
        };
        match health_check_period::watch(self.client, &Vec::from_iter(containers.iter().map(subject)), &rule).await? {
            Some(missed) => Err(Failure::new(Cause::Crashed, missed.reason)),
            None => Ok(()),
        }
    }

    /// Fails at the deadline that the spec sets, while `up` may still wait for a health check.
    async fn deadline(&self) -> Result<(), Failure> {
        if self.times.deadline_seconds == 0 {
            return std::future::pending().await;
        }
        // The deadline counts from the start of the first new container.
        while !self.containers().await?.iter().any(|container| self.is_new_and_up(container)) {
            sleep(RESTART_DELAY).await;
        }
        sleep(Duration::from_secs(self.times.deadline_seconds.into())).await;
        Err(Failure {
            is_final: true,
            ..Failure::new(Cause::Crashed, "its services did not start before the deadline")
        })
    }

    fn is_new_and_up(&self, container: &Container) -> bool {
        container.state.is_up() && !container.is_among(self.old.unwrap_or_default())
    }

    /// Finds out whether `up` has failed because of a service.
    async fn explain(&self, failure: Failure) -> Result<Failure, Failure> {
        if failure.cause != Cause::Internal {
            return Ok(failure);
        }
        let mut containers = self.containers().await?;
        container::complete(self.client, &mut containers, false).await?;
        // Another attempt would repeat the job that others wait for.
        if containers.iter().any(|it| matches!(it.state, State::Failed(_)) && self.runs_once(it)) {
            return Ok(Failure { is_final: true, ..failure });
        }
        let mut new = containers.iter().filter(|container| !container.is_among(self.old.unwrap_or_default()));
        let has_crashed = new.any(|container| container.state.is_bad() || container.restarts > 0);
        Ok(if has_crashed { Failure { cause: Cause::Crashed, ..failure } } else { failure })
    }

    fn runs_once(&self, container: &Container) -> bool {
        self.model.services.get(&container.service).is_some_and(|service| service.runs_once())
    }

    async fn containers(&self) -> Result<Vec<Container>, Failure> {
        let mut containers = container::list(self.client, &self.label).await?;
        containers.retain(|container| !container.is_one_off);
        Ok(containers)
    }
}
