//! The command line of `kubectl peat`.

mod deliveries;
mod output;
mod sites;

pub use deliveries::{
    BootstrapArgs, ChangeArgs, ConsentArgs, DeliverArgs, DeliveryCommand, Goal, NamedArgs, Program, RegistryCommand,
    RolloutCommand, SetupArgs, UpdatesCommand, VerifyArgs, WaitArgs,
};
pub use output::{DashboardArgs, Format, Output};
pub use sites::{ResumeArgs, RevokeArgs, SiteOrder, SitesArgs};

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Parser, Subcommand, ValueEnum};
use peat_cli::hidden;
use peat_doc::{DocCommand, NodeSelection};

const SUMMARY: &str = "\
Commands:
  check             Find what is wrong in the installation, its meshes and pods
  dashboard         Open one live page with findings, meshes and sites
  status            Show whether meshes are ready
  peers             Show the peers of meshes and their connections
  explain           Explain why a pod has a sidecar or none
  inject            Print manifests with the sidecar that the operator would add
  doc               Read and write documents
  invite            Admit a cluster or a machine as a site of a hub
  join              Make a mesh a site of a hub
  sites             Show the sites of a hub, or the hub of a site
  resume            Admit suspended sites again
  revoke            Revoke the key of a site permanently
  deliver           Send a release with its images to the clusters of a hub
  delivery          List, describe or delete deliveries
  rollout           Follow, pause, resume or undo the rollout of a delivery
  updates           Hold or approve the releases that a site receives
  registry          Print how containerd, Flux or Argo CD use a site's registry
  rotate-authority  Give the CA of a mesh a new key
  backup            Write an encrypted archive of a mesh
  verify-backup     Check an archive
  restore           Rebuild a mesh from an archive, or put its documents back
  gather            Write a support bundle without secrets

Options:
  -n, --namespace <NAMESPACE>  Namespace
  -A, --all-namespaces         All namespaces
      --context <CONTEXT>      Context of the kubeconfig
  -o, --output <FORMAT>        `text` or `json`

Example:
  kubectl peat check
  kubectl peat doc get ferries aurora -n harbour

`kubectl peat --help` lists more commands and options.";

const EXAMPLES: &str = "\
Examples:
  Find out what is wrong in a cluster, and what to do about it:
    kubectl peat check
  See the whole fleet in a browser:
    kubectl peat dashboard
  See the meshes of a namespace, or wait until one is ready:
    kubectl peat status -n harbour
    kubectl peat status coast -n harbour --wait --timeout 2m
  Find out why a pod has no sidecar:
    kubectl peat explain pod/ferry-0 -n fleet
  Read and write documents:
    kubectl peat doc get ferries aurora -n harbour
    kubectl peat doc merge ferries aurora '{\"lat\":59.9}' --mesh harbour/coast
  Share the documents with another cluster, and see whether it is connected:
    kubectl peat invite aurora --type cluster -n harbour > aurora.invite
    kubectl peat join aurora.invite --context aurora -n ship
    kubectl peat sites -n harbour
  Send a release to all clusters of a hub, and see how far each is:
    kubectl peat deliver web apps/web:1.4.0 --include ghcr.io/acme/web:1.4.0 --to '*' -n harbour
    kubectl peat delivery describe web -n harbour
  Back up a mesh, and rebuild it in another cluster:
    kubectl peat backup coast.peat --key-file backup.key -n harbour
    kubectl peat restore coast.peat --key-file backup.key --context standby

Exit codes: 0 success, 1 findings, or the answer is no (no such document, not ready in time), 2 other failures,
64 unusable arguments, 69 no answer from the API server or a node.

Rare and older flags and commands: docs/reference/other-ways.md";

/// Manages Peat in a cluster: finds faults, shows meshes and peers, reads and writes documents, joins
/// clusters and machines, and makes backups.
#[derive(Debug, Parser)]
#[command(name = "kubectl-peat", bin_name = "kubectl peat", version = peat_cli::VERSION_LINE, max_term_width = 120)]
#[command(after_help = SUMMARY, after_long_help = EXAMPLES)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

