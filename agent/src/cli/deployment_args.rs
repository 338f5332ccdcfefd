//! The arguments of the commands for deployments, with their help.
#![allow(missing_docs, reason = "the help texts say it")]

use super::mesh_args::{MeshArgs, Targets, machine_name, targets, wave};
use clap::{Args, Subcommand};
use peat_agent_core::fleet::deployment::Wave;
use peat_cli::hidden;
use peat_cli::value::duration;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `peat-agent deploy`.
#[derive(Debug, Clone, Args)]
pub struct DeployArgs {
    /// Manifests: a file, a directory, or `-` for standard input. Each workload is a deployment of its own
    #[arg(short, long, value_name = "FILE")]
    pub filename: String,
    /// The machines: `*` for all, names separated by commas, or labels that must all match, such as
    /// `kind=ship,region=north`. Repeat it to add more machines. Required for a new deployment
    #[arg(long, value_name = "SELECTOR", value_parser = targets)]
    pub to: Vec<Targets>,
    /// Trust only labels from `machine set` [default: false]
    ///
    /// The deployment then goes only to machines that --to names, or that got its labels from `machine set`. Otherwise
    /// any machine of the mesh can claim a label, and read the manifest.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    pub recorded_only: Option<bool>,
    /// Remove the workload from the machines that --to no longer selects. They keep its data
    ///
    /// For peat-system, this also allows a revision that omits the binaries, signers or shared key of the current one,
    /// or that brings back a removed signer or key.
    #[arg(long)]
    pub allow_removal: bool,
    /// For peat-system: change the shared key although these machines are not ready. They may lose contact permanently
    #[arg(long, value_name = "MACHINES", value_delimiter = ',', value_parser = machine_name, hide_short_help = true)]
    pub give_up: Vec<String>,
    /// Name of the deployment, to give groups different versions of one workload [default: the id of the workload]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// The first waves, as counts, percentages, names or labels. A last wave takes the rest. `100%` is all at once
    /// [default: 1,25%]
    #[arg(long, value_name = "WAVES", value_delimiter = ',', value_parser = wave)]
    pub waves: Vec<Wave>,
    /// How long the machines of a wave must stay healthy before the next begins [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub soak: Option<Duration>,
    /// Number of machines that may fail without a halt [default: 0]
    #[arg(long, value_name = "COUNT")]
    pub max_failures: Option<usize>,
    /// Send the images through the mesh too, so that the machines need no registry [default: same as the current
    /// revision]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    pub with_images: Option<bool>,
    /// Replace a deployment of this name that no trusted signer has signed. Its history is lost
    #[arg(long)]
    pub replace: bool,
    /// List what each machine would gain and lose, and change nothing
    #[arg(long, conflicts_with = "wait")]
    pub dry_run: bool,
    #[command(flatten)]
    pub consent: ConsentArgs,
    #[command(flatten)]
    pub wait: FollowArgs,
    #[command(flatten)]
    pub signer: SignerArgs,
}

/// Whether a command asks first.
#[derive(Debug, Clone, Copy, Args)]
pub struct ConsentArgs {
    /// Do not ask before workloads restart or are removed
    ///
    /// The command asks only if it runs in a terminal.
    #[arg(long)]
    pub yes: bool,
}

/// Whether a command follows the rollout.
#[derive(Debug, Clone, Copy, Args)]
pub struct FollowArgs {
    /// Wait until the rollout is complete. Exit code 1 if it halts
    #[arg(long)]
    pub wait: bool,
    /// Stop waiting after this time, with exit code 1. The rollout goes on [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "wait")]
    pub timeout: Option<Duration>,
}

/// What `peat-agent deployment` does.
#[derive(Debug, Subcommand)]
pub enum DeploymentCommand {
    /// List the deployments, with their revisions and progress
    Get {
        /// Only this deployment
        name: Option<String>,
        #[command(flatten)]
        signer: SignerArgs,
    },
    /// Show the state of each machine of a deployment
    Describe(NamedArgs),
    /// Delete a deployment. Its machines remove the workload, and keep its data
    Delete(ChangeArgs),
}

/// What `peat-agent rollout` does.
#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Follow the rollout of a deployment until it is complete. Exit code 1 if it halts
    // Without a name, it is the earlier form of `deployment get`.
    #[command(override_usage = "peat-agent rollout status [OPTIONS] <NAME>")]
    #[command(after_help = "Example:\n  peat-agent rollout status web --timeout 10m")]
    Status {
        /// Name of the deployment
        name: Option<String>,
        /// Whether to wait. `--watch=false` is the same as `peat-agent deployment describe`
        #[arg(long, value_name = "BOOL", default_value = "true", action = clap::ArgAction::Set)]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        #[arg(hide = true, help_heading = hidden::FOLLOW_A_ROLLOUT)]
        watch: bool,
        /// Stop waiting after this time, with exit code 1 [default: no limit]
        #[arg(long, value_name = "TIME", value_parser = duration)]
        timeout: Option<Duration>,
        #[command(flatten)]
        signer: SignerArgs,
    },
    /// List the revisions of a deployment, the desired one last
    History(NamedArgs),
    /// Stop sending the new revision to more machines
    Pause(NamedArgs),
    /// Continue after a pause or a halt. Machines that have failed, or followed another order, get the revision again
    Resume(ChangeArgs),
    /// Return all machines to an earlier revision at once. Those that still have it are left alone
    #[command(after_help = "Examples:\n  peat-agent rollout undo web\n  peat-agent rollout undo web --to-revision 1.4")]
    Undo {
        /// A revision from `rollout history` [default: the last revision before this one that completed a rollout]
        #[arg(long, value_name = "REVISION")]
        to_revision: Option<String>,
        /// For peat-system: undo even if that restores an earlier list of signers or an earlier shared key
        #[arg(long, hide_short_help = true)]
        allow_removal: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// The same as `peat-agent deployment delete`
    #[command(hide = true)]
    Delete(ChangeArgs),
    /// Run the controller that advances rollouts, until Ctrl-C
    ///
    /// The agent on the machine where `init` created the signing key does this by itself.
    #[command(after_help = "Example:\n  peat-agent rollout run --key hub.key --known-agents agents.keys")]
    Run {
        /// Serve metrics of the rollouts for Prometheus at `http://ADDRESS/metrics`, such as 0.0.0.0:8089
        #[arg(long, value_name = "ADDRESS")]
        metrics_listen: Option<SocketAddr>,
        #[command(flatten)]
        signer: SignerArgs,
    },
}

