//! The arguments of the commands for PeatDeliveries.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use peat_cli::selector::{self, Selector};
use peat_cli::value::duration;

/// `kubectl peat deliver`.
#[derive(Debug, Clone, Args)]
pub struct DeliverArgs {
    /// Name of the PeatDelivery
    pub name: String,
    /// A Helm chart, or an artifact in the hub's registry such as apps/web:1.4.0
    ///
    /// A chart is a directory, a package, or with --version anything that `helm pull` takes. RELEASE=CHART names its Helm
    /// release. Several are installed in their order, and RELEASE= before the value of a flag says which one it is for.
    #[arg(required = true, value_name = "CHART")]
    pub sources: Vec<String>,
    /// An image or chart that it needs. Can be repeated
    ///
    /// Without this flag, the earlier ones stay. `''` clears the list.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub include: Vec<String>,
    /// Include the images of these rendered manifests, also those in arguments, environment variables and ConfigMaps.
    /// `-` reads standard input [default: the earlier images]
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    pub images_from: Option<String>,
    /// Leave out an image that was found: a name, a repository, or a prefix with `*`. Can be repeated
    ///
    /// Without this flag, the earlier ones stay. `''` clears the list.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub exclude: Vec<String>,
    /// Do not let any site skip this release
    ///
    /// Use it for a release with a migration that later ones lack.
    #[arg(long)]
    pub mandatory: bool,
    /// The artifact is a Zarf package. Deploy it by a Job with this image of Zarf
    #[arg(long, value_name = "IMAGE", hide_short_help = true, conflicts_with_all = ["values", "version", "target_namespace", "manifest", "images_from"])]
    pub zarf: Option<String>,
    /// Copy the images of a chart again, because their tags may have moved
    #[arg(long, hide_short_help = true)]
    pub refresh: bool,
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
    #[arg(long, value_name = "TIME", value_parser = duration, hide_short_help = true)]
    pub progress_deadline: Option<Duration>,
    /// Halt if more sites fail [default: 0]
    #[arg(long, value_name = "COUNT", hide_short_help = true)]
    pub max_failures: Option<u16>,
    /// When a site has succeeded [default: ready]
    #[arg(long, value_name = "GOAL", hide_short_help = true)]
    pub goal: Option<Goal>,
    /// The hub, as MESH or NAMESPACE/MESH [default: the only mesh of the namespace]
    #[arg(long, value_name = "MESH")]
    pub mesh: Option<String>,
    /// Only list what each site would gain and lose
    ///
    /// The list goes to standard error, and the PeatDelivery to standard output, as YAML.
    #[arg(long, conflicts_with = "wait")]
    pub dry_run: bool,
    /// Put a chart and its images into the hub's registry, and print the PeatDelivery for Git
    #[arg(long, hide_short_help = true, conflicts_with_all = ["wait", "dry_run"])]
    pub push_only: bool,
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitArgs,
    /// Asking.
    #[command(flatten)]
    pub consent: ConsentArgs,
    /// For charts.
    #[command(flatten)]
    pub charts: ChartArgs,
}

/// What `helm upgrade --install` would be told.
#[derive(Debug, Clone, Args)]
pub struct ChartArgs {
    /// A file of the chart's values, in which ${site.name} and ${site.labels.KEY} stand for those of each site. Can be
    /// repeated
    ///
    /// Without this flag, the values of the present release stay. An empty file gives the chart's defaults.
    #[arg(long, short = 'f', value_name = "FILE")]
    pub values: Vec<String>,
    /// The version of a chart in a repository
    #[arg(long, value_name = "VERSION")]
    pub version: Vec<String>,
    /// The chart's namespace at the sites [default: its last one, or NAME]
    #[arg(long, value_name = "NAME")]
    pub target_namespace: Vec<String>,
    /// Further objects to apply with the charts, such as a Secret that SOPS has encrypted. Can be repeated. An empty
    /// file gives none [default: those of the present release]
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    pub manifest: Vec<String>,
}

