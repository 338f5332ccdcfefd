//! The programs accept the subcommands, flags and variables of earlier releases.

use std::ffi::OsString;

use clap::{Command, CommandFactory as _, Parser, error::ErrorKind};
use peat_node_cli::Cli;
use peat_operator::{check::CheckArgs, cleanup::CleanupArgs, config::Args};

/// The command line of `peat-agent`, as its `main.rs` composes it.
#[derive(Parser)]
#[command(name = "peat-agent", version)]
struct Agent {
    #[command(subcommand)]
    command: Option<peat_agent::cli::Command>,
    #[command(flatten)]
    config: peat_agent::config::Config,
}

#[test]
fn flags_and_variables_are_accepted() {
    for release in super::releases() {
        let text = std::fs::read_to_string(release.join("flags.txt")).unwrap();
        let mut refused = Vec::new();
        for section in text.split("## ").skip(1) {
            let (name, flags) = section.split_once('\n').unwrap();
            let command = command(name.trim()).unwrap_or_else(|| panic!("there is no command {name}"));
            let flags = flags.lines().filter(|flag| !is_accepted(&command, flag));
            refused.extend(flags.map(|flag| format!("{name} {flag}")));
        }
        assert!(refused.is_empty(), "no longer accepted since {}:\n{}", release.display(), refused.join("\n"));
    }
}

/// The parser of a command such as `peat-node doc put`.
fn command(name: &str) -> Option<Command> {
    match name {
        "peat-operator" => Some(Args::command()),
        "peat-operator check" => Some(CheckArgs::command()),
        "peat-operator cleanup" => Some(CleanupArgs::command()),
        _ => {
            let mut names = name.split(' ');
            let (first, programs) =
                (names.next()?, [Cli::command(), Agent::command(), kubectl_peat::cli::Cli::command()]);
            let mut program = programs.into_iter().find(|program| program.get_name() == first)?;
            // Hands global flags down to the subcommands.
            program.build();
            names.try_fold(program, |command, name| command.find_subcommand(name).cloned())
        }
    }
}

/// Whether `command` takes a flag with its value, other names and variables, as in `--output <FORMAT> -o PEAT_OUTPUT`.
fn is_accepted(command: &Command, flag: &str) -> bool {
    let mut words = flag.split(' ');
    let long = words.next().unwrap_or_default();
    let value = words.clone().find(|word| word.starts_with('<')).map(example);
    words.all(|word| match word.chars().next() {
        Some('<') => true,
        Some('-') => is_parsed(command, word, value),
        _ => is_read(command, long, word, value),
    }) && is_parsed(command, long, value)
}

/// A value that the flag's type allows, by the placeholder in its help.
fn example(placeholder: &str) -> &'static str {
    match placeholder {
        "<FORMAT>" | "<LOG_FORMAT>" => "json",
        "<WEBHOOK>" | "<MEMBERSHIP>" | "<ADMIN>" | "<HOST:PORT>" => "127.0.0.1:1",
        "<IP>" => "127.0.0.1",
        "<FILTER>" => "info",
        "<KIND>" => "auto",
        "<LABEL>" => "site=quay",
        "<LEVEL>" => "low",
        "<EVICT_PODS>" => "false",
        "<TYPE>" => "cluster",
        _ => "1",
    }
}

fn is_parsed(command: &Command, flag: &str, value: Option<&str>) -> bool {
    let args = [command.get_name(), flag].into_iter().chain(value);
    let parsed = command.clone().try_get_matches_from(args);
    parsed.map_or_else(
        // Other arguments that the command needs are not given here.
        |error| {
            matches!(
                error.kind(),
                ErrorKind::MissingRequiredArgument
                    | ErrorKind::MissingSubcommand
                    | ErrorKind::DisplayHelp
                    | ErrorKind::DisplayVersion
            )
        },
        |_| true,
    )
}

/// Whether the flag takes its value from the environment variable.
fn is_read(command: &Command, flag: &str, variable: &str, value: Option<&str>) -> bool {
    let flag = flag.trim_start_matches('-');
    let env = |name: &str| (name == variable).then(|| OsString::from(value.unwrap_or("true")));
    let args = vec![command.get_name().into()];
    // The node and the agent read the variables of their own flags themselves.
    let origin = match command.get_name() {
        "peat-node" => {
            peat_node_cli::parse(args, env).ok().map(|parsed| parsed.settings.origin(flag).map(ToString::to_string))
        }
        "peat-agent" => peat_cli::config::load::<Agent>(&peat_agent::config::LAYERS, Agent::command(), args, env)
            .ok()
            .map(|parsed| parsed.settings.origin(flag).map(ToString::to_string)),
        _ => {
            let arg = command.get_arguments().find(|arg| arg.get_long() == Some(flag));
            Some(arg.and_then(|arg| arg.get_env()).map(|name| name.display().to_string()))
        }
    };
    // The file that the variable of `--config` names does not exist, so reading that variable is an error.
    origin.map_or(flag == "config", |origin| origin.as_deref() == Some(variable))
}
