//! One project: compose changes it, and the API of Docker tells its state.

use super::container::{self, Container, PROJECT, State};
use super::folder::{Ended, Folder, Saved, Service};
use super::model::{Context, KeptVolumes, Model};
use super::program::{BUILD, CONFIG, CREATE, ComposeFile, DOWN, Program, RECREATE, REPAIR, REPLACE, STOP, Task, UP};
use super::startup::Startup;
use super::state::{self, Known};
use super::{output, spec, takeover};
use crate::clock::now;
use crate::runtime::client::{Client, Filters, filters};
use crate::runtime::collector::BUILT_FOR;
use crate::runtime::{anonymous_volumes, last_output};
use bollard::models::{RestartPolicy, RestartPolicyNameEnum};
use futures::future::try_join_all;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::instance::Instance;
use peat_agent_core::record::{Data, Desired, Record};
use peat_agent_core::secrets;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The project of a workload.
#[derive(Debug, Clone)]
pub(super) struct Project<'a> {
    pub(super) client: &'a Client,
    pub(super) program: &'a Program,
    /// The id of this agent.
    pub(super) node: &'a str,
    pub(super) trial: Duration,
    pub(super) folder: Folder,
    /// The folder with the contents that have come through the mesh.
    pub(super) mesh_files: PathBuf,
    /// The containers in another folder that this deployment replaces.
    pub(super) taken_over: Vec<Container>,
}

