//! PeatDeliveries in two real clusters. The long tests run Flux's own controllers, and the first one compiles them.

mod argocd;
mod charts;
pub(crate) mod flux_cli;
mod seeded;
mod upgrade;

use std::io::Write as _;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{Cluster, ClusterId, Flavor, flux, packages, wait_for};
use peat_test_kit::pki::Authority;
use peat_test_kit::program;
use peat_test_kit::shell::Shell;
use peat_tests::e2e::Release;
use serde_json::json;
use tokio::task::block_in_place;

use super::super::volumes;
use super::sites::site_release;
use super::with_ship;

const TIMEOUT: Duration = Duration::from_secs(600);

/// The bytes of the layer that each release changes.
const LAYER: u64 = 1_000_000;

/// The tutorial. The ship's link has 256 kbit/s, and is down for 15 s of each minute.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn flux_runs_what_the_hub_delivers_over_a_thin_link() -> Result<()> {
    tell(async |story| {
        story.ship.limit_site_link(256).await?;
        let (link, cluster) =
            (tokio_util::sync::CancellationToken::new(), ClusterId::new("ship")?.up(Flavor::Local).await?);
        let outages = tokio::spawn(link.clone().run_until_cancelled_owned(outages(cluster)));
        let outcome = story.deliver().await;
        link.cancel();
        outages.await?.transpose()?;
        outcome.and(story.restart_offline().await)
    })
    .await
}

