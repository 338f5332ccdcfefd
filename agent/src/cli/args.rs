//! The arguments of the commands, with their help.
#![allow(missing_docs, reason = "the help texts say it")]

use super::deployment_args::{DeployArgs, DeploymentCommand, ForgetArgs, MachineCommand, RolloutCommand};
pub use super::mesh_args::{Format, MeshArgs, Targets};
use clap::{Args, Subcommand, ValueEnum};
use peat_cli::value::duration;
use peat_cli::{hidden, selector};
use std::path::PathBuf;
use std::time::Duration;

/// The socket of an agent with default flags.
pub(super) const DEFAULT_API: &str = "unix:///run/peat-agent.sock";

/// Examples and exit codes, for the end of `peat-agent --help`.
pub const HELP: &str = "\
Examples:
  Run a workload, see it, and read its output:
    peat-agent apply -f web.yaml --wait
    peat-agent ps
    peat-agent logs web -f
  Stop all workloads before maintenance of the machine, and start them again:
    peat-agent drain --wait
    peat-agent undrain
  List the workloads of another machine:
    peat-agent ps --api https://edge-7:50051 --ca ca.crt --cert operator.crt --key operator.key

Exit codes: 0 success, 1 failure, 64 invalid arguments or manifests.

Rare and older flags and commands: docs/reference/other-ways.md";