/// Which cluster and namespace, as for kubectl.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Cluster and output")]
pub struct ClusterArgs {
    /// Namespace [default: that of the context; `check`, `dashboard` and `gather`: all]
    #[arg(short, long, value_name = "NAMESPACE", global = true)]
    pub namespace: Option<String>,
    /// All namespaces
    #[arg(short = 'A', long, global = true, conflicts_with = "namespace")]
    pub all_namespaces: bool,
    /// Context of the kubeconfig [default: the current one]
    #[arg(long, value_name = "CONTEXT", global = true)]
    pub context: Option<String>,
    /// Kubeconfig [default: the files in the environment variable KUBECONFIG, else ~/.kube/config]
    #[arg(long, value_name = "FILE", global = true)]
    pub kubeconfig: Option<PathBuf>,
    /// Format of results: `text` for people, `json` for scripts
    #[arg(short, long, value_name = "FORMAT", default_value = "text", global = true)]
    #[arg(value_parser = Output::format_parser())]
    pub output: Output,
    /// Changes to the kubeconfig.
    #[command(flatten)]
    pub access: AccessArgs,
}

/// Flags of kubectl that win over the kubeconfig.
#[derive(Clone, Args)]
#[command(next_help_heading = "Access, as for kubectl")]
pub struct AccessArgs {
    /// Act as this user, or as system:serviceaccount:NAMESPACE:NAME
    #[arg(long = "as", value_name = "USER", global = true, hide_short_help = true)]
    pub as_user: Option<String>,
    /// Act as a member of this group. Can be repeated
    #[arg(long, value_name = "GROUP", global = true, hide_short_help = true)]
    pub as_group: Vec<String>,
    /// Act with this UID
    #[arg(long, value_name = "UID", global = true, hide_short_help = true)]
    pub as_uid: Option<String>,
    /// Cluster of the kubeconfig [default: that of the context]
    #[arg(long, value_name = "NAME", global = true, hide_short_help = true)]
    pub cluster: Option<String>,
    /// User of the kubeconfig [default: that of the context]
    #[arg(long, value_name = "NAME", global = true, hide_short_help = true)]
    pub user: Option<String>,
    /// Address of the API server
    #[arg(short, long, value_name = "URL", global = true, hide_short_help = true)]
    pub server: Option<http::Uri>,
    /// Bearer token for the API server
    #[arg(long, value_name = "TOKEN", global = true, hide_short_help = true)]
    pub token: Option<String>,
    /// Certificates that may have signed that of the API server
    #[arg(long, value_name = "FILE", global = true, hide_short_help = true)]
    pub certificate_authority: Option<PathBuf>,
    /// Name in the certificate of the API server [default: its host]
    #[arg(long, value_name = "NAME", global = true, hide_short_help = true)]
    pub tls_server_name: Option<String>,
    /// Accept any certificate of the API server
    #[arg(long, global = true, hide_short_help = true, value_name = "BOOL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true")]
    pub insecure_skip_tls_verify: bool,
}

/// Without the token.
impl std::fmt::Debug for AccessArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessArgs").finish_non_exhaustive()
    }
}

