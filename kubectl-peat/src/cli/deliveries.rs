//! The arguments of the commands for PeatDeliveries.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use peat_cli::selector::{self, Selector};
use peat_cli::value::duration;

/// `kubectl peat deliver`.
#[derive(Debug, Clone, Args)]
pub struct DeliverArgs {
    /// Name of the PeatDelivery
    pub name: String,
    /// What Flux or Argo CD applies, by its name in the hub's registry, such as apps/web:1.4.0
    pub artifact: String,
    /// An image or chart that it needs. Can be repeated. Together with --images-from, it replaces the earlier list
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub include: Vec<String>,
    /// Include the images of these rendered manifests, also those in arguments, environment variables and ConfigMaps.
    /// `-` reads standard input
    #[arg(long, value_name = "FILE")]
    pub images_from: Option<String>,
    /// Leave out an image of --images-from: a name, a repository, or a prefix with `*`. Can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "images_from")]
    pub exclude: Vec<String>,
    /// The clusters: `*` for all, labels that their PeatPeers all have, such as `kind=ship`, or names with commas. Repeat
    /// it to add others. A new delivery needs it
    #[arg(long, value_name = "SELECTOR", value_parser = selector::parse)]
    pub to: Vec<Selector>,
    /// The waves before the rest: numbers of sites, shares, names or labels. `none` is all at once [default: 1,25%]
    #[arg(long, value_name = "WAVES", value_delimiter = ',')]
    pub waves: Vec<String>,
    /// How long the sites of each wave must stay ready [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub soak: Option<Duration>,
    /// A site has failed if the release is not ready this long after its switch [default: 30m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub progress_deadline: Option<Duration>,
    /// Halt if more sites fail [default: 0]
    #[arg(long, value_name = "COUNT")]
    pub max_failures: Option<u16>,
    /// When a site has succeeded [default: ready]
    #[arg(long, value_name = "GOAL")]
    pub goal: Option<Goal>,
    /// The hub, as MESH or NAMESPACE/MESH [default: the only mesh of the namespace]
    #[arg(long, value_name = "MESH")]
    pub mesh: Option<String>,
    /// Print the PeatDelivery as YAML instead of applying it
    #[arg(long, conflicts_with = "wait")]
    pub dry_run: bool,
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Whether a command follows the rollout.
#[derive(Debug, Clone, Copy, Args)]
pub struct WaitArgs {
    /// Wait until the rollout is complete. Exit code 1 if it halts
    #[arg(long)]
    pub wait: bool,
    /// Stop waiting after this time, with exit code 1. The rollout goes on [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "wait")]
    pub timeout: Option<Duration>,
}

/// When a site has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Goal {
    /// When Flux or Argo CD reports the release as healthy
    Ready,
    /// When it serves the release, which people deploy themselves
    Staged,
}

/// `kubectl peat delivery`.
#[derive(Debug, Clone, Subcommand)]
pub enum DeliveryCommand {
    /// List the deliveries of a hub or a site, with their releases and how far they are
    Get {
        /// Only this PeatDelivery
        name: Option<String>,
    },
    /// Show where each site stands with a delivery
    Describe(NamedArgs),
    /// Make the sites stop serving a delivery. It uninstalls nothing, and they keep the images that still run
    ///
    /// The PeatDelivery stays, so that the hub can still tell sites that are offline. When its status is Withdrawn,
    /// `kubectl delete peatdelivery` removes it.
    Delete(ChangeArgs),
    /// The same as `kubectl peat rollout pause`
    #[command(hide = true)]
    Pause(NamedArgs),
    /// The same as `kubectl peat rollout resume`
    #[command(hide = true)]
    Resume(ChangeArgs),
    /// The same as `kubectl peat rollout undo`
    #[command(hide = true)]
    Rollback(ChangeArgs),
    /// The same as `kubectl peat delivery delete`
    #[command(hide = true)]
    Withdraw(ChangeArgs),
}

/// `kubectl peat updates`.
#[derive(Debug, Clone, Subcommand)]
pub enum UpdatesCommand {
    /// Switch to no release until it is approved. The site goes on fetching
    Hold {
        /// End the hold
        #[arg(long)]
        off: bool,
        /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
        #[arg(long, value_name = "MESH")]
        mesh: Option<String>,
    },
    /// Let the site switch to the release that waits, despite its hold or its windows
    Approve {
        /// Name of the delivery
        name: String,
        /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
        #[arg(long, value_name = "MESH")]
        mesh: Option<String>,
    },
}

/// `kubectl peat rollout`.
#[derive(Debug, Clone, Subcommand)]
pub enum RolloutCommand {
    /// Follow the rollout of a delivery until it is complete. Exit code 1 if it halts
    #[command(after_help = "Example:\n  kubectl peat rollout status web --timeout 10m")]
    Status {
        /// Name of the PeatDelivery
        name: String,
        /// Stop waiting after this time, with exit code 1 [default: no limit]
        #[arg(long, value_name = "TIME", value_parser = duration)]
        timeout: Option<Duration>,
    },
    /// List the releases that a delivery can return to, and the desired one last
    History(NamedArgs),
    /// Let no further site switch to the release. All go on fetching it
    Pause(NamedArgs),
    /// Go on after a pause, a halt or `delivery delete`. Sites that have failed try again
    Resume(ChangeArgs),
    /// Return all sites to an earlier release at once
    #[command(after_help = "Example:\n  kubectl peat rollout undo web --wait")]
    Undo {
        /// A completed revision of `rollout history` [default: the last other one that has passed all waves]
        #[arg(long, value_name = "REVISION")]
        to_revision: Option<String>,
        /// The delivery.
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// One delivery.
#[derive(Debug, Clone, Args)]
pub struct NamedArgs {
    /// Name of the PeatDelivery
    pub name: String,
}

/// A change of one delivery.
#[derive(Debug, Clone, Args)]
pub struct ChangeArgs {
    /// Name of the PeatDelivery
    pub name: String,
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// `kubectl peat registry`.
#[derive(Debug, Clone, Subcommand)]
pub enum RegistryCommand {
    /// Print the configuration by which a program of this cluster uses the registry of its mesh
    #[command(after_help = "Examples:\n  kubectl peat registry setup containerd -n ship\n  \
                            kubectl peat registry setup flux apps/web -n ship | kubectl apply -f -")]
    Setup {
        /// The program
        program: Program,
        /// For Flux and Argo CD: the artifact of the delivery, such as apps/web
        #[arg(required_if_eq_any = [("program", "flux"), ("program", "flux-helm"), ("program", "argocd")])]
        artifact: Option<String>,
        /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
        #[arg(long, value_name = "MESH")]
        mesh: Option<String>,
    },
}

/// A client of the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Program {
    /// A hosts.toml
    Containerd,
    /// A registries.yaml, also for RKE2
    K3s,
    /// A patch of the machine configuration
    Talos,
    /// An OCIRepository and a Kustomization
    Flux,
    /// An OCIRepository and a HelmRelease, if the artifact is a chart
    FluxHelm,
    /// A repository and an Application
    Argocd,
}