/// What `peat-agent machine` does.
#[derive(Debug, Subcommand)]
pub enum MachineCommand {
    /// Change the record of a machine, even before it has joined. Settings that you leave out keep their values
    ///
    /// A manifest uses a value or a secret as `${machine.KEY}`. A new value reaches the machine without waves.
    #[command(after_help = "Examples:\n  peat-agent machine set edge-7 port=/dev/ttyUSB0 --secret token=token.txt\n  \
                            peat-agent machine set edge-7 --label ring=canary --window 'Sat,Sun 22:00-02:00'\n  \
                            peat-agent machine set edge-7 port- --label ring- --window none")]
    Set(SetArgs),
    /// Remove all values, secrets and labels of a machine, and its window
    Delete {
        /// Name of the machine
        name: String,
        /// Let the machine remove the workloads that only those labels select. It keeps their data
        #[arg(long)]
        allow_removal: bool,
        #[command(flatten)]
        consent: ConsentArgs,
        #[command(flatten)]
        signer: SignerArgs,
    },
    /// List the records of machines. It prints no secrets
    Get {
        /// Only this machine
        name: Option<String>,
        #[command(flatten)]
        signer: SignerArgs,
    },
}

/// Arguments of `peat-agent machine set`.
#[derive(Debug, Clone, Args)]
pub struct SetArgs {
    /// Name of the machine
    #[arg(value_parser = machine_name)]
    pub name: String,
    /// KEY=VALUE sets a value. KEY- removes a value or a secret
    #[arg(value_name = "VALUE")]
    pub values: Vec<String>,
    /// Read a secret from a file, or with `-` from standard input. Can be repeated
    #[arg(long, value_name = "KEY=FILE")]
    pub secret: Vec<String>,
    /// NAME=VALUE sets a label, which overrides that of the machine's configuration. NAME- removes it. Can be repeated
    #[arg(long, value_name = "LABEL")]
    pub label: Vec<String>,
    /// The machine fetches updates at once, and switches only within this time, in UTC: `01:00-03:00`,
    /// `Sat,Sun 22:00-02:00`, or `none`
    #[arg(long, value_name = "WINDOW")]
    pub window: Option<String>,
    /// Let the machine remove the workloads that its new labels no longer select. It keeps their data
    #[arg(long)]
    pub allow_removal: bool,
    /// Replace a record that no trusted signer has signed. Its values are lost
    #[arg(long)]
    pub replace: bool,
    #[command(flatten)]
    pub consent: ConsentArgs,
    #[command(flatten)]
    pub signer: SignerArgs,
}

/// Arguments of the commands for one deployment.
#[derive(Debug, Clone, Args)]
pub struct NamedArgs {
    /// Name of the deployment
    pub name: String,
    #[command(flatten)]
    pub signer: SignerArgs,
}

/// Arguments of the commands that begin a rollout of one deployment.
#[derive(Debug, Clone, Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    pub deployment: NamedArgs,
    #[command(flatten)]
    pub consent: ConsentArgs,
    #[command(flatten)]
    pub wait: FollowArgs,
}

/// Who signs, and whom it trusts.
#[derive(Debug, Clone, Args)]
pub struct SignerArgs {
    /// Key that signs deployments, from `peat-agent issuer-key` [default: set by `init`]
    #[arg(id = "order_key", long = "key", value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// File that lists all trusted signers. Each can read and change the deployments of the others [default: set by
    /// `init`]
    #[arg(long, value_name = "FILE")]
    pub signers: Option<PathBuf>,
    /// File in which the controller records each machine's key on first use [default: set by `init`]
    #[arg(long, value_name = "FILE", conflicts_with = "agent_keys")]
    pub known_agents: Option<PathBuf>,
    /// Deploy only to the machines in this file. It has the line from each machine's `seal.pub`
    #[arg(long, value_name = "FILE")]
    pub agent_keys: Option<PathBuf>,
    #[command(flatten)]
    pub mesh: MeshArgs,
}

/// Arguments of `peat-agent forget`.
#[derive(Debug, Clone, Args)]
pub struct ForgetArgs {
    /// Name of the machine
    pub agent: String,
    /// File with the recorded keys of machines [default: set by `init`]
    #[arg(long, value_name = "FILE")]
    pub known_agents: Option<PathBuf>,
    #[command(flatten)]
    pub mesh: MeshArgs,
}
