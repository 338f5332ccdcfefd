//! The file in which headquarters records the keys of agents, as SSH does with those of hosts.

use super::seal::AgentKeys;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use peat_agent_core::fleet::reconcile::Trust;
use peat_files::durable::{self, Mode};
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

/// A file with lines of the form `NAME KEY`.
#[derive(Debug, Clone)]
pub struct KeyFile {
    /// Its path.
    pub path: PathBuf,
    /// Whether a person fills it. Otherwise keys are added on first use, and it need not exist.
    pub is_strict: bool,
}

impl KeyFile {
    /// The file of `--agent-keys`, or else that of `--known-agents`.
    pub(crate) fn of(agent_keys: Option<&PathBuf>, known_agents: Option<&PathBuf>) -> Option<Self> {
        Some(Self { path: agent_keys.or(known_agents)?.clone(), is_strict: agent_keys.is_some() })
    }

    pub(crate) fn read(&self) -> io::Result<AgentKeys> {
        AgentKeys::parse(&self.text()?).map_err(|error| self.error(io::Error::other(error)))
    }

    /// The keys of a file. Without one, every machine counts as new.
    pub(crate) fn trust(file: Option<&Self>) -> io::Result<Trust> {
        let Some(file) = file else { return Ok(Trust::default()) };
        let keys = file.read()?.0.into_iter().map(|(agent, key)| (agent, BASE64.encode(key))).collect();
        Ok(Trust { keys, is_strict: file.is_strict })
    }

    /// Adds the keys of agents. They are durable when it returns.
    pub(crate) fn add(&self, keys: &AgentKeys) -> io::Result<()> {
        let lines: String = keys.0.iter().map(|(agent, key)| format!("\n{agent} {}", BASE64.encode(key))).collect();
        let append = || {
            let mut file = OpenOptions::new().create(true).append(true).open(&self.path)?;
            file.write_all(format!("{lines}\n").as_bytes())?;
            file.sync_all()?;
            // The file may be new.
            Ok(durable::sync_parent(&self.path.canonicalize()?)?)
        };
        append().map_err(|error| self.error(error))
    }

    /// Removes the key of an agent. Returns whether the file had one.
    pub(crate) fn remove(&self, agent: &str) -> io::Result<bool> {
        let text = self.text()?;
        let (removed, kept): (Vec<_>, Vec<_>) =
            text.lines().partition(|line| AgentKeys::parse(line).is_ok_and(|keys| keys.0.contains_key(agent)));
        let replace = || {
            let path = self.path.canonicalize()?;
            let mode = Mode::Exact(path.metadata()?.permissions().mode());
            let text: String = kept.iter().map(|line| format!("{line}\n")).collect();
            durable::replace(&path, mode, text.as_bytes()).map_err(|error| error.source)?;
            Ok(true)
        };
        if removed.is_empty() { Ok(false) } else { replace().map_err(|error| self.error(error)) }
    }

    fn text(&self) -> io::Result<String> {
        match File::open(&self.path).and_then(peat_files::text::read) {
            Err(error) if !self.is_strict && error.kind() == ErrorKind::NotFound => Ok(String::new()),
            text => text.map_err(|error| self.error(error)),
        }
    }

    fn error(&self, error: io::Error) -> io::Error {
        let flag = if self.is_strict { "--agent-keys" } else { "--known-agents" };
        io::Error::new(error.kind(), format!("{flag}: {}: {error}", self.path.display()))
    }
}