/// A subcommand.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Find what is wrong in the installation, its meshes and pods. Exit code 1 for findings, 2 if it cannot check
    #[command(
        after_help = "Examples:\n  kubectl peat check\n  kubectl peat check -n fleet -o json\n  kubectl peat check --production"
    )]
    Check {
        /// Also list settings that work but are not safe, and the rights that sites would lose with the profile Production
        #[arg(long)]
        production: bool,
    },
    /// Open one live page with the findings, a picture of each mesh, and a table of its sites
    ///
    /// The page is served on loopback until you press Ctrl-C. It only reads, with your own rights. Its address has a secret
    /// token. The environment variable BROWSER names the browser to open.
    #[command(
        after_help = "Examples:\n  kubectl peat dashboard\n  kubectl peat dashboard -n harbour --output fleet.html"
    )]
    Dashboard(DashboardArgs),
    /// Show meshes: whether they are ready, their pods, and peers that have not joined
    #[command(after_help = "Examples:\n  kubectl peat status -A\n  kubectl peat status coast --wait --timeout 2m")]
    Status {
        /// The mesh, as MESH or NAMESPACE/MESH [default: all]
        mesh: Option<String>,
        /// Wait until the meshes are ready, with their stores, gateways and site certificates, and all their pods have joined
        #[arg(long)]
        wait: bool,
        /// How long to wait, such as 30s or 5m. Exit code 1 on timeout
        #[arg(long, value_name = "TIME", default_value = "5m", value_parser = peat_cli::value::duration, requires = "wait")]
        timeout: Duration,
    },
    /// Show the peers of meshes, and the connections that their pods report
    #[command(after_help = "Examples:\n  kubectl peat peers coast -n harbour\n  kubectl peat peers -A -o json")]
    Peers {
        /// The mesh, as MESH or NAMESPACE/MESH [default: all]
        mesh: Option<String>,
    },
    /// Explain why a pod has a sidecar or none, by the rules of the operator
    #[command(
        after_help = "Examples:\n  kubectl peat explain pod/ferry-0 -n fleet\n  kubectl peat explain deploy/ferry -n fleet"
    )]
    Explain {
        /// The object: pod/NAME, deploy/NAME, sts/NAME, ds/NAME or job/NAME
        #[arg(value_name = "KIND/NAME")]
        object: String,
    },
    /// Print manifests with the sidecar that the operator would add, for review or GitOps
    ///
    /// Pods and controllers that request a sidecar get it. All other documents are printed as they are. Meshes are read
    /// from the manifests and from the cluster. Pods with the sidecar in their manifest are not changed by the operator.
    #[command(after_help = "Examples:\n  kubectl peat inject -f deployment.yaml | kubectl apply -f -\n  \
                            kustomize build . | kubectl peat inject -f -")]
    Inject {
        /// The manifests, YAML or JSON; `-` reads standard input
        #[arg(short, long, value_name = "FILE")]
        filename: String,
    },
    /// Read and write documents, through a port-forward to a sidecar
    #[command(subcommand)]
    Doc(DocCommand<NodeArgs>),
    /// Admit a cluster or a machine as a site of a mesh, and print its invitation
    ///
    /// The invitation is secret and can be used once, unless --key or --count is given.
    /// `kubectl delete peatpeer NAME` suspends the site. You need the verb `federate` for the mesh.
    #[command(
        after_help = "Examples:\n  kubectl peat invite tablet-7 > tablet.invite    # there: peat-node init tablet.invite\n  \
                            kubectl peat invite aurora --type cluster > aurora.invite    # there: kubectl peat join aurora.invite\n  \
                            kubectl peat invite scanner --member > scanner.invite    # in the cluster aurora"
    )]
    Invite(InviteArgs),
    /// Make a mesh a site of a hub, with an invitation from `kubectl peat invite`. Exit code 1 if it does not connect
    /// in time
    ///
    /// Both then share their documents. You need the verb `federate` for the mesh, and the right to create Secrets in the
    /// operator's namespace.
    #[command(after_help = "Example:\n  kubectl peat join aurora.invite -n ship")]
    Join(JoinArgs),
    /// Show the sites of a hub with connection, health and certificate, or the hub of a site
    #[command(after_help = "Examples:\n  kubectl peat sites -n harbour\n  \
                            kubectl peat sites --needs-attention -l kind=ship --sort-by last-seen")]
    Sites(SitesArgs),
    /// Admit sites again whose PeatPeers were deleted, or that wait for a confirmation after a restore
    ///
    /// They keep their keys and rights. You need the verb `federate` for the mesh, and the right to list Secrets in the
    /// operator's namespace.
    #[command(after_help = "Examples:\n  kubectl peat resume aurora -n harbour\n  kubectl peat resume --all")]
    Resume(ResumeArgs),
    /// Revoke the key of a site permanently, and delete its PeatPeer
    ///
    /// No manifest and no restore admits that key or its invitation again. Use it for a key that is stolen, or a site that
    /// is retired. You need the verb `federate` for the mesh, and the right to list Secrets in the operator's namespace.
    #[command(after_help = "Example:\n  kubectl peat revoke tablet-7 --yes -n harbour")]
    Revoke(RevokeArgs),
    /// Send a release with its images to the clusters that are sites of a hub, by creating or changing a PeatDelivery
    ///
    /// For a chart, this command finds the images with `helm`, and copies them to the hub. For an artifact, push everything
    /// to the hub's registry first. Each site switches once it has the whole release, which its Flux or Argo CD then
    /// applies. Rollout settings that you leave out keep their values. You need the verb `federate` for the mesh.
    #[command(after_help = "Examples:\n  \
        kubectl peat deliver web ./charts/web -f values.yaml --to '*' --wait\n  \
        kubectl peat deliver shop db=./db web=./web -f web=values.yaml --to kind=ship\n  \
        kustomize build . | kubectl peat deliver web apps/web:1.4.0 --images-from - --to kind=ship --wait\n  \
        kubectl peat deliver web apps/web:1.4.1 --include ghcr.io/acme/web:1.4.1 --waves ring=canary,25% --soak 1h")]
    Deliver(DeliverArgs),
    /// Without a name the same as `kubectl peat delivery get`, and with one as `kubectl peat delivery describe`
    #[command(hide = true)]
    Deliveries {
        /// Name of the PeatDelivery
        name: Option<String>,
    },
    /// List, describe and delete deliveries
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kubectl peat delivery get -n harbour\n  kubectl peat delivery describe web")]
    Delivery(DeliveryCommand),
    /// Follow, pause, resume and undo the rollouts of deliveries
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kubectl peat rollout status web\n  kubectl peat rollout undo web")]
    Rollout(RolloutCommand),
    /// At a site: hold incoming releases, and approve them
    #[command(subcommand)]
    #[command(
        after_help = "Examples:\n  kubectl peat updates hold -n ship\n  kubectl peat updates approve web -n ship"
    )]
    Updates(UpdatesCommand),
    /// Use the registry that the stores of a site serve
    #[command(subcommand, after_help = "Example:\n  kubectl peat registry setup containerd -n ship")]
    Registry(RegistryCommand),
    /// Give the CA of a mesh a new key. Pods and sites follow without an outage
    #[command(after_help = "Example:\n  kubectl peat rotate-authority coast -n harbour")]
    RotateAuthority {
        /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
        mesh: Option<String>,
    },
    /// Write one encrypted archive from which a mesh can be rebuilt: documents, settings, files, its CA and its sites
    ///
    /// You need the rights to run commands in the pods of the mesh, and to read its Secret in the operator's namespace.
    #[command(
        after_help = "Examples:\n  head -c 32 /dev/urandom | base64 > backup.key    # once; keep it outside the cluster\n  \
                            kubectl peat backup coast.peat --key-file backup.key -n harbour\n  \
                            kubectl peat backup /backups --keep 14 --key-file backup.key --mesh harbour/coast"
    )]
    Backup(BackupArgs),
    /// Check a whole archive, and show its contents. Needs no cluster
    #[command(after_help = "Example:\n  kubectl peat verify-backup coast.peat --key-file backup.key")]
    VerifyBackup(ArchiveArgs),
    /// Rebuild a mesh from an archive, or with --documents put its documents back into the running mesh
    ///
    /// The whole archive is checked before anything changes. To rebuild a mesh, the operator must be installed, and the
    /// PeatMesh must not exist. A restore that has failed can be repeated.
    #[command(after_help = "Examples:\n  kubectl peat restore coast.peat --key-file backup.key\n  \
                            kubectl peat restore coast.peat --key-file backup.key --drill -n drill\n  \
                            kubectl peat restore coast.peat --key-file backup.key --documents --collection ferries\n  \
                            kubectl peat restore coast.peat --key-file backup.key --documents --collection ferries --apply")]
    Restore(RestoreArgs),
    /// Write a support bundle: custom resources, Events, logs, metrics and findings, without secrets
    ///
    /// It has no Secrets and no tokens. Of your own containers, it has only names and images.
    /// Look through it before you share it.
    #[command(
        after_help = "Examples:\n  kubectl peat gather --file peat.tar.gz\n  kubectl peat gather -n harbour --site aurora"
    )]
    Gather {
        /// The archive to write
        #[arg(long, value_name = "FILE", default_value = "peat-gather.tar.gz")]
        file: PathBuf,
        /// Also fetch the state, metrics and last log lines of these connected sites, through the mesh
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        site: Vec<String>,
    },
    /// Write the man pages of this command and its subcommands
    #[command(after_help = "Example:\n  kubectl peat man ~/.local/share/man/man1")]
    Man {
        /// Directory for the pages. It is created if it does not exist
        folder: PathBuf,
    },
}

