//! Peat itself as a workload. [ADR 54](../../../docs/adr/0054-machines-upgrade-themselves.md) has the reasons.
//!
//! The agent stages a revision beside the one that runs, and requests a trial. The [`guard`] switches both services to
//! it. The new agent confirms it when headquarters has answered, and otherwise the guard switches back. Afterwards the
//! [`watchdog`] can still return to an earlier revision.

mod contact;
mod fallbacks;
mod folder;
pub mod guard;
mod stage;
mod systemd;
pub mod watchdog;

pub use contact::Contact;
pub(crate) use folder::{ISSUERS, PACKAGED, current_file};

use super::mesh::MeshSource;
use super::{LogOptions, LogPart, LogStream, OnProgress, Runtime, Usage, storage};
use folder::{Folder, LABEL, OBSTACLE, OUTPUT, REASON};
use futures::stream::{self, BoxStream, StreamExt as _};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{Instance, InstanceState};
use peat_agent_core::record::{Data, Desired, Record};
use peat_agent_core::spec::{SYSTEM_ID, Spec, SpecHash};
use peat_agent_core::upgrade::{Step, SwitchAttempt};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::info;

/// How often the step of a trial is read.
const INTERVAL: Duration = Duration::from_secs(1);

/// Where the revisions are, and what their trials need.
#[derive(Debug)]
pub struct Config {
    /// The directory that the units of the packages read.
    pub dir: PathBuf,
    /// How long a new agent must run before it confirms its revision.
    pub health_check_period: Duration,
    /// Has the binaries.
    pub mesh: Arc<MeshSource>,
    /// Asks headquarters for an answer.
    pub contact: Arc<Contact>,
}

/// Upgrades and reconfigures the node and the agent of this machine.
#[derive(Debug)]
pub struct System {
    folder: Folder,
    mesh: Arc<MeshSource>,
    contact: Arc<Contact>,
    /// The revision that this process was started from.
    running: Option<String>,
    stable_at: Instant,
    /// Those of the last contact before a switch. See [`SwitchAttempt::faults`].
    faults: Mutex<BTreeSet<String>>,
}

impl System {
    /// Must be called when the process starts, because it reads which revision that is.
    pub fn new(Config { dir, health_check_period, mesh, contact }: Config) -> Self {
        let folder = Folder(dir);
        let running = folder.current().ok().flatten();
        let stable_at = Instant::now() + health_check_period;
        Self { folder, mesh, contact, running, stable_at, faults: Mutex::default() }
    }

    fn failed(&self, error: &io::Error) -> Failure {
        storage::failure(self.folder.0.display(), error)
    }

    /// Waits for the end of an open trial, and fails if the trial of this order has failed.
    async fn settle(&self, record: &Record, progress: OnProgress<'_>) -> Result<(), Failure> {
        while let Some((step, attempt)) = self.attempt()? {
            let is_ordered = attempt.revision == record.hash.0;
            match step {
                Step::Failed if is_ordered && attempt.ordered_at == record.updated_at => return Err(self.failure()),
                Step::Failed => break,
                Step::Switched if !is_ordered => self.folder.give_up("a newer order has replaced it"),
                Step::Switched if self.running.as_ref() == Some(&attempt.revision) => {
                    progress("it runs on trial, until headquarters answers".to_owned());
                    self.confirm(&attempt).await.map_err(|error| self.failed(&error))?;
                }
                // Without the guard, nothing has changed yet. Otherwise systemd keeps it running.
                Step::Requested => systemd::start_guard().await?,
                Step::Switched | Step::Reverting => progress("the services restart".to_owned()),
            }
            sleep(INTERVAL).await;
        }
        Ok(())
    }

    /// Ends the trial if headquarters answers, and nothing is broken that worked before.
    async fn confirm(&self, attempt: &SwitchAttempt) -> io::Result<()> {
        sleep_until(self.stable_at).await;
        let faults = self.contact.reach(|obstacle| self.folder.note(OBSTACLE, obstacle)).await;
        if let Some(fault) = faults.difference(&attempt.faults).next() {
            self.folder.note(OBSTACLE, fault);
            // Each further challenge crosses the link.
            sleep(INTERVAL * 10).await;
        } else if self.folder.confirm()? {
            info!("headquarters has answered, so this revision of Peat stays");
        }
        Ok(())
    }

    fn failure(&self) -> Failure {
        let parts = [REASON, OBSTACLE].map(|name| self.folder.read(name).unwrap_or_default());
        let parts = parts.iter().map(String::as_str).filter(|part| !part.is_empty());
        let reason = Vec::from_iter(["the machine has switched back"].into_iter().chain(parts)).join(": ");
        let output = self.folder.read(OUTPUT).unwrap_or_default();
        Failure { is_final: true, output, ..Failure::new(Cause::Crashed, reason) }
    }

    fn attempt(&self) -> Result<Option<(Step, SwitchAttempt)>, Failure> {
        self.folder.attempt().map_err(|error| self.failed(&error))
    }

    fn current(&self) -> Result<Option<String>, Failure> {
        self.folder.current().map_err(|error| self.failed(&error))
    }

    fn is_current(&self, record: &Record) -> Result<bool, Failure> {
        Ok(self.current()?.as_ref() == Some(&record.hash.0))
    }
}

