//! Completes the flags of a subcommand from the configuration of the server, so that both mean the same folders, keys
//! and sockets.
//!
//! The file is that of `--config` or its variable. Without one it is the file that `init` writes, unless the command
//! names a data folder or an address, and so means another server.

use super::{Layers, Origin, Sources, UsageError, file, trimmed};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, value_parser};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

const CONFIG: &str = "config";

/// The name of the file that `init` writes.
pub(crate) const FILE: &str = "config.yaml";

/// The configuration file that `init` has written for this user, or else for the system.
pub fn existing_file(program: &str, env: &dyn Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let folders = env("HOME").map(|home| Path::new(&home).join(".config")).into_iter().chain(["/etc".into()]);
    folders.map(|folder| folder.join(program).join(FILE)).find(|file| File::open(file).is_ok())
}

/// The settings of the server by flag. Lists have commas.
pub type ServerSettings<'a> = BTreeMap<&'a str, String>;

/// Gives the values for flags of subcommands, by the id of the flag. `is_set`: whether the user has set one.
type Values = fn(&ServerSettings<'_>, is_set: &dyn Fn(&str) -> bool) -> Vec<(&'static str, String)>;

/// What the subcommands of a program take from its configuration.
#[derive(Debug)]
pub struct Inheritance {
    /// A subcommand with one of these flags takes part. One that is set says which server is meant.
    pub selectors: &'static [&'static str],
    /// What they take.
    pub values: Values,
}

impl Inheritance {
    /// Gives `--config` to the subcommands that take part.
    pub fn add_flag(&self, command: Command) -> Command {
        command.mut_subcommands(|sub| {
            let selects = sub.get_arguments().any(|arg| self.selectors.contains(&arg.get_id().as_str()));
            if !selects {
                return self.add_flag(sub);
            }
            let help = "Configuration file of the server, for the flags that are not given [default: that of `init`]";
            sub.arg(Arg::new(CONFIG).long(CONFIG).value_name("FILE").value_parser(value_parser!(PathBuf)).help(help))
        })
    }
}

/// Adds the inherited values to `sources`.
pub(super) fn complete(
    layers: &Layers,
    program: &Command,
    sources: &mut Sources,
    matches: &ArgMatches,
    env: &dyn Fn(&str) -> Option<OsString>,
) -> Result<(), UsageError> {
    let mut command = program;
    let mut matches = matches;
    while let Some(next) = matches.subcommand().and_then(|(name, sub)| Some((command.find_subcommand(name)?, sub))) {
        (command, matches) = next;
    }
    if long_flag(command, CONFIG).is_none() {
        return Ok(());
    }
    let is_set = |id: &str| is_set_by_user(command, matches, id);
    let variable =
        |arg| (layers.variables)(arg).iter().find_map(|name| Some(trimmed(&env(name)?)?.to_str()?.to_owned()));
    let mut settings: ServerSettings<'_> =
        layers.flags(program).filter_map(|(flag, arg)| Some((flag, variable(arg)?))).collect();
    let named = matches.get_one::<PathBuf>(CONFIG).cloned().or_else(|| settings.get(CONFIG).map(PathBuf::from));
    let is_other = layers.subcommands.selectors.iter().any(|id| is_set(id));
    let path = if is_other { named } else { named.or_else(|| existing_file(program.get_name(), env)) };
    if let Some(path) = &path {
        for (flag, value) in file::read(path, layers, program, &mut Vec::new())? {
            settings.entry(flag).or_insert(value);
        }
    }
    let values = (layers.subcommands.values)(&settings, &is_set).into_iter().filter(|(id, _)| !is_set(id));
    let end = sources.args.iter().position(|arg| arg == "--").unwrap_or(sources.args.len());
    let rest = sources.args.split_off(end);
    for (flag, value) in values.filter_map(|(id, value)| Some((long_flag(command, id)?, value))) {
        sources.add(flag, value.as_ref(), path.clone().map_or_else(|| Origin::Flag(flag.to_owned()), Origin::File));
    }
    sources.args.extend(rest);
    Ok(())
}

/// The long name of the flag with this id, if `command` has one.
fn long_flag<'a>(command: &'a Command, id: &str) -> Option<&'a str> {
    command.get_arguments().find(|arg| arg.get_id() == id)?.get_long()
}

/// Whether the user has given a value to the flag with this id. A default or a blank value does not count, so the
/// server's setting replaces it.
fn is_set_by_user(command: &Command, matches: &ArgMatches, id: &str) -> bool {
    // This check comes first, because in a debug build clap panics for an id that the command does not have.
    if long_flag(command, id).is_none() {
        return false;
    }
    let is_explicit = matches.value_source(id).is_some_and(|source| source != ValueSource::DefaultValue);
    is_explicit && matches.get_raw(id).into_iter().flatten().any(|value| trimmed(value).is_some())
}
