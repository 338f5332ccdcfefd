//! The file of the keys to which `peat-agent order` seals specs.

use super::CommandError;
use super::output::warn;
use crate::mesh::seal::AgentKeys;
use crate::mesh::survey::Survey;
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::path::Path;

/// `may_be_new`: whether a missing file counts as empty.
pub(super) fn read(path: &Path, may_be_new: bool) -> Result<AgentKeys, CommandError> {
    let usage = |reason: String| CommandError::Usage(format!("--agent-keys: {}: {reason}", path.display()));
    match File::open(path).and_then(peat_files::text::read) {
        Err(error) if may_be_new && error.kind() == ErrorKind::NotFound => Ok(AgentKeys::default()),
        text => AgentKeys::parse(&text.map_err(|error| usage(error.to_string()))?).map_err(|it| usage(it.to_string())),
    }
}

/// Adds the keys that the agents of `targets` report, as SSH does with those of hosts. A key that has changed is refused.
pub(super) fn learn(
    path: &Path,
    keys: &mut AgentKeys,
    survey: &Survey,
    targets: &[String],
) -> Result<(), CommandError> {
    for agent in targets.iter().flat_map(|target| survey.agents(target)) {
        let line = format!("{agent} {}", survey.seal_key(&agent));
        // A report may have any text, also several lines.
        let reported = AgentKeys::parse(&line).ok().filter(|_| !line.contains(char::is_control));
        let Some(key) = reported.and_then(|reported| reported.0.get(&agent).copied()) else { continue };
        match keys.0.insert(agent.clone(), key) {
            Some(known) if known != key => {
                let advice = "If it has a new disk, remove its line there. Otherwise somebody poses as it";
                let path = path.display();
                return Err(CommandError::Failed(format!(
                    "agent {agent:?} reports another key than {path} has. {advice}"
                )));
            }
            Some(_) => {}
            None => {
                let file = OpenOptions::new().create(true).append(true).open(path);
                let added = file.and_then(|mut file| write!(file, "\n{line}\n"));
                added.map_err(|source| CommandError::Write { path: path.to_owned(), source })?;
                warn(format_args!("added the key of agent {agent:?} to {}", path.display()));
            }
        }
    }
    Ok(())
}
