//! The whole product on one seeded voyage, which begins on `753cf511` and ends on this build.
//!
//! The [`Fleet`] has a hub, the cluster `aurora` and the machine `tablet`. The voyage is a row of legs. In each, software
//! rolls out and one [`Mishap`] strikes while the applications write. Then the fleet must converge by itself, and every
//! place must agree with the [`Logbook`]. After a third of the time, the hub upgrades all of them.
//!
//! After the set-up, the test gives commands only at the hub. At a site it only acts as an application, causes a mishap, or
//! looks.

mod applications;
mod fleet;
mod logbook;
mod mishaps;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use peat_cluster::wait_for;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use super::with_cluster;
use fleet::{Fleet, Place};
use logbook::Logbook;
use mishaps::Mishap;

/// For the hub's status to become true. On a satellite link, a silent connection counts as lost only after 150 s.
const STATUS_TIMEOUT: Duration = Duration::from_secs(180);
/// For the fleet to recover from a mishap, and for a rollout.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(240);
/// For the binaries to cross a satellite link.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(1200);

/// The writes before, during and after each mishap, beside those that are made while the test waits.
const WRITES: usize = 12;

/// Memory and disk count as level while they stay below one and a half times their first figure on this build, and this much.
const SLACK_KIB: u64 = 16 << 10;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn fleet_keeps_every_write_through_mishaps_and_its_own_upgrade() -> Result<()> {
    let seconds = std::env::var("PEAT_VOYAGE_SECS").map_or(Ok(0), |text| text.parse()).context("PEAT_VOYAGE_SECS")?;
    let seed = peat_cluster::seed();
    with_cluster("voyage-hub", async |hub| {
        with_cluster("voyage-ship", async |ship| {
            let Some(fleet) = Fleet::set_up(hub, ship, seed).await? else { return Ok(()) };
            let rng = StdRng::seed_from_u64(seed);
            let logbook = Logbook::default();
            let mut voyage = Voyage {
                fleet,
                logbook,
                rng,
                legs: 0,
                mishaps: Vec::new(),
                is_upgraded: false,
                is_machine_damaged: false,
            };
            let outcome = voyage.sail(Duration::from_secs(seconds)).await;
            voyage.fleet.explain(outcome)
        })
        .await
    })
    .await
}

struct Voyage {
    fleet: Fleet,
    logbook: Logbook,
    rng: StdRng,
    legs: usize,
    /// Those that are still to come, before all are shuffled again.
    mishaps: Vec<Mishap>,
    is_upgraded: bool,
    /// Whether the machine may lack documents that it has written, because its disk was damaged in this leg.
    is_machine_damaged: bool,
}

impl Voyage {
    /// However short `duration` is, one leg is sailed before the upgrade, and two after it.
    async fn sail(&mut self, duration: Duration) -> Result<()> {
        let began = Instant::now();
        self.revoke_a_stolen_site().await?;
        loop {
            self.sail_leg().await?;
            if began.elapsed() >= duration / 3 {
                break;
            }
        }
        self.upgrade().await?;
        self.sail_level_until(began + duration).await?;
        self.fleet.until(RECOVERY_TIMEOUT, "hub peat check && aboard check").await?;
        // The hub reports a clone for ten minutes, which would hide any other trouble of the machine. So this comes last.
        self.fleet.report("a clone of the machine");
        self.strike(Mishap::ClonedDisk).await?;
        self.write(WRITES);
        self.await_all_writes().await?;
        self.fleet.report(&self.logbook.summary());
        self.notices_a_planted_loss()
    }

    /// Compares memory and disk after each leg, because a power cut would hide what a process has leaked before it.
    async fn sail_level_until(&mut self, end: Instant) -> Result<()> {
        self.sail_leg().await?;
        let first = self.fleet.usage()?;
        self.fleet.report(&format!("in KiB: {first:?}"));
        loop {
            self.sail_leg().await?;
            let present = self.fleet.usage()?;
            self.fleet.report(&format!("in KiB: {:?}", Vec::from_iter(present.iter().map(|(_, figure)| figure))));
            for ((name, first), (_, present)) in first.iter().zip(present) {
                ensure!(present <= first * 3 / 2 + SLACK_KIB, "{name} has grown from {first} to {present} KiB");
            }
            if Instant::now() >= end {
                return Ok(());
            }
        }
    }

    async fn sail_leg(&mut self) -> Result<()> {
        self.legs += 1;
        let mishap = self.next_mishap();
        self.fleet.report(&format!("leg {}: {mishap:?}", self.legs));
        self.retire_checked_data()?;
        // The ship gets its application by the rollout of the first leg.
        if self.legs > 1 {
            self.write_at_each_place()?;
        }
        self.begin_rollouts()?;
        self.write(WRITES);
        self.strike(mishap).await?;
        self.write(WRITES);
        self.complete_rollouts().await?;
        self.converge().await
    }

