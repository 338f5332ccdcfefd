//! `cargo xtask demo`: two local clusters and a machine outside, which share documents through an outage.
//!
//! Without root it shows the first cluster only, on kind. A second run updates what is there and shows the steps again.
//! Every printed figure is read from the cluster.

mod pods;
mod sites;
mod story;

use std::{
    io::{self, Write as _},
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::{Cluster, ClusterId, DEFAULT_NAME, Flavor, local, publish_kubeconfig};

use crate::image;

/// Namespace of the release.
const NAMESPACE: &str = "peat-system";
const RELEASE: &str = "peat-operator";
/// On two cores, the first start can take a minute.
const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// [`READY_TIMEOUT`] for kubectl.
const READY_TIMEOUT_FLAG: &str = "--timeout=180s";
/// The second cluster.
const SHIP: &str = "aurora";
/// Deployments of the demo: namespace and name.
const DEPLOYMENTS: [(&str, &str); 2] = [("harbour", "lighthouse"), ("fleet", "ferry")];

/// Runs the demo.
pub(crate) async fn run() -> Result<()> {
    let start = Instant::now();
    tokio::select! {
        result = show() => result?,
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.context("listen for interrupts")?;
            bail!("interrupted; `make demo` continues, `make demo-down` removes the clusters");
        }
    }
    print(&format!("\nThe demo took {:.0} s.", start.elapsed().as_secs_f64()))?;
    print("\nTo see the mesh on one live page, run the two exports above, and then:\n\n  kubectl peat dashboard")
}

/// Removes the clusters of the demo.
pub(crate) async fn down() -> Result<()> {
    for name in [SHIP, DEFAULT_NAME] {
        ClusterId::new(name)?.down().await?;
    }
    print("The clusters of the demo are removed.")
}

async fn show() -> Result<()> {
    let flavor = choose_flavor()?;
    headline(
        "1 of 3: get Kubernetes; compile operator, node and plugin (minutes at first; seconds if nothing changed)",
    )?;
    // Together, because each has long steps that use one core only.
    let build = async {
        crate::cargo::build_for_images().await?;
        image::write().await
    };
    let prepare = async { if flavor == Flavor::Local { local::prepare().await } else { Ok(()) } };
    let ((), archives) = tokio::try_join!(prepare, build)?;
    headline("2 of 3: start a cluster on this machine, the harbour, and use it (a minute)")?;
    let id = ClusterId::new(DEFAULT_NAME)?;
    let cluster = id.up(flavor).await.context("start the cluster")?;
    let kubeconfig = publish_kubeconfig(&id)?;
    image::load(&cluster, &archives).await?;
    let steps = async {
        install(&cluster).await?;
        apply(&cluster, flavor).await?;
        story::run(&cluster).await
    };
    if let Err(error) = steps.await {
        print_state(&cluster).await;
        return Err(error);
    }
    if flavor == Flavor::Kind {
        headline("3 of 3 is left out: the link to a second cluster needs local clusters, and so root")?;
        return print_next_steps(&kubeconfig, None).await;
    }
    headline("3 of 3: a second cluster behind address translation, the ship, and a machine outside (a minute or two)")?;
    let ship = ClusterId::new(SHIP)?.up(Flavor::Local).await.context("start the second cluster")?;
    let steps = async {
        image::load(&ship, &archives).await?;
        ship.set_site_link(true).await?;
        install(&ship).await?;
        apply_to_ship(&ship).await?;
        sites::run(&cluster, &ship).await
    };
    if let Err(error) = steps.await {
        print_state(&ship).await;
        return Err(error);
    }
    print_next_steps(&kubeconfig, Some(ship.kubeconfig())).await
}

/// Local clusters where they can run, since they show more. Otherwise kind, which `PEAT_CLUSTER` can also select.
fn choose_flavor() -> Result<Flavor> {
    if crate::test::is_kind() {
        return Ok(Flavor::Kind);
    }
    let Err(reason) = crate::test::require_local_cluster() else { return Ok(Flavor::Local) };
    let has_docker = Command::new("docker").arg("version").output().is_ok_and(|output| output.status.success());
    ensure!(has_docker, "{reason}, and kind needs a Docker engine that answers `docker version`");
    Ok(Flavor::Kind)
}

/// Installs or upgrades the chart with the images that were just built.
async fn install(cluster: &Cluster) -> Result<()> {
    headline("helm upgrade --install peat-operator charts/peat-operator")?;
    let chart = crate::root()?.join("charts/peat-operator").display().to_string();
    let is_upgrade = exists(cluster, NAMESPACE, RELEASE).await;
    let images = format!(
        "--set=image.repository={},sidecar.image.repository={},image.tag=dev,sidecar.image.tag=dev,logFormat=text",
        image::OPERATOR.trim_end_matches(":dev"),
        image::NODE.trim_end_matches(":dev")
    );
    let start = Instant::now();
    let args = ["upgrade", "--install", RELEASE, &chart, "--namespace", NAMESPACE, "--create-namespace", &images];
    cluster.helm(args).await.context("install the chart")?;
    if is_upgrade {
        // The tag is the same, so that only a restart runs the new image.
        restart(cluster, NAMESPACE, RELEASE).await?;
    }
    wait_for_rollout(cluster, NAMESPACE, RELEASE).await?;
    print(&format!("   the operator is ready after {:.1} s", start.elapsed().as_secs_f64()))
}

