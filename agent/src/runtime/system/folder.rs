//! The directory that the agent, the guard and the units of the packages share.
//!
//! It has a directory for each revision, the link `current` to one of them, the file of a trial, and the [`Ring`].

use peat_agent_core::fallback::Ring;
use peat_agent_core::upgrade::{Step, SwitchAttempt};
use peat_files::durable::{self, Mode};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use tracing::warn;

/// Where the packages have their binaries.
pub(crate) const PACKAGED: &str = "/usr/bin";

const CURRENT: &str = "current";
const RING: &str = "ring";

/// In a revision: its name, once it is confirmed and as long as its workload exists.
pub(super) const LABEL: &str = "revision";
/// In a revision: its trusted signers.
pub(crate) const ISSUERS: &str = "issuers";
/// In a revision: its mesh key.
pub(super) const KEY: &str = "key";
/// In a revision: the settings of its agent.
pub(super) const AGENT_VARIABLES: &str = "peat-agent.env";
/// In those settings: the path of [`ISSUERS`].
pub(super) const ISSUERS_VARIABLE: &str = "PEAT_AGENT_MESH_ISSUERS";
/// In a revision: it exists if the machine has left it after a crash loop.
pub(super) const CRASHED: &str = "crashed";

/// Why the last trial was given up, what its agent waited for, and the log of its services.
pub(super) const REASON: &str = "reason";
pub(super) const OBSTACLE: &str = "obstacle";
pub(super) const OUTPUT: &str = "output";

/// A file of the revision that the services run.
pub(crate) fn current_file(dir: &Path, name: &str) -> PathBuf {
    dir.join(CURRENT).join(name)
}

#[derive(Debug)]
pub(super) struct Folder(pub(super) PathBuf);

impl Folder {
    /// None: the services run as the packages have them.
    pub(super) fn current(&self) -> io::Result<Option<String>> {
        let target = existing(fs::read_link(self.0.join(CURRENT)))?;
        Ok(target.map(|target| target.to_string_lossy().into_owned()))
    }

    /// Changes binaries, settings, signers and key in one step.
    pub(super) fn switch(&self, revision: Option<&str>) -> io::Result<()> {
        let Some(revision) = revision else { return self.remove(CURRENT) };
        let new = self.0.join("current.new");
        let _ = fs::remove_file(&new);
        std::os::unix::fs::symlink(revision, &new)?;
        Ok(durable::rename(&new, &self.0.join(CURRENT))?)
    }

    /// A file only moves to later steps, so a reader that follows their order does not miss it.
    ///
    /// A file that cannot be read is an error, because no file means that the revision is confirmed.
    pub(super) fn attempt(&self) -> io::Result<Option<(Step, SwitchAttempt)>> {
        for step in Step::ALL {
            let Some(json) = existing(fs::read(self.0.join(step.name())))? else { continue };
            let attempt = serde_json::from_slice(&json).unwrap_or_else(|error| {
                warn!(%error, "the file of the trial is damaged");
                self.salvaged_attempt()
            });
            return Ok(Some((step, attempt)));
        }
        Ok(None)
    }

    /// A trial that has no time, and returns to the last revision that was confirmed.
    fn salvaged_attempt(&self) -> SwitchAttempt {
        let previous = self.confirmed_revisions().next();
        SwitchAttempt { revision: previous.clone().unwrap_or_default(), previous, ..SwitchAttempt::default() }
    }

    /// The latest is first.
    pub(super) fn confirmed_revisions(&self) -> impl Iterator<Item = String> {
        let labelled = self.revisions().filter(|revision| self.has(revision, LABEL));
        self.ring().revisions.into_iter().filter(|revision| self.0.join(revision).is_dir()).chain(labelled)
    }

    pub(super) fn has(&self, revision: &str, name: &str) -> bool {
        self.0.join(revision).join(name).exists()
    }

    /// Empty before the first confirmation by this release.
    pub(super) fn ring(&self) -> Ring {
        self.read(RING).and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default()
    }

    pub(super) fn write_ring(&self, ring: &Ring) -> io::Result<()> {
        self.write(RING, &serde_json::to_string(ring)?)
    }

