//! The configuration file: YAML whose keys are the names of flags, with `-` or `_`.

use super::layers::{Layers, NOT_IN_FILES, variable_part};
use super::yaml;
use crate::suggest::nearest;
use clap::{Arg, ArgAction, Command};
use peat_files::text;
use std::any::TypeId;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

/// Quotes that word processors and web pages make of `"` and `'`. For YAML they are a part of the value.
const TYPOGRAPHIC_QUOTES: [char; 5] = ['\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}', '\u{201e}'];

/// A configuration file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file cannot be read.
    #[error("--config: read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file is no YAML, or has a key or value that belongs to no flag.
    #[error("in {}: {reason}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// The key, and what is wrong with it.
        reason: String,
    },
}

/// Reads the values by flag. Keys without a value are left out.
pub(super) fn read<'a>(
    path: &Path,
    layers: &Layers,
    command: &'a Command,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<&'a str, String>, FileError> {
    let document = File::open(path).and_then(text::read);
    // A non-breaking blank, which text copied from a web page may have, is not a blank for YAML.
    let document = document.map_err(|source| FileError::Read { path: path.into(), source })?.replace('\u{a0}', " ");
    let invalid = |reason: String| FileError::Content { path: path.into(), reason };
    let keys = match yaml::keys(&document) {
        // Tools write an empty configuration as `null`.
        Err(_) if serde_yaml::from_str::<()>(&document).is_ok() => Vec::new(),
        keys => keys.map_err(|error| invalid(explain(&error, &document)))?,
    };
    let flags: Vec<_> = layers.flags(command).filter(|(flag, _)| !NOT_IN_FILES.contains(flag)).collect();
    let mut values = BTreeMap::new();
    for (index, key) in keys.iter().enumerate() {
        if keys[..index].contains(key) {
            return Err(invalid(format!("key `{key}` appears twice")));
        }
        let Some((flag, arg)) = flags.iter().find(|(_, arg)| layers.is_key_of(key, arg)) else {
            let instead = (layers.replacement)(&format!("{}{}", layers.prefixes[1], variable_part(key)));
            let hint = match nearest(key, flags.iter().map(|(flag, _)| *flag)) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("the keys are the flags of `{} --help` without dashes", command.get_name()),
            };
            let instead = instead.ok_or_else(|| invalid(format!("unknown key `{}`; {hint}", key.escape_debug())))?;
            warnings.push(invalid(format!("key `{}` is ignored: {instead}", key.escape_debug())).to_string());
            continue;
        };
        let mut value = yaml::value(&document, key).map_err(|error| invalid(error.to_string()))?;
        if value.is_map && takes_list(arg) && !takes_map(arg) {
            return Err(invalid(format!("`{key}` takes a list, not a map")));
        }
        if text::given(&value.text).is_none() {
            continue;
        }
        // A port may have any form that YAML has for numbers.
        if arg.get_value_parser().type_id() == TypeId::of::<u16>()
            && let Ok(Some(port)) = yaml::read::<u16>(&document, key)
        {
            value.text = port.to_string();
        }
        let doubt = if value.text.split(',').any(|item| item.starts_with(TYPOGRAPHIC_QUOTES)) {
            Some("is in typographic quotes: write \" or none")
        } else if value.is_list && !takes_list(arg) {
            Some("takes one string, not a list or a map")
        } else {
            values.contains_key(flag).then_some("appears twice, under two names")
        };
        match doubt.map(|doubt| invalid(format!("`{key}` {doubt}"))) {
            Some(error) if layers.refuses_doubtful_lines => return Err(error),
            doubt => warnings.extend(doubt.map(|doubt| doubt.to_string())),
        }
        values.insert(*flag, value.text);
    }
    Ok(values)
}

/// Whether commas separate the items of a flag's value.
fn takes_list(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append) || takes_map(arg)
}

/// Whether those items are `NAME=VALUE`.
fn takes_map(arg: &Arg) -> bool {
    arg.get_value_names().into_iter().flatten().any(|name| ["FILTER", "LABEL", "OPTIONS"].contains(&name.as_str()))
}

/// Adds a remedy to an error of the YAML parser, if it stopped at a character that has a meaning of its own.
fn explain(error: &serde_yaml::Error, document: &str) -> String {
    let stopped_at = error.location().and_then(|at| {
        let line = document.lines().nth(at.line().checked_sub(1)?)?;
        // In an alias it stops behind the `*`.
        let around = line.chars().skip(at.column().saturating_sub(2)).take(2);
        around.filter(|c| "\t*&!%@".contains(*c)).last()
    });
    match stopped_at {
        Some('\t') => format!("{error}: indent by blanks, not by tabs"),
        Some(c) => format!("{error}: put a value that begins with `{c}` in quotes"),
        None => error.to_string(),
    }
}
