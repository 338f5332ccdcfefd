//! Completions for `kubectl peat`.
//!
//! kubectl runs `kubectl_complete-peat` with the words after `kubectl peat`. It reads one candidate from each line, and from
//! the last line what the shell does beside them.

use std::time::Duration;

use clap::{Arg, ArgMatches, CommandFactory as _, FromArgMatches as _};

use crate::cli::{Cli, ClusterArgs};
use crate::cluster::Cluster;
use crate::objects::mesh_key;

/// Directives of Cobra, the library of kubectl: complete names of files too, or only the candidates.
const FILES: &str = ":0";
const NO_FILES: &str = ":4";

/// How long to wait for names from the cluster.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The candidates for the last of `words`, and the directive.
pub async fn complete(words: Vec<String>) -> String {
    let (last, before) = words.split_last().map_or(("", &[][..]), |(last, before)| (last.as_str(), before));
    let mut candidates = match candidates(before, last) {
        Candidates::Files => return FILES.to_owned(),
        Candidates::Known(names) => names,
        Candidates::Meshes => tokio::time::timeout(TIMEOUT, meshes(before)).await.ok().flatten().unwrap_or_default(),
    };
    candidates.retain(|candidate| candidate.starts_with(last));
    candidates.push(NO_FILES.to_owned());
    candidates.join("\n")
}

/// What can stand at a place of the command line.
#[derive(Debug, PartialEq, Eq)]
enum Candidates {
    Known(Vec<String>),
    Meshes,
    Files,
}

fn candidates(before: &[String], last: &str) -> Candidates {
    let mut root = Cli::command();
    root.build();
    let mut command = &root;
    let mut value_of: Option<&Arg> = None;
    for word in before {
        if value_of.take().is_some() {
            continue;
        }
        if word.starts_with('-') {
            value_of = command.get_arguments().find(|arg| {
                names(arg).contains(word) && arg.get_action().takes_values() && !arg.is_require_equals_set()
            });
        } else if let Some(inner) = command.find_subcommand(word) {
            command = inner;
        }
    }
    if let Some(arg) = value_of {
        return values_of(command, arg);
    }
    if last.starts_with('-') {
        let shown = command.get_arguments().filter(|arg| !arg.is_hide_set());
        return Candidates::Known(shown.flat_map(names).filter(|name| name.len() > 2).collect());
    }
    if command.has_subcommands() {
        let shown = command.get_subcommands().filter(|inner| !inner.is_hide_set());
        return Candidates::Known(shown.map(|inner| inner.get_name().to_owned()).collect());
    }
    command.get_positionals().next().map_or(Candidates::Known(Vec::new()), |arg| values_of(command, arg))
}

/// The values that an argument of `command` can take. Only `dashboard` takes a file as its `--output`.
fn values_of(command: &clap::Command, arg: &Arg) -> Candidates {
    match arg.get_id().as_str() {
        "mesh" => Candidates::Meshes,
        "output" if command.get_name() == "dashboard" => Candidates::Files,
        "kubeconfig" | "certificate_authority" | "filename" | "file" => Candidates::Files,
        _ => Candidates::Known(arg.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect()),
    }
}

/// The names of a flag with their dashes.
fn names(arg: &Arg) -> Vec<String> {
    let long = arg.get_long().map(|name| format!("--{name}"));
    long.into_iter().chain(arg.get_short().map(|name| format!("-{name}"))).collect()
}

async fn meshes(before: &[String]) -> Option<Vec<String>> {
    let words = std::iter::once("kubectl-peat").chain(before.iter().map(String::as_str));
    let matches = Cli::command().ignore_errors(true).try_get_matches_from(words).ok()?;
    let cluster = Cluster::connect(&ClusterArgs::from_arg_matches(innermost(&matches)).ok()?, false).await.ok()?;
    let meshes = cluster.meshes(None).await.ok()?;
    let keys = meshes.iter().map(mesh_key);
    if cluster.scope.is_none() {
        Some(keys.map(|key| key.to_string()).collect())
    } else {
        Some(keys.map(|key| key.name).collect())
    }
}

/// Flags of the cluster are those of the subcommand, wherever they stand.
fn innermost(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, inner)| innermost(inner))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> Candidates {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let (last, before) = words.split_last().unwrap();
        candidates(before, last)
    }

    #[tokio::test]
    async fn commands_flags_values_and_meshes_are_completed() {
        assert_eq!(complete(vec!["st".to_owned()]).await, "status\n:4");
        assert_eq!(complete(["status", "-o", "j"].map(str::to_owned).into()).await, "json\n:4");
        assert_eq!(complete(["doc", "mer"].map(str::to_owned).into()).await, "merge\n:4");
        assert_eq!(complete(["status", "--all"].map(str::to_owned).into()).await, "--all-namespaces\n:4");
        assert_eq!(complete(vec!["deliver".to_owned()]).await, "deliver\ndelivery\n:4", "hidden words are left out");
        assert_eq!(of("status -n harbour "), Candidates::Meshes);
        assert_eq!(of("doc get --mesh "), Candidates::Meshes);
        assert_eq!(of("inject -f "), Candidates::Files);
        assert_eq!(of("dashboard --output "), Candidates::Files);
        assert_eq!(of("explain "), Candidates::Known(Vec::new()));
    }
}