/// Runs `story` with a hub, and a ship that has joined it and runs Flux.
async fn tell(story: impl AsyncFnOnce(&mut Story<'_>) -> Result<()>) -> Result<()> {
    tell_with(flux::install, story).await
}

/// The same with another installation of Flux at the ship.
async fn tell_with(
    install_flux: impl AsyncFnOnce(&Cluster) -> Result<()>,
    story: impl AsyncFnOnce(&mut Story<'_>) -> Result<()>,
) -> Result<()> {
    with_ship(async |ship| {
        let (ship, (hub, _guard)) = tokio::try_join!(site_release(ship), Release::shared())?;
        install_flux(&ship.cluster).await?;
        run(&hub.cluster, &ship.cluster, story).await
    })
    .await
}

async fn run(harbour: &Cluster, ship: &Cluster, steps: impl AsyncFnOnce(&mut Story<'_>) -> Result<()>) -> Result<()> {
    let (namespace, folder) = (harbour.labelled_namespace("hub", &[]).await?, tempfile::tempdir()?);
    ship.kubectl(["create", "namespace", "ship"]).await?;
    let (volumes, _) = tokio::try_join!(
        volumes::provide(harbour, namespace.name(), &["data-peat-store-coast-0", "data-peat-store-coast-1"]),
        volumes::provide(ship, "ship", &["data-peat-store-aurora-0", "data-peat-store-aurora-1"]),
    )?;
    let (authority, tools) = (Authority::new("hub"), packages::registry_tools().await?);
    let pair = authority.server();
    for (name, text) in [("ca.crt", authority.pem()), ("tls.crt", pair.chain), ("tls.key", pair.key)] {
        std::fs::write(folder.path().join(name), text)?;
    }
    let kubectl = peat_cluster::binaries::BinaryCache::from_env()?;
    let kubectl = kubectl.ensure(&[peat_cluster::binaries::Binary::Kubectl]).await?;
    let folders = [program("kubectl-peat"), kubectl.path(peat_cluster::binaries::Binary::Kubectl)];
    let path = std::env::join_paths(
        [tools].into_iter().chain(folders.map(|it| it.with_file_name(""))).chain(["/bin".into()]),
    )?;
    let mut bash = Command::new("bash");
    bash.env_clear().env("PATH", path).env("HOME", folder.path()).env("COSIGN_PASSWORD", "").current_dir(&folder);
    bash.env("HUB_CONFIG", harbour.kubeconfig()).env("SHIP_CONFIG", ship.kubeconfig()).env("LAYER", LAYER.to_string());
    bash.env("HUB_NAMESPACE", namespace.name()).env("SSL_CERT_FILE", folder.path().join("ca.crt"));
    let mut story = Story { bash: Shell::start(bash.args(["-o", "pipefail"])), ship, began: Instant::now() };
    story.run(concat!(". ", env!("CARGO_MANIFEST_DIR"), "/tests/pods/fleet/deliveries/functions.sh"))?;
    let outcome = async {
        story.set_up().await?;
        steps(&mut story).await
    };
    let outcome = outcome.await;
    story.run("kill $FORWARD")?;
    outcome?;
    namespace.delete().await?;
    volumes::remove(harbour, volumes).await
}

async fn outages(ship: Cluster) -> Result<()> {
    let mut ticks = tokio::time::interval(Duration::from_secs(15));
    for is_up in [true, false, true, true].into_iter().cycle() {
        ticks.tick().await;
        ship.set_site_link(is_up).await?;
    }
    Ok(())
}

struct Story<'a> {
    bash: Shell,
    ship: &'a Cluster,
    began: Instant,
}

impl Story<'_> {
    fn run(&mut self, script: &str) -> Result<String> {
        block_in_place(|| self.bash.try_run(script)).map_err(anyhow::Error::msg).context(script.to_owned())
    }

    /// Repeats a command until it succeeds, and prints its output.
    async fn until(&mut self, script: &str) -> Result<()> {
        let output = wait_for(TIMEOUT, script, async || self.run(script).map_err(|error| format!("{error:#}"))).await;
        let table = self.run("hub peat delivery get && aboard delivery get").unwrap_or_default();
        output.context(table.clone())?;
        Ok(writeln!(std::io::stderr(), "after {} s: {script}\n{table}", self.began.elapsed().as_secs())?)
    }

    async fn set_up(&mut self) -> Result<()> {
        let mesh = |name, spec| json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": { "name": name }, "spec": spec });
        let registry = json!({ "pushSecretName": "push", "tlsSecretName": "registry" });
        let hub =
            mesh("coast", json!({ "profile": "Production", "expose": { "type": "NodePort" }, "registry": registry }));
        let site = mesh("aurora", json!({ "profile": "Production", "registry": { "clusterIP": "10.96.0.50" } }));
        self.run(&format!(
            "hub create secret tls registry --cert tls.crt --key tls.key &&
             hub create secret generic push --from-literal=tokens=secret-of-the-pipeline &&
             echo '{hub}' | hub apply -f- && echo '{site}' | ship apply -n ship -f- &&
             hub wait peatmesh/coast --for=condition=Exposed --timeout=5m &&
             hub peat invite aurora --type cluster > aurora.invite &&
             KUBECONFIG=$SHIP_CONFIG kubectl peat join -n ship aurora.invite --timeout=5m"
        ))?;
        self.run("kubectl port-forward service/peat-registry-coast :5000 --kubeconfig $HUB_CONFIG -n $HUB_NAMESPACE > forward 2>&1 & FORWARD=$!")?;
        self.until(
            "HUB=$(grep -om1 '127.0.0.1:[0-9]*' forward) && crane auth login $HUB -u ci -p secret-of-the-pipeline",
        )
        .await?;
        let hosts = self.run("KUBECONFIG=$SHIP_CONFIG kubectl peat registry setup containerd -n ship")?;
        self.ship.set_registry_hosts(&hosts)?;
        self.run(
            "cosign generate-key-pair && cosign signing-config create --out signing.json && cosign trusted-root create --out root.json &&
             export KUBECONFIG=$SHIP_CONFIG && kubectl peat registry setup flux apps/web -n ship | ship apply -f- &&
             kubectl peat registry setup flux-helm charts/db -n ship | ship apply -f- &&
             base_image $HUB",
        )?;
        self.until("KUBECONFIG=$SHIP_CONFIG kubectl peat status -n ship --wait --timeout 10s").await
    }

    async fn deliver(&mut self) -> Result<()> {
        let complete = "hub wait peatdelivery/web --for=condition=Ready --timeout=5s";
        self.run("release 1 'sleep 9999'")?;
        self.until(&format!("{complete} && runs 1")).await?;
        let before = self.ship.site_link_bytes().await?;
        self.run("release 2 'sleep 9999'")?;
        self.until(&format!("{complete} && runs 2")).await?;
        let cost = self.ship.site_link_bytes().await? - before;
        writeln!(std::io::stderr(), "a layer of {LAYER} bytes has cost the link {cost}")?;
        ensure!(cost <= LAYER * 12 / 10 + 50_000, "{cost} bytes");

        self.run("LAYER=1000 && release 3 false")?;
        self.until(
            "hub peat deliveries | grep 'Halted.*aurora: Kustomization flux-system/apps-web: health check failed'",
        )
        .await?;
        self.until("hub peat delivery rollback web").await?;
        self.until(&format!("{complete} && runs 2")).await?;

        // Flux refuses a release until its signature follows.
        let verify = json!({ "spec": { "verify": { "provider": "cosign", "secretRef": { "name": "cosign" } } } });
        self.run(&format!(
            "ship create secret generic cosign -n flux-system --from-file=cosign.pub &&
             ship patch ocirepository/apps-web -n flux-system --type=merge -p '{verify}' && release 4 'sleep 9999'"
        ))?;
        self.until("hub peat deliveries | grep 'Halted.*OCIRepository flux-system/apps-web: failed to verify'").await?;
        self.run("sign apps/web:4")?;
        self.until(&format!("{complete} && runs 4")).await?;

        self.run(
            "helm create db && rm -r db/templates/* && kubectl create configmap db --dry-run=client -o yaml > db/templates/db.yaml &&
             helm package db --version 1.0.0 && helm push --ca-file ca.crt db-1.0.0.tgz oci://$HUB/charts &&
             hub peat deliver db charts/db:1.0.0 --to '*' --waves none",
        )?;
        self.until("hub wait peatdelivery/db --for=condition=Ready --timeout=5s && ship get -n charts-db configmap/db")
            .await
    }

    /// Without the link, all pods of the ship restart, Flux loses its artifacts, and the kubelet must pull again.
    async fn restart_offline(&mut self) -> Result<()> {
        self.ship.set_site_link(false).await?;
        self.run("ship delete -n default deployment/web --cascade=foreground")?;
        self.ship.remove_image("ghcr.io/acme/web:4").await?;
        self.run("for it in ship peat-system flux-system; do ship delete pods --all -n $it || break; done")?;
        self.until("runs 4 && ship get events -n default | grep 'Successfully pulled.*ghcr.io/acme/web:4'").await
    }
}
