//! One compose project. The agent changes it by running compose, and reads its state from the API of Docker.
//!
//! This file observes, starts, repairs, stops and removes a project. [`deploy`] installs a revision, and rolls it back.

mod deploy;

use super::container::{self, Container, PROJECT, State};
use super::folder::{Ended, Folder, Saved};
use super::model::{Context, KeptVolumes, Model};
use super::program::{CONFIG, ComposeFile, DOWN, Program, RECREATE, REPAIR, STOP, Task};
use super::spec;
use super::state::{self, Known};
use crate::clock::now;
use crate::runtime::anonymous_volumes;
use crate::runtime::client::{Client, Filters, filters};
use crate::runtime::docker::retained::{RetainedVolumes, VolumeUse};
use bollard::models::{RestartPolicy, RestartPolicyNameEnum};
use futures::future::try_join_all;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::instance::Instance;
use peat_agent_core::record::{Data, Desired, Record};
use peat_agent_core::secrets;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The longest stable time, in seconds, that Docker's list of containers can confirm. The list shows only that a
/// container has been up for about an hour, so a longer stable time needs an inspection of each container.
const MAX_STABLE_SECS_FROM_LIST: u64 = 30 * 60;

/// The project of a workload.
#[derive(Debug, Clone)]
pub(super) struct Project<'a> {
    pub(super) client: &'a Client,
    pub(super) program: &'a Program,
    pub(super) retained: &'a RetainedVolumes,
    /// The id of this agent.
    pub(super) node: &'a str,
    /// The stable time of a spec that sets none.
    pub(super) health_check_period: Duration,
    pub(super) folder: Folder,
    /// The folder with the contents that have come through the mesh.
    pub(super) mesh_files: PathBuf,
    /// The containers in another folder that this deployment replaces.
    pub(super) taken_over: Vec<Container>,
}