impl Project<'_> {
    /// The state of the project, if it is ours. `containers`: those of its folder. `run_id`: the present run of Docker.
    /// `is_complete`: whether they have been inspected.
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
        // A list shows that a container has been up for about an hour, and no more exactly.
        let stable = saved.latest().map_or(0, |record| record.intent.spec.stability().stable_seconds);
        let inspects_all = self.trial.as_secs().max(stable.into()) > 30 * 60;
        if !is_complete {
            container::complete(self.client, &mut containers, inspects_all).await?;
        }
        let mut instance = state::instance(&saved, &self.folder.ended().await?, &containers, run_id);
        instance.trial.length = self.trial;
        Ok(Some(instance))
    }

    /// As [`Self::instance`]. Also records why containers have ended.
    pub(super) async fn observe(&self) -> Result<Option<Instance>, Failure> {
        let (mut containers, run_id) = tokio::try_join!(self.containers(), self.client.run_id())?;
        let is_settled = |saved: &Saved| saved.node == self.node && saved.unfinished.is_none() && !saved.is_stopped();
        // Lists lag behind events, also for containers that have been up for long.
        container::complete(self.client, &mut containers, true).await?;
        if let Some(saved) = self.folder.saved().await?.filter(is_settled) {
            self.record_ends(&saved, &containers, &run_id).await?;
        }
        self.instance(containers, &run_id, true).await
    }

    /// Records for each container that has ended whether it did so by itself. Docker soon forgets that.
    async fn record_ends(&self, saved: &Saved, containers: &[Container], run_id: &str) -> Result<Ended, Failure> {
        let before = self.folder.ended().await?;
        let mut ended = Ended { run_id: run_id.to_owned(), jobs: before.jobs.clone(), ..Ended::default() };
        for container in containers.iter().filter(|container| container.state.has_ended()) {
            let is_own_end = before.containers.contains(&container.id)
                || before.has(container, run_id) && !container.was_killed(self.client).await?;
            if is_own_end { &mut ended.containers } else { &mut ended.stopped }.insert(container.id.clone());
        }
        let known = Known { saved, ended: &ended, run_id };
        let (done, others): (Vec<_>, Vec<_>) =
            containers.iter().filter(|it| !it.is_one_off).partition(|it| known.is_done(it));
        ended.jobs.extend(done.iter().map(|container| container.service.clone()));
        ended.jobs.retain(|job| !others.iter().any(|container| container.service == *job));
        if ended != before {
            self.folder.save_ended(&ended).await?;
        }
        Ok(ended)
    }

    /// Whether the project is deployed as the record says, so that at most some containers are down.
    pub(super) async fn is_repair(&self, record: &Record) -> Result<bool, Failure> {
        let saved = self.folder.saved().await?.filter(|saved| saved.unfinished.is_none());
        Ok(record.intent.desired == Desired::Running
            && saved.and_then(|saved| saved.record).is_some_and(|old| !is_update(&old, record)))
    }

    /// Deploys the record, and rolls back to the old revision on failure.
    pub(super) async fn deploy(&self, record: &Record) -> Result<(), Failure> {
        let mut before = self.folder.saved().await?.unwrap_or_else(|| Saved::new(self.node));
        if before.node != self.node {
            let message = format!("{} belongs to the agent {:?}", self.folder.path().display(), before.node);
            return Err(Failure::new(Cause::Conflict, message));
        }
        let name = self.name(record).await?;
        let spec = spec(record)?;
        let foreign = self.foreign(&name).await?;
        if !foreign.is_empty() && foreign.iter().all(|container| takeover::is_allowed(&record.id, spec, container)) {
            return Self { taken_over: foreign, ..self.clone() }.bring_up(&before, record).await;
        }
        self.check_name(&name).await?;
        if self.is_repair(record).await? {
            return self.start().await;
        }
        let ids = async || Ok::<_, Failure>(BTreeSet::from_iter(self.containers().await?.into_iter().map(|it| it.id)));
        let old_ids = ids().await?;
        if before.unfinished.is_none() {
            let mut volumes = self.anonymous_volumes(&self.containers().await?).await?;
            before.services.iter_mut().for_each(|(name, it)| it.volumes = volumes.remove(name).unwrap_or_default());
        }
        let Err(mut failure) = self.bring_up(&before, record).await else { return Ok(()) };

        let old = before.record.clone().filter(|old| is_update(old, record) && failure.cause != Cause::Unreachable);
        if let Some(old) = old {
            if failure.cause == Cause::Crashed {
                let label = self.folder.label();
                failure.output = last_output(|options| output::logs(self.client, &label, options)).await;
            }
            let has_replaced = failure.cause == Cause::Crashed || ids().await? != old_ids;
            let rolled_back = self.roll_back(&before, &old, record.intent.desired).await;
            // Each further attempt would stop the revision that works.
            failure.is_final |= rolled_back.is_ok() && (has_replaced || ids().await? != old_ids);
            let outcome = match rolled_back {
                Ok(()) => format!("revision {:?} is back", old.intent.revision),
                Err(second) => format!("revision {:?} does not come back: {second}", old.intent.revision),
            };
            secrets::append(&mut failure.message, &format!("; {outcome}"));
        }
        Err(failure)
    }

    /// Deploys the record of `before` again, with the images that it had.
    async fn roll_back(&self, before: &Saved, old: &Record, desired: Desired) -> Result<(), Failure> {
        // A pull or a build may have moved the tags.
        let images = before.services.values().filter_map(|service| service.image.as_ref());
        for (name, id) in images.filter(|(name, _)| !name.contains("sha256:")) {
            self.client.tag(id, name).await?;
        }
        let mut old = old.clone();
        old.intent.desired = desired;
        self.finish_replacements().await?;
        // The failed revision may have dropped a service, or the mount of a volume.
        let mounted = self.anonymous_volumes(&self.containers().await?).await?;
        let lost = before
            .services
            .iter()
            .filter(|(name, it)| !it.volumes.is_empty() && mounted.get(*name) != Some(&it.volumes));
        self.keep_volumes(lost.map(|(name, it)| (name.clone(), it.volumes.clone())).collect()).await?;
        self.bring_up(&Saved { unfinished: None, ..before.clone() }, &old).await
    }

    /// Starts what does not run, and restarts what is unhealthy or has lost its network. Jobs that are done run again only
    /// if the whole project was stopped.
    pub(super) async fn start(&self) -> Result<(), Failure> {
        let mut saved = self.folder.saved().await?.unwrap_or_default();
        if let (Some(old), Some(_)) = (&saved.record, &saved.unfinished) {
            return self.roll_back(&saved, old, Desired::Running).await;
        }
        let record = saved.latest()?.clone();
        let (file, model, _) = self.install(&record, &[]).await?;
        if saved.is_stopped() {
            self.restore_restarts(&saved).await?;
            // All that has ended counts as stopped.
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

    async fn repair(&self, saved: &Saved, file: &ComposeFile<'_>, model: &Model) -> Result<(), Failure> {
        let (mut containers, run_id) = tokio::try_join!(self.containers(), self.client.run_id())?;
        container::complete(self.client, &mut containers, false).await?;
        let mut ended = self.record_ends(saved, &containers, &run_id).await?;
        let runs_once = |container: &Container| saved.services.get(&container.service).is_some_and(|it| it.runs_once);
        let needs_restart = |it: &&mut Container| {
            it.lacks_network(model.network_count(&it.service)) || it.state == State::Unhealthy && !runs_once(it)
        };
        for container in containers.iter_mut().filter(needs_restart) {
            container.stop(self.client).await?;
            container.state = State::Created;
        }
        let known = Known { saved, ended: &ended, run_id: &run_id };
        let down = known.down(&containers);
        if down.is_empty() {
            return Ok(());
        }
        self.up(&REPAIR, file, model, &Vec::from_iter(down.iter().map(String::as_str))).await?;
        for container in containers.iter().filter(|container| down.contains(&container.service)) {
            ended.containers.remove(&container.id);
            ended.stopped.remove(&container.id);
        }
        self.folder.save_ended(&ended).await
    }

    /// Runs a form of `up`. Docker never starts a container whose network is gone, so such containers are replaced.
    async fn up(&self, task: &Task, file: &ComposeFile<'_>, model: &Model, services: &[&str]) -> Result<(), Failure> {
        match self.run(task, file, services).await {
            Err(failure) if failure.cause == Cause::Drift => self.run(&RECREATE, file, services).await?,
            result => result?,
        };
        let containers = self.containers().await?;
        let is_detached = |it: &&Container| !it.is_one_off && it.lacks_network(model.network_count(&it.service));
        let detached: Vec<_> = containers.iter().filter(is_detached).map(|it| &*it.service).collect();
        if detached.is_empty() { Ok(()) } else { self.run(&RECREATE, file, &detached).await.map(drop) }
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
            kept.values_mut().for_each(|own| own.retain(|_, name| present.iter().any(|volume| volume.name == *name)));
        }
        Ok(kept)
    }

    /// The anonymous volumes of the services that have one container. Replicas cannot share one.
    async fn anonymous_volumes(&self, containers: &[Container]) -> Result<KeptVolumes, Failure> {
        let services: Vec<_> = containers.iter().filter(|container| !container.is_one_off).collect();
        let is_single = |it: &&&Container| services.iter().filter(|other| other.service == it.service).count() == 1;
        let mut found = KeptVolumes::new();
        for container in services.iter().filter(is_single) {
            let volumes = anonymous_volumes(&self.client.inspect(&container.id).await?.unwrap_or_default());
            found.extend((!volumes.is_empty()).then(|| (container.service.clone(), volumes)));
        }
        Ok(found)
    }

    /// Remembers anonymous volumes, which compose would not find again without their containers.
    async fn keep_volumes(&self, volumes: KeptVolumes) -> Result<(), Failure> {
        let mut kept = self.folder.kept_volumes().await?;
        volumes.into_iter().for_each(|(service, volumes)| kept.entry(service).or_default().extend(volumes));
        self.folder.save_kept_volumes(&kept).await
    }

    /// Stops all containers.
    pub(super) async fn stop(&self) -> Result<(), Failure> {
        let mut saved = self.folder.saved().await?.unwrap_or_default();
        saved.order(Desired::Stopped);
        self.folder.save(&saved).await?;
        self.halt(&saved, &self.file(saved.latest()?).await?).await
    }

    /// Removes all but the volumes.
    pub(super) async fn remove(&self, data: Data) -> Result<(), Failure> {
        let saved = self.folder.saved().await?;
        if saved.as_ref().is_some_and(|saved| saved.node != self.node) {
            return Ok(());
        }
        let containers = self.containers().await?;
        match data {
            Data::Keep => self.keep_volumes(self.anonymous_volumes(&containers).await?).await?,
            Data::ByPolicy => self.folder.save_kept_volumes(&KeptVolumes::new()).await?,
        }
        let mut names = names(&containers);
        if let Some(record) = saved.as_ref().and_then(|saved| saved.latest().ok()) {
            let file = self.file(record).await?;
            names.insert(file.name.clone());
            // Stops services in the order of their dependencies. What it leaves, because the file cannot be used any more
            // or the program is gone, is removed below.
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

    /// The name of the project. One that has containers or volumes under its default name keeps that.
    pub(super) async fn name(&self, record: &Record) -> Result<String, Failure> {
        let spec = spec(record)?;
        let Some(name) = spec.name_in_files(&record.id) else { return Ok(spec.project.clone()) };
        let used = names(&self.containers().await?);
        let keeps_default = used.contains(&spec.project)
            || !used.contains(&name) && !self.client.volumes(of_project(&spec.project)).await?.is_empty();
        Ok(if keeps_default { spec.project.clone() } else { name })
    }

    async fn file<'a>(&'a self, record: &'a Record) -> Result<ComposeFile<'a>, Failure> {
        let spec = spec(record)?;
        let name = self.name(record).await?;
        Ok(ComposeFile { spec, name, paths: self.folder.compose_files(spec), folder: self.folder.path() })
    }

    /// Runs compose. `services`: all if empty.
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

    /// Creates or replaces the containers to match the record. `before` is the current project.
    async fn bring_up(&self, before: &Saved, record: &Record) -> Result<(), Failure> {
        let is_stopped = record.intent.desired == Desired::Stopped;
        let run_id = self.client.run_id().await?;
        if before.is_stopped() {
            self.restore_restarts(before).await?;
        }
        let mut saved = Saved { unfinished: Some(record.for_instance()), ..before.clone() };
        self.folder.save(&saved).await?;

        let is_new = |old: &Record| old.hash != record.hash || old.intent.revision != record.intent.revision;
        let mut forced: Vec<_> = spec(record)?.files.keys().cloned().collect();
        forced.retain(|path| {
            before.record.as_ref().is_none_or(is_new) && spec(record).is_ok_and(|it| it.overwrites(path))
        });
        let (file, model, kept_files) = self.install(record, &forced).await?;
        saved.kept_files = kept_files;
        takeover::check(self.client, &self.taken_over, &model, &file).await?;
        let outdated = self.outdated_builds(before, record, &model).await?;
        if !outdated.is_empty() {
            self.run(&BUILD, &file, &outdated).await?;
        }
        if before.unfinished.is_some() {
            self.finish_replacements().await?;
        }

        // Containers under an earlier project name still hold the ports.
        let mut old = self.containers().await?;
        container::complete(self.client, &mut old, false).await?;
        let mut names = names(&old);
        names.remove(&file.name);
        self.remove_containers(&names).await?;
        if !self.taken_over.is_empty() {
            self.run(&REPLACE, &file, &[]).await?;
        }
        if !forced.is_empty() {
            // A program may write its configuration when it stops.
            let writers = old.iter().filter(|it| model.is_overwritten(&it.service, file.spec, file.folder));
            try_join_all(writers.map(|container| container.stop(self.client))).await?;
            self.folder.install(&file.spec.files, &forced, &self.mesh_files).await?;
        }
        if is_stopped {
            self.up(&CREATE, &file, &model, &[]).await?;
        } else {
            // The containers of an interrupted attempt have not passed either.
            let old = if before.unfinished.is_some() { &[][..] } else { &old };
            let startup = Startup {
                client: self.client,
                label: self.folder.label(),
                model: &model,
                times: file.spec.stability,
                default_time: self.trial,
                old: before.record.as_ref().is_some_and(|old| is_update(old, record)).then_some(old),
            };
            startup.run(|| self.up(&UP, &file, &model, &[])).await?;
        }

        saved.services = self.services(&model, &file).await?;
        if is_stopped {
            self.halt(&saved, &file).await?;
        }
        self.folder.save_ended(&Ended { run_id, ..Ended::default() }).await?;
        self.folder.save(&Saved { record: saved.unfinished.take(), started_at: now().seconds(), ..saved }).await
    }

    /// The services whose images must be built again. `up` builds only those that are missing.
    async fn outdated_builds<'m>(
        &self,
        before: &Saved,
        record: &Record,
        model: &'m Model,
    ) -> Result<Vec<&'m str>, Failure> {
        let spec = spec(record)?;
        let folder = self.folder.path();
        let mut built: Vec<_> = model.services.iter().filter(|(_, service)| service.build.is_some()).collect();
        let may_be_outdated = match &before.record {
            _ if built.is_empty() => false,
            Some(old) => is_update(old, record) || before.unfinished.as_ref().is_some_and(|it| it.hash != record.hash),
            // Other images were loaded or pulled, and the machine may be unable to build them.
            None => {
                !self.client.images(filters([("label", format!("{BUILT_FOR}={}", folder.display()))])).await?.is_empty()
            }
        };
        built.retain(|(name, service)| {
            let known = before.services.get(*name);
            let hash = service.build_hash(spec, folder);
            let is_same =
                hash.is_some() && before.unfinished.is_none() && known.is_some_and(|known| known.build_hash == hash);
            // Without its context, a service can only use the image that it names.
            let can_build = service.image.is_none() || hash.is_none() || !spec.files.is_empty();
            may_be_outdated && can_build && !is_same
        });
        Ok(built.into_iter().map(|(name, _)| name.as_str()).collect())
    }

    /// Compose replaces a container through the name `ID_NAME`, and leaves that name if it is interrupted.
    async fn finish_replacements(&self) -> Result<(), Failure> {
        let containers = self.containers().await?;
        for container in &containers {
            let is_id = |prefix: &str| prefix.len() == 12 && prefix.bytes().all(|byte| byte.is_ascii_hexdigit());
            match container.name.split_once('_').filter(|(prefix, _)| is_id(prefix)) {
                Some((_, name)) if containers.iter().any(|other| other.name == name) => {
                    container.remove(self.client).await?
                }
                Some((_, name)) => self.client.rename(&container.id, name).await?,
                None => {}
            }
        }
        Ok(())
    }

    /// The services that have containers.
    async fn services(&self, model: &Model, file: &ComposeFile<'_>) -> Result<BTreeMap<String, Service>, Failure> {
        let mut services: BTreeMap<String, Service> = BTreeMap::new();
        for container in self.containers().await?.into_iter().filter(|container| !container.is_one_off) {
            let inspected = self.client.inspect(&container.id).await?.unwrap_or_default();
            let declared = model.services.get(&container.service);
            let networks = model.network_count(&container.service);
            let service = services.entry(container.service).or_default();
            *service = Service {
                containers: service.containers + 1,
                restart: inspected.host_config.and_then(|config| config.restart_policy).unwrap_or_default(),
                image: inspected.config.and_then(|config| config.image).zip(inspected.image),
                build_hash: declared.and_then(|service| service.build_hash(file.spec, file.folder)),
                runs_once: declared.is_some_and(|service| service.runs_once()),
                networks,
                volumes: BTreeMap::new(),
            };
        }
        Ok(services)
    }

    /// Stops all containers. Those that Docker would start with itself have no restart policy until the next start.
    async fn halt(&self, saved: &Saved, file: &ComposeFile<'_>) -> Result<(), Failure> {
        let containers = self.containers().await?;
        for (container, _) in revived(saved, &containers) {
            let none = RestartPolicy { name: Some(RestartPolicyNameEnum::NO), maximum_retry_count: None };
            self.client.set_restart_policy(&container.id, &none).await?;
        }
        let is_up = containers.iter().any(|container| container.state.is_up());
        if is_up { self.run(&STOP, file, &[]).await.map(drop) } else { Ok(()) }
    }

    async fn restore_restarts(&self, saved: &Saved) -> Result<(), Failure> {
        for (container, policy) in revived(saved, &self.containers().await?) {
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
                result => {
                    result?;
                    for network in self.client.networks(of_project(name)).await? {
                        // Somebody may have attached a container of their own.
                        let id = network.id.unwrap_or_default();
                        if self.client.containers(filters([("network", &id)])).await?.is_empty() {
                            self.client.remove_network(&id).await?;
                        } else {
                            let network = network.name.unwrap_or(id);
                            tracing::warn!(
                                network,
                                "another container uses the network: remove it with `docker network rm`"
                            );
                        }
                    }
                }
            }
        }
        Ok(())
    }
}

/// The containers that Docker would start with itself although they were stopped, with their restart policies.
fn revived<'a>(
    saved: &'a Saved,
    containers: &'a [Container],
) -> impl Iterator<Item = (&'a Container, &'a RestartPolicy)> {
    let policy = |container: &Container| Some(&saved.services.get(&container.service)?.restart);
    let with_policies = containers.iter().filter_map(move |container| Some((container, policy(container)?)));
    with_policies.filter(|(_, policy)| {
        matches!(policy.name, Some(RestartPolicyNameEnum::ALWAYS | RestartPolicyNameEnum::ON_FAILURE))
    })
}

/// A filter for what compose has created for a project.
fn of_project(name: &str) -> Filters {
    filters([("label", format!("{PROJECT}={name}"))])
}

fn names(containers: &[Container]) -> BTreeSet<String> {
    containers.iter().map(|container| container.project.clone()).collect()
}

/// Whether deploying `new` may change what runs, rather than repair `old`.
fn is_update(old: &Record, new: &Record) -> bool {
    old.hash != new.hash || new.refresh.is_some()
}
