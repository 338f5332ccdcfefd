//! The programs accept the subcommands, flags and variables of earlier releases.
//!
//! The tests ask the parsers, not `--help`, so a name may become hidden or an alias.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::process::Output;

use clap::{Arg, Command, CommandFactory as _, Parser, error::ErrorKind};
use peat_cli::config::UsageError;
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
    // Most lines are in several releases, and each check builds a parser.
    let mut checked = BTreeSet::new();
    for release in super::releases() {
        let text = std::fs::read_to_string(release.join("flags.txt")).unwrap();
        let mut refused = Vec::new();
        for section in text.split("## ").skip(1) {
            let (name, flags) = section.split_once('\n').unwrap();
            let mut flags = Vec::from_iter(flags.lines());
            flags.retain(|flag| checked.insert(format!("{name} {flag}")));
            if flags.is_empty() {
                continue;
            }
            if let Some(subcommand) = name.strip_prefix("peat-bridge") {
                flags.retain(|flag| !is_accepted_by_bridge(subcommand, flag));
            } else {
                let command = command(name.trim()).unwrap_or_else(|| panic!("there is no command {name}"));
                flags.retain(|flag| !is_accepted(name.trim(), &command, flag));
            }
            refused.extend(flags.iter().map(|flag| format!("{name} {flag}")));
        }
        assert!(refused.is_empty(), "no longer accepted since {}:\n{}", release.display(), refused.join("\n"));
    }
}

#[test]
fn hidden_flags_and_aliases_count_and_removed_ones_do_not() {
    let command = Command::new("tool").arg(Arg::new("new").long("new").alias("old").env("TOOL_OLD").hide(true));
    for flag in ["--new <TEXT>", "--old <TEXT> TOOL_OLD"] {
        assert!(is_accepted("tool", &command, flag), "{flag}");
    }
    for flag in ["--gone <TEXT>", "--new <TEXT> -n", "--new <TEXT> TOOL_GONE", "--new"] {
        assert!(!is_accepted("tool", &command, flag), "{flag}");
    }
    assert!(is_parsed_by_node("peat-node doc get", "--config", Some("file")));
    assert!(!is_parsed_by_node("peat-node doc get", "--gone", None));
    for (subcommand, flag) in [("", "--gone"), ("", "--api <URL> PEAT_GONE"), ("gone", "--help")] {
        assert!(!is_accepted_by_bridge(subcommand, flag), "{subcommand} {flag}");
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
            let first = names.next()?;
            let agent = peat_agent::config::LAYERS.subcommands.add_flag(Agent::command());
            let programs = [Cli::command(), agent, kubectl_peat::cli::Cli::command()];
            let mut program = programs.into_iter().find(|program| program.get_name() == first)?;
            // Hands global flags down to the subcommands.
            program.build();
            names.try_fold(program, |command, name| command.find_subcommand(name).cloned())
        }
    }
}

/// Whether `command` takes a flag with its value, other names and variables, as in `--output <FORMAT> -o PEAT_OUTPUT`.
/// `name` is the whole name of the command.
fn is_accepted(name: &str, command: &Command, flag: &str) -> bool {
    let mut words = flag.split(' ');
    let long = words.clone().next().unwrap_or_default();
    let value = words.clone().find(|word| word.starts_with('<')).map(example);
    words.all(|word| match word.chars().next() {
        Some('<') => true,
        Some('-') if word == "--config" && name.starts_with("peat-node ") => is_parsed_by_node(name, word, value),
        Some('-') => is_parsed(command, word, value),
        _ => is_read(command, long, word, value),
    })
}

/// The same for the bridge. It is no library, so this asks its binary.
fn is_accepted_by_bridge(subcommand: &str, flag: &str) -> bool {
    let value = flag.split(' ').find(|word| word.starts_with('<')).map(example);
    flag.split(' ').all(|word| match word.chars().next() {
        Some('<') => true,
        Some('-') => {
            let args = Vec::from_iter(subcommand.split_whitespace().chain([word]).chain(value).chain(["--help"]));
            run_bridge(&args, None).status.success()
        }
        // The flags of subcommands that have a variable are all global.
        _ => run_bridge(&[], Some(word)).stderr != run_bridge(&[], None).stderr,
    })
}

/// The bridge exits at once, because its configuration file is missing. If it reads `variable`, it has another error:
/// the value is not UTF-8, and names no file.
fn run_bridge(args: &[&str], variable: Option<&str>) -> Output {
    let mut bridge = std::process::Command::new(peat_test_kit::program("peat-bridge"));
    bridge.env_clear().env("PEAT_BRIDGE_CONFIG", "/there/is/no/file");
    bridge.envs(variable.map(|name| (name, OsStr::from_bytes(b"\xff")))).args(args).output().unwrap()
}

/// A value that the flag's type allows, by the placeholder in its help.
fn example(placeholder: &str) -> &'static str {
    match placeholder {
        "<FORMAT>" | "<LOG_FORMAT>" | "<OUTPUT>" => "json",
        "<WEBHOOK>" | "<MEMBERSHIP>" | "<ADMIN>" | "<HOST:PORT>" | "<IP:PORT>" | "<ADDRESS>" => "127.0.0.1:1",
        "<IP>" => "127.0.0.1",
        "<FILTER>" => "info",
        "<KIND>" => "auto",
        "<LABEL>" => "site=quay",
        "<LEVEL>" => "low",
        "<PRIORITY>" => "bulk",
        "<TIME>" => "1m",
        "<PATH=RULE>" => "/crew=set",
        "<EVICT_PODS>" => "false",
        "<TYPE>" => "cluster",
        "<COUNT>" => "2",
        "<COLUMN>" => "name",
        "<HOST>" => "registry.example",
        "<GOAL>" => "staged",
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

/// The node adds `--config` to its subcommands while it parses, so `Cli::command` lacks that flag.
fn is_parsed_by_node(name: &str, flag: &str, value: Option<&str>) -> bool {
    // The parser reaches `--help` only if it has accepted the flag. It then needs no other argument and reads no file.
    let args = name.split(' ').chain([flag]).chain(value).chain(["--help"]);
    matches!(peat_node_cli::parse(args.map(OsString::from).collect(), |_| None), Err(UsageError::Help(_)))
}

/// Whether the flag takes its value from the environment variable.
fn is_read(command: &Command, flag: &str, variable: &str, value: Option<&str>) -> bool {
    let Some(arg) = find_flag(command, flag.trim_start_matches('-')) else { return false };
    let flag = arg.get_long().unwrap_or_default();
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
        _ => Some(arg.get_env().map(|name| name.display().to_string())),
    };
    // The file that the variable of `--config` names does not exist, so reading that variable is an error.
    origin.map_or(flag == "config", |origin| origin.as_deref() == Some(variable))
}

/// The flag that has `name` as its long name or as an alias.
fn find_flag<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|arg| arg.get_long() == Some(name) || arg.get_all_aliases().unwrap_or_default().contains(&name))
}
