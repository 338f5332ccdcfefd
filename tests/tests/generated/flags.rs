//! `docs/reference/flags.md`, from the command lines of the binaries.

use std::cell::RefCell;

use clap::{Arg, Args as _, Command, CommandFactory as _, Subcommand as _};
use peat_node_cli::{Cli, ClientArgs};
use peat_operator::{check::CheckArgs, cleanup::CleanupArgs, config::Args};

use super::{code, page, table};

#[test]
fn reference_of_flags_is_current() {
    let node = Cli::command();
    let mut text = "# Commands and flags\n\n## peat-node\n\n".to_owned();
    text += "A flag wins over its environment variable, and that over the file of `--config`.\n\n";
    text += &node_flags(&node);
    text += "## Commands of peat-node\n\n";
    let api = ClientArgs::augment_args(Command::new("a node"));
    for command in node.get_subcommands() {
        text += &subcommand("peat-node", command, &api);
    }
    text += "### Reaching a node\n\nAll commands that talk to a running node take these flags.\n\n";
    text += &flags(api.get_arguments(), environment);
    text += "## peat-operator\n\n";
    text += &flags(Args::command().get_arguments(), environment);
    for command in [CheckArgs::command(), CleanupArgs::command()] {
        text += &format!("### {}\n\n{}.\n\n", command.get_name(), about(&command));
        text += &flags(command.get_arguments(), environment);
    }
    text += "## kubectl peat\n\n";
    let plugin = kubectl_peat::cli::Cli::command();
    for command in plugin.get_subcommands() {
        text += &subcommand("kubectl peat", command, &api);
    }
    text += "### Cluster and output\n\nAll commands of the plugin take these flags.\n\n";
    text += &flags(plugin.get_arguments(), environment);
    text += "## peat-agent\n\nEach variable is also read with the prefix `PERSYS_`.\n\n";
    let agent = peat_agent::config::Config::augment_args(Command::new("peat-agent"));
    text += &by_heading(&agent, |arg| {
        let flag = arg.get_long().filter(|flag| *flag != "print-config")?;
        Some(format!("PEAT_AGENT_{}", flag.to_uppercase().replace('-', "_")))
    });
    text += "## Commands of peat-agent\n\n";
    let api = peat_agent::cli::ApiArgs::augment_args(Command::new("an agent"));
    for command in peat_agent::cli::Command::augment_subcommands(agent).get_subcommands() {
        text += &subcommand("peat-agent", command, &api);
    }
    text += "### Reaching an agent\n\nAll commands that talk to a running agent take these flags.\n\n";
    text += &flags(api.get_arguments(), environment);
    page("flags", "the command lines of the binaries", &text);
}

/// The flags that run a node.
fn node_flags(node: &Command) -> String {
    // The node looks up its variables itself, so they are those that it asks for.
    let variables = RefCell::new(Vec::new());
    let parsed = peat_node_cli::parse(vec!["peat-node".into()], |name| {
        variables.borrow_mut().push(name.to_owned());
        None
    });
    parsed.unwrap();
    let variables = variables.into_inner();
    let variable = |arg: &Arg| {
        let name = format!("PEAT_NODE_{}", arg.get_id().as_str().to_uppercase());
        // That of a list may have a plural name.
        variables.iter().find(|variable| **variable == name || **variable == format!("{name}S")).cloned()
    };
    by_heading(node, variable)
}

/// A table for each heading of the help.
fn by_heading(command: &Command, variable: impl Fn(&Arg) -> Option<String> + Copy) -> String {
    let mut headings: Vec<&str> = command.get_arguments().filter_map(Arg::get_help_heading).collect();
    headings.dedup();
    let tables = headings.iter().map(|heading| {
        let args = command.get_arguments().filter(|arg| arg.get_help_heading() == Some(heading));
        format!("### {heading}\n\n{}", flags(args, variable))
    });
    tables.collect()
}

/// A command and those below it.
fn subcommand(parent: &str, command: &Command, api: &Command) -> String {
    let name = format!("{parent} {}", command.get_name());
    if command.has_subcommands() {
        return command.get_subcommands().map(|command| subcommand(&name, command, api)).collect();
    }
    let positionals = command.get_positionals().map(|arg| {
        let name = arg.get_id().as_str().to_uppercase();
        if arg.is_required_set() { format!(" {name}") } else { format!(" [{name}]") }
    });
    let usage = positionals.collect::<String>();
    let is_shared = |arg: &&Arg| api.get_arguments().any(|shared| shared.get_id() == arg.get_id());
    let calls_api = command.get_arguments().any(|arg| arg.get_id() == "api");
    let own = command.get_arguments().filter(|arg| !(calls_api && is_shared(arg)));
    let (server, anchor) = (api.get_name(), api.get_name().replace(' ', "-"));
    let shared =
        if calls_api { &format!("Also takes the flags for [reaching {server}](#reaching-{anchor}).\n\n") } else { "" };
    format!("### {name}\n\n`{name}{usage}`: {}.\n\n{}{shared}", about(command), flags(own, environment))
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

fn environment(arg: &Arg) -> Option<String> {
    arg.get_env().map(|name| name.to_string_lossy().into_owned())
}

/// A table of the arguments, or nothing if there are none.
fn flags<'a>(args: impl Iterator<Item = &'a Arg>, variable: impl Fn(&Arg) -> Option<String>) -> String {
    let shown = args.filter(|arg| !arg.is_hide_set() && !["help", "version"].contains(&arg.get_id().as_str()));
    let rows: Vec<[String; 4]> = shown.map(|arg| row(arg, variable(arg))).collect();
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
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    // The help has the defaults that clap does not know.
    let (help, default) =
        match help.split_once(" [default: ").and_then(|(help, rest)| Some((help, rest.split_once(']')?))) {
            Some((help, (default, ""))) => (help.to_owned(), default.to_owned()),
            Some((help, (default, rest))) => (format!("{help}.{rest}"), default.to_owned()),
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
