//! Every flag with its value and origin, as `--print-config` shows them.

use super::layers::{Layers, NOT_IN_FILES};
use crate::hidden;
use clap::{ArgMatches, Command};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// The source of a flag's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The command line, with the name of the flag.
    Flag(String),
    /// The environment, with the name of the variable.
    Variable(String),
    /// The file of `--config`.
    File(PathBuf),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => write!(f, "--{flag}"),
            Self::Variable(name) => f.write_str(name),
            Self::File(path) => write!(f, "{}", path.display()),
        }
    }
}

/// The flags in the order of `--help`. Displayed as a configuration file with the same meaning, except for secrets.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    origins: BTreeMap<String, Origin>,
    file: String,
}

impl Settings {
    /// Obsolete flags are left out unless they are set.
    pub(super) fn collect(
        layers: &Layers,
        command: &Command,
        matches: &ArgMatches,
        origins: BTreeMap<String, Origin>,
    ) -> Self {
        let lines = layers.flags(command).map(|(flag, arg)| match (origins.get(flag), (layers.show_default)(arg)) {
            (Some(origin), _) => {
                let values = matches.get_raw(arg.get_id().as_str()).into_iter().flatten();
                let values: Vec<String> = values.map(|value| value.to_string_lossy().into_owned()).collect();
                let comment = if NOT_IN_FILES.contains(&flag) { "# " } else { "" };
                format!("{comment}{flag}: {} # {origin}\n", (layers.show)(arg, &values))
            }
            (None, _) if hidden::is_obsolete(arg) => String::new(),
            (None, Some(default)) => format!("# {flag}: {default} (default)\n"),
            (None, None) => format!("# {flag}: (not set)\n"),
        });
        Self { file: lines.collect(), origins }
    }

    /// The origin of a flag's value. None if the flag is not set.
    pub fn origin(&self, flag: &str) -> Option<&Origin> {
        self.origins.get(flag)
    }

    /// The variables from which flags have their values.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.origins.values().filter_map(|origin| match origin {
            Origin::Variable(name) => Some(name.as_str()),
            Origin::Flag(_) | Origin::File(_) => None,
        })
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)
    }
}
