//! `peat-bridge`: connects PostgreSQL, MQTT, NATS, Prometheus and OTLP to a mesh, by the public API of a node.
//!
//! Tables map to collections (`postgres`). All other systems send messages, which cross the mesh in a `stream`.
//! Each entry of the `config` becomes a *route*, with tasks that retry by themselves and report to `health`.

mod commands;
mod config;
mod credentials;
mod health;
mod mqtt;
mod nats;
mod node;
mod postgres;
mod queue;
mod run;
mod stream;
mod subscription;
mod telemetry;
mod template;
mod topics;

use anyhow::{Context as _, Result};
use clap::Parser;
use commands::Command;
use config::Config;
use config::upstream::NatsFlags;
pub use health::sample_metrics;
use node::{Node, NodeFlags};
use peat_cli::EXIT_USAGE;
use peat_cli::log::{Filter, FilterError, Format, Log, Program};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLE: &str = "\
Example, on a ship:
  site: aurora
  mqtt:
    url: mqtt://127.0.0.1:1883
    send: [{stream: readings, topics: 'sensors/#'}]

And at the hub, which has no `site`:
  mqtt:
    url: mqtt://127.0.0.1:1883
    receive: [{stream: readings, topics: 'sensors/#', prefix: 'ships/{site}/'}]

The file may also have the sections postgres, nats, prometheus and otlp. docs/reference/bridge.md lists all fields.";

/// Carries PostgreSQL rows, MQTT and NATS messages, and telemetry through a Peat mesh, even across outages.
///
/// Without a command, the bridge runs until SIGTERM or Ctrl-C. It keeps no files: its state is in the node and in the
/// database.
#[derive(Debug, Parser)]
#[command(name = "peat-bridge", version = peat_cli::VERSION_LINE, after_long_help = EXAMPLE)]
pub struct Flags {
    #[command(subcommand)]
    command: Option<Command>,
    /// YAML file with the streams and tables to carry [default: /etc/peat-bridge/config.yaml]
    #[arg(long, env = "PEAT_BRIDGE_CONFIG", value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    /// Address for /livez, /readyz and /metrics, such as 127.0.0.1:11207
    #[arg(long, env = "PEAT_BRIDGE_ADMIN_LISTEN", value_name = "IP:PORT")]
    admin_listen: Option<SocketAddr>,
    /// Log level: `error`, `warn`, `info`, `debug` or `trace`
    #[arg(long, env = "PEAT_BRIDGE_LOG_LEVEL", value_name = "FILTER", default_value = "info", value_parser = filter)]
    log_level: Filter,
    /// The format of log lines
    #[arg(long, env = "PEAT_BRIDGE_LOG_FORMAT", value_name = "FORMAT", default_value = "text")]
    log_format: Format,
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    nats: NatsFlags,
}

fn filter(text: &str) -> Result<Filter, FilterError> {
    Filter::parse(text, Program::Bridge)
}

/// Runs the command line of the process.
// One thread costs the least CPU and memory, and is faster than the node's disk.
#[tokio::main(flavor = "current_thread")]
pub async fn main() -> ExitCode {
    let flags: Flags = match peat_cli::usage::parse(std::env::args_os()) {
        Ok(flags) => flags,
        Err(error) => {
            // There is nowhere else to report to.
            let _ = error.print();
            return if error.use_stderr() { EXIT_USAGE.into() } else { ExitCode::SUCCESS };
        }
    };
    let settings = Config::load(flags.config.as_deref(), &flags.nats);
    let (config, node) = match settings.and_then(|config| Ok((config, Node::new(&flags.node)?))) {
        Ok(settings) => settings,
        Err(error) => return fail(&error, EXIT_USAGE.into()),
    };
    match execute(flags, config, node).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error, ExitCode::FAILURE),
    }
}

async fn execute(flags: Flags, config: Config, node: Node) -> Result<()> {
    Log::start(&flags.log_level, flags.log_format).context("install the log")?;
    match flags.command {
        Some(command) => command.run(&config, &node).await,
        None => run::run(config, &flags.node, flags.admin_listen, flags.nats.shutdown_timeout()).await,
    }
}

fn fail(error: &anyhow::Error, code: ExitCode) -> ExitCode {
    peat_cli::output::print_error("peat-bridge", error.as_ref());
    code
}
