//! Parses a command line, and turns its mistakes into one line that suggests the nearest valid word.

use crate::suggest::nearest;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{ArgMatches, Command, Parser};
use std::error::Error as _;
use std::ffi::{OsStr, OsString};

/// Where clap has an unknown word, and where it has its suggestion for that word.
const SUGGESTIONS: [(ContextKind, ContextKind); 3] = [
    (ContextKind::InvalidValue, ContextKind::SuggestedValue),
    (ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand),
    (ContextKind::InvalidArg, ContextKind::SuggestedArg),
];

/// The short help of a program with an `after_help`, which then replaces the lists of all commands and flags.
const SUMMARY: &str = "{about-with-newline}\n{usage-heading} {usage}{after-help}";

/// Parses `args`, which begin with the name of the program. An empty variable counts as unset.
///
/// # Errors
/// Those of clap, with the suggestions of [`nearest`].
pub fn parse<C: Parser>(args: impl IntoIterator<Item = OsString>) -> Result<C, Error> {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    let command = C::command().mut_args(|arg| if arg.get_env().is_some_and(is_empty) { arg.env(None) } else { arg });
    C::from_arg_matches(&matches(&command, &args.into_iter().collect::<Vec<_>>())?)
}

pub(crate) fn matches(command: &Command, args: &[OsString]) -> Result<ArgMatches, Error> {
    let mut root = command.clone();
    if root.get_after_help().is_some() && args.iter().any(|arg| arg == "-h") {
        root = root.help_template(SUMMARY);
    }
    let mut error = match root.try_get_matches_from_mut(args) {
        Ok(matches) => return Ok(matches),
        Err(error) => error,
    };
    let command = args.iter().skip(1).fold(&root, |command, arg| command.find_subcommand(arg).unwrap_or(command));
    let flags = command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(|arg| arg.get_long());
    let subcommands = command.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name);
    let Some((word, kind)) = SUGGESTIONS.iter().find_map(|(word, kind)| Some((text(&error, *word)?, *kind))) else {
        return Err(error);
    };
    let near = match (error.kind(), error.get(ContextKind::ValidValue), word.strip_prefix("--")) {
        (_, Some(ContextValue::Strings(values)), _) => nearest(word, values.iter().map(String::as_str)).map(Into::into),
        (ErrorKind::UnknownArgument, _, Some(flag)) => nearest(flag, flags).map(|flag| format!("--{flag}")),
        (ErrorKind::InvalidSubcommand, _, _) => nearest(word, subcommands).map(Into::into),
        _ => None,
    };
    // A valid word in the wrong place needs no suggestion.
    match near.filter(|near| near != word) {
        Some(near) => error.insert(kind, ContextValue::String(near)),
        None => error.remove(kind),
    };
    Err(error)
}

/// The error, a suggestion if there is one, and a pointer to the help. Not for help and version, which are long.
pub(crate) fn one_line(error: &Error) -> String {
    let problem = match (flag(error), text(error, ContextKind::InvalidValue), error.source()) {
        (Some(flag), Some(value), Some(reason)) => format!("{flag}: `{}`: {reason}", value.replace('\n', " ")),
        // The text of this kind is the whole help.
        _ if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => "a subcommand is missing".into(),
        _ => first_paragraph(&error.render().to_string()),
    };
    let tip = match (SUGGESTIONS.iter().find_map(|(_, kind)| text(error, *kind)), error.get(ContextKind::Suggested)) {
        (Some(near), _) => format!("; did you mean `{near}`?"),
        // For example how to pass a value that begins with a dash.
        (None, Some(ContextValue::StyledStrs(tips))) => {
            tips.iter().take(1).map(|tip| format!("; {}", first_paragraph(&tip.to_string()))).collect()
        }
        (None, _) => String::new(),
    };
    format!("{}{tip} (try --help)", problem.replace("invalid digit found in string", "write a whole number"))
}

/// The flag that an error is about, with its dashes.
pub(crate) fn flag(error: &Error) -> Option<&str> {
    text(error, ContextKind::InvalidArg)?.split(' ').next()
}

fn text(error: &Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind)? {
        ContextValue::String(text) => Some(text),
        _ => None,
    }
}

/// The text before the first empty line, which tips and usage follow.
fn first_paragraph(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
    lines.join(" ").trim_start_matches("error: ").to_owned()
}
