//! `peat-agent watchdog`: leaves a confirmed revision after a crash loop or a lasting loss of contact.
//!
//! It only decides. It writes the step [`Step::Reverting`], which the [`guard`](super::guard) of any release executes.

use super::folder::{CRASHED, Folder, OBSTACLE, PACKAGED, REASON};
use super::systemd;
use peat_agent_core::fallback::{CrashLoop, Ring, has_lost_contact};
use peat_agent_core::record::Time;
use peat_agent_core::upgrade::{Step, SwitchAttempt};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::warn;

const INTERVAL: Duration = Duration::from_secs(10);

/// How often the node is asked for its peers.
const CONTACT_INTERVAL: Duration = Duration::from_secs(60);

/// The file with the minutes for which the node has had no peer. Some machines are switched off every night.
const NO_PEER_FILE: &str = "alone";
const MINUTES_BETWEEN_WRITES: u64 = 60;

/// Why a revision is left.
enum Fault {
    CrashLoop(&'static str),
    NoContact,
}

/// Starts its service, if the machine has a revision to return to.
pub async fn start(dir: &Path) {
    if !Folder(dir.to_owned()).ring().revisions.is_empty()
        && let Err(failure) = systemd::start_watchdog(dir).await
    {
        warn!(%failure, "the watchdog does not run, so a revision that fails from now on stays");
    }
}

/// Returns at once if the machine has no revision to return to, and otherwise never.
pub async fn run(dir: PathBuf) {
    let folder = Folder(dir);
    if folder.ring().revisions.is_empty() {
        return;
    }
    let minutes_alone = folder.read(NO_PEER_FILE).and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let started = Instant::now();
    let crashes = CrashLoop::default();
    let mut watchdog = Watchdog { folder, started, crashes, minutes_alone, asked_at: started };
    loop {
        if let Err(error) = watchdog.step().await {
            warn!(%error, "cannot read or change the revisions of Peat");
        }
        sleep(INTERVAL).await;
    }
}

struct Watchdog {
    folder: Folder,
    started: Instant,
    crashes: CrashLoop,
    minutes_alone: u64,
    asked_at: Instant,
}

impl Watchdog {
    async fn step(&mut self) -> io::Result<()> {
        let last_attempt = self.folder.attempt()?;
        match last_attempt {
            // A start that has failed is repeated.
            Some((Step::Reverting, _)) => return systemd::start_guard().await.map_err(io::Error::other),
            // The guard judges a trial, and restarts during it say nothing about the revision that runs afterwards.
            Some((Step::Requested | Step::Switched, _)) => {
                self.crashes = CrashLoop::default();
                return Ok(());
            }
            Some((Step::Failed, _)) | None => {}
        }
        // Without the link, a person has returned the machine to its packages.
        let (Some(current), ring) = (self.folder.current()?, self.folder.ring()) else { return Ok(()) };
        let Some(fault) = self.fault(ring.is_confirmed(&current)).await else { return Ok(()) };
        let Some(next) = ring.after(&current).into_iter().find(|next| self.folder.0.join(next).is_dir()) else {
            return Ok(());
        };
        // With the time of its order, the agent reports the confirmed revision as failed. Without it, the agent gives it a
        // new trial when headquarters answers, which shows whether the revision or the link was the cause.
        let ordered_at = match fault {
            _ if ring.is_confirmed(next) => Time(0),
            _ if !ring.is_confirmed(&current) => last_attempt.map_or(Time(0), |(_, attempt)| attempt.ordered_at),
            Fault::CrashLoop(_) => ring.ordered_at,
            Fault::NoContact => Time(0),
        };
        self.leave(&ring, (&current, next), &fault, ordered_at)?;
        systemd::start_guard().await.map_err(io::Error::other)
    }

    async fn fault(&mut self, is_confirmed: bool) -> Option<Fault> {
        if let Some(service) = self.crashes.observe(&systemd::services().await, self.started.elapsed()) {
            return Some(Fault::CrashLoop(service));
        }
        if self.asked_at.elapsed() < CONTACT_INTERVAL {
            return None;
        }
        self.asked_at = Instant::now();
        let minutes = if has_peers().await? { 0 } else { self.minutes_alone + 1 };
        self.set_minutes_alone(minutes);
        has_lost_contact(Duration::from_secs(minutes * 60), is_confirmed).then_some(Fault::NoContact)
    }

    fn set_minutes_alone(&mut self, minutes: u64) {
        if minutes / MINUTES_BETWEEN_WRITES != self.minutes_alone / MINUTES_BETWEEN_WRITES {
            self.folder.note(NO_PEER_FILE, &minutes.to_string());
        }
        self.minutes_alone = minutes;
    }

    fn leave(&mut self, ring: &Ring, (current, next): (&str, &str), fault: &Fault, ordered_at: Time) -> io::Result<()> {
        let reason = match fault {
            Fault::CrashLoop(service) => format!("after its confirmation, {service} did not stay up"),
            Fault::NoContact => format!("the node has had no peer for {} hours", self.minutes_alone / 60),
        };
        warn!(current, next, reason, "leaving this revision of Peat");
        self.folder.note(REASON, &reason);
        self.folder.remove(OBSTACLE)?;
        if matches!(fault, Fault::CrashLoop(_)) {
            self.folder.note(&format!("{current}/{CRASHED}"), "");
        }
        self.folder.remove(&format!("{next}/{CRASHED}"))?;
        let revision = ring.revisions[0].clone();
        let previous = Some(next.to_owned());
        let attempt = SwitchAttempt { revision, previous, ordered_at, ..SwitchAttempt::default() };
        self.folder.write(Step::Reverting.name(), &serde_json::to_string(&attempt)?)?;
        self.crashes.record_switch(self.started.elapsed());
        self.set_minutes_alone(0);
        Ok(())
    }
}

/// None if the node does not answer, as when a person has stopped it.
async fn has_peers() -> Option<bool> {
    let status = systemd::run(&format!("{PACKAGED}/peat-node"), &["status", "--output=json"]).await.ok()?;
    Some(serde_json::from_str::<serde_json::Value>(&status).ok()?["peers"].as_u64()? > 0)
}