/// `kubectl peat backup`.
#[derive(Debug, Clone, Args)]
pub struct BackupArgs {
    /// The archive to write, or a directory for one that is named after the mesh and the time. `-` is standard output
    pub file: PathBuf,
    /// File with the key: 32 bytes in base64. If it has several lines, the first one encrypts
    #[arg(long, value_name = "FILE")]
    pub key_file: PathBuf,
    /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
    #[arg(long, value_name = "MESH")]
    pub mesh: Option<String>,
    /// With a directory: keep this many of the newest archives of the mesh, and delete the others [default: delete none]
    #[arg(long, value_name = "COUNT")]
    pub keep: Option<NonZeroUsize>,
}

/// An archive to read.
#[derive(Debug, Clone, Args)]
pub struct ArchiveArgs {
    /// The archive of `kubectl peat backup`
    pub file: PathBuf,
    /// File with its key. Each line is tried
    #[arg(long, value_name = "FILE")]
    pub key_file: PathBuf,
}

/// `kubectl peat restore`.
#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// The archive.
    #[command(flatten)]
    pub archive: ArchiveArgs,
    /// StorageClass of the stores [default: as in the archive]
    #[arg(long, value_name = "NAME", conflicts_with = "documents")]
    pub storage_class: Option<String>,
    /// Size of their volumes. Required for a mesh without stores, which then gets one [default: as in the archive]
    #[arg(long, value_name = "SIZE", conflicts_with = "documents")]
    pub size: Option<String>,
    /// Also admit the sites whose PeatPeers were deleted after the backup. Revoked sites stay revoked
    #[arg(long, conflicts_with = "documents")]
    pub resume_sites: bool,
    /// A site that was revoked after the backup, by its key or by its name at that time. Can be repeated. Without it, a hub
    /// in a new cluster learns of that revocation only from the first site that knows it
    #[arg(long, value_name = "KEY", conflicts_with_all = ["documents", "drill"])]
    pub revoked: Vec<String>,
    /// Try the archive: restore it into the namespace of -n, as a mesh with a new CA that no site or hub can reach
    #[arg(long, conflicts_with_all = ["documents", "resume_sites"])]
    pub drill: bool,
    /// How long to wait for each pod to start
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = peat_cli::value::duration)]
    pub timeout: Duration,
    /// List the documents of the archive that the running mesh lacks, or has with other content. Documents that were
    /// created after the backup are not touched
    #[arg(long)]
    pub documents: bool,
    /// Write the documents that --documents lists. They are new edits, and sync to all pods and sites
    #[arg(long, requires = "documents")]
    pub apply: bool,
    /// Restore only this collection. Can be repeated [default: all but `commands` and `desired`]
    #[arg(long, value_name = "NAME", requires = "documents")]
    pub collection: Vec<String>,
    /// Restore only missing documents, and leave existing ones as they are
    #[arg(long, requires = "documents")]
    pub keep_existing: bool,
    /// The mesh for those documents, as MESH or NAMESPACE/MESH [default: that of the archive]
    #[arg(long, value_name = "MESH", requires = "documents")]
    pub mesh: Option<String>,
}

