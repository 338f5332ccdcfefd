//! `docs/reference/flags.md`, from the command lines of the binaries.

use std::cell::RefCell;

use clap::{Arg, Args as _, Command, CommandFactory as _, Subcommand as _};
use peat_node_cli::{Cli, ClientArgs};
use peat_operator::{check::CheckArgs, cleanup::CleanupArgs, config::Args};

use super::{code, page, table};

/// The command line of a binary.
pub(super) struct Program {
    pub(super) name: &'static str,
    pub(super) command: Command,
    /// The environment variable of one of its own flags. clap knows those of subcommands.
    pub(super) variable: fn(&Arg) -> Option<String>,
    /// The flags by which its subcommands reach it, named after what they reach.
    api: Option<Command>,
}

pub(super) fn node() -> Program {
    let api = ClientArgs::augment_args(Command::new("a node"));
    Program { name: "peat-node", command: Cli::command(), variable: node_variable, api: Some(api) }
}

fn operator() -> Program {
    Program { name: "peat-operator", command: Args::command(), variable: environment, api: None }
}

fn plugin() -> Program {
    Program { name: "kubectl peat", command: kubectl_peat::cli::Cli::command(), variable: environment, api: None }
}

fn agent() -> Program {
    let flags = peat_agent::config::Config::augment_args(Command::new("peat-agent"));
    Program {
        name: "peat-agent",
        command: peat_agent::cli::Command::augment_subcommands(flags),
        variable: |arg| (peat_agent::config::LAYERS.variables)(arg).into_iter().next(),
        api: Some(peat_agent::cli::ApiArgs::augment_args(Command::new("an agent"))),
    }
}

fn bridge() -> Program {
    Program { name: "peat-bridge", command: peat_bridge::Flags::command(), variable: environment, api: None }
}

pub(super) fn programs() -> [Program; 5] {
    [node(), operator(), agent(), bridge(), plugin()]
}

#[test]
fn reference_of_flags_is_current() {
    let mut text = "# Commands and flags\n\nThis page has what `--help` shows. ".to_owned();
    text += "[Other ways](other-ways.md) has the rare and older flags and commands.\n\n## peat-node\n\n";
    text += "A flag wins over its environment variable, and that over the file of `--config`.\n\n";
    let node = node();
    text += &by_heading(&node);
    text += "## Commands of peat-node\n\n";
    text += &subcommands(&node, node.name, &node.command);
    text += "### Reaching a node\n\nAll commands that talk to a running node take these flags.\n\n";
    text += &flags(node.api.iter().flat_map(Command::get_arguments), environment);
    text += "## peat-operator\n\n";
    text += &flags(operator().command.get_arguments(), environment);
    for command in [CheckArgs::command(), CleanupArgs::command()] {
        text += &format!("### {}\n\n{}.\n\n", command.get_name(), about(&command));
        text += &flags(command.get_arguments(), environment);
    }
    text += "## kubectl peat\n\n";
    let plugin = plugin();
    text += &subcommands(&plugin, plugin.name, &plugin.command);
    text += "### Cluster and output\n\nAll commands of the plugin take these flags.\n\n";
    text += &flags(plugin.command.get_arguments(), environment);
    text += "## peat-agent\n\nEach variable is also read with the prefix `PERSYS_`.\n\n";
    let agent = agent();
    text += &by_heading(&agent);
    text += "## Commands of peat-agent\n\n";
    text += &subcommands(&agent, agent.name, &agent.command);
    text += "### Reaching an agent\n\nAll commands that talk to a running agent take these flags.\n\n";
    text += &flags(agent.api.iter().flat_map(Command::get_arguments), environment);
    let bridge = bridge();
    text += "## peat-bridge\n\nIts commands take `--config` and the flags for the node too.\n\n";
    text += &flags(bridge.command.get_arguments(), environment);
    text += &subcommands(&bridge, bridge.name, &bridge.command);
    page("flags", "the command lines of the binaries", &text);
}

/// The node looks up its variables itself, so they are those that it asks for.
fn node_variable(arg: &Arg) -> Option<String> {
    let asked = RefCell::new(Vec::new());
    let parsed = peat_node_cli::parse(vec!["peat-node".into()], |name| {
        asked.borrow_mut().push(name.to_owned());
        None
    });
    parsed.unwrap();
    let name = format!("PEAT_NODE_{}", arg.get_id().as_str().to_uppercase());
    // That of a list may have a plural name.
    asked.into_inner().into_iter().find(|variable| *variable == name || *variable == format!("{name}S"))
}

