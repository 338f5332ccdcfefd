//! Creates the container of a workload, or replaces it in such a way that the old one can run again.
//!
//! Two containers cannot publish one port, so the old one stops before the new one starts:
//!
//! 1. The new one is created as `ID.Next`.
//! 2. The old one is renamed to `ID.Previous` and stops.
//! 3. The new one is renamed to `ID` and starts.
//! 4. If it passes its health check period ([`health_check_period`]), the old one is removed. Otherwise the new one is
//!    removed, and the old one starts again and gets its name back.
//!
//! After an interruption the names show how far the update got, and the next call resumes there. A container that no
//! agent has created is *foreign*. The agent replaces a foreign container in the same way, which is called *taking it
//! over*.

use super::anonymous::AnonymousVolumes;
use super::containers::{Container, Containers, next_name, previous_name};
use super::files::Files;
use super::lifecycle::{rename, start, stop};
use super::networks::Networks;
use super::retained::RetainedVolumes;
use super::{Nfs, instance, labels, settings, takeover, volumes};
use crate::runtime::client::{Client, Volumes};
use crate::runtime::health_check_period::{self, Missed, Subject};
use crate::runtime::{anonymous_volumes, endpoints, last_output, storage};
use bollard::models::{ContainerCreateBody, ContainerSummaryStateEnum as State};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::instance::InstanceState;
use peat_agent_core::record::{Desired, Record};
use peat_agent_core::secrets;
use peat_agent_core::spec::{Container as Spec, Restart};
use peat_agent_core::status::stability::Rule;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long Docker may keep creating a container after the agent was killed.
const LATE_CREATION: Duration = Duration::from_secs(10);

/// A container to be created or replaced.
pub(super) struct ContainerUpdate<'a> {
    pub(super) client: &'a Client,
    /// The id of this agent.
    pub(super) node: &'a str,
    pub(super) nfs: Option<&'a Nfs>,
    pub(super) files: &'a Files,
    pub(super) anonymous: &'a AnonymousVolumes,
    pub(super) retained: &'a RetainedVolumes,
    pub(super) networks: &'a Networks,
    pub(super) health_check_period: Duration,
    pub(super) record: &'a Record,
    /// The spec in the record.
    pub(super) spec: &'a Spec,
}

