//! A site from end to end, without Flux's controllers, which take too long to compile for `make test`.
//!
//! The ship has Flux's own CRDs. `flux_cli.sh` takes the controllers' steps with Flux's command line and with Helm.

use std::path::Path;

use anyhow::{Result, ensure};
use peat_cluster::packages::Packages;
use peat_cluster::{Cluster, apt, or_skip};
use tokio::process::Command;

use super::{Story, tell_with};

pub(crate) const FLUX_CLI: Packages = Packages {
    name: "conda-flux",
    files: &[],
    install: &[&["micromamba", "create", "--yes", "--quiet", "--prefix=./env", "--channel=conda-forge", "flux=2.8.8"]],
};

/// Installs Flux's CRDs and namespace. `programs`: the directory of its command line.
pub(crate) async fn install_definitions(ship: &Cluster, programs: &Path) -> Result<()> {
    let export = Command::new(programs.join("flux")).args(["install", "--export"]).output().await?;
    ensure!(export.status.success(), "{export:?}");
    let objects = String::from_utf8(export.stdout)?;
    let definitions = objects.split("\n---\n").filter(|text| text.contains("\nkind: CustomResourceDefinition\n"));
    ship.apply(&Vec::from_iter(definitions).join("\n---\n")).await?;
    ship.kubectl(["create", "namespace", "flux-system"]).await.map(drop)
}

/// One story, because its set-up costs as much as its steps.
#[tokio::test(flavor = "multi_thread")]
async fn site_runs_a_delivered_chart_and_returns_from_an_upgrade_that_fails() -> Result<()> {
    let Some(folder) = or_skip(FLUX_CLI.ensure().await) else { return Ok(()) };
    let Some(_) = or_skip(apt::tool("jq").await) else { return Ok(()) };
    let programs = folder.join("env/bin");
    let install = async |ship: &Cluster| install_definitions(ship, &programs).await;
    tell_with(install, async |story| {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/pods/fleet/deliveries/flux_cli.sh");
        story.run(&format!("PATH=$PATH:{}", programs.display()))?;
        story.run(&format!(r#"reconcile() {{ KUBECONFIG=$SHIP_CONFIG bash {script} "$1"; }}"#))?;
        story.verify_mirror()?;
        story.run_a_chart().await?;
        story.make_bootstrap_archive().await?;
        story.upgrade().await
    })
    .await
}

impl Story<'_> {
    async fn run_a_chart(&mut self) -> Result<()> {
        self.run(
            r#"LAYER=1000 && image upstream/web 1 && chart shop && hub label peatpeer aurora cranes=3 &&
               echo 'site: { name: "${site.name}", number: ${site.labels.cranes}, other: "${HOME}" }' > values.yaml &&
               hub peat deliver shop ./shop -f values.yaml --to '*' --soak 1s"#,
        )?;
        self.until("shows shop 'Staged.*has not consented'").await?;
        self.run("aboard registry setup flux | ship apply -f-")?;
        self.until("reconcile peat.mesh && reconcile peat.mesh.shop").await?;
        self.until("shows shop Complete").await?;

        let values = self.run("ship get -n shop configmap/shop -o jsonpath={.data.site}")?;
        ensure!(values == r#"{"name":"aurora","number":3,"other":"${HOME}"}"#, "{values}");
        // The image has the name of the hub's registry, which the ship cannot reach.
        self.run("ship exec -n shop deployment/shop -- cat /version | grep -x 1")?;

        // Without --values the release is the same, and with an empty file it is another one.
        let artifact = "hub get peatdelivery shop -o jsonpath={.spec.artifact}";
        self.run(&format!(r#"hub peat deliver shop ./shop --dry-run | grep -F "$({artifact})""#))?;
        self.run("hub peat deliver shop ./shop -f /dev/null --dry-run 2>&1 | grep 'aurora: switches from'").map(drop)
    }
}