/// Applies `demo/manifests`: the mesh first, because a pod that starts before its mesh exists gets no sidecar.
async fn apply(cluster: &Cluster, flavor: Flavor) -> Result<()> {
    headline("kubectl apply: a PeatMesh with a volume, two Deployments, one pod without annotation")?;
    if flavor == Flavor::Kind {
        cluster.run_on_workers("install -d -o 65532 -g 65532 /var/lib/kubelet/demo/store").await?;
    } else {
        apply_file(cluster, "0-folder.yaml").await?;
    }
    for file in ["0-volume.yaml", "1-mesh.yaml"] {
        apply_file(cluster, file).await?;
    }
    for condition in ["--for=jsonpath={.status.summary.ready}=True", "--for=condition=Durable"] {
        cluster.kubectl(["wait", condition, "peatmesh/coast", "-n", "harbour", READY_TIMEOUT_FLAG]).await?;
    }
    let (namespace, name) = DEPLOYMENTS[0];
    let is_upgrade = exists(cluster, namespace, name).await;
    for file in ["2-harbour.yaml", "3-fleet.yaml"] {
        apply_file(cluster, file).await?;
    }
    if is_upgrade {
        for (namespace, name) in DEPLOYMENTS {
            restart(cluster, namespace, name).await?;
        }
    }
    for (namespace, name) in DEPLOYMENTS {
        wait_for_rollout(cluster, namespace, name).await?;
    }
    Ok(())
}

async fn apply_to_ship(ship: &Cluster) -> Result<()> {
    headline("kubectl apply on the ship: a PeatMesh and a Deployment")?;
    for file in ["0-folder.yaml", "ship/0-volume.yaml", "ship/1-mesh.yaml"] {
        apply_file(ship, file).await?;
    }
    ship.kubectl(["wait", "--for=condition=Durable", "peatmesh/aurora", "-n", "ship", READY_TIMEOUT_FLAG]).await?;
    let is_upgrade = exists(ship, "ship", "bridge").await;
    apply_file(ship, "ship/2-bridge.yaml").await?;
    if is_upgrade {
        restart(ship, "ship", "bridge").await?;
    }
    wait_for_rollout(ship, "ship", "bridge").await
}

async fn apply_file(cluster: &Cluster, name: &str) -> Result<()> {
    let file = crate::root()?.join("xtask/src/demo/manifests").join(name).display().to_string();
    // An earlier run scaled a Deployment and so owns its number of replicas.
    let output = cluster.kubectl(["apply", "--server-side", "--force-conflicts", "-f", &file]).await;
    output.with_context(|| format!("apply {file}"))?.lines().try_for_each(|line| print(&format!("   {line}")))
}

async fn exists(cluster: &Cluster, namespace: &str, deployment: &str) -> bool {
    cluster.kubectl(["get", "deployment", deployment, "-n", namespace, "-o=name"]).await.is_ok()
}

async fn restart(cluster: &Cluster, namespace: &str, deployment: &str) -> Result<()> {
    cluster.kubectl(["rollout", "restart", "deployment", deployment, "-n", namespace]).await?;
    Ok(())
}

async fn wait_for_rollout(cluster: &Cluster, namespace: &str, deployment: &str) -> Result<()> {
    print(&format!("   waiting for deployment {namespace}/{deployment}"))?;
    let rollout =
        cluster.kubectl(["rollout", "status", "deployment", deployment, "-n", namespace, READY_TIMEOUT_FLAG]).await;
    rollout.map(drop).with_context(|| format!("wait for deployment {namespace}/{deployment}"))
}

/// Prints the state of the cluster to standard error after a failure.
async fn print_state(cluster: &Cluster) {
    let commands: [&[&str]; 4] = [
        &["get", "pods", "-A", "-o=wide"],
        &["get", "peatmeshes,peatpeers", "-A", "-o=wide"],
        &["get", "events", "-A", "--sort-by=.lastTimestamp"],
        &["logs", "-n", NAMESPACE, "deployment/peat-operator", "--tail=40"],
    ];
    for args in commands {
        let output = cluster.kubectl(args.iter().copied()).await.unwrap_or_else(|error| format!("{error:#}"));
        eprintln!("\n$ kubectl {}\n{output}", args.join(" "));
    }
}

async fn print_next_steps(kubeconfig: &Path, ship: Option<&Path>) -> Result<()> {
    let root = crate::root()?;
    let mut kubectl_folder = BinaryCache::from_env()?.ensure(&[Binary::Kubectl]).await?.path(Binary::Kubectl);
    kubectl_folder.pop();
    let plugin_folder = crate::cargo::target_dir(&root).join("debug");
    // The kubeconfig and that kubectl belong to root.
    let shell = if std::env::var_os("SUDO_USER").is_some() { "sudo -s\n  " } else { "" };
    let sites = ship.map(|ship| {
        format!(
            "\n  kubectl --kubeconfig {} -n ship logs deploy/bridge -c app --tail=3\n  \
             kubectl peat sites -n harbour",
            ship.strip_prefix(&root).unwrap_or(ship).display()
        )
    });
    print(&format!(
        "\nThe clusters keep running. To continue by hand:\n\n  \
         {shell}export KUBECONFIG='{}'\n  \
         export PATH='{}:{}':$PATH\n  \
         kubectl get peatmeshes,peatpeers -A -o wide\n  \
         kubectl -n fleet exec deploy/ferry -c app -- peat-node doc put sightings mine '{{\"hello\":\"harbour\"}}'\n  \
         kubectl -n harbour logs -l app=lighthouse -c app --tail=3\n  \
         kubectl -n harbour exec deploy/lighthouse -c app -- peat-node peers{}\n\n\
         To remove them: make demo-down",
        kubeconfig.display(),
        kubectl_folder.display(),
        plugin_folder.display(),
        sites.unwrap_or_default(),
    ))
}

fn headline(text: &str) -> Result<()> {
    print(&format!("\n== {text}"))
}

/// Prints a line and flushes it, so that it is seen during the next step.
fn print(text: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{text}").and_then(|()| out.flush()).context("print")
}