impl ContainerUpdate<'_> {
    /// Brings the containers of the workload to what its record says.
    pub(super) async fn run(&self) -> Result<(), Failure> {
        let id = self.record.id.as_str();
        let Containers { mut current, mut previous, next } =
            Containers::find(self.client, self.node, &self.record.id).await?;
        // A container that the agent takes over has none of the agent's labels, so only its name finds it.
        if current.is_none() {
            current = takeover::find(self.client, &self.record.id, self.spec, id).await?;
        }
        if previous.is_none() {
            previous = takeover::find(self.client, &self.record.id, self.spec, &previous_name(&self.record.id)).await?;
        }
        // A container named `ID.Next` is left over from an interrupted call. It has never run, and may have another
        // spec.
        if let Some(next) = next {
            self.client.remove(&next.id, Volumes::Remove).await?;
        }
        if let Some(current) = &current {
            // Undo a manual rename first. If a foreign container has the name, this fails before anything is stopped.
            self.set_name(current, id).await?;
            if self.matches_spec(current).await? {
                return self.start_or_roll_back(&current.id, previous).await;
            }
        }
        let may_roll_back = self.may_roll_back(current.as_ref(), previous.as_ref());
        let old = self.choose_old(current, previous).await?;
        // The new container is created first, so that the old one keeps running if Docker refuses the spec.
        let new = self.create(old.as_ref()).await?;
        let mut previous = None;
        if let Some(old) = old {
            if may_roll_back && self.should_run() {
                self.set_name(&old, &previous_name(&self.record.id)).await?;
                stop(self.client, &old.id).await?;
                previous = Some(old);
            } else {
                stop(self.client, &old.id).await?;
                // The anonymous volumes stay, because the new container inherits them.
                self.client.remove(&old.id, Volumes::Keep).await?;
            }
        }
        self.client.rename(&new, id).await?;
        self.start_or_roll_back(&new, previous).await
    }

    /// Whether the old container is worth keeping until the new one has passed its health check period.
    fn may_roll_back(&self, current: Option<&Container>, previous: Option<&Container>) -> bool {
        if previous.is_some() || current.is_some_and(Container::is_running) {
            return true;
        }
        // A failed update can also roll back to a container that is down, as after a stop, a drain or a restart of the
        // machine. A *job*, a container that runs to completion, is the exception, because a rollback would run the
        // finished job again.
        self.record.is_update && !self.spec.is_job()
    }

    fn should_run(&self) -> bool {
        self.record.intent.desired == Desired::Running
    }

    /// Whether a container was created from the spec, and has not been changed outside the agent since.
    async fn matches_spec(&self, container: &Container) -> Result<bool, Failure> {
        let Some(inspected) = self.client.inspect(&container.id).await? else { return Ok(false) };
        let has_hash = labels::get(&inspected, labels::SPEC_HASH) == Some(&self.record.hash.0);
        // A stopped container must be recreated before it starts if one of its secrets has changed, or a file that the
        // agent has written for it is missing.
        let is_outdated =
            !container.is_running() && self.files.outdated(&self.spec.options, &inspected).await.is_some();
        let is_removed = matches!(container.state, State::DEAD | State::REMOVING);
        // The image's tag may name another image by now. That matters only if an order has requested a refresh of the
        // images.
        let has_image =
            self.record.refresh.is_none() || self.client.image_id(&self.spec.image).await? == inspected.image;
        Ok(has_hash && has_image && !is_removed && !is_outdated && settings::edited(self.spec, &inspected).is_none())
    }

    /// Returns the container that the new one replaces. After an interrupted update there are two candidates. This
    /// function then removes `current`, which has not passed its health check period, and returns `previous`.
    async fn choose_old(
        &self,
        current: Option<Container>,
        previous: Option<Container>,
    ) -> Result<Option<Container>, Failure> {
        if let (Some(current), Some(_)) = (&current, &previous) {
            stop(self.client, &current.id).await?;
            self.client.remove(&current.id, Volumes::Keep).await?;
        }
        Ok(previous.or(current))
    }

    async fn set_name(&self, container: &Container, name: &str) -> Result<(), Failure> {
        if container.name == name { Ok(()) } else { rename(self.client, &container.id, name).await }
    }

    /// Creates a container that is ready to start, and returns its id.
    async fn create(&self, old: Option<&Container>) -> Result<String, Failure> {
        let is_running = old.is_some_and(Container::is_running);
        let old = match old {
            Some(old) => self.client.inspect(&old.id).await?,
            None => None,
        };
        let foreign = old.as_ref().filter(|old| takeover::is_foreign(old));
        if foreign.is_some() && is_running && !self.should_run() {
            // A new container that stays stopped has no health check period. The agent would remove the running foreign
            // container without knowing that its replacement works.
            return Err(takeover::refusal(
                "a stopped workload has no health check period: start it, or use `docker stop` first",
            ));
        }
        let folders = foreign.map(|old| takeover::check(self.spec, old)).transpose()?.unwrap_or_default();
        volumes::create(self.client, self.retained, self.node, self.nfs, self.record, self.spec, &folders).await?;
        // The new container inherits the anonymous volumes of the old one, even if the old one has already been
        // removed.
        let kept = match &old {
            Some(old) => anonymous_volumes(old),
            None => self.anonymous.load(&self.record.id).await,
        };
        let kept = kept.iter().filter(|(path, _)| !self.spec.mounts_at(path));
        let kept = kept.map(|(path, name)| format!("{name}:{path}")).collect();
        let mut body = settings::create_body(self.record, self.spec, self.node, kept);
        body.labels
            .get_or_insert_default()
            .extend(foreign.and_then(|old| Some((labels::REPLACES.to_owned(), old.id.clone()?))));
        labels::add_record(&mut body, self.record).map_err(|error| storage::failure("encrypt the record", &error))?;
        self.files.add(&self.record.id, &self.spec.options, &mut body).await?;
        if self.client.is_podman().await? {
            // Podman before 5.1 cannot change a restart policy later. So the container gets the policy of its spec at
            // once, and the label tells `start` to leave the policy alone.
            body.labels.get_or_insert_default().insert(labels::FIXED_RESTART.to_owned(), true.to_string());
        } else if old.is_some() || !self.should_run() {
            // The old container may still run, or the workload should be stopped. So Docker must not start the new
            // container on its own, as it would after a restart of the daemon. `start` sets the restart policy of the
            // spec.
            body.host_config.get_or_insert_default().restart_policy = Some(settings::restart_policy(Restart::No));
        }
        // While this guard is held, the agent does not remove the networks that the new container is about to use.
        let _networks = self.networks.ensure(self.client, self.node, &self.record.id, self.spec).await?;
        let new = self.create_next(body).await?;
        self.anonymous.add(&self.record.id, &self.client.inspect(&new).await?.unwrap_or_default()).await?;
        // Docker takes only the first network when it creates a container.
        for network in self.spec.networks.iter().skip(1) {
            let endpoint = self.spec.options.network_options.get(network).map(endpoints::settings);
            self.client.connect_to_network(&new, network, endpoint).await?;
        }
        Ok(new)
    }

    /// Creates a container as `ID.Next`. Docker may still be creating one for an earlier call that was interrupted.
    async fn create_next(&self, body: ContainerCreateBody) -> Result<String, Failure> {
        let name = next_name(&self.record.id);
        let end = Instant::now() + LATE_CREATION;
        loop {
            match self.client.create(&name, body.clone()).await {
                Err(failure) if failure.cause == Cause::Conflict && Instant::now() < end => {
                    if let Some(late) = Containers::find(self.client, self.node, &self.record.id).await?.next {
                        self.client.remove(&late.id, Volumes::Remove).await?;
                    } else if self.client.inspect(&name).await?.is_some() {
                        // A container that does not belong to this workload has the name, so waiting cannot help.
                        return Err(failure);
                    }
                    sleep(health_check_period::INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    /// Starts the new container if it should run. The previous one is then removed, or runs again if the new one fails.
    async fn start_or_roll_back(&self, new: &str, previous: Option<Container>) -> Result<(), Failure> {
        let Some(previous) = previous else {
            return if self.should_run() { start(self.client, new).await } else { Ok(()) };
        };
        let started = if self.should_run() { self.start_and_check(new).await } else { Ok(()) };
        let Err(mut failure) = started else { return self.client.remove(&previous.id, Volumes::Keep).await };
        // Do not roll back if Docker itself has failed: the next call resumes the update.
        if matches!(failure.cause, Cause::Timeout | Cause::Unreachable) {
            return Err(failure);
        }
        let rolled_back = self.roll_back(new, &previous.id).await;
        let old = self.client.inspect(&previous.id).await?;
        let is_takeover = old.as_ref().is_some_and(takeover::is_foreign);
        if is_takeover {
            // The anonymous volumes belong to the foreign container again, so they must not be removed with the
            // workload.
            self.anonymous.forget(&self.record.id).await;
        }
        // A record that the agent has rebuilt from the containers, as after the loss of its state, lacks `is_update`.
        // So the spec hash of the old container is compared too.
        let had_other_spec = old.is_some_and(|old| labels::get(&old, labels::SPEC_HASH) != Some(&self.record.hash.0));
        let is_change = is_takeover || had_other_spec || self.record.is_update || self.record.refresh.is_some();
        // A failed change is not retried, because each further attempt would stop the revision that works.
        failure.is_final = rolled_back.is_ok() && is_change;
        let outcome = match rolled_back {
            Ok(()) => "; the previous revision runs again".to_owned(),
            Err(other) => format!("; the previous revision does not run: {other}"),
        };
        secrets::append(&mut failure.message, &outcome);
        Err(failure)
    }

    async fn start_and_check(&self, new: &str) -> Result<(), Failure> {
        if !self.is_started_job(new).await? {
            start(self.client, new).await?;
        }
        self.check(new).await
    }

    /// Whether the container is a job that has been started before. An interrupted update may have started it, and a
    /// job must not run twice.
    async fn is_started_job(&self, id: &str) -> Result<bool, Failure> {
        if !self.spec.is_job() {
            return Ok(false);
        }
        let container = self.client.inspect(id).await?;
        Ok(container.is_some_and(|container| instance::instance(&container).started_at > 0))
    }

    /// Restores the previous container. It is renamed last, so that after an interruption the next call still finds it
    /// as `ID.Previous`.
    async fn roll_back(&self, new: &str, previous: &str) -> Result<(), Failure> {
        stop(self.client, new).await?;
        self.client.remove(new, Volumes::Remove).await?;
        start(self.client, previous).await?;
        rename(self.client, previous, self.record.id.as_str()).await
    }

    /// Watches a container that was just started, until it is stable or has failed.
    async fn check(&self, id: &str) -> Result<(), Failure> {
        let is_job = self.spec.is_job();
        let subject = Subject { id: id.to_owned(), title: "the new container".to_owned(), is_job, runs_once: is_job };
        let rule = Rule::new(self.spec.options.stability, self.health_check_period);
        let Some(Missed { reason, container }) = health_check_period::watch(self.client, &[subject], &rule).await?
        else {
            return Ok(());
        };
        let output = match instance::state(&container) {
            InstanceState::Unhealthy(output) => output,
            _ => secrets::with_output("", &instance::redact(&self.client.last_errors(id).await, &container)),
        };
        let failure = Failure::new(Cause::Crashed, format!("{reason}{output}"));
        Err(Failure { output: last_output(async |options| self.client.logs(id, options)).await, ..failure })
    }
}