    fn next_mishap(&mut self) -> Mishap {
        loop {
            if let Some(mishap) = self.mishaps.pop() {
                return mishap;
            }
            self.mishaps = Mishap::ALWAYS.to_vec();
            if self.is_upgraded {
                self.mishaps.extend(Mishap::AFTER_THE_UPGRADE);
            }
            self.mishaps.shuffle(&mut self.rng);
        }
    }

    /// The release replaces the ship's application together with its sidecar, whose writes must then be handed over.
    fn begin_rollouts(&mut self) -> Result<()> {
        self.fleet.run(&format!("release_application {0} && deploy_workload {0}", self.legs)).map(drop)
    }

    /// Once the hub reports a rollout as complete, the site must run it.
    async fn complete_rollouts(&mut self) -> Result<()> {
        self.sail_until(RECOVERY_TIMEOUT, "shows app Complete && headquarters rollout status web --timeout 2s").await?;
        self.sail_until(STATUS_TIMEOUT, &format!("application_runs {0} && workload_runs {0}", self.legs)).await
    }

    /// As the manual says: the hub first, and then its sites.
    async fn upgrade(&mut self) -> Result<()> {
        self.fleet.report("the upgrade of the hub");
        self.fleet.run("upgrade_operator")?;
        self.sail_until(RECOVERY_TIMEOUT, "hub_stores_are_upgraded && hub peat status --wait --timeout 2s").await?;
        self.fleet.run("upgrade_hub_applications")?;
        self.sail_until(RECOVERY_TIMEOUT, "hub_applications_are_ready").await?;

        self.fleet.report("the upgrade of the sites; the machine first gets an agent that crashes");
        self.fleet.until(RECOVERY_TIMEOUT, "push_upgrade").await?;
        self.fleet.run("deliver_upgrade && deploy_system crash 'agent: /crashes'")?;
        let halted = "headquarters deployment describe peat-system | grep 'halted.*does not stay up'";
        self.sail_until(RECOVERY_TIMEOUT, halted).await?;
        self.fleet.run("deploy_system new 'agent: /usr/bin/peat-agent, node: /usr/bin/peat-node'")?;
        let complete = "shows peat-operator Complete && headquarters rollout status peat-system --timeout 2s";
        self.sail_until(UPGRADE_TIMEOUT, complete).await?;
        self.fleet.report("the hub shows both upgrades as complete");
        self.sail_until(RECOVERY_TIMEOUT, "machine_is_upgraded").await?;
        self.sail_until(RECOVERY_TIMEOUT, "ship_is_upgraded").await?;
        self.sail_until(STATUS_TIMEOUT, "shows_new_version aurora && shows_new_version tablet").await?;
        self.is_upgraded = true;
        // This build meets each mishap once before it meets any twice.
        self.mishaps.clear();
        self.converge().await
    }

    /// The site writes again after its revocation, and goes on trying to connect for the whole voyage.
    async fn revoke_a_stolen_site(&mut self) -> Result<()> {
        self.fleet.until(STATUS_TIMEOUT, "at stolen doc put logs stolen:before {} --stored-by 1").await?;
        self.logbook.record("stolen:before", Some("{}"), true);
        self.fleet.run("hub get peatpeer stolen -o yaml > stolen.yaml && hub peat revoke stolen --yes")?;
        self.fleet.until(STATUS_TIMEOUT, "grep 'revoked this key' stolen.log").await?;
        self.fleet.run("at stolen doc put logs stolen:after {}").map(drop)
    }

    /// Repeats `script` until it succeeds, while the applications write.
    async fn sail_until(&mut self, timeout: Duration, script: &str) -> Result<()> {
        wait_for(timeout, script, async || {
            self.write(1);
            self.fleet.run(script).map(drop).map_err(|error| format!("{error:#}"))
        })
        .await
    }

    /// The applications pause, until the hub shows both sites as connected and every place agrees with the logbook.
    async fn converge(&mut self) -> Result<()> {
        self.fleet.until(RECOVERY_TIMEOUT, "is_connected aurora && is_connected tablet").await?;
        self.await_all_writes().await?;
        self.is_machine_damaged = false;
        self.fleet.run("is_not_connected stolen").map(drop)
    }

    async fn await_all_writes(&mut self) -> Result<()> {
        wait_for(RECOVERY_TIMEOUT, "all acknowledged writes", async || {
            self.check().map_err(|error| format!("{error:#}"))
        })
        .await
    }

    /// The check is worth something only if it can fail. So a document disappears behind the logbook's back.
    fn notices_a_planted_loss(&mut self) -> Result<()> {
        let id = self.logbook.present_documents().pop().context("the last leg has written no document")?;
        self.fleet.run(&format!("at {} doc delete logs {id}", Place::Hub))?;
        let error = self.check().err().context("the planted loss was not noticed")?;
        ensure!(format!("{error:#}").contains(&id), "{id} is lost, but the check reports: {error:#}");
        Ok(())
    }
}
