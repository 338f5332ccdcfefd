//! Seeded histories of the commands that change a delivery, with restores of the backup of any earlier step.
//!
//! What a site serves may change only as the command has said before it acted.

use anyhow::{Context as _, Result, ensure};
use peat_cluster::wait_for;
use peat_test_kit::node::peat_node;
use peat_test_kit::run;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::super::place::{TIMEOUT, command};
use super::{Hub, Ship};

const SITES: [&str; 2] = ["aurora", "boreas"];
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
const WAIT: &str = "--wait --timeout=2m";

#[derive(Debug, Clone, Copy)]
enum Step {
    Deliver,
    Undo,
    PauseAndResume,
    Delete,
    /// As `kubectl peat restore` does, with its annotation.
    Restore,
    /// As a snapshot of etcd does.
    RestoreUnmarked,
}

struct Fleet {
    random: StdRng,
    hub: Hub,
    ships: [Ship; 2],
    /// The PeatDelivery after each step. The backup of the hub's store is in a file of that number.
    backups: Vec<Value>,
    history: Vec<String>,
}

impl Fleet {
    /// The digest that each site serves, or nothing.
    fn served(&mut self) -> [String; 2] {
        self.ships.each_ref().map(|ship| self.hub.pull(ship, "app:current").concat())
    }

    async fn object(&self) -> Result<Value> {
        Ok(serde_json::from_str(&self.hub.place.kubectl(&["get", "peatdelivery/app", "-o=json"]).await?)?)
    }

    /// Takes a step, and returns what it has announced.
    async fn take(&mut self, step: Step) -> Result<String> {
        match step {
            Step::Deliver => {
                let image = format!("app:{}", self.backups.len());
                self.hub.shell.run(&format!("image {image} 1000"));
                let to = ["*", "aurora", "boreas", "aurora,boreas"].choose(&mut self.random).context("no choice")?;
                let deliver = format!("deliver app {image} --to={to} --goal=staged --waves=none");
                let said = self.hub.notes(&format!("{deliver} --dry-run")).await?;
                self.hub.peat(&format!("{deliver} {WAIT}")).await?;
                Ok(said)
            }
            Step::Undo => match self.hub.notes(&format!("rollout undo app {WAIT}")).await {
                Err(error) if error.to_string().contains("no earlier release") => Ok(String::new()),
                result => result,
            },
            Step::PauseAndResume => {
                self.hub.peat("rollout pause app").await?;
                self.hub.notes(&format!("rollout resume app {WAIT}")).await
            }
            Step::Delete => self.hub.notes(&format!("delivery delete app {WAIT}")).await,
            Step::Restore => self.restore(true).await.map(|()| String::new()),
            Step::RestoreUnmarked => self.restore(false).await.map(|()| String::new()),
        }
    }

    async fn back_up(&mut self) -> Result<()> {
        let file = self.hub.files.path(&format!("backup-{}", self.backups.len()));
        let key = self.hub.files.write("backup.key", KEY);
        let data = format!("--data-dir={}", self.hub.store.data().display());
        command(&self.hub.store, &["backup", &file, "--complete", "--key-file", &key, &data]).await?;
        self.backups.push(self.object().await?);
        Ok(())
    }