/// `kubectl peat invite`.
#[derive(Debug, Clone, Args)]
pub struct InviteArgs {
    /// Name of the site and of its PeatPeer
    pub name: String,
    /// The type of the site
    #[arg(long = "type", value_name = "TYPE", default_value = "machine")]
    pub kind: SiteKind,
    /// In a cluster that is a site: admit a machine as one of its members. It syncs through the cluster, and has its rights
    #[arg(long, conflicts_with_all = ["kind", "read", "write", "may_order"])]
    pub member: bool,
    /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
    #[arg(long, value_name = "MESH")]
    pub mesh: Option<String>,
    /// How long the invitation can be used. A site that has joined no longer needs it
    #[arg(long, value_name = "TIME", default_value = "168h", value_parser = peat_cli::value::duration)]
    pub valid_for: Duration,
    /// Let up to this many machines share the invitation. Each becomes a site named NAME-SUFFIX
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["kind", "key", "hold", "refresh"])]
    #[arg(value_parser = clap::value_parser!(i32).range(1..=100_000))]
    pub count: Option<i32>,
    /// The public key of the site, from `peat-node id` or `kubectl peat sites` there. The invitation then has its
    /// certificate and no secret, so it can join offline. Repeat the command for a new certificate
    #[arg(long, value_name = "KEY", conflicts_with = "valid_for")]
    pub key: Option<String>,
    /// With the profile Production: what the site may read besides its own partition and `all`, such as 'charts,*:fleet'
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    pub read: Vec<String>,
    /// What it may read and write besides its own partition
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    pub write: Vec<String>,
    /// What the site holds, as in `peat-node --hold`. A restricted site may also read that [default: all that it may read]
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    pub hold: Vec<String>,
    /// Let the site write orders and collection policies. It is then root on every machine with a workload agent
    #[arg(long, hide = true, help_heading = hidden::LIMIT_WHAT_FLOWS)]
    pub may_order: bool,
    /// Admit another key under the name of a site that has joined. Its present key loses access
    #[arg(long)]
    pub replace: bool,
    /// Only print an invitation with the hub's current addresses, for a joined site that cannot find it
    #[arg(long, conflicts_with_all = ["kind", "valid_for", "key", "read", "write", "may_order", "replace", "manifest"])]
    pub refresh: bool,
    /// Write the PeatPeer to this file, for Git, instead of creating it. It has no secret
    #[arg(long, value_name = "FILE")]
    pub manifest: Option<PathBuf>,
}