/// Whether a command asks first.
#[derive(Debug, Clone, Copy, Args)]
pub struct ConsentArgs {
    /// Do not ask before sites switch to another release
    ///
    /// Without a terminal, no command asks.
    #[arg(long)]
    pub yes: bool,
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
    /// List the deliveries of a hub or a site, with their releases and their progress
    Get {
        /// Only this PeatDelivery
        name: Option<String>,
    },
    /// Show the state of a delivery at each site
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
    /// Make the site wait for approval before it switches to a release. It keeps fetching releases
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
    /// Stop further sites from switching to the release. All sites keep fetching it
    Pause(NamedArgs),
    /// Continue after a pause, a halt, a restore or `delivery delete`. Sites that have failed try again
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
    /// Asking.
    #[command(flatten)]
    pub consent: ConsentArgs,
}

/// `kubectl peat registry`.
#[derive(Debug, Clone, Subcommand)]
pub enum RegistryCommand {
    /// Print the configuration by which a program of this cluster uses the registry of its mesh
    #[command(after_help = "Examples:\n  kubectl peat registry setup containerd -n ship\n  \
                            kubectl peat registry setup flux -n ship | kubectl apply -f -")]
    Setup(SetupArgs),
    /// Let each Kubernetes node pull an image that only the site's registry has. Exit code 1 if one cannot
    #[command(after_help = "Example:\n  kubectl peat registry verify -n ship --registry ghcr.io,quay.io")]
    Verify(VerifyArgs),
    /// Write the images that a Kubernetes node needs before the site's registry runs into an archive, and print their names
    ///
    /// Those are the images of Peat, Flux, Argo CD, kube-system, and common networks and storage, for the platforms of the
    /// cluster's nodes. They are pulled from their own registries, with the credentials of `docker login`.
    #[command(after_help = "Example:\n  kubectl peat registry bootstrap bootstrap.tar")]
    Bootstrap(BootstrapArgs),
}

/// `kubectl peat registry setup`.
#[derive(Debug, Clone, Args)]
pub struct SetupArgs {
    /// The program
    pub program: Program,
    /// For Flux and Argo CD: the artifact of one delivery, such as apps/web. Without it, Flux installs each chart that the
    /// hub delivers
    #[arg(required_if_eq_any = [("program", "flux-helm"), ("program", "argocd")])]
    pub artifact: Option<String>,
    /// For containerd, k3s and Talos: a registry that has a configuration of its own, such as for credentials. Can be repeated
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = registry_host)]
    pub registry: Vec<String>,
    /// For Flux without an artifact: the Secret in flux-system with the keys of SOPS
    #[arg(long, value_name = "NAME", conflicts_with = "artifact")]
    pub sops_secret: Option<String>,
    /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
    #[arg(long, value_name = "MESH")]
    pub mesh: Option<String>,
}

/// `kubectl peat registry verify`.
#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    /// The registries to try [default: docker.io, and those of the cluster's pods]
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = registry_host)]
    pub registry: Vec<String>,
    /// How long a pull may take
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2m")]
    pub timeout: Duration,
    /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
    #[arg(long, value_name = "MESH")]
    pub mesh: Option<String>,
}

/// `kubectl peat registry bootstrap`.
#[derive(Debug, Clone, Args)]
pub struct BootstrapArgs {
    /// The archive, for `ctr images import`
    pub file: PathBuf,
    /// Add the images of the pods in this namespace. Can be repeated
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    pub from_namespace: Vec<String>,
    /// Add an image. Can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub include: Vec<String>,
    /// Leave out an image: a name, a repository, or a prefix with `*`. Can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub exclude: Vec<String>,
}

fn registry_host(text: &str) -> Result<String, &'static str> {
    let is_valid = text.chars().all(|c| c.is_ascii_alphanumeric() || ".-:".contains(c));
    if is_valid && (text.contains(['.', ':']) || text == "localhost") {
        return Ok(text.to_owned());
    }
    Err("write a host, such as ghcr.io or registry.example:5000")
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
    /// An OCIRepository and a Kustomization, for all charts or for one artifact
    Flux,
    /// An OCIRepository and a HelmRelease, if the artifact is a chart
    FluxHelm,
    /// A repository and an Application
    Argocd,
    /// A ServiceAccount for the Jobs that deploy Zarf packages
    Zarf,
}
