//! Deploys a revision of a compose project, and rolls it back if it fails.
//!
//! Compose replaces containers in place, so a rollback is another deployment, of the old record. [`Saved::unfinished`]
//! is set from the first change to the last, so the next attempt can tell that this one was interrupted.

use super::{Project, is_update, names};
use crate::clock::now;
use crate::runtime::client::filters;
use crate::runtime::collector::BUILT_FOR;
use crate::runtime::compose::container::{self, Container};
use crate::runtime::compose::folder::{Ended, Saved, Service};
use crate::runtime::compose::model::{KeptVolumes, Model};
use crate::runtime::compose::program::{BUILD, CREATE, ComposeFile, REPLACE, UP};
use crate::runtime::compose::startup::Startup;
use crate::runtime::compose::{output, spec, takeover};
use crate::runtime::last_output;
use futures::future::try_join_all;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::record::{Desired, Record};
use peat_agent_core::secrets;
use peat_agent_core::spec::Compose;
use std::collections::{BTreeMap, BTreeSet};

impl Project<'_> {
    /// Deploys the record, and rolls back to the old revision on failure.
    pub(in crate::runtime::compose) async fn deploy(&self, record: &Record) -> Result<(), Failure> {
        let mut before = self.folder.saved().await?.unwrap_or_else(|| Saved::new(self.node));
        if before.node != self.node {
            let message = format!("{} belongs to the agent {:?}", self.folder.path().display(), before.node);
            return Err(Failure::new(Cause::Conflict, message));
        }
        let name = self.name(record).await?;
        let spec = spec(record)?;
        let foreign = self.foreign(&name).await?;
        if !foreign.is_empty() && foreign.iter().all(|container| takeover::is_allowed(&record.id, spec, container)) {
            // The agent has no record of the project that it takes over, so it cannot roll back to it.
            return Self { taken_over: foreign, ..self.clone() }.bring_up(&before, record).await;
        }
        self.check_name(&name).await?;
        if self.is_repair(record).await? {
            return self.start().await;
        }

        let old_ids = self.container_ids().await?;
        // After an interrupted attempt, the containers may no longer be those of the old revision.
        if before.unfinished.is_none() {
            self.remember_volumes(&mut before).await?;
        }
        let Err(mut failure) = self.bring_up(&before, record).await else { return Ok(()) };

        // A rollback needs another revision to return to, and a Docker that answers.
        if let Some(old) = &before.record
            && is_update(old, record)
            && failure.cause != Cause::Unreachable
        {
            self.undo_update(&before, old, record.intent.desired, &old_ids, &mut failure).await?;
        }
        Err(failure)
    }

    async fn container_ids(&self) -> Result<BTreeSet<String>, Failure> {
        Ok(self.containers().await?.into_iter().map(|container| container.id).collect())
    }

    /// Notes the anonymous volumes of each service in `saved`, so that a rollback can mount them again.
    async fn remember_volumes(&self, saved: &mut Saved) -> Result<(), Failure> {
        let mut volumes = self.anonymous_volumes(&self.containers().await?).await?;
        for (name, service) in &mut saved.services {
            service.volumes = volumes.remove(name).unwrap_or_default();
        }
        Ok(())
    }

    /// Rolls back an update that has failed, and adds the outcome to its `failure`. `old_ids` are the containers from
    /// before the update.
    async fn undo_update(
        &self,
        before: &Saved,
        old: &Record,
        desired: Desired,
        old_ids: &BTreeSet<String>,
        failure: &mut Failure,
    ) -> Result<(), Failure> {
        let has_crashed = failure.cause == Cause::Crashed;
        if has_crashed {
            // The rollback removes the containers, and their output with them.
            let label = self.folder.label();
            failure.output = last_output(|options| output::logs(self.client, &label, options)).await;
        }
        let has_replaced = has_crashed || self.container_ids().await? != *old_ids;
        let outcome = match self.roll_back(before, old, desired).await {
            Ok(()) => {
                // If the update or its rollback has replaced containers, each further attempt would stop the revision
                // that works. An update that has failed earlier, such as in a build, can be retried without harm.
                if has_replaced || self.container_ids().await? != *old_ids {
                    failure.is_final = true;
                }
                format!("revision {:?} is back", old.intent.revision)
            }
            Err(second) => format!("revision {:?} does not come back: {second}", old.intent.revision),
        };
        secrets::append(&mut failure.message, &format!("; {outcome}"));
        Ok(())
    }

    /// Deploys `old`, the record of `before`, again with the images and the anonymous volumes that it had.
    pub(super) async fn roll_back(&self, before: &Saved, old: &Record, desired: Desired) -> Result<(), Failure> {
        // A pull or a build may have moved the tags. A name with a digest cannot move.
        for (name, id) in before.services.values().filter_map(|service| service.image.as_ref()) {
            if !name.contains("sha256:") {
                self.client.tag(id, name).await?;
            }
        }
        let mut old = old.clone();
        old.intent.desired = desired;
        self.finish_replacements().await?;

        // The failed revision may have dropped a service, or the mount of a volume.
        let mounted = self.anonymous_volumes(&self.containers().await?).await?;
        let mut lost = KeptVolumes::new();
        for (name, service) in &before.services {
            if !service.volumes.is_empty() && mounted.get(name) != Some(&service.volumes) {
                lost.insert(name.clone(), service.volumes.clone());
            }
        }
        self.keep_volumes(lost).await?;
        self.bring_up(&Saved { unfinished: None, ..before.clone() }, &old).await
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

        // Files, checks and builds come first, so that a failure in them leaves the old containers running.
        let forced = forced_files(before, record, spec(record)?);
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

        let mut old = self.containers().await?;
        container::complete(self.client, &mut old, false).await?;
        // Containers under an earlier project name still hold the ports.
        let mut earlier_names = names(&old);
        earlier_names.remove(&file.name);
        self.remove_containers(&earlier_names).await?;
        if !self.taken_over.is_empty() {
            self.run(&REPLACE, &file, &[]).await?;
        }
        if !forced.is_empty() {
            // A program may write its configuration when it stops. So it stops now, and the files are written again.
            let writers = old.iter().filter(|it| model.is_overwritten(&it.service, file.spec, file.folder));
            try_join_all(writers.map(|container| container.stop(self.client))).await?;
            self.folder.install(&file.spec.files, &forced, &self.mesh_files).await?;
        }

        if is_stopped {
            self.up(&CREATE, &file, &model, &[]).await?;
        } else {
            let startup = Startup {
                client: self.client,
                label: self.folder.label(),
                model: &model,
                times: file.spec.stability,
                default_time: self.health_check_period,
                old: proven_containers(before, record, &old),
            };
            startup.run(|| self.up(&UP, &file, &model, &[])).await?;
        }

        // This reads the restart policies, so it must come before `halt` removes them.
        saved.services = self.services(&model, &file).await?;
        if is_stopped {
            self.halt(&saved, &file).await?;
        }
        self.folder.save_ended(&Ended { run_id, ..Ended::default() }).await?;
        saved.record = saved.unfinished.take();
        saved.started_at = now().seconds();
        self.folder.save(&saved).await
    }

    /// The services whose images must be built again. `up` builds only those that are missing.
    async fn outdated_builds<'m>(
        &self,
        before: &Saved,
        record: &Record,
        model: &'m Model,
    ) -> Result<Vec<&'m str>, Failure> {
        let spec = spec(record)?;
        let built: Vec<_> = model.services.iter().filter(|(_, service)| service.build.is_some()).collect();
        if built.is_empty() || !self.may_have_outdated_images(before, record).await? {
            return Ok(Vec::new());
        }
        let mut outdated = Vec::new();
        for (name, service) in built {
            let hash = service.build_hash(spec, self.folder.path());
            // An interrupted attempt may have built another image under the same name, so the saved hash proves
            // nothing.
            let is_unchanged = hash.is_some()
                && before.unfinished.is_none()
                && before.services.get(name).is_some_and(|known| known.build_hash == hash);
            // Without its context, a service can only use the image that it names.
            let can_build = service.image.is_none() || hash.is_none() || !spec.files.is_empty();
            if can_build && !is_unchanged {
                outdated.push(name.as_str());
            }
        }
        Ok(outdated)
    }

    /// Whether the machine may have images that were built for another spec of this project.
    async fn may_have_outdated_images(&self, before: &Saved, record: &Record) -> Result<bool, Failure> {
        if let Some(old) = &before.record {
            let has_tried_other_spec = before.unfinished.as_ref().is_some_and(|tried| tried.hash != record.hash);
            return Ok(is_update(old, record) || has_tried_other_spec);
        }
        // In a first deployment, only images that were built for this folder count. Any others were loaded or pulled,
        // and the machine may be unable to build them.
        let label = format!("{BUILT_FOR}={}", self.folder.path().display());
        Ok(!self.client.images(filters([("label", label)])).await?.is_empty())
    }

    /// Cleans up after an interrupted `up`. Compose replaces a container through the temporary name `ID_NAME`, and
    /// leaves that name behind if it is interrupted.
    async fn finish_replacements(&self) -> Result<(), Failure> {
        let containers = self.containers().await?;
        for container in &containers {
            let Some(name) = without_temporary_prefix(&container.name) else { continue };
            if containers.iter().any(|other| other.name == name) {
                container.remove(self.client).await?;
            } else {
                self.client.rename(&container.id, name).await?;
            }
        }
        Ok(())
    }

    /// What the agent must remember about each service that has containers, for repairs and rollbacks.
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
}

/// The files that this deployment overwrites even if a container has changed them. Only a new revision overwrites any.
fn forced_files(before: &Saved, record: &Record, spec: &Compose) -> Vec<String> {
    if let Some(old) = &before.record
        && old.hash == record.hash
        && old.intent.revision == record.intent.revision
    {
        return Vec::new();
    }
    spec.files.keys().filter(|path| spec.overwrites(path)).cloned().collect()
}

/// The value for [`Startup::old`]. `containers` are those from before this attempt.
fn proven_containers<'a>(before: &Saved, record: &Record, containers: &'a [Container]) -> Option<&'a [Container]> {
    let old = before.record.as_ref()?;
    if !is_update(old, record) {
        return None;
    }
    // The containers of an interrupted attempt have not passed their health check period either.
    if before.unfinished.is_some() {
        return Some(&[]);
    }
    Some(containers)
}

/// `NAME`, if a container has the temporary name `ID_NAME`. `ID` is a short container id.
fn without_temporary_prefix(name: &str) -> Option<&str> {
    let (prefix, rest) = name.split_once('_')?;
    let is_id = prefix.len() == 12 && prefix.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then_some(rest)
}
