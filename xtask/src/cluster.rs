//! `cargo xtask cluster`: a Kubernetes cluster on this machine to work with by hand.

use std::io::Write as _;

use anyhow::{Context as _, Result, bail};
use clap::{Subcommand, ValueEnum};
use peat_cluster::{ClusterId, DEFAULT_NAME, Flavor, Status, local, publish_kubeconfig};

/// Selects a cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Name {
    /// Name of the cluster; several can run side by side.
    #[arg(long, default_value = DEFAULT_NAME)]
    name: String,
}

/// What to do with a cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Starts the cluster, unless it is up.
    Up {
        #[command(flatten)]
        name: Name,
        /// Kind of cluster.
        #[arg(long, value_enum, default_value_t = FlavorArg::Local)]
        flavor: FlavorArg,
    },
    /// Stops the cluster and removes its files, also those of a crashed run.
    Down(Name),
    /// Shows whether the cluster is up.
    Status(Name),
}

/// [`Flavor`] as a value of the command line.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum FlavorArg {
    /// etcd, API server and controllers, without nodes; needs no root.
    Envtest,
    /// One node with real pods on this machine; needs root on Linux.
    Local,
    /// Three nodes in containers, of the Kubernetes in PEAT_KIND_VERSION; needs a Docker engine or root.
    Kind,
}

impl From<FlavorArg> for Flavor {
    fn from(flavor: FlavorArg) -> Self {
        match flavor {
            FlavorArg::Envtest => Self::Envtest,
            FlavorArg::Local => Self::Local,
            FlavorArg::Kind => Self::Kind,
        }
    }
}

/// Runs `cargo xtask cluster`.
pub(crate) async fn run(command: Command) -> Result<()> {
    match command {
        Command::Up { name: Name { name }, flavor } => up(&ClusterId::new(&name)?, flavor.into()).await,
        Command::Down(Name { name }) => Ok(ClusterId::new(&name)?.down().await?),
        Command::Status(Name { name }) => status(&ClusterId::new(&name)?),
    }
}

async fn up(id: &ClusterId, flavor: Flavor) -> Result<()> {
    if flavor == Flavor::Local {
        local::prepare().await?;
    }
    tokio::select! {
        cluster = id.up(flavor) => {
            cluster.context("start the cluster; `cluster down` removes what was started")?;
        }
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.context("listen for interrupts")?;
            eprintln!("interrupted: stopping the cluster");
            id.down().await?;
            bail!("interrupted");
        }
    }
    let kubeconfig = if id.name() == DEFAULT_NAME { publish_kubeconfig(id)? } else { id.kubeconfig() };
    let name = id.name();
    writeln!(
        std::io::stdout(),
        "The cluster {name} is up. To use it:\n\n  export KUBECONFIG={}\n  kubectl get pods --all-namespaces\n\n\
         To stop it: cargo xtask cluster down --name {name}",
        kubeconfig.display()
    )?;
    Ok(())
}

fn status(id: &ClusterId) -> Result<()> {
    let text = match id.status()? {
        Status::Down => "down".to_owned(),
        Status::Broken => "broken: `cluster up` starts it again, `cluster down` removes it".to_owned(),
        Status::Up { flavor, server } => {
            format!("up ({flavor}), API server {server}, kubeconfig {}", id.kubeconfig().display())
        }
    };
    writeln!(std::io::stdout(), "{}: {text}", id.name())?;
    Ok(())
}