/// A command for people.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write a safe configuration for this machine, and start the service if one is installed. Run `peat-node init` first
    ///
    /// The agent then opens no port for callers, and follows only signed orders. It takes the trusted signers from the
    /// invitation of its node. Without an invitation or --issuer, the command creates a signing key for this machine,
    /// and a spare key to keep offline.
    #[command(
        after_help = "Examples:\n  peat-agent init\n  peat-agent init --issuer \"$(peat-agent issuer-key hub.key)\""
    )]
    Init(InitArgs),
    /// List the workloads of the machine
    #[command(after_help = "Example:\n  peat-agent ps -o json | jq -r '.workloads[].id'")]
    Ps {
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Show everything that the agent knows about a workload
    #[command(after_help = "Example:\n  peat-agent status web")]
    Status {
        /// Id of the workload
        id: String,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Print the output of a workload
    #[command(after_help = "Examples:\n  peat-agent logs web --since 10m\n  peat-agent logs web --tail 100 -f")]
    Logs(LogsArgs),
    /// Create or update workloads from manifests. Unchanged workloads are left alone
    #[command(after_help = "Examples:\n  peat-agent apply -f web.yaml --wait\n  peat-agent apply -f ./workloads\n  \
                            echo '{id: web, container: {image: nginx}}' | peat-agent apply -f -")]
    Apply {
        /// YAML or JSON: a file, a directory, or `-` for standard input. Nothing is applied if one manifest is invalid
        #[arg(short, long, value_name = "FILE")]
        filename: String,
        /// Only check the manifests. Needs no agent; `-o json` prints the calls that would be made
        #[arg(long, conflicts_with = "wait")]
        dry_run: bool,
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Convert a `docker run` command to a manifest. It fails for options that manifests do not support
    #[command(
        after_help = "Example:\n  peat-agent manifest -- docker run --restart always -p 8080:80 nginx > web.yaml"
    )]
    Manifest {
        /// `docker run` and its arguments
        #[arg(last = true, required = true, value_name = "COMMAND")]
        words: Vec<String>,
    },
    /// Stop and remove workloads. Volumes and disks stay, unless their manifest says `retain_policy: Delete`
    #[command(after_help = "Example:\n  peat-agent delete web db --wait")]
    Delete {
        /// Ids of the workloads
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Start a workload that was stopped
    #[command(after_help = "Example:\n  peat-agent start web --wait")]
    Start(SwitchArgs),
    /// Stop a workload and keep it. It stays stopped when the machine restarts
    #[command(after_help = "Example:\n  peat-agent stop web")]
    Stop(SwitchArgs),
    /// Stop a workload and start it again
    Restart(SwitchArgs),
    /// Pull the images of a workload again, and replace the containers whose image has changed
    #[command(after_help = "Example:\n  peat-agent pull web --wait")]
    Pull(SwitchArgs),
    /// Run the previous revision of a workload again
    #[command(after_help = "Example:\n  peat-agent rollback web --wait")]
    Rollback(SwitchArgs),
    /// Stop all workloads for maintenance of the machine. New ones wait until `undrain`
    #[command(after_help = "Example:\n  peat-agent drain --wait && reboot")]
    Drain {
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// End the maintenance: workloads start again
    Undrain {
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Show the state of the runtimes and the load of the machine. Exit code 1 if a runtime does not answer
    Health {
        #[command(flatten)]
        api: ApiArgs,
    },
    /// List the latest actions of the agent, the newest last
    #[command(after_help = "Example:\n  peat-agent actions web --limit 5")]
    Actions {
        /// Only actions for this workload
        id: Option<String>,
        /// Number of actions to list. 0 lists all that the agent has kept
        #[arg(long, value_name = "COUNT", default_value_t = 20)]
        limit: i32,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Create certificates for experiments and tests: a CA, the agent, and a caller for each role
    ///
    /// Writes the PEM files NAME.crt and NAME.key for `ca`, `agent`, `scheduler`, `operator` and `reader`. Existing
    /// files are never replaced. Anybody who has ca.key can create a certificate for any role, so use your own CA in
    /// production.
    #[command(after_help = "Example:\n  peat-agent certs ./certs --host edge-7 --host 192.0.2.7")]
    Certs {
        /// Directory for the files. It is created if it does not exist
        folder: PathBuf,
        /// Name or IP address by which callers reach the agent, besides localhost and the name of this machine.
        /// Separate several by commas, or repeat the flag
        #[arg(long, value_name = "HOST")]
        host: Vec<String>,
    },
    /// Declare what a group of machines runs, now and later. A new revision reaches them in waves
    ///
    /// The deployment stays in force, also for machines that join the group or return to it. Machines that leave the
    /// group remove the workload and keep its data. Flags that you leave out keep their earlier values.
    #[command(after_help = "Examples:\n  peat-agent deploy -f web.yaml --to kind=ship --wait\n  \
                            peat-agent deploy -f web.yaml --waves ring=canary,25% --soak 1h")]
    Deploy(DeployArgs),
    /// List, describe and delete deployments
    #[command(subcommand, after_help = "Examples:\n  peat-agent deployment get\n  peat-agent deployment describe web")]
    Deployment(DeploymentCommand),
    /// Follow, pause, resume and undo the rollouts of deployments
    #[command(subcommand, after_help = "Examples:\n  peat-agent rollout status web\n  peat-agent rollout undo web")]
    Rollout(RolloutCommand),
    /// Send an order that agents execute once, such as a restart. Offline agents get it when they reconnect
    ///
    /// Prints the id of the order. Its result is the document AGENT:ORDER in the collection `command_results`. With
    /// --wait, prints a line for each machine instead.
    #[command(after_help = "Examples:\n  peat-agent order restart web --to label:region=north --valid-for 1h\n  \
                            peat-agent order logs web --to edge-7 --tail 20\n  \
                            peat-agent order inspect --to edge-7")]
    Order(OrderArgs),
    /// List the machines of a mesh with their workloads, as they last reported
    #[command(after_help = "Example:\n  peat-agent fleet region=north")]
    Fleet(FleetArgs),
    /// Set and show what headquarters keeps for each machine: labels, values, secrets and a maintenance window
    #[command(
        subcommand,
        after_help = "Examples:\n  peat-agent machine set edge-7 port=/dev/ttyUSB0 --label ring=canary\n  \
                                        peat-agent machine get"
    )]
    Machine(MachineCommand),
    /// Switch the services to a new revision of Peat, and roll back if it fails. peat-upgrade.service runs this
    #[command(after_help = "Example:\n  peat-agent guard /var/lib/peat-agent/system")]
    Guard {
        /// The agent's --system-dir
        dir: PathBuf,
    },
    /// Return to an earlier revision of Peat if a confirmed one stops working. peat-watchdog.service runs this
    #[command(after_help = "Example:\n  peat-agent watchdog /var/lib/peat-agent/system")]
    Watchdog {
        /// The agent's --system-dir
        dir: PathBuf,
    },
    /// Remove a retired machine from the fleet, or accept the key of one that has a new disk
    ///
    /// This does not lock the machine out of the mesh. If its agent reports again, it counts as a new machine.
    #[command(after_help = "Example:\n  peat-agent forget edge-7")]
    Forget(ForgetArgs),
    /// Create a key that signs orders, and print the line for `peat-agent init --issuer`
    #[command(after_help = "Example:\n  peat-agent issuer-key hub.key")]
    IssuerKey {
        /// File for the private key. Its name without the extension is the name of the signer
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Print the shell completion script for peat-agent
    #[command(after_help = "Example:\n  source <(peat-agent completions bash)")]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the man pages of this command and its subcommands
    #[command(after_help = "Example:\n  peat-agent man ~/.local/share/man/man1")]
    Man {
        /// Directory for the pages. It is created if it does not exist
        folder: PathBuf,
    },
}

/// How to reach the agent.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Connection and output")]
pub struct ApiArgs {
    /// Address of the agent: `unix:///PATH`, `https://HOST:PORT` with --ca, --cert and --key, or `http://HOST:PORT` if
    /// it has no TLS
    #[arg(long, value_name = "ADDRESS", env = "PEAT_AGENT_API", hide_env_values = true, default_value = DEFAULT_API)]
    pub api: String,
    /// CA certificates of the agent, PEM
    #[arg(long, value_name = "FILE", env = "PEAT_AGENT_API_CA", hide_env_values = true)]
    pub ca: Option<String>,
    /// Your certificate, PEM. Its role decides what you may do
    #[arg(long, value_name = "FILE", env = "PEAT_AGENT_API_CERT", hide_env_values = true, requires = "key")]
    pub cert: Option<String>,
    /// Private key of --cert, PEM
    #[arg(long, value_name = "FILE", env = "PEAT_AGENT_API_KEY", hide_env_values = true, requires = "cert")]
    pub key: Option<String>,
    /// Format of results: `text` for people, `json` for scripts
    #[arg(short, long, value_name = "FORMAT", default_value = "text")]
    pub output: Format,
}

/// Arguments of `peat-agent logs`.
#[derive(Debug, Clone, Args)]
pub struct LogsArgs {
    /// Id of the workload
    pub id: String,
    /// Keep printing new output until Ctrl-C
    #[arg(short, long)]
    pub follow: bool,
    /// Number of most recent lines to print [default: all that the runtime has kept]
    #[arg(long, value_name = "LINES")]
    pub tail: Option<u32>,
    /// Print only output that is newer than this, such as 30s, 10m or 2h
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub since: Option<Duration>,
    /// How to reach the agent.
    #[command(flatten)]
    pub api: ApiArgs,
}

/// Arguments of the commands for one workload, such as `peat-agent start`.
#[derive(Debug, Clone, Args)]
pub struct SwitchArgs {
    /// Id of the workload
    pub id: String,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: WaitArgs,
    /// How to reach the agent.
    #[command(flatten)]
    pub api: ApiArgs,
}

/// Arguments of `init`.
#[derive(Debug, Clone, Args)]
pub struct InitArgs {
    /// File with an invitation from `kubectl peat invite` [default: the node's invitation]
    pub invitation: Option<PathBuf>,
    /// A trusted signer, whose orders the agent follows: the line that `peat-agent issuer-key` prints. Can be repeated
    #[arg(long, value_name = "LINE")]
    pub issuer: Vec<String>,
    /// A label by which deployments select this machine: NAME=VALUE. Can be repeated. These labels replace those of an
    /// earlier `init`
    #[arg(long, value_name = "LABEL", value_delimiter = ',', value_parser = super::mesh_args::label)]
    pub label: Vec<(String, String)>,
    /// Name of this machine in the mesh. If the name changes, as on a copied disk, the machine also gets a new key
    /// [default: the host name]
    #[arg(long, value_name = "NAME", value_parser = super::mesh_args::machine_name)]
    pub name: Option<String>,
    /// Configuration file of the node [default: the one that `peat-node init` wrote]
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_CONFIG", hide_env_values = true)]
    pub node_config: Option<PathBuf>,
    /// Put configuration, state and socket into this directory. Other commands then need --config
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Arguments of `peat-agent order`.
#[derive(Debug, Clone, Args)]
pub struct OrderArgs {
    /// What to do
    pub action: Option<OrderAction>,
    /// Id of the workload. It is optional for `inspect`, and not allowed for `drain` and `undrain`
    pub id: Option<String>,
    /// Apply these manifests: a file, a directory, or `-` for standard input
    #[arg(short, long, value_name = "FILE", conflicts_with = "action", hide = true, help_heading = hidden::DEPLOY)]
    pub filename: Option<String>,
    /// Only pull the images of the manifests, so that a later order needs no registry
    #[arg(long, requires = "filename", conflicts_with = "action", hide = true, help_heading = hidden::DEPLOY)]
    pub prefetch: bool,
    /// Send the images through the mesh too, so that the machines need no registry
    ///
    /// The images come from this machine's Docker, which pulls or builds them if necessary. This also sends large
    /// project directories, and disks with a relative path
    #[arg(long, requires = "filename", conflicts_with = "action", hide = true, help_heading = hidden::DEPLOY)]
    pub with_images: bool,
    /// Name of an agent, `*` for all, or `label:NAME=VALUE` for those with a label. Separate several by commas, or
    /// repeat the flag
    // Not `selector::parse`: here, `a=b` has always been the name of an agent.
    #[arg(long, value_name = "AGENT", required = true, value_parser = selector::split)]
    pub to: Vec<Targets>,
    /// Wait for the result of each machine. Exit code 1 unless all have completed the order
    #[arg(long)]
    pub wait: bool,
    /// Send the order in stages of these sizes, such as 1,25%. Each stage starts when the previous one has completed
    /// the order, so this command must keep running. For updates, use `peat-agent deploy`
    #[arg(long, value_name = "SIZES", value_delimiter = ',', value_parser = stage_size)]
    #[arg(hide = true, help_heading = hidden::DEPLOY)]
    pub stages: Vec<StageSize>,
    /// How long to wait for results. An order that was sent stays in force
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = duration)]
    pub timeout: Duration,
    /// For `logs` and `inspect`: the number of most recent lines to print [default: 100]
    #[arg(long, value_name = "LINES", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub tail: Option<u32>,
    /// Key that signs the order, from `peat-agent issuer-key`
    #[arg(id = "order_key", long = "key", value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Encrypt every spec for its agents. This file records each agent's key on first use, and a changed key is refused
    #[arg(long, value_name = "FILE", conflicts_with = "agent_keys", hide = true, help_heading = hidden::DEPLOY)]
    pub known_agents: Option<PathBuf>,
    /// File with the line from each agent's `seal.pub`. Specs that include files are encrypted for these keys
    #[arg(long, value_name = "FILE", hide = true, help_heading = hidden::DEPLOY)]
    pub agent_keys: Option<PathBuf>,
    /// Also seal specs without files, so that other nodes cannot read their `env`
    #[arg(long, requires = "agent_keys", hide = true, help_heading = hidden::DEPLOY)]
    pub seal: bool,
    /// If a spec cannot be sealed, send it although every node of the mesh can then read its files and `env`
    #[arg(long, conflicts_with = "seal", hide = true, help_heading = hidden::DEPLOY)]
    pub allow_unsealed_files: bool,
    /// The order expires after this time, such as 30m or 2d. Agents allow five more minutes for clock skew [default: no
    /// limit; after `init`, a day for `drain` and `restart`]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub valid_for: Option<Duration>,
    /// The default of --valid-for with `drain` and `restart`. It comes from `order-valid-for` in the configuration
    #[arg(long, value_name = "TIME", value_parser = duration, hide = true, help_heading = hidden::DEPLOY)]
    pub disruption_valid_for: Option<Duration>,
    /// How to reach the mesh.
    #[command(flatten)]
    pub mesh: MeshArgs,
}

/// The size of a stage of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StageSize {
    Machines(usize),
    /// Of all machines of the order, rounded up.
    Percent(usize),
}

/// Arguments of `peat-agent fleet`.
#[derive(Debug, Clone, Args)]
pub struct FleetArgs {
    /// Only these machines: names, or labels such as `kind=ship`
    #[arg(value_name = "AGENT")]
    pub targets: Vec<String>,
    /// File with the recorded keys of machines. Reports signed with another key are not trusted [default: set by
    /// `init`]
    #[arg(long, value_name = "FILE")]
    pub known_agents: Option<PathBuf>,
    /// How to reach the mesh.
    #[command(flatten)]
    pub mesh: MeshArgs,
}

/// What an order does with a workload or a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OrderAction {
    /// Start a workload
    Start,
    /// Stop a workload and keep it
    Stop,
    /// Stop a workload and start it again
    Restart,
    /// Pull the images of a workload again, and replace what has changed
    Pull,
    /// Run the previous revision of a workload again
    Rollback,
    /// Stop and remove a workload
    Delete,
    /// Print the last lines of a workload's output. Only this command can read the answer
    Logs,
    /// Print the version, the free space, the workloads, why revisions have failed, and the last warnings
    Inspect,
    /// Stop all workloads for maintenance of the machine
    Drain,
    /// End the maintenance
    Undrain,
}

