//! The last steps of the demo: a cluster and a machine join the harbour, and the ship loses its link for a while.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{Cluster, wait_for};
use tokio::process::Command;

use super::{READY_TIMEOUT, READY_TIMEOUT_FLAG, headline, pods::Pod, print};

const COLLECTION: &str = "logbook";

/// Where an application runs.
enum Place<'a> {
    Pod(&'static str, &'a Cluster, Pod),
    /// With the URL of its node's API.
    Machine(String),
}

pub(super) async fn run(harbour: &Cluster, ship: &Cluster) -> Result<()> {
    let folder = crate::cargo::target_dir(&crate::root()?).join("demo");
    std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    let ashore = Place::pod("the harbour", harbour, "harbour", "lighthouse").await?;
    let aboard = Place::pod("the ship", ship, "ship", "bridge").await?;
    let run = UNIX_EPOCH.elapsed().context("read the clock")?.as_secs();

    headline("the harbour invites the ship and a tablet; no pod restarts")?;
    let start = Instant::now();
    let file = invite(harbour, &folder, &["aurora", "--type=cluster", "--write", COLLECTION]).await?;
    print("ship$    kubectl peat join aurora.invite")?;
    print(&format!("   {}", plugin(ship, "ship", &["join", &file.to_string_lossy()]).await?.trim()))?;
    let id = format!("departure-{run}");
    ashore.put(&id).await?;
    aboard.wait_for(&id).await?;
    print(&format!("   that was {:.1} s after the invitation", start.elapsed().as_secs_f64()))?;
    let file = invite(harbour, &folder, &["tablet", "--write", COLLECTION]).await?;
    print("tablet$  peat-node init tablet.invite")?;
    // Not in the target folder, whose path may be too long for a socket.
    let home = tempfile::tempdir().context("create a folder for the tablet")?;
    output(Command::new(program("peat-node")?).arg("init").arg(file).arg("--dir").arg(home.path())).await?;
    let api = format!("unix://{}", home.path().join("api.sock").display());
    let log = std::fs::File::create(folder.join("log"))?;
    let mut node = Command::new(program("peat-node")?);
    node.arg("--config").arg(home.path().join("config.yaml"));
    let _node = node.stdin(Stdio::null()).stderr(log).kill_on_drop(true).spawn().context("start peat-node")?;
    let tablet = Place::Machine(api);
    tablet.wait_for(&id).await?;
    print("tablet$  peat-node doc delete cargo aurora:1")?;
    let refusal = tablet.peat_node(&["doc", "delete", "cargo", "aurora:1"]).await.err();
    print(&format!("   {}", refusal.context("the tablet may delete a document of the ship")?.to_string().trim()))?;

    // A gateway reports its sites at intervals, so the hub may never learn of a connection that ends within seconds.
    harbour
        .kubectl(["wait", "-n", "harbour", "peatpeer/aurora", "--for=condition=Connected", READY_TIMEOUT_FLAG])
        .await?;
    headline("the ship's link is cut, and both sides go on writing")?;
    ship.set_site_link(false).await?;
    let at_sea = format!("at-sea-{run}");
    let weather = format!("weather-{run}");
    aboard.put(&at_sea).await?;
    tablet.put(&weather).await?;
    ashore.wait_for(&weather).await?;
    harbour
        .kubectl(["wait", "-n", "harbour", "peatpeer/aurora", "--for=condition=Connected=False", READY_TIMEOUT_FLAG])
        .await?;
    print(&format!("harbour$ kubectl peat sites\n{}", plugin(harbour, "harbour", &["sites"]).await?))?;

    headline("the link is back")?;
    let start = Instant::now();
    ship.set_site_link(true).await?;
    for (place, id) in [(&aboard, &weather), (&ashore, &at_sea), (&tablet, &at_sea)] {
        place.wait_for(id).await?;
    }
    print(&format!("   all three have both documents after {:.1} s", start.elapsed().as_secs_f64()))
}

async fn invite(harbour: &Cluster, folder: &Path, args: &[&str]) -> Result<PathBuf> {
    let name = format!("{}.invite", args[0]);
    print(&format!("harbour$ kubectl peat invite {} > {name}", args.join(" ")))?;
    // An earlier run has admitted a site of this name.
    let text = plugin(harbour, "harbour", &[&["invite", "--replace"], args].concat()).await?;
    std::fs::write(folder.join(&name), text).with_context(|| format!("write {name}"))?;
    Ok(folder.join(name))
}

impl<'a> Place<'a> {
    async fn pod(name: &'static str, cluster: &'a Cluster, namespace: &str, app: &str) -> Result<Self> {
        let pod = Pod::list_ready(cluster, namespace, app).await?.pop();
        Ok(Self::Pod(name, cluster, pod.with_context(|| format!("{namespace}/{app} has no ready pod"))?))
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Pod(name, ..) => name,
            Self::Machine(_) => "the tablet",
        }
    }

    async fn peat_node(&self, args: &[&str]) -> Result<String> {
        match self {
            Self::Pod(_, cluster, pod) => pod.peat_node(cluster, args).await,
            Self::Machine(api) => output(Command::new(program("peat-node")?).args(args).args(["--api", api])).await,
        }
    }

    async fn put(&self, id: &str) -> Result<()> {
        self.peat_node(&["doc", "put", COLLECTION, id, &format!(r#"{{"by":"{}"}}"#, self.name())]).await?;
        print(&format!("   {} writes {COLLECTION}/{id}", self.name()))
    }

    async fn wait_for(&self, id: &str) -> Result<()> {
        let get = async || self.peat_node(&["doc", "get", COLLECTION, id]).await.map_err(|error| format!("{error:#}"));
        let document = wait_for(READY_TIMEOUT, &format!("{id} at {}", self.name()), get).await?;
        print(&format!("   {} reads {COLLECTION}/{id}: {}", self.name(), document.trim()))
    }
}

fn program(name: &str) -> Result<PathBuf> {
    Ok(crate::cargo::target_dir(&crate::root()?).join("debug").join(name))
}

async fn plugin(cluster: &Cluster, namespace: &str, args: &[&str]) -> Result<String> {
    let mut plugin = Command::new(program("kubectl-peat")?);
    output(plugin.env("KUBECONFIG", cluster.kubeconfig()).args(["-n", namespace]).args(args)).await
}

async fn output(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().await.with_context(|| format!("run {command:?}"))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
