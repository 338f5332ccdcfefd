//! The clusters, the machine and the servers of the voyage. `functions.sh` has the commands for them.

use std::fmt;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::image::Image;
use peat_cluster::{Cluster, apt, debian, earlier, flux, or_skip, packages, wait_for};
use peat_test_kit::daemons::{BUSYBOX, Docker};
use peat_test_kit::link::{Conditions, Link};
use peat_test_kit::pki::Authority;
use peat_test_kit::program;
use peat_test_kit::shell::Shell;
use tokio::task::block_in_place;

use super::super::super::volumes;
use super::STATUS_TIMEOUT;

/// A geostationary satellite with 10 Mbit/s.
pub(super) const SATELLITE: Conditions = Conditions {
    delay: Duration::from_millis(300),
    jitter: Duration::ZERO,
    loss: 0,
    rate: Some(1_250_000),
    cut: false,
};

/// The link of the ship has no delay.
const SHIP_KILOBITS: u32 = 10_000;

/// Of socat. The machine and the hub each have a network of their own, so it is free.
const TUNNEL_PORT: u16 = 4000;

const STORIES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/pods/fleet");

/// Where an application runs. It prints as the name of its site.
#[derive(Debug, Clone, Copy)]
pub(super) enum Place {
    Hub,
    Ship,
    Machine,
}

impl Place {
    pub(super) const ALL: [Self; 3] = [Self::Hub, Self::Ship, Self::Machine];
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hub => "hub",
            Self::Ship => "aurora",
            Self::Machine => "tablet",
        })
    }
}

pub(super) struct Fleet {
    pub(super) hub: Cluster,
    pub(super) ship: Cluster,
    /// Its end stops the servers, so it is dropped before their directory.
    bash: Shell,
    /// The only way out of the machine's network. None until the hub is set up.
    satellite: Option<Link>,
    began: Instant,
    /// Its sandbox holds the machine.
    docker: Docker,
}

impl Fleet {
    /// Installs `753cf511` everywhere, and lets the sites join. None if the test is skipped.
    pub(super) async fn set_up(hub: Cluster, ship: Cluster, seed: u64) -> Result<Option<Self>> {
        let Some(docker) = Docker::own().await else { return Ok(None) };
        let Some(bash) = or_skip(start_shell(&hub, &ship, &docker).await) else { return Ok(None) };
        let mut fleet = Self { hub, ship, bash, satellite: None, began: Instant::now(), docker };
        let outcome = fleet.install(seed).await;
        fleet.explain(outcome)?;
        Ok(Some(fleet))
    }

    async fn install(&mut self, seed: u64) -> Result<()> {
        self.run(&format!(". {STORIES}/deliveries/functions.sh && . {STORIES}/voyage/functions.sh"))?;
        self.ship.set_site_link(true).await?;
        self.ship.limit_site_link(SHIP_KILOBITS).await?;
        self.load_images().await?;
        self.run("hub create namespace $HUB_NAMESPACE && ship create namespace ship")?;
        let at_hub = ["data-peat-store-coast-0", "data-peat-store-coast-1", "state-rollouts-0"];
        tokio::try_join!(
            volumes::provide(&self.hub, "harbour", &at_hub),
            volumes::provide(&self.ship, "ship", &["data-peat-store-aurora-0"]),
            flux::install(&self.ship),
        )?;

        self.report("the set-up of the hub");
        self.run("install_operators && create_hub && start_servers")?;
        self.until(STATUS_TIMEOUT, "log_in && sql 'CREATE TABLE IF NOT EXISTS orders (id text PRIMARY KEY)'").await?;
        self.run("start_hub_applications")?;

        self.report("the set-up of the sites");
        self.run("join_ship")?;
        let hosts = self.run("aboard registry setup containerd")?;
        self.ship.set_registry_hosts(&hosts)?;
        self.launch_satellite(seed)?;
        self.run("join_machine && start_stolen")?;
        self.until(STATUS_TIMEOUT, "hub_applications_are_ready && headquarters fleet | grep 'tablet *ready'").await
    }

    /// The hub has the images of both releases. The ship gets the new ones only through the mesh.
    async fn load_images(&mut self) -> Result<()> {
        self.run("prepare_binaries")?;
        let folder = self.docker.sandbox.folder();
        for release in ["old", "new"] {
            let binaries = folder.join(release);
            for name in ["peat-node", "peat-operator", "peat-bridge", "peat-agent"] {
                let mut image = image_of(name, release, &binaries);
                if name == "peat-agent" && release == "new" {
                    image = image.file("/usr/bin/peat-node", &binaries.join("peat-node"));
                    image = image.file("/crashes", &folder.join("crashes"));
                }
                let archive = binaries.join(format!("{name}.tar"));
                image.write(&archive).await?;
                self.hub.load_image(&archive).await?;
                if release == "old" && ["peat-node", "peat-operator"].contains(&name) {
                    self.ship.load_image(&archive).await?;
                }
            }
        }
        let application = Image::new("peat.local/app:1").env("PATH", "/bin");
        let application = application.file("/bin/curl", &apt::tool("curl").await?);
        let application = application.file("/bin/sleep", Path::new("/bin/sleep"));
        application.write(&folder.join("app.tar")).await?;
        self.hub.load_image(&folder.join("app.tar")).await
    }