fn spec(record: &Record) -> Result<&peat_agent_core::spec::System, Failure> {
    match &record.intent.spec {
        Spec::System(spec) => Ok(spec),
        other => Err(Failure::new(Cause::Internal, format!("{} is a {} workload", record.id, other.kind()))),
    }
}

#[async_trait::async_trait]
impl Runtime for System {
    async fn ping(&self) -> Result<(), Failure> {
        Ok(())
    }

    async fn list(&self) -> Result<BTreeMap<WorkloadId, Instance>, Failure> {
        let Ok(id) = WorkloadId::parse(SYSTEM_ID) else { return Ok(BTreeMap::new()) };
        Ok(self.observe(&id).await?.map(|instance| (id, instance)).into_iter().collect())
    }

    /// The last revision that was confirmed.
    async fn observe(&self, id: &WorkloadId) -> Result<Option<Instance>, Failure> {
        let open = self.attempt()?.filter(|(step, _)| *step != Step::Failed);
        let drift = if open.is_some() { "another revision is on trial" } else { "" };
        let confirmed = match open {
            Some((_, attempt)) => attempt.previous,
            None => self.current()?,
        };
        if id.as_str() != SYSTEM_ID {
            return Ok(None);
        }
        Ok(confirmed.and_then(|hash| {
            Some(Instance {
                revision: self.folder.read(&format!("{hash}/{LABEL}"))?,
                hash: Some(SpecHash(hash)),
                state: InstanceState::Running,
                drift: drift.to_owned(),
                started_at: 0,
                health_check_period: Default::default(),
                details: BTreeMap::new(),
                record: None,
            })
        }))
    }

    /// Also ends an open trial, and waits for an answer of headquarters.
    async fn prepare(&self, record: &Record, progress: OnProgress<'_>) -> Result<(), Failure> {
        // No order stops Peat, so such a record only names files to fetch ahead.
        let is_ahead = record.intent.desired == Desired::Stopped;
        if !is_ahead {
            self.settle(record, progress).await?;
        }
        if self.is_current(record)? {
            return Ok(());
        }
        if !is_ahead {
            // The revision that runs has its binaries in its own directory, so those of failed ones can go now.
            self.mesh.deployed(record).await;
        }
        for (name, file) in spec(record)?.binaries() {
            let bases = [current_file(&self.folder.0, name), Path::new(PACKAGED).join(name)];
            self.mesh.derive(&record.id, (name, file), &bases, progress).await?;
        }
        self.mesh.fetch_files(record, progress).await?;
        if is_ahead {
            return Ok(());
        }
        stage::stage(&self.folder, record, spec(record)?, &self.mesh.folder(&record.id)).await?;
        // A trial that begins during an outage could only fail.
        let faults = self.contact.reach(|obstacle| progress(format!("it waits before it switches: {obstacle}"))).await;
        *self.faults.lock().unwrap_or_else(PoisonError::into_inner) = faults;
        Ok(())
    }

    /// The guard ends this process. The next one goes on in [`Self::prepare`].
    async fn deploy(&self, record: &Record) -> Result<(), Failure> {
        if !self.is_current(record)? {
            let attempt = SwitchAttempt {
                revision: record.hash.0.clone(),
                previous: self.current()?,
                ordered_at: record.updated_at,
                deadline_seconds: spec(record)?.deadline_seconds,
                faults: self.faults.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            };
            self.folder.request(&attempt).map_err(|error| self.failed(&error))?;
            self.settle(record, &drop).await?;
        }
        // Before the label, so that this is repeated after a crash.
        fallbacks::keep(&self.folder, &record.hash.0, record.updated_at).map_err(|error| self.failed(&error))?;
        watchdog::start(&self.folder.0).await;
        let label = format!("{}/{LABEL}", record.hash);
        self.folder.write(&label, &record.intent.revision).map_err(|error| self.failed(&error))?;
        self.mesh.deployed(record).await;
        Ok(())
    }

    async fn start(&self, _: &WorkloadId) -> Result<(), Failure> {
        Ok(())
    }

    async fn stop(&self, _: &WorkloadId) -> Result<(), Failure> {
        Err(Failure::new(Cause::InvalidSpec, "Peat cannot stop itself"))
    }

    /// The services stay as they are: the packages may have neither the present signers nor the present key.
    async fn remove(&self, id: &WorkloadId, _: Data) -> Result<(), Failure> {
        let Some(hash) = self.observe(id).await?.and_then(|instance| instance.hash) else { return Ok(()) };
        self.folder.remove(&format!("{hash}/{LABEL}")).map_err(|error| self.failed(&error))
    }

    async fn remove_leftovers(&self, record: &Record) -> Result<(), Failure> {
        self.mesh.deleted(&record.id).await;
        Ok(())
    }

    async fn watch(&self) -> Result<BoxStream<'static, WorkloadId>, Failure> {
        Ok(stream::pending().boxed())
    }

    async fn logs(&self, _: &WorkloadId, options: LogOptions) -> Result<LogStream, Failure> {
        if options.follow {
            return Err(Failure::new(Cause::InvalidSpec, "follow this log with `journalctl -f -u 'peat-*'`"));
        }
        let data = systemd::journal(options.tail.unwrap_or(1000), options.since).await?.into();
        Ok(stream::iter([Ok(LogPart { data, ..LogPart::default() })]).boxed())
    }

    async fn usage(&self) -> Result<BTreeMap<WorkloadId, Usage>, Failure> {
        Ok(BTreeMap::new())
    }
}