/// A table for each heading of the help.
fn by_heading(program: &Program) -> String {
    let shown = || program.command.get_arguments().filter(|arg| !arg.is_hide_set());
    let mut headings = Vec::new();
    for heading in shown().filter_map(Arg::get_help_heading) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    let tables = headings.iter().map(|heading| {
        let args = shown().filter(|arg| arg.get_help_heading() == Some(heading));
        format!("### {heading}\n\n{}", flags(args, program.variable))
    });
    tables.collect()
}

/// The sections of the commands below `command` that the help shows.
fn subcommands(program: &Program, name: &str, command: &Command) -> String {
    let mut text = String::new();
    for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
        text += &section(program, &format!("{name} {}", inner.get_name()), inner, "");
    }
    text
}

/// A command, or those below it. `flags_page`: the way from the page with this text to `flags.md`.
pub(super) fn section(program: &Program, name: &str, command: &Command, flags_page: &str) -> String {
    if command.has_subcommands() {
        return subcommands(program, name, command);
    }
    let positionals = command.get_positionals().filter(|arg| !arg.is_hide_set()).map(|arg| {
        let name = arg.get_id().as_str().to_uppercase();
        if arg.is_required_set() { format!(" {name}") } else { format!(" [{name}]") }
    });
    let mut text = format!("### {name}\n\n`{name}{}`: {}.\n\n", positionals.collect::<String>(), about(command));
    let calls_api = command.get_arguments().any(|arg| arg.get_id() == "api");
    match &program.api {
        Some(api) if calls_api => {
            let is_own = |arg: &&Arg| api.get_arguments().all(|shared| shared.get_id() != arg.get_id());
            text += &flags(command.get_arguments().filter(is_own), environment);
            let server = api.get_name();
            let anchor = server.replace(' ', "-");
            text += &format!("Also takes the flags for [reaching {server}]({flags_page}#reaching-{anchor}).\n\n");
        }
        _ => text += &flags(command.get_arguments(), environment),
    }
    text
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

pub(super) fn environment(arg: &Arg) -> Option<String> {
    arg.get_env().map(|name| name.to_string_lossy().into_owned())
}

/// A table of the arguments that the help shows.
fn flags<'a>(args: impl Iterator<Item = &'a Arg>, variable: fn(&Arg) -> Option<String>) -> String {
    let shown = args.filter(|arg| !arg.is_hide_set() && !["help", "version"].contains(&arg.get_id().as_str()));
    flag_table(shown.collect(), variable)
}

/// A table of the arguments, or nothing if there are none.
pub(super) fn flag_table(args: Vec<&Arg>, variable: fn(&Arg) -> Option<String>) -> String {
    let rows: Vec<[String; 4]> = args.into_iter().map(|arg| row(arg, variable(arg))).collect();
    if rows.is_empty() { String::new() } else { table(["flag", "variable", "default", "description"], rows) }
}

fn row(arg: &Arg, variable: Option<String>) -> [String; 4] {
    let value = arg.get_value_names().and_then(|names| names.first()).filter(|_| arg.get_action().takes_values());
    let is_optional = arg.get_num_args().is_some_and(|count| count.min_values() == 0);
    let value = value.map(|name| if is_optional { format!("[={name}]") } else { format!(" {name}") });
    let value = value.unwrap_or_default();
    let name = match (arg.get_long(), arg.get_short()) {
        (Some(long), Some(short)) => format!("`--{long}{value}`, `-{short}`"),
        (Some(long), None) => format!("`--{long}{value}`"),
        _ => code(&arg.get_id().as_str().to_uppercase()),
    };
    let help = arg.get_long_help().or_else(|| arg.get_help()).map(ToString::to_string).unwrap_or_default();
    // clap removes the full stop of a first paragraph, and a table cell has only one.
    let paragraphs: Vec<&str> = help.split("\n\n").collect();
    let (last, earlier) = paragraphs.split_last().unwrap();
    let earlier =
        earlier.iter().map(|text| if text.ends_with(['.', ':']) { format!("{text} ") } else { format!("{text}. ") });
    let help = earlier.collect::<String>() + last;
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    // The help has the defaults that clap does not know.
    let (help, default) =
        match help.split_once(" [default: ").and_then(|(help, rest)| Some((help, rest.split_once(']')?))) {
            Some((help, (default, ""))) => (help.to_owned(), default.to_owned()),
            Some((help, (default, rest))) => (format!("{help}.{}", rest.trim_start_matches('.')), default.to_owned()),
            None => {
                let defaults = arg.get_default_values().iter().map(|value| value.to_string_lossy());
                (help, defaults.collect::<Vec<_>>().join(","))
            }
        };
    let default = match default.as_str() {
        "" if arg.is_required_set() => "required".to_owned(),
        phrase if phrase.contains(' ') => default,
        value => code(value),
    };
    [name, code(&variable.unwrap_or_default()), default, help]
}