/// What a site is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SiteKind {
    /// One node
    Machine,
    /// All pods of a PeatMesh
    Cluster,
}

/// `kubectl peat join`.
#[derive(Debug, Clone, Args)]
pub struct JoinArgs {
    /// The invitation; `-` reads standard input
    pub file: String,
    /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
    #[arg(long, value_name = "MESH")]
    pub mesh: Option<String>,
    /// How long to wait for the hub. The mesh keeps trying afterwards
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = peat_cli::value::duration)]
    pub timeout: Duration,
    /// Move a mesh that has joined to another hub, or give it another name. It takes all its documents along
    #[arg(long)]
    pub replace: bool,
    /// Write the Secret and the PeatMesh to this file, for Git, instead of applying them. Encrypt the Secret
    #[arg(long, value_name = "FILE", conflicts_with = "timeout")]
    pub manifest: Option<PathBuf>,
}

/// Which node to talk to.
#[derive(Debug, Clone, Args)]
pub struct NodeArgs {
    /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
    #[arg(long, value_name = "MESH", conflicts_with = "pod")]
    pub mesh: Option<String>,
    /// Use this pod, instead of any pod of the mesh
    #[arg(long, value_name = "POD")]
    pub pod: Option<String>,
    /// Seconds to wait for the node's answer. A stream must begin within that time, but may last longer
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = peat_cli::value::seconds)]
    pub timeout: u64,
}

impl NodeSelection for NodeArgs {
    const PROGRAM: peat_doc::Program = peat_doc::Program::Plugin;
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
