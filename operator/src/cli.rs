//! The command line: selects the subcommand and parses its flags.

use crate::config::Config;
use peat_cli::{EXIT_USAGE, usage};

use crate::check::CheckArgs;
use crate::cleanup::CleanupArgs;

/// A subcommand with its flags.
#[derive(Debug)]
pub enum Command {
    /// Run the operator.
    Run(Box<Config>),
    /// Delete the objects that the operator created.
    Cleanup(CleanupArgs),
    /// Check an installation.
    Check(CheckArgs),
    /// Wait for a signal. A container does that to keep the image on its Kubernetes node.
    Idle,
}

/// Parses the command line and the environment.
///
/// On failure it prints the error and returns exit code 64. After `--help` and `--version` the exit code is 0.
pub fn parse() -> Result<Command, u8> {
    let mut args = std::env::args_os().peekable();
    let program = args.next();
    if args.next_if(|arg| arg == "cleanup").is_some() {
        return usage::parse::<CleanupArgs>(program.into_iter().chain(args)).map(Command::Cleanup).map_err(exit_code);
    }
    if args.next_if(|arg| arg == "check").is_some() {
        return usage::parse::<CheckArgs>(program.into_iter().chain(args)).map(Command::Check).map_err(exit_code);
    }
    if args.next_if(|arg| arg == "idle").is_some() {
        return Ok(Command::Idle);
    }
    let args = usage::parse::<crate::config::Args>(program.into_iter().chain(args)).map_err(exit_code)?;
    Config::try_from(args).map(|config| Command::Run(Box::new(config))).map_err(|error| {
        peat_cli::output::print_error("peat-operator", &error);
        EXIT_USAGE
    })
}

fn exit_code(error: clap::Error) -> u8 {
    let _ = error.print();
    if error.use_stderr() { EXIT_USAGE } else { 0 }
}