impl Project<'_> {
    /// The state of the project. None if it does not exist, or belongs to another agent.
    ///
    /// `containers` are those of its folder, and `is_complete` says whether they have been inspected. `run_id`
    /// identifies the present run of Docker.
    pub(super) async fn instance(
        &self,
        mut containers: Vec<Container>,
        run_id: &str,
        is_complete: bool,
    ) -> Result<Option<Instance>, Failure> {
        let saved = match self.folder.saved().await? {
            Some(saved) if saved.node != self.node => return Ok(None),
            None if containers.is_empty() => return Ok(None),
            saved => saved.unwrap_or_default(),
        };
        if !is_complete {
            let stable_secs = saved.latest().map_or(0, |record| record.intent.spec.stability().stable_seconds);
            let inspects_all = self.health_check_period.as_secs().max(stable_secs.into()) > MAX_STABLE_SECS_FROM_LIST;
            container::complete(self.client, &mut containers, inspects_all).await?;
        }
        let mut instance = state::instance(&saved, &self.folder.ended().await?, &containers, run_id);
        instance.health_check_period.length = self.health_check_period;
        Ok(Some(instance))
    }

    /// As [`Self::instance`]. Also records why containers have ended.
    pub(super) async fn observe(&self) -> Result<Option<Instance>, Failure> {
        let (mut containers, run_id) = tokio::try_join!(self.containers(), self.client.run_id())?;
        // Lists lag behind events, also for containers that have been up for long.
        container::complete(self.client, &mut containers, true).await?;
        if let Some(saved) = self.folder.saved().await?
            && self.should_run(&saved)
        {
            self.record_ends(&saved, &containers, &run_id).await?;
        }
        self.instance(containers, &run_id, true).await
    }

    /// Whether this agent has deployed the project completely, and has not stopped it. Otherwise the agent itself may
    /// have ended containers, which must not be taken for finished jobs.
    fn should_run(&self, saved: &Saved) -> bool {
        saved.node == self.node && saved.unfinished.is_none() && !saved.is_stopped()
    }

    /// Records for each container that has ended whether it exited by itself, or was stopped.
    ///
    /// A repair starts a stopped service again, but must not repeat a finished job. Docker's state is the same for
    /// both, and Docker soon forgets the events that tell them apart.
    async fn record_ends(&self, saved: &Saved, containers: &[Container], run_id: &str) -> Result<Ended, Failure> {
        let before = self.folder.ended().await?;
        let mut ended = Ended { run_id: run_id.to_owned(), jobs: before.jobs.clone(), ..Ended::default() };
        for container in containers.iter().filter(|container| container.state.has_ended()) {
            if self.has_exited_by_itself(container, &before, run_id).await? {
                ended.containers.insert(container.id.clone());
            } else {
                ended.stopped.insert(container.id.clone());
            }
        }

        // A job is done when all its containers are. One without containers stays as it was, so that it does not run
        // again after somebody has pruned them.
        let known = Known { saved, ended: &ended, run_id };
        let of_services = containers.iter().filter(|container| !container.is_one_off);
        let (done, not_done): (Vec<_>, Vec<_>) = of_services.partition(|container| known.is_done(container));
        for container in done {
            ended.jobs.insert(container.service.clone());
        }
        for container in not_done {
            ended.jobs.remove(&container.service);
        }

        if ended != before {
            self.folder.save_ended(&ended).await?;
        }
        Ok(ended)
    }

    /// Whether a container that has ended did so by itself. `before` is the result of the previous observation.
    async fn has_exited_by_itself(&self, container: &Container, before: &Ended, run_id: &str) -> Result<bool, Failure> {
        // An earlier verdict stands, because Docker may have dropped the events since.
        if before.containers.contains(&container.id) {
            return Ok(true);
        }
        // It was found stopped before, or Docker has restarted since and has stopped it on its way down.
        if !before.has(container, run_id) {
            return Ok(false);
        }
        Ok(!container.was_killed(self.client).await?)
    }

    /// Whether the project is deployed as the record says, so that at most some containers are down.
    pub(super) async fn is_repair(&self, record: &Record) -> Result<bool, Failure> {
        let Some(saved) = self.folder.saved().await? else { return Ok(false) };
        if saved.unfinished.is_some() || record.intent.desired != Desired::Running {
            return Ok(false);
        }
        Ok(saved.record.is_some_and(|old| !is_update(&old, record)))
    }

    /// Starts what does not run, and restarts what is unhealthy or has lost its network. Jobs that are done run again only
    /// if the whole project was stopped.
    pub(super) async fn start(&self) -> Result<(), Failure> {
        let mut saved = self.folder.saved().await?.unwrap_or_default();
        // An unfinished update may have replaced some containers, so the last complete revision is deployed again.
        if saved.unfinished.is_some()
            && let Some(old) = &saved.record
        {
            return self.roll_back(&saved, old, Desired::Running).await;
        }
        let record = saved.latest()?.clone();
        let (file, model, _) = self.install(&record, &[]).await?;
        if saved.is_stopped() {
            self.restore_restarts(&saved).await?;
            // Without this record every container that has ended counts as stopped, so the jobs run again too.
            self.folder.save_ended(&Ended::default()).await?;
        }
        saved.order(Desired::Running);
        saved.started_at = now().seconds();
        self.folder.save(&saved).await?;

        self.repair(&saved, &file, &model).await?;
        // The repair itself may have started a container whose network others share.
        let mut containers = self.containers().await?;
        container::complete(self.client, &mut containers, false).await?;
        if containers.iter().any(|container| container.is_cut_off) {
            self.repair(&saved, &file, &model).await
        } else {
            Ok(())
        }
    }

    /// Stops the containers that need a restart, and then starts every service that is down.
    async fn repair(&self, saved: &Saved, file: &ComposeFile<'_>, model: &Model) -> Result<(), Failure> {
        let (mut containers, run_id) = tokio::try_join!(self.containers(), self.client.run_id())?;
        container::complete(self.client, &mut containers, false).await?;
        let mut ended = self.record_ends(saved, &containers, &run_id).await?;
        for container in &mut containers {
            if needs_restart(container, saved, model) {
                container.stop(self.client).await?;
                // In this state it counts as down, and never as a finished job.
                container.state = State::Created;
            }
        }
        let known = Known { saved, ended: &ended, run_id: &run_id };
        let down = known.down(&containers);
        if down.is_empty() {
            return Ok(());
        }
        self.up(&REPAIR, file, model, &Vec::from_iter(down.iter().map(String::as_str))).await?;
        // These containers run again, so their next exit needs a verdict of its own.
        for container in containers.iter().filter(|container| down.contains(&container.service)) {
            ended.containers.remove(&container.id);
            ended.stopped.remove(&container.id);
        }
        self.folder.save_ended(&ended).await
    }

    /// Runs a form of `up`. Docker never starts a container whose network is gone, so such containers are replaced.
    async fn up(&self, task: &Task, file: &ComposeFile<'_>, model: &Model, services: &[&str]) -> Result<(), Failure> {
        let result = match self.run(task, file, services).await {
            Err(failure) if failure.cause == Cause::Drift => self.run(&RECREATE, file, services).await,
            result => result,
        };
        // A failed `up` may have started some services too.
        let retained = self.retain_mounted_volumes().await;
        result?;
        retained?;
        let containers = self.containers().await?;
        let mut detached = Vec::new();
        for container in containers.iter().filter(|container| !container.is_one_off) {
            if container.lacks_network(model.network_count(&container.service)) {
                detached.push(container.service.as_str());
            }
        }
        if !detached.is_empty() {
            self.run(&RECREATE, file, &detached).await?;
        }
        Ok(())
    }

    /// Keeps a container workload from removing a volume that this project mounts. A project retains all its volumes.
    async fn retain_mounted_volumes(&self) -> Result<(), Failure> {
        let mut uses = Vec::new();
        for container in self.containers().await? {
            let inspected = self.client.inspect(&container.id).await?.unwrap_or_default();
            for name in inspected.mounts.into_iter().flatten().filter_map(|mount| mount.name) {
                uses.push(VolumeUse { name, deleted_with: None });
            }
        }
        self.retained.record(self.client, &uses).await
    }

    /// Writes the files of a record and the agent's override. Also returns the files that were kept, which are never
    /// those in `forced`.
    async fn install<'a>(
        &'a self,
        record: &'a Record,
        forced: &[String],
    ) -> Result<(ComposeFile<'a>, Model, Vec<String>), Failure> {
        let mut file = self.file(record).await?;
        let kept = self.folder.install(&file.spec.files, forced, &self.mesh_files).await?;
        let model = Model::parse(&self.run(&CONFIG, &file, &[]).await?)?.with_images(file.spec);
        let additions = model.additions(&Context {
            spec: file.spec,
            revision: &format!("{} {}", record.hash, record.intent.revision),
            folder: file.folder,
            limits_logs: container::keeps_all_output(self.client).await?,
            kept_volumes: &self.kept_volumes().await?,
        });
        file.paths.push(self.folder.save_additions(&additions).await?);
        Ok((file, model, kept))
    }

    /// The anonymous volumes that a removal has kept, as far as Docker still has them.
    async fn kept_volumes(&self) -> Result<KeptVolumes, Failure> {
        let mut kept = self.folder.kept_volumes().await?;
        if !kept.is_empty() {
            let present = self.client.volumes(filters(kept.values().flatten().map(|(_, name)| ("name", name)))).await?;
            for volumes in kept.values_mut() {
                volumes.retain(|_, name| present.iter().any(|volume| volume.name == *name));
            }
        }
        Ok(kept)
    }

    /// The anonymous volumes of the services that have one container. Replicas cannot share one.
    async fn anonymous_volumes(&self, containers: &[Container]) -> Result<KeptVolumes, Failure> {
        let services: Vec<_> = containers.iter().filter(|container| !container.is_one_off).collect();
        let mut found = KeptVolumes::new();
        for container in &services {
            let replicas = services.iter().filter(|other| other.service == container.service).count();
            if replicas > 1 {
                continue;
            }
            let volumes = anonymous_volumes(&self.client.inspect(&container.id).await?.unwrap_or_default());
            if !volumes.is_empty() {
                found.insert(container.service.clone(), volumes);
            }
        }
        Ok(found)
    }

    /// Remembers anonymous volumes, which compose would not find again without their containers.
    async fn keep_volumes(&self, volumes: KeptVolumes) -> Result<(), Failure> {
        let mut kept = self.folder.kept_volumes().await?;
        for (service, volumes) in volumes {
            kept.entry(service).or_default().extend(volumes);
        }
        self.folder.save_kept_volumes(&kept).await
    }

    /// Stops all containers.
    pub(super) async fn stop(&self) -> Result<(), Failure> {
        let mut saved = self.folder.saved().await?.unwrap_or_default();
        saved.order(Desired::Stopped);
        self.folder.save(&saved).await?;
        self.halt(&saved, &self.file(saved.latest()?).await?).await
    }

    /// Removes the containers, the networks and the files of the project. Its volumes stay.
    pub(super) async fn remove(&self, data: Data) -> Result<(), Failure> {
        let saved = self.folder.saved().await?;
        if saved.as_ref().is_some_and(|saved| saved.node != self.node) {
            return Ok(());
        }
        // The agent may have exited during `up`, before it recorded the volumes.
        self.retain_mounted_volumes().await?;
        let containers = self.containers().await?;
        match data {
            Data::Keep => self.keep_volumes(self.anonymous_volumes(&containers).await?).await?,
            Data::ByPolicy => self.folder.save_kept_volumes(&KeptVolumes::new()).await?,
        }
        let mut names = names(&containers);
        if let Some(record) = saved.as_ref().and_then(|saved| saved.latest().ok()) {
            let file = self.file(record).await?;
            names.insert(file.name.clone());
            // Compose stops the services in the order of their dependencies. It fails if the file cannot be used any
            // more or the program is gone, so the agent removes the remaining containers itself below.
            if let Err(failure) = self.run(&DOWN, &file, &[]).await {
                tracing::warn!(
                    project = file.name,
                    failure = secrets::without_output(&failure.message),
                    "compose did not remove the project"
                );
            }
        }
        self.remove_containers(&names).await?;
        self.folder.remove(&self.mesh_files).await
    }

    async fn containers(&self) -> Result<Vec<Container>, Failure> {
        container::list(self.client, &self.folder.label()).await
    }

    /// The name of the project: the one in its compose files, or else the default.
    ///
    /// Compose finds containers and volumes by that name. So a project that has some under its default name keeps it.
    pub(super) async fn name(&self, record: &Record) -> Result<String, Failure> {
        let spec = spec(record)?;
        let default = &spec.project;
        let Some(in_files) = spec.name_in_files(&record.id) else { return Ok(default.clone()) };
        let in_use = names(&self.containers().await?);
        if in_use.contains(default) {
            return Ok(default.clone());
        }
        if in_use.contains(&in_files) {
            return Ok(in_files);
        }
        let has_volumes = !self.client.volumes(of_project(default)).await?.is_empty();
        Ok(if has_volumes { default.clone() } else { in_files })
    }

    async fn file<'a>(&'a self, record: &'a Record) -> Result<ComposeFile<'a>, Failure> {
        let spec = spec(record)?;
        let name = self.name(record).await?;
        Ok(ComposeFile { spec, name, paths: self.folder.compose_files(spec), folder: self.folder.path() })
    }

    /// Runs compose for these services, or for all if `services` is empty.
    async fn run(&self, task: &Task, file: &ComposeFile<'_>, services: &[&str]) -> Result<Vec<u8>, Failure> {
        self.check_name(&file.name).await?;
        self.folder.save_compose_file(&file.spec.yaml).await?;
        self.program.run(task, file, services).await
    }

    /// Fails if somebody else has a project with this name: compose would take its containers for ours.
    async fn check_name(&self, name: &str) -> Result<(), Failure> {
        match self.foreign(name).await?.first() {
            Some(Container { folder, .. }) if self.taken_over.is_empty() => {
                let message = format!(
                    "compose.project_name: {name:?} is used by a project in {folder:?}: choose another name, or write `take_over: true`"
                );
                Err(Failure::new(Cause::Conflict, message))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The containers of a project with this name in another folder. Those of `run` and of hooks belong to no service.
    async fn foreign(&self, name: &str) -> Result<Vec<Container>, Failure> {
        let mut containers = container::list(self.client, &format!("{PROJECT}={name}")).await?;
        containers.retain(|container| Path::new(&container.folder) != self.folder.path() && !container.is_one_off);
        Ok(containers)
    }

    /// Stops all containers. Docker would start some of them again when its daemon restarts, so those lose their
    /// restart policy until [`Self::restore_restarts`].
    async fn halt(&self, saved: &Saved, file: &ComposeFile<'_>) -> Result<(), Failure> {
        let containers = self.containers().await?;
        for (container, _) in started_with_docker(saved, &containers) {
            let none = RestartPolicy { name: Some(RestartPolicyNameEnum::NO), maximum_retry_count: None };
            self.client.set_restart_policy(&container.id, &none).await?;
        }
        let is_up = containers.iter().any(|container| container.state.is_up());
        if is_up {
            self.run(&STOP, file, &[]).await?;
        }
        Ok(())
    }

    /// Gives back the restart policies that [`Self::halt`] has removed.
    async fn restore_restarts(&self, saved: &Saved) -> Result<(), Failure> {
        for (container, policy) in started_with_docker(saved, &self.containers().await?) {
            self.client.set_restart_policy(&container.id, policy).await?;
        }
        Ok(())
    }

    /// Removes our containers and networks with these project names.
    async fn remove_containers(&self, names: &BTreeSet<String>) -> Result<(), Failure> {
        let containers = self.containers().await?;
        let containers = containers.iter().filter(|container| names.contains(&container.project));
        try_join_all(containers.map(|container| container.remove(self.client))).await?;
        for name in names {
            match self.check_name(name).await {
                // The networks belong to the other owner too.
                Err(Failure { cause: Cause::Conflict, .. }) => {}
                Err(failure) => return Err(failure),
                Ok(()) => self.remove_networks(name).await?,
            }
        }
        Ok(())
    }

    /// Removes the networks of the project with this name, unless somebody has attached a container of their own.
    async fn remove_networks(&self, project: &str) -> Result<(), Failure> {
        for network in self.client.networks(of_project(project)).await? {
            let id = network.id.unwrap_or_default();
            if self.client.containers(filters([("network", &id)])).await?.is_empty() {
                self.client.remove_network(&id).await?;
            } else {
                let network = network.name.unwrap_or(id);
                tracing::warn!(network, "another container uses the network: remove it with `docker network rm`");
            }
        }
        Ok(())
    }
}

/// Whether a repair must restart a container that is up.
fn needs_restart(container: &Container, saved: &Saved, model: &Model) -> bool {
    if container.lacks_network(model.network_count(&container.service)) {
        return true;
    }
    // The compose file forbids the restart of such a service after a failure.
    let runs_once = saved.services.get(&container.service).is_some_and(|service| service.runs_once);
    container.state == State::Unhealthy && !runs_once
}

/// The containers that Docker would start with its daemon even if they were stopped, with their restart policies.
fn started_with_docker<'a>(saved: &'a Saved, containers: &'a [Container]) -> Vec<(&'a Container, &'a RestartPolicy)> {
    let mut found = Vec::new();
    for container in containers {
        let Some(service) = saved.services.get(&container.service) else { continue };
        if matches!(service.restart.name, Some(RestartPolicyNameEnum::ALWAYS | RestartPolicyNameEnum::ON_FAILURE)) {
            found.push((container, &service.restart));
        }
    }
    found
}

/// A filter for what compose has created for a project.
fn of_project(name: &str) -> Filters {
    filters([("label", format!("{PROJECT}={name}"))])
}

/// The project names that these containers have.
fn names(containers: &[Container]) -> BTreeSet<String> {
    containers.iter().map(|container| container.project.clone()).collect()
}

/// Whether deploying `new` may change what runs, rather than repair `old`.
fn is_update(old: &Record, new: &Record) -> bool {
    old.hash != new.hash || new.refresh.is_some()
}
