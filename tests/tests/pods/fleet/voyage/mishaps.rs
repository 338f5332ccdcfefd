//! What goes wrong on the voyage. Each mishap ends as it would at sea, without a step at a site.

use anyhow::Result;
use peat_test_kit::link::Conditions;
use rand::Rng as _;

use super::fleet::SATELLITE;
use super::{RECOVERY_TIMEOUT, STATUS_TIMEOUT, Voyage, WRITES};

#[derive(Debug, Clone, Copy)]
pub(super) enum Mishap {
    OutageOfTheShip,
    OutageOfTheMachine,
    PowerCutAtTheHub,
    PowerCutOnTheShip,
    PowerCutOfTheMachine,
    FullDisk,
    MistypedAddress,
    PrunedSites,
    OldManifest,
    OldDiskImage,
    FlippedBit,
    ClockAhead,
    ClockBehind,
    ClonedDisk,
}

impl Mishap {
    /// Those that strike both releases.
    pub(super) const ALWAYS: [Self; 9] = [
        Self::OutageOfTheShip,
        Self::OutageOfTheMachine,
        Self::PowerCutAtTheHub,
        Self::PowerCutOnTheShip,
        Self::PowerCutOfTheMachine,
        Self::FullDisk,
        Self::MistypedAddress,
        Self::PrunedSites,
        Self::OldManifest,
    ];

    /// Those that strike only this build, because a fault that they showed in `753cf511` could not be corrected.
    pub(super) const AFTER_THE_UPGRADE: [Self; 4] =
        [Self::OldDiskImage, Self::FlippedBit, Self::ClockAhead, Self::ClockBehind];
}

impl Voyage {
    /// Returns when the cause is gone. The fleet may not have recovered by then.
    pub(super) async fn strike(&mut self, mishap: Mishap) -> Result<()> {
        match mishap {
            Mishap::OutageOfTheShip => {
                self.fleet.ship.set_site_link(false).await?;
                self.sail_while_the_hub_shows("has_state aurora Away").await?;
                self.fleet.ship.set_site_link(true).await
            }
            Mishap::OutageOfTheMachine => {
                self.fleet.set_satellite(Conditions::CUT);
                self.sail_while_the_hub_shows("has_state tablet Away").await?;
                self.fleet.set_satellite(SATELLITE);
                Ok(())
            }
            Mishap::PowerCutAtTheHub => {
                self.fleet.hub.reboot_node().await?;
                self.sail_until(RECOVERY_TIMEOUT, "at hub status && headquarters fleet").await
            }
            Mishap::PowerCutOnTheShip => self.fleet.ship.reboot_node().await,
            Mishap::PowerCutOfTheMachine => {
                self.fleet.run("cut_power")?;
                let writes = self.rng.random_range(0..WRITES);
                self.write(writes);
                self.fleet.run("boot").map(drop)
            }
            Mishap::FullDisk => {
                // The node makes room by evicting cached files, so the other program goes on filling the disk.
                self.sail_while_the_hub_shows("fill_disk && needs_attention tablet").await?;
                self.fleet.run("free_disk").map(drop)
            }
            Mishap::MistypedAddress => {
                // The machine restarts meanwhile, so it must remember the address that has worked.
                self.fleet.run("announce '[\"127.0.0.1:9\"]'")?;
                self.write(WRITES);
                self.fleet.run("cut_power && boot")?;
                self.write(WRITES);
                self.fleet.run("announce null").map(drop)
            }
            Mishap::PrunedSites => {
                self.fleet.run("hub delete peatpeer aurora tablet")?;
                self.sail_while_the_hub_shows("is_not_connected aurora && is_not_connected tablet").await?;
                self.fleet.run("hub peat resume --all").map(drop)
            }
            Mishap::OldManifest => self.apply_the_manifest_of_the_revoked_site(),
            Mishap::OldDiskImage => {
                self.fleet.run("cut_power && copy_disk && boot")?;
                self.write(2 * WRITES);
                self.damage_the_disk("restore_disk").await
            }
            Mishap::FlippedBit => {
                let number: u32 = self.rng.random();
                self.damage_the_disk(&format!("flip_bit {number}")).await
            }
            Mishap::ClockAhead => self.boot_with_a_wrong_clock("+3y").await,
            Mishap::ClockBehind => self.boot_with_a_wrong_clock("-3y").await,
            Mishap::ClonedDisk => {
                self.fleet.run("cut_power && copy_disk && boot && start_clone")?;
                self.sail_while_the_hub_shows("has_state tablet Cloned").await?;
                self.fleet.run("stop_clone").map(drop)
            }
        }
    }

    /// The machine must sync while its clock is still wrong. Then the clock is corrected under the running programs.
    async fn boot_with_a_wrong_clock(&mut self, offset: &str) -> Result<()> {
        self.fleet.run(&format!("cut_power && boot_with_clock {offset}"))?;
        self.sail_while_the_hub_shows("has_state tablet ClockWrong").await?;
        self.await_all_writes().await?;
        self.fleet.run("correct_clock").map(drop)
    }

    /// Runs `script` on the disk of the machine while it is off. No node can bring back a write that only the damaged
    /// disk had, so the fleet converges first.
    async fn damage_the_disk(&mut self, script: &str) -> Result<()> {
        self.converge().await?;
        let damage = self.fleet.run(&format!("cut_power && {script}"))?;
        self.fleet.report(damage.trim());
        self.is_machine_damaged = true;
        self.fleet.run("boot").map(drop)
    }

    /// The hub must show the trouble soon. The applications go on for a while after that.
    async fn sail_while_the_hub_shows(&mut self, status: &str) -> Result<()> {
        self.sail_until(STATUS_TIMEOUT, status).await?;
        self.write(WRITES);
        Ok(())
    }

    /// The hub must ignore the manifest. The logbook notices if the site gets through.
    fn apply_the_manifest_of_the_revoked_site(&mut self) -> Result<()> {
        self.fleet.run("sed '/^  \\(resourceVersion\\|uid\\):/d' stolen.yaml | hub apply -f -")?;
        self.fleet.run("restart_stolen")?;
        self.write(2 * WRITES);
        self.fleet.run("is_not_connected stolen && hub delete peatpeer stolen").map(drop)
    }
}
