//! What differs between programs: the names of their variables, and what their released builds accept and print.

use crate::suggest::{nearest, plain};
use clap::{Arg, Command};
use std::ffi::OsString;

/// How one program is configured.
#[derive(Debug)]
pub struct Layers {
    /// Beginnings of its variables: the present one, and that of its predecessor.
    pub prefixes: [&'static str; 2],
    /// The variables of a flag. The first one with a value wins. Empty if only the command line can set the flag.
    pub variables: fn(&Arg) -> Vec<String>,
    /// What to do instead of setting a variable of the predecessor that has no flag.
    pub replacement: fn(&str) -> Option<&'static str>,
    /// Whether variables and the file apply in spite of an empty value on the command line.
    pub empty_flag_is_unset: bool,
    /// Whether a doubtful line of the file is an error. Otherwise it is a warning.
    pub refuses_doubtful_lines: bool,
    /// The values of a flag as `--print-config` shows them: YAML without secrets.
    pub show: fn(&Arg, &[String]) -> String,
    /// The default of a flag as `--print-config` shows it.
    pub show_default: fn(&Arg) -> Option<String>,
    /// What its subcommands take from all this.
    pub subcommands: super::Inheritance,
}

/// Flags that are no keys of a configuration file.
pub(super) const NOT_IN_FILES: [&str; 2] = ["config", "print-config"];

/// `grpc-port` as in `PEAT_AGENT_GRPC_PORT`.
pub fn variable_part(name: &str) -> String {
    name.to_uppercase().replace('-', "_")
}

impl Layers {
    /// The flags that have variables, by name.
    pub fn flags<'a>(&self, command: &'a Command) -> impl Iterator<Item = (&'a str, &'a Arg)> {
        let flags = command.get_arguments().filter_map(|arg| Some((arg.get_long()?, arg)));
        flags.filter(|(flag, arg)| !matches!(*flag, "help" | "version") && !(self.variables)(arg).is_empty())
    }

    /// The variables that look like those of flags but are none, each with the nearest flag. `names`: of the whole
    /// environment.
    pub fn unknown_variables<'a>(
        &self,
        command: &'a Command,
        names: impl IntoIterator<Item = OsString>,
    ) -> Vec<(String, Option<&'a Arg>)> {
        let mut names: Vec<String> = names.into_iter().filter_map(|name| name.into_string().ok()).collect();
        names.sort();
        let services: Vec<&str> = names.iter().filter_map(|name| name.strip_suffix("_SERVICE_HOST")).collect();
        let known = self.flags(command).flat_map(|(_, arg)| (self.variables)(arg));
        let known: Vec<String> = known.chain(subcommand_variables(command)).collect();
        let unknown =
            names.iter().filter(|name| !known.contains(name) && !is_of_service(name, &services)).filter_map(|name| {
                let rest = self.prefixes.iter().find_map(|prefix| name.strip_prefix(prefix))?;
                let near = nearest(rest, self.flags(command).map(|(flag, _)| flag));
                Some((name.clone(), self.flags(command).find(|(flag, _)| Some(*flag) == near).map(|(_, arg)| arg)))
            });
        unknown.collect()
    }

    /// Whether a key of the file names this flag: as the flag or one of its variables does, without the prefix.
    pub(super) fn is_key_of(&self, key: &str, arg: &Arg) -> bool {
        let is_named = |name: &String| self.prefixes.iter().any(|p| name.strip_prefix(p) == Some(&variable_part(key)));
        arg.get_long() == Some(&plain(key)) || (self.variables)(arg).iter().any(is_named)
    }
}

/// Whether Kubernetes has set this environment variable for one of `services`. For a Service `peat-node` it sets
/// `PEAT_NODE_SERVICE_HOST`, `PEAT_NODE_PORT` and others, which are no misspelt flags.
fn is_of_service(name: &str, services: &[&str]) -> bool {
    let mut rests = services.iter().filter_map(|service| name.strip_prefix(service));
    rests.any(|rest| rest.starts_with("_SERVICE_") || rest.starts_with("_PORT"))
}

/// The variables of subcommands, which a container may have beside those of the program.
fn subcommand_variables(command: &Command) -> Vec<String> {
    let own = command.get_arguments().filter_map(|arg| arg.get_env()?.to_str()).map(str::to_owned);
    own.chain(command.get_subcommands().flat_map(subcommand_variables)).collect()
}
