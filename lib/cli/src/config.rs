//! Configuration in layers: a flag wins over its variables, and they win over the file that `--config` names.
//!
//! Values of variables and of the file become further arguments, so clap parses all of them alike. An empty one counts
//! as unset, because compose files and Helm charts pass empty strings.

mod file;
mod layers;
mod settings;
mod subcommand;
mod yaml;

pub use file::FileError;
pub use layers::{Layers, variable_part};
pub use settings::{Origin, Settings};
#[cfg(unix)]
pub(crate) use subcommand::FILE;
pub use subcommand::{Inheritance, ServerSettings, existing_file};

use crate::usage;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgAction, ArgMatches, Command, FromArgMatches};
use peat_files::text::given;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

/// The result of [`load`].
#[derive(Debug)]
pub struct Loaded<C> {
    /// The arguments, completed by environment and file.
    pub cli: C,
    /// Every flag with its value and origin. Empty with a subcommand.
    pub settings: Settings,
    /// Warnings about doubtful values, for the log.
    pub warnings: Vec<String>,
}

/// A command line that cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    /// A request for the help or the version, which `print` answers.
    #[error(transparent)]
    Help(clap::Error),
    /// Arguments that clap refused, as one line.
    #[error("{0}")]
    Arguments(String),
    /// The file of `--config`.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Reads `args`, which begin with the name of the program. `env` looks up environment variables.
///
/// # Errors
/// [`UsageError`]
pub fn load<C: FromArgMatches>(
    layers: &Layers,
    command: Command,
    args: Vec<OsString>,
    env: impl Fn(&str) -> Option<OsString>,
) -> Result<Loaded<C>, UsageError> {
    let mut sources = Sources { args, origins: BTreeMap::new() };
    let mut matches = sources.parse(&command)?;
    let mut settings = Settings::default();
    let mut warnings = Vec::new();
    if matches.subcommand_name().is_some() {
        subcommand::complete(layers, &command, &mut sources, &matches, &env)?;
        matches = sources.parse(&command)?;
    } else {
        // Flags given twice were refused above. From here on a later value replaces an earlier, empty one.
        let command = command.args_override_self(true);
        for (flag, arg) in layers.flags(&command) {
            let id = arg.get_id().as_str();
            let is_empty = matches.get_raw(id).into_iter().flatten().all(|value| trimmed(value).is_none());
            let read = |name: String| Some((trimmed(&env(&name)?)?.to_owned(), name));
            if matches.value_source(id) == Some(ValueSource::CommandLine) && !(is_empty && layers.empty_flag_is_unset) {
                sources.origins.insert(flag.to_owned(), Origin::Flag(flag.to_owned()));
            } else if let Some((value, name)) = (layers.variables)(arg).into_iter().find_map(read) {
                sources.add(flag, &value, Origin::Variable(name));
            }
        }
        if let Some(path) = sources.parse(&command)?.get_raw("config").into_iter().flatten().find_map(trimmed) {
            for (flag, value) in file::read(Path::new(path), layers, &command, &mut warnings)? {
                sources.add(flag, value.as_ref(), Origin::File(path.into()));
            }
        }
        matches = sources.parse(&command)?;
        for (flag, arg) in layers.flags(&command).filter(|(_, arg)| matches!(arg.get_action(), ArgAction::Append)) {
            let items: Vec<_> = matches.get_raw(arg.get_id().as_str()).into_iter().flatten().collect();
            let list = items.join(OsStr::new(",")).to_string_lossy().into_owned();
            // With a colon, the brackets are those of an IPv6 address.
            if list.starts_with('[') && list.ends_with(']') && !list.contains(':') {
                warnings.push(format!("--{flag}: the brackets count as part of the items; write a list as `a,b`"));
            }
        }
        settings = Settings::collect(layers, &command, &matches, sources.origins.clone());
    }
    let cli = C::from_arg_matches(&matches).map_err(|error| sources.explain(error))?;
    Ok(Loaded { cli, settings, warnings })
}

/// The value of `flag` in the text of a configuration file. Lists have commas.
#[cfg(unix)]
pub(crate) fn value_in(document: &str, flag: &str) -> Option<String> {
    let key = yaml::keys(document).ok()?.into_iter().find(|key| crate::suggest::plain(key) == flag)?;
    Some(yaml::value(document, &key).ok()?.text).filter(|text| given(text).is_some())
}

/// A value without blanks around it, unless it is empty.
fn trimmed(value: &OsStr) -> Option<&OsStr> {
    value.to_str().map_or(Some(value), |text| given(text).map(OsStr::new))
}

/// The values of all sources as arguments, and the origins of flags that are set.
struct Sources {
    args: Vec<OsString>,
    origins: BTreeMap<String, Origin>,
}

impl Sources {
    /// Adds a value, unless an earlier source has one.
    fn add(&mut self, flag: &str, value: &OsStr, origin: Origin) {
        self.origins.entry(flag.to_owned()).or_insert_with(|| {
            self.args.push([format!("--{flag}=").as_ref(), value].into_iter().collect());
            origin
        });
    }

    fn parse(&self, command: &Command) -> Result<ArgMatches, UsageError> {
        usage::matches(command, &self.args).map_err(|error| self.explain(error))
    }

    /// Shortens an error, and names the variable or file that has the value.
    fn explain(&self, error: clap::Error) -> UsageError {
        if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
            return UsageError::Help(error);
        }
        let line = usage::one_line(&error);
        match usage::flag(&error).and_then(|flag| self.origins.get(flag.trim_start_matches('-'))) {
            None | Some(Origin::Flag(_)) => UsageError::Arguments(line),
            Some(origin) => UsageError::Arguments(format!("in {origin}: {line}")),
        }
    }
}

#[cfg(test)]
mod tests;