/// Whether to wait for the effect of a command.
#[derive(Debug, Clone, Copy, Args)]
pub struct WaitArgs {
    /// Wait until the change has taken effect
    #[arg(long)]
    pub wait: bool,
    /// How long to wait, such as 30s or 5m. The command then exits with code 1, but the agent keeps trying
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration, requires = "wait")]
    pub timeout: Duration,
}

fn stage_size(text: &str) -> Result<StageSize, &'static str> {
    match (text.trim().trim_end_matches('%').parse(), text.trim().ends_with('%')) {
        (Ok(percent @ 1..=100), true) => Ok(StageSize::Percent(percent)),
        (Ok(count @ 1..), false) => Ok(StageSize::Machines(count)),
        _ => Err("write a number of machines, or a share such as 25%"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{CommandFactory as _, Parser};

    #[derive(Debug, Parser)]
    #[command(name = "peat-agent")]
    struct Program {
        #[command(subcommand)]
        command: Command,
    }

    #[test]
    fn command_line_is_consistent() {
        Program::command().debug_assert();
    }

    #[test]
    fn arguments_that_need_or_exclude_others_are_refused() {
        assert!(parse("ps --api https://edge:1 --ca a --cert b").is_err());
        assert!(parse("ps --api https://edge:1 --ca a --cert b --key c").is_ok());
        assert!(parse("delete").is_err(), "an id is needed");
        for flags in ["--to label:a=1,b=2", "--to a,", "--to a --stages 0", "--to a --stages 1,101%"] {
            assert!(parse(&format!("order stop web {flags}")).is_err(), "{flags}");
        }
        assert!(parse("order stop web --to a -f b").is_err(), "either an action or manifests");
    }

    fn parse(args: &str) -> Result<Command, clap::Error> {
        Program::try_parse_from(format!("peat-agent {args}").split(' ')).map(|program| program.command)
    }

    #[test]
    fn both_spellings_of_a_selector_are_signed_alike() {
        let signed = |flags: &str| {
            let Command::Deploy(args) = parse(&format!("deploy -f web.yaml {flags}")).unwrap() else { panic!() };
            serde_json::json!([args.to.concat(), args.waves]).to_string()
        };
        let expected = r#"[["a","*","label:kind=ship","label:kind=ferry"],["label:ring=canary","a","25%"]]"#;
        assert_eq!(signed("--to a,*,label:kind=ship,label:kind=ferry --waves label:ring=canary,a,25%"), expected);
        assert_eq!(signed("--to a,*,kind=ship --to kind=ferry --waves ring=canary,a,25%"), expected);
        assert_eq!(signed("--to label:site=c,d --waves none"), r#"[["label:site=c,d"],["none"]]"#);
        assert_eq!(signed("--to a=1,b=2"), r#"[["label:a=1,b=2"],[]]"#);
        for flags in ["--to a=1,a=2", "--to label:a", "--to a!=1", "--waves 0", "--waves *", "--waves =1"] {
            assert!(parse(&format!("deploy -f web.yaml {flags}")).is_err(), "{flags}");
        }
    }

    #[test]
    fn command_lines_that_look_like_new_ones_keep_their_meaning() {
        let Command::Order(order) = parse("order drain --to kind=ship").unwrap() else { panic!() };
        assert_eq!(order.to.concat(), ["kind=ship"], "it is a name, so nothing is drained by a label");
        let Command::Delete { ids, .. } = parse("delete deployment web").unwrap() else { panic!() };
        assert_eq!(ids, ["deployment", "web"]);
    }
}