    async fn restore(&mut self, is_marked: bool) -> Result<()> {
        let number = self.random.random_range(0..self.backups.len());
        self.history.push(format!("the backup of step {number}"));
        self.hub.store.kill();
        std::fs::remove_dir_all(self.hub.store.data())?;
        let [file, key] = [&format!("backup-{number}"), "backup.key"].map(|name| self.hub.files.path(name));
        run(peat_node(&["restore", &file, "--key-file", &key, "--data-dir"]).arg(self.hub.store.data()));

        let mut backup = self.backups[number].clone();
        if is_marked {
            backup["metadata"]["annotations"]["peat.mesh/restored"] = "1".into();
        }
        let annotations = backup["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
        let operations = json!([
            { "op": "add", "path": "/metadata/annotations", "value": annotations },
            { "op": "add", "path": "/spec", "value": backup["spec"] },
        ]);
        self.hub.place.kubectl(&["patch", "peatdelivery/app", "--type=json", "-p", &operations.to_string()]).await?;
        // A snapshot has a status about its own spec. Without conditions, the next ones are known to be new.
        let mut status = backup["status"].take();
        status["observedGeneration"] = self.object().await?["metadata"]["generation"].take();
        status["conditions"] = json!([]);
        let apply = json!({
            "apiVersion": backup["apiVersion"], "kind": backup["kind"], "metadata": { "name": "app" }, "status": status,
        });
        let file = self.hub.files.write("status.json", &apply.to_string());
        let manager = "--field-manager=peat-operator-delivery";
        self.hub.place.kubectl(&["apply", "--server-side", "--subresource=status", manager, "-f", &file]).await?;

        self.hub.restart().await?;
        self.wait_for_reports().await
    }

    /// Waits until the hub has the present report of each site, and has drawn its conclusion from them.
    async fn wait_for_reports(&self) -> Result<()> {
        wait_for(TIMEOUT, "the reports of the sites", async || {
            let shown: Value = serde_json::from_str(&self.hub.peat("delivery describe app --output=json").await?)?;
            for (name, ship) in SITES.into_iter().zip(&self.ships) {
                let id = format!("{name}:report:app");
                let report = ship.stores[0].get("peat.deliveries", &id).await;
                ensure!(self.hub.store.get("peat.deliveries", &id).await == report, "{id} is on its way");
                let report: Value = serde_json::from_str(report.as_deref().unwrap_or("{}"))?;
                let body: Value = serde_json::from_str(report["body"].as_str().unwrap_or("{}"))?;
                ensure!(shown["sites"][name]["serving"] == body["serving"]["id"], "{name} serves {body}: {shown}");
                self.hub.place.wait_for_site(name, "Connected").await?;
            }
            let conditions = shown["delivery"]["status"]["conditions"].as_array().context("no conditions")?;
            let is_final = |it: &Value| ["Restored", "Complete", "Withdrawn"].iter().any(|end| it["reason"] == *end);
            ensure!(conditions.iter().any(is_final), "{shown}");
            Ok(())
        })
        .await
    }

    async fn step(&mut self, step: Step) -> Result<()> {
        let before = self.served();
        let said = self.take(step).await?;
        self.history.push(format!("{step:?}: {said}"));
        let after = self.served();
        for (index, name) in SITES.into_iter().enumerate() {
            let lines = said.lines().filter_map(|line| line.split_once(": "));
            let effect = lines.filter(|(sites, _)| sites.contains(name)).map(|(_, effect)| effect).next_back();
            let is_announced = effect.is_some_and(|it| it.starts_with("switches") || it.starts_with("gains"));
            let has_changed = before[index] != after[index];
            let is_as_said = match step {
                Step::Delete => after[index].is_empty(),
                // They ask only before workloads restart, so they do not announce a site's first release.
                Step::Undo | Step::PauseAndResume if before[index].is_empty() => has_changed || !is_announced,
                _ => has_changed == is_announced,
            };
            ensure!(is_as_said, "{name} has gone from {:?} to {:?}", before[index], after[index]);
        }
        self.back_up().await
    }
}

/// `rounds`: how often it takes each kind of step.
async fn tell(seed: u64, rounds: usize) -> Result<()> {
    use Step::{Delete, Deliver, PauseAndResume, Restore, RestoreUnmarked, Undo};
    let hub = Hub::start(&[]).await?;
    let ships = tokio::try_join!(hub.ship(SITES[0], 1, &[]), hub.ship(SITES[1], 1, &[]))?.into();
    let mut fleet = Fleet { random: StdRng::seed_from_u64(seed), hub, ships, backups: Vec::new(), history: Vec::new() };
    let mut steps = [Deliver, Undo, PauseAndResume, Delete, Restore, RestoreUnmarked].repeat(rounds);
    steps.shuffle(&mut fleet.random);
    for step in [Deliver, Deliver].into_iter().chain(steps).chain([Deliver]) {
        let result = fleet.step(step).await;
        result.with_context(|| format!("seed {seed}, {step:?} after {:#?}", fleet.history))?;
    }
    for place in fleet.ships.map(|ship| ship.place).into_iter().chain([fleet.hub.place]) {
        place.namespace.delete().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sites_change_only_as_the_commands_have_said() -> Result<()> {
    tell(0, 1).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn in_many_histories_sites_change_only_as_announced() -> Result<()> {
    tokio::try_join!(tell(1, 3), tell(2, 3), tell(3, 3)).map(drop)
}
