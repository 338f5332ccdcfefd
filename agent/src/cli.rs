//! The commands for people: `peat-agent ps`, `apply`, `logs` and others.
//!
//! Each makes its calls once and reports by its exit code. The agent itself is started by `main.rs`.

mod args;
mod certs;
mod client;
mod deltas;
mod deploy;
mod deployment_args;
mod docker_run;
mod files;
mod fleet;
mod headquarters;
mod image_tags;
mod init;
mod logs;
mod machine;
mod machine_record;
pub mod manifest;
mod mesh_args;
mod node;
mod order;
mod output;
mod preview;
mod results;
mod revisions;
mod rollout;
mod stages;
mod system;
mod with_images;
mod workloads;

pub use args::{
    ApiArgs, Command, FleetArgs, Format, HELP, InitArgs, LogsArgs, MeshArgs, OrderAction, OrderArgs, StageSize,
    SwitchArgs, Targets, WaitArgs,
};

use crate::mesh::issue::IssueError;
use connectrpc::ErrorCode;
use manifest::ManifestError;
use peat_client::CallError;
use peat_proto::agent::peat::agent::v1::RedeployAction;
use peat_proto::agent::persys::agent::v1::DesiredState;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

/// A command that failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The arguments cannot be used.
    #[error("{0}")]
    Usage(String),
    /// The manifests cannot be used.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// No agent answered.
    #[error("no answer from {address}: {reason}")]
    NoAnswer {
        /// Its address.
        address: String,
        /// Why, and what to do.
        reason: String,
    },
    /// The agent refused a call.
    #[error("{}: {message}", code.as_str())]
    Refused {
        /// The code of gRPC.
        code: ErrorCode,
        /// The agent's explanation.
        message: String,
    },
    /// A node of the mesh refused an order or did not answer.
    #[error(transparent)]
    Node(#[from] CallError),
    /// An order cannot be signed.
    #[error(transparent)]
    Issue(#[from] IssueError),
    /// The command cannot do what was asked.
    #[error("{0}")]
    Failed(String),
    /// A file cannot be written.
    #[error("write {}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The result cannot be printed.
    #[error("write to standard output")]
    Print(#[from] io::Error),
}

impl CommandError {
    fn usage(reason: impl std::fmt::Display) -> Self {
        Self::Usage(reason.to_string())
    }

    fn no_workload(id: &str) -> Self {
        Self::Failed(format!("there is no workload {id:?}; `peat-agent ps` lists them"))
    }

    fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) | Self::Manifest(_) | Self::Issue(IssueError::Name(_)) => peat_cli::EXIT_USAGE.into(),
            // The reader of the pipe, such as `head`, has closed it.
            Self::Print(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        }
    }
}

/// Runs a command to its end, and prints its error. `program`: the whole command line, for completions and man pages.
pub fn main(command: Command, program: clap::Command) -> ExitCode {
    // The connection has a thread of its own, so that it answers pings while the reader of our output is slow.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let result = runtime.map_err(CommandError::from).and_then(|runtime| runtime.block_on(run(command, program)));
    let Err(error) = result else { return ExitCode::SUCCESS };
    let code = error.exit_code();
    if code != ExitCode::SUCCESS {
        peat_cli::output::print_error("peat-agent", &error);
    }
    code
}

async fn run(command: Command, program: clap::Command) -> Result<(), CommandError> {
    match command {
        Command::Init(args) => init::run(args),
        Command::Ps { api } => workloads::list(&api).await,
        Command::Status { id, api } => workloads::status(id, &api).await,
        Command::Logs(args) => logs::print(args).await,
        Command::Apply { filename, dry_run, wait, api } => workloads::apply(&filename, dry_run, wait, &api).await,
        Command::Manifest { words } => docker_run::print(&words),
        Command::Delete { ids, wait, api } => workloads::delete(ids, wait, &api).await,
        Command::Start(args) => workloads::switch(args, DesiredState::Running).await,
        Command::Stop(args) => workloads::switch(args, DesiredState::Stopped).await,
        Command::Restart(args) => workloads::redeploy(args, RedeployAction::Restart).await,
        Command::Pull(args) => workloads::redeploy(args, RedeployAction::Pull).await,
        Command::Rollback(args) => workloads::redeploy(args, RedeployAction::Rollback).await,
        Command::Drain { wait, api } => machine::drain(wait, &api).await,
        Command::Undrain { api } => machine::undrain(&api).await,
        Command::Health { api } => machine::health(&api).await,
        Command::Actions { id, limit, api } => machine::actions(id, limit, &api).await,
        Command::Certs { folder, host } => {
            certs::create(&folder, peat_cli::value::list(&host).map(str::to_owned).collect())
        }
        Command::Deploy(args) => deploy::deploy(args).await,
        Command::Deployment(command) => deploy::run_deployment(command).await,
        Command::Rollout(command) => deploy::run_rollout(command).await,
        Command::Machine(command) => machine_record::run(command).await,
        Command::Guard { dir } => {
            output::start_log()?;
            let guarded = crate::runtime::system::guard::run(dir.clone()).await;
            guarded.map_err(|source| CommandError::Write { path: dir, source })
        }
        Command::Watchdog { dir } => {
            output::start_log()?;
            crate::runtime::system::watchdog::run(dir).await;
            Ok(())
        }
        Command::Forget(args) => fleet::forget(args).await,
        Command::Order(args) => order::send(args).await,
        Command::Fleet(args) => fleet::show(args).await,
        Command::IssuerKey { file } => order::create_key(&file),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut peat_cli::hidden::visible_part(&program), "peat-agent", &mut script);
            Ok(io::stdout().write_all(&script)?)
        }
        Command::Man { folder } => std::fs::create_dir_all(&folder)
            .and_then(|()| clap_mangen::generate_to(program, &folder))
            .map_err(|source| CommandError::Write { path: folder, source }),
    }
}

#[cfg(test)]
mod tests;