    fn revisions(&self) -> impl Iterator<Item = String> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        folders.filter_map(|entry| entry.file_name().into_string().ok())
    }

    pub(super) fn request(&self, attempt: &SwitchAttempt) -> io::Result<()> {
        [Step::Failed.name(), REASON, OBSTACLE, OUTPUT].into_iter().try_for_each(|name| self.remove(name))?;
        self.write(Step::Requested.name(), &serde_json::to_string(attempt)?)
    }

    /// Returns false if the trial is not at `from` any more.
    pub(super) fn advance(&self, from: Step, to: Step) -> io::Result<bool> {
        found(fs::rename(self.0.join(from.name()), self.0.join(to.name())), &self.0)
    }

    /// Returns false if the trial was given up before.
    pub(super) fn confirm(&self) -> io::Result<bool> {
        found(fs::remove_file(self.0.join(Step::Switched.name())), &self.0)
    }

    /// Has no effect on a trial that is confirmed. The caller reads the step again, and so repeats a failed attempt.
    pub(super) fn give_up(&self, reason: &str) {
        self.note(REASON, reason);
        if let Err(error) = self.advance(Step::Switched, Step::Reverting) {
            warn!(%error, "cannot give up the trial");
        }
    }

    /// Writes an explanation. A full disk must not hold up the trial.
    pub(super) fn note(&self, name: &str, text: &str) {
        if let Err(error) = self.write(name, text) {
            warn!(%error, "cannot record how the trial goes");
        }
    }

    /// Removes all revisions but the current one and those of the ring. It must not be called during a trial.
    pub(super) fn prune(&self) {
        // Any of them may be the one that runs.
        let Ok(current) = self.current() else { return };
        let kept = Vec::from_iter(self.ring().revisions.into_iter().chain(current));
        for revision in self.revisions().filter(|revision| !kept.contains(revision)) {
            let _ = fs::remove_dir_all(self.0.join(revision));
        }
    }

    pub(super) fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.0.join(name)).ok()
    }

    pub(super) fn write(&self, name: &str, text: &str) -> io::Result<()> {
        Ok(durable::replace(&self.0.join(name), Mode::PRIVATE, text.as_bytes())?)
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.0.join(name);
        found(fs::remove_file(&path), path.parent().unwrap_or(&self.0)).map(drop)
    }
}

/// None only if the file does not exist.
fn existing<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// Whether a change has found its file. It is then durable.
fn found(change: io::Result<()>, folder: &Path) -> io::Result<bool> {
    match change {
        Ok(()) => Ok(durable::sync_folder(folder).map(|()| true)?),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// In the form of systemd's `EnvironmentFile`.
pub(super) fn environment_file(variables: &BTreeMap<String, String>) -> String {
    let quote = |value: &str| value.replace('\\', r"\\").replace('"', r#"\""#);
    variables.iter().map(|(name, value)| format!("{name}=\"{}\"\n", quote(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_is_either_confirmed_or_given_up() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder(dir.path().to_owned());
        let switch = || {
            folder.request(&SwitchAttempt::default()).unwrap();
            assert!(folder.advance(Step::Requested, Step::Switched).unwrap());
        };
        switch();
        assert!(folder.confirm().unwrap());
        folder.give_up("late");
        assert_eq!(folder.attempt().unwrap(), None);
        switch();
        folder.give_up("in time");
        assert!(!folder.confirm().unwrap());
        assert_eq!(folder.attempt().unwrap().unwrap().0, Step::Reverting);
    }

    #[test]
    fn unreadable_files_confirm_nothing_and_delete_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder(dir.path().to_owned());
        ["good", "new"].into_iter().for_each(|name| fs::create_dir(dir.path().join(name)).unwrap());
        folder.write(&format!("good/{LABEL}"), "r1").unwrap();
        folder.write(Step::Switched.name(), "{damaged").unwrap();
        let (step, attempt) = folder.attempt().unwrap().unwrap();
        assert_eq!((step, attempt.previous.as_deref()), (Step::Switched, Some("good")));

        folder.write(CURRENT, "no link").unwrap();
        folder.prune();
        assert!(folder.current().is_err() && dir.path().join("good").exists());
        fs::create_dir(dir.path().join(Step::Requested.name())).unwrap();
        assert!(folder.attempt().is_err());
    }
}
