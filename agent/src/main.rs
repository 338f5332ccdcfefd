//! `peat-agent`: the agent, and commands for people.

mod run;

use anyhow::Context as _;
use clap::{CommandFactory as _, Parser};
use peat_agent::cli;
use peat_agent::config::{self, Config, LAYERS};
use peat_agent::runtime::system::watchdog;
use peat_cli::EXIT_USAGE;
use peat_cli::config::{Loaded, load};
use peat_cli::log::Log;
use run::UsageError;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

/// How long the process waits for background threads after the agent has stopped. Nobody needs their results.
const BACKGROUND_TIMEOUT: Duration = Duration::from_millis(500);

const SUMMARY: &str = "\
Commands for this machine:
  init        Write a safe configuration, and start the service
  ps          List the workloads
  status      Show the details of a workload
  logs        Print the output of a workload
  apply       Create or update workloads from manifests
  delete      Stop and remove workloads
  stop        Stop a workload and keep it, until `start`
  rollback    Run the previous revision of a workload again
  drain       Stop all workloads for maintenance, until `undrain`
  health      Show whether Docker and libvirt answer

Commands for the machines of a mesh:
  deploy      Declare what a group of machines runs
  deployment  List, describe or delete deployments
  rollout     Follow, pause, resume or undo an update
  order       Restart, drain or inspect machines, even if they are offline
  fleet       List the machines and their workloads
  machine     Set the labels, values and maintenance window of a machine

Options:
  --config <FILE>        YAML file with values for these options
  --print-config         Print the value of every option and its origin
  --node-id <NAME>       Name by which orders address this machine
  --node-api <URL>       API of the Peat node that connects it to the mesh
  --node-labels <LABEL>  Labels by which orders select it: NAME=VALUE
  --log-level <FILTER>   `error`, `warn`, `info`, `debug` or `trace`

Example:
  peat-agent manifest -- docker run --name web -p 8080:80 nginx > web.yaml
  peat-agent apply -f web.yaml --wait
  peat-agent ps

`peat-agent --help` lists more commands and options.";

/// Runs containers, Compose projects and virtual machines on this machine, even without a control plane.
///
/// Without a command the agent runs until SIGTERM or Ctrl-C. The commands talk to a running agent.
///
/// You can also set each flag of the agent as an environment variable (--grpc-port is PEAT_AGENT_GRPC_PORT), or in the
/// file that --config names. A flag overrides the variable, and the variable overrides the file.
#[derive(Debug, Parser)]
#[command(name = "peat-agent", version = peat_cli::VERSION_LINE, args_conflicts_with_subcommands = true)]
#[command(after_help = SUMMARY, after_long_help = cli::HELP)]
struct Program {
    #[command(subcommand)]
    command: Option<cli::Command>,
    #[command(flatten)]
    config: Config,
}

fn main() -> ExitCode {
    start_watchdog();
    let program = || LAYERS.subcommands.add_flag(Program::command());
    let loaded = load(&LAYERS, program(), std::env::args_os().collect(), |name| std::env::var_os(name));
    let Loaded { cli: Program { command, mut config }, settings, mut warnings } = match loaded {
        Ok(loaded) => loaded,
        Err(peat_cli::config::UsageError::Help(help)) => {
            return if help.print().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
        }
        Err(error) => return fail(&error.into(), EXIT_USAGE.into()),
    };
    if let Some(command) = command {
        return cli::main(command, program());
    }
    warnings.extend(config::ignored_variables(&Program::command(), std::env::vars_os().map(|(name, _)| name)));
    warnings.extend(config.choose_address(&settings));
    if config.mesh.node_api.is_some() && config.mesh.mesh_issuers.is_none() {
        let danger = "everybody who can write documents of the mesh can run programs as root on this machine";
        warnings.push(format!("ORDERS NEED NO SIGNATURE: {danger}. Name the signers with `peat-agent init --issuer`"));
    }
    if config.agent.print_config {
        // The reader of the pipe, such as `head`, may have closed it.
        let _ = write!(io::stdout(), "{settings}");
        warnings.iter().for_each(|warning| drop(writeln!(io::stdout(), "# {warning}")));
        return ExitCode::SUCCESS;
    }
    run_agent(config, &warnings).unwrap_or_else(|error| {
        let code = if error.is::<UsageError>() { EXIT_USAGE.into() } else { ExitCode::FAILURE };
        fail(&error, code)
    })
}

/// In the service of the packages. It comes first, because any later step may be the one that fails at every start.
fn start_watchdog() {
    if let Some(dir) = std::env::var_os("PEAT_AGENT_SYSTEM_DIR")
        && let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build()
    {
        runtime.block_on(watchdog::start(dir.as_ref()));
    }
}

/// Prints the error and its causes on one line.
fn fail(error: &anyhow::Error, code: ExitCode) -> ExitCode {
    peat_cli::output::print_error("peat-agent", error.as_ref());
    code
}

fn run_agent(config: Config, warnings: &[String]) -> anyhow::Result<ExitCode> {
    Log::start_with(&config.agent.log_level, config.agent.log_format, peat_cli::recent::Recorder)
        .context("install the log")?;
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let runtime = tokio::runtime::Runtime::new().context("start the runtime")?;
    let result = runtime.block_on(run::run(config));
    runtime.shutdown_timeout(BACKGROUND_TIMEOUT);
    result
}
