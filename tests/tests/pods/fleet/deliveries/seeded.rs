//! Random steps of an administrator and a crew, with outages. `PEAT_DELIVERY_SEED` chooses others.

use std::collections::BTreeSet;
use std::io::Write as _;

use anyhow::{Context as _, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::{Story, tell};

#[derive(Debug, Clone, Copy)]
enum Step {
    Deliver,
    Relabel,
    Rename,
    Hold,
    Rollback,
    Withdraw,
    /// A backup of the hub has no PeatDeliveries, so Git applies the delivery again.
    Restore,
}

/// What the people have asked for.
struct Wishes {
    /// The number in the name of the delivery.
    name: u32,
    /// The last version that was built.
    newest: u32,
    is_selected: bool,
    is_held: bool,
    is_withdrawn: bool,
    /// The versions that the site has been allowed to run since it last ran the desired one.
    allowed: BTreeSet<String>,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn whatever_people_do_the_table_shows_what_runs_and_that_keeps_its_images_and_its_claim() -> Result<()> {
    let seed = std::env::var("PEAT_DELIVERY_SEED").map_or(Ok(1), |text| text.parse())?;
    tell(async |story| story.wander(seed).await.with_context(|| format!("seed {seed}"))).await
}

impl Story<'_> {
    async fn wander(&mut self, seed: u64) -> Result<()> {
        use Step::{Deliver, Hold, Relabel, Rename, Restore, Rollback, Withdraw};
        let mut rng = StdRng::seed_from_u64(seed);
        let mut steps = [[Deliver, Deliver, Relabel, Rename, Hold, Rollback, Withdraw, Restore]; 2].concat();
        steps.shuffle(&mut rng);
        self.run("LAYER=1000 && aboard registry setup flux | ship apply -f- && hub label peatpeer aurora fleet=true")?;
        self.run("chart shop && claim > shop/templates/claim.yaml && version shop-1 1 --wait --timeout 5m")?;
        let uid = "ship get -n shop pvc/data -o 'jsonpath={.metadata.uid} {.metadata.deletionTimestamp}'";
        let claim = self.run(uid)?;
        let allowed = BTreeSet::from(["1".to_owned()]);
        let mut wishes = Wishes { name: 1, newest: 1, is_selected: true, is_held: false, is_withdrawn: false, allowed };
        for step in steps.into_iter().chain([Deliver]) {
            let is_offline = rng.random_bool(0.25);
            writeln!(std::io::stderr(), "{step:?}, offline: {is_offline}")?;
            self.ship.set_site_link(!is_offline).await?;
            self.take(step, &mut wishes)?;
            if !is_offline {
                self.check_table(&mut wishes).await?;
            }
            // Each Kustomization applies its release again, as it does at its interval.
            self.run(
                "ship annotate -n flux-system kustomizations --all --overwrite reconcile.fluxcd.io/requestedAt=$RANDOM",
            )?;
            let version = self.run("running")?;
            ensure!(wishes.allowed.contains(version.trim()), "{version} runs after {step:?}: {:?}", wishes.allowed);
            self.run("pulls_again")?;
            ensure!(self.run(uid)? == claim, "the claim is deleted after {step:?}");
        }
        self.ship.set_site_link(true).await?;
        self.check_table(&mut wishes).await
    }

    fn take(&mut self, step: Step, wishes: &mut Wishes) -> Result<()> {
        let name = format!("shop-{}", wishes.name);
        let script = match step {
            Step::Deliver => {
                wishes.newest += 1;
                format!("version {name} {}", wishes.newest)
            }
            Step::Rename => {
                (wishes.name, wishes.newest) = (wishes.name + 1, wishes.newest + 1);
                format!("hub delete peatdelivery {name} && version shop-{} {}", wishes.name, wishes.newest)
            }
            Step::Relabel => {
                wishes.is_selected = !wishes.is_selected;
                format!("hub label --overwrite peatpeer aurora fleet={}", wishes.is_selected)
            }
            Step::Hold => {
                wishes.is_held = !wishes.is_held;
                format!("aboard updates hold {}", if wishes.is_held { "" } else { "--off" })
            }
            Step::Rollback => format!("hub peat rollout undo {name} 2> error || grep 'no earlier release' error"),
            Step::Withdraw => format!("hub peat delivery delete {name}"),
            Step::Restore => {
                format!("hub get peatdelivery {name} -o yaml > saved.yaml && hub replace --force -f saved.yaml")
            }
        };
        self.run(&script)?;
        let name = format!("shop-{}", wishes.name);
        wishes.is_withdrawn =
            self.run(&format!("hub get peatdelivery {name} -o jsonpath={{.spec.withdrawn}}"))?.trim() == "true";
        // Offline, a site may still have an order that it was holding back.
        if wishes.is_selected && !wishes.is_withdrawn {
            wishes.allowed.insert(self.run(&format!("desired {name}"))?.trim().to_owned());
        }
        Ok(())
    }

    async fn check_table(&mut self, wishes: &mut Wishes) -> Result<()> {
        let name = format!("shop-{}", wishes.name);
        if wishes.is_withdrawn || !wishes.is_selected {
            return Ok(());
        }
        if wishes.is_held {
            // Under a new name, the site has applied nothing yet.
            return self
                .until(&format!("shows {name} \"aurora .* (Held|Ready) - \\S+ (-|$(running)\\.0\\.0-\\S+) \""))
                .await;
        }
        let desired = self.run(&format!("desired {name}"))?.trim().to_owned();
        self.until(&format!("shows {name} 'aurora .* Ready - \\S+ {desired}\\.0\\.0-' && test $(running) = {desired}"))
            .await?;
        wishes.allowed = [desired].into();
        Ok(())
    }
}