    /// Carries the IP packets between the machine and the hub. At each end, socat puts them into UDP datagrams.
    fn launch_satellite(&mut self, seed: u64) -> Result<()> {
        let hub = SocketAddr::new(self.run("echo $HUB_IP")?.trim().parse()?, TUNNEL_PORT);
        let machine = SocketAddr::from((Ipv4Addr::LOCALHOST, TUNNEL_PORT));
        let dish = self.docker.sandbox.in_network(|| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let ground_station = UdpSocket::bind((self.run("echo $SHORE")?.trim(), 0))?;
        self.run(&format!("start_tunnels {} {} {TUNNEL_PORT}", dish.local_addr()?, ground_station.local_addr()?))?;
        self.satellite = Some(Link::between((dish, machine), (ground_station, hub), seed));
        self.set_satellite(SATELLITE);
        Ok(())
    }

    pub(super) fn set_satellite(&self, conditions: Conditions) {
        self.satellite.iter().for_each(|link| link.set(conditions));
    }

    pub(super) fn run(&mut self, script: &str) -> Result<String> {
        block_in_place(|| self.bash.try_run(script)).map_err(anyhow::Error::msg)
    }

    /// Repeats `script` until it succeeds.
    pub(super) async fn until(&mut self, timeout: Duration, script: &str) -> Result<()> {
        wait_for(timeout, script, async || self.run(script).map(drop)).await
    }

    /// The memory and the disk use of the nodes that run for the whole voyage, each with its name, in KiB.
    pub(super) fn usage(&mut self) -> Result<Vec<(String, u64)>> {
        let mut figures = Vec::new();
        for line in self.run("usage")?.lines() {
            let (kibibytes, name) = line.split_once(' ').with_context(|| line.to_owned())?;
            figures.push((name.to_owned(), kibibytes.parse().with_context(|| line.to_owned())?));
        }
        Ok(figures)
    }

    /// Reports a failure at once, and then adds the state of the fleet to it.
    pub(super) fn explain(&mut self, outcome: Result<()>) -> Result<()> {
        let Err(error) = outcome else { return Ok(()) };
        self.report(&format!("{error:#}"));
        let state = self.run("describe").unwrap_or_else(|error| format!("{error:#}"));
        Err(error.context(state))
    }

    /// Prints past the test harness, which would keep the text until the end.
    pub(super) fn report(&self, text: &str) {
        let _ = writeln!(std::io::stderr(), "after {} s: {text}", self.began.elapsed().as_secs());
    }
}

fn image_of(name: &str, release: &str, binaries: &Path) -> Image {
    let path = format!("/usr/bin/{name}");
    let image = Image::new(&format!("peat.local/{name}:{release}"));
    image.file(&path, &binaries.join(name)).entrypoint([&path]).env("PATH", "/usr/bin")
}

/// A shell on this machine, in the directory of the sandbox, with the variables that `functions.sh` lists.
async fn start_shell(hub: &Cluster, ship: &Cluster, docker: &Docker) -> Result<Shell> {
    for tool in ["systemd-nspawn", "mosquitto", "mosquitto_pub", "pg_ctlcluster", "socat"] {
        apt::tool(tool).await?;
    }
    let folder = docker.sandbox.folder();
    let authority = Authority::with_lifetime("hub", Duration::from_secs(30 * 86_400));
    let pair = authority.server();
    for (name, text) in [("ca.crt", authority.pem()), ("tls.crt", pair.chain), ("tls.key", pair.key)] {
        std::fs::write(folder.join(name), text)?;
    }
    let kubectl = BinaryCache::from_env()?.ensure(&[Binary::Kubectl]).await?.path(Binary::Kubectl);
    let tools = [packages::registry_tools().await?, kubectl.with_file_name("")];
    let path = std::env::join_paths(tools.into_iter().chain(std::env::split_paths(&docker.path)))?;
    let enter = docker.sandbox.command("bash");
    let enter: Vec<_> = enter.get_args().map(|argument| argument.to_string_lossy()).collect();

    let mut bash = Command::new("bash");
    bash.env_clear().current_dir(folder).env("HOME", folder).env("PATH", path);
    bash.env("HUB_CONFIG", hub.kubeconfig()).env("SHIP_CONFIG", ship.kubeconfig()).env("HUB_NAMESPACE", "harbour");
    bash.env("SSL_CERT_FILE", folder.join("ca.crt")).env("DOCKER_HOST", docker.host()).env("BUSYBOX", BUSYBOX);
    bash.env("OLD", earlier::LAST.sources().await?).env("NEW", program("peat-node").with_file_name(""));
    bash.env("REPOSITORY", concat!(env!("CARGO_MANIFEST_DIR"), "/..")).env("VERSION", env!("CARGO_PKG_VERSION"));
    bash.env("DEBIAN", debian::machine().await?).env("NFPM", packages::NFPM.ensure().await?.join("nfpm"));
    bash.env("SANDBOX", enter.join(" ")).env("LIBFAKETIME", apt::tool("faketime/libfaketimeMT.so.1").await?);
    Ok(Shell::start(bash.args(["-o", "pipefail"])))
}
