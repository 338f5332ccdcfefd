//! The binary `peat-operator`.
//!
//! Exit codes: 0 on success or after SIGTERM, 64 (`EX_USAGE`) for an invalid configuration, 1 for other errors.

use std::process::ExitCode;

use anyhow::Context;
use peat_cli::log::{Filter, Format, Log, Program};
use peat_operator::cli::{self, Command};
use peat_operator::{Listeners, check, cleanup, run};
use peat_serve::shutdown::{self, AbortOn};

fn main() -> ExitCode {
    match cli::parse().map(execute) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) => {
            tracing::error!(error = format!("{error:#}"), "peat-operator failed");
            if !tracing::event_enabled!(tracing::Level::ERROR) {
                peat_cli::output::print_error("peat-operator", error.as_ref());
            }
            ExitCode::FAILURE
        }
        Err(code) => ExitCode::from(code),
    }
}

#[tokio::main]
async fn execute(command: Command) -> anyhow::Result<()> {
    let (level, format) = match &command {
        Command::Run(config) => (config.log_level.as_str(), config.log_format),
        Command::Cleanup(_) | Command::Check(_) | Command::Idle => ("info", Format::Json),
    };
    Log::start(&Filter::parse(level, Program::Operator)?, format)?;
    let client = async || kube::Client::try_default().await.context("cannot configure a client for the API server");
    match command {
        Command::Idle => {
            shutdown::on_signals(AbortOn::Interrupt)?.stop.cancelled().await;
            Ok(())
        }
        Command::Cleanup(args) => Ok(cleanup::run(args, client().await?).await?),
        Command::Check(args) => Ok(check::run(args, client().await?).await?),
        Command::Run(config) => {
            let client = client().await?;
            // Each node has a connection, and containerd 2 starts programs with a soft limit of 1,024 open files.
            if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
                tracing::warn!(%error, "cannot raise the limit of open files, which limits the number of pods");
            }
            let listeners = Listeners::bind(&config).await?;
            Ok(run(*config, listeners, client, shutdown::on_signals(AbortOn::Interrupt)?.stop).await?)
        }
    }
}
