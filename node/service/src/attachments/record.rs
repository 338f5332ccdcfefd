//! The last version of each file of the outbox, and the text in which that is stored. No I/O.
//!
//! The text is a log with one JSON [`Line`] for each change. Format 1 had only a [`Found::legacy`] hash on each line.

use peat_content::Hash;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

const FORMAT: u32 = 2;

/// The record has at most this many names more than the outbox has ever had at once. So an outage forgets no name.
const SPARE_NAMES: usize = if cfg!(test) { 100 } else { 10_000 };

/// The log is compacted when it has twice as many lines as names, and this many more.
const SPARE_LINES: usize = SPARE_NAMES / 10;

/// The text cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it has format {0}, which only a later release can read")]
pub(super) struct LaterFormat(u32);

/// A file that a scan has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Found {
    /// The hash of root and path.
    pub(super) name: Hash,
    /// The hash of root, path, size and modification time, by which format 1 knows it.
    legacy: Hash,
    /// A hash of its metadata. While that stays the same, the file is not read again.
    pub(super) fingerprint: u64,
}

impl Found {
    pub(super) fn new(root: &str, path: &str, size: u64, (seconds, nanos): (i64, i64), fingerprint: u64) -> Self {
        let hash = |text: String| Hash(Sha256::digest(text).into());
        let legacy = hash(format!("{root}/{path}/{size}/{seconds}.{nanos}"));
        Self { name: hash(format!("{root}\0{path}")), legacy, fingerprint }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Seen {
    /// It was read while it had this fingerprint.
    Fingerprint(u64),
    /// It has left the outbox. Later departures have higher numbers.
    Left(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// None for an entry of format 1.
    sha256: Option<Hash>,
    seen: Seen,
    /// The number of its bundle, until that is sent. A send that is repeated after a crash then has no effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pending: Option<u64>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Line {
    Format(u32),
    Peak(usize),
    Set(Hash, Entry),
    Forget(Hash),
}

/// How to bring the stored text up to date.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Update {
    Append(String),
    Replace(String),
}

#[derive(Debug, Default)]
pub(super) struct Record {
    entries: BTreeMap<Hash, Entry>,
    /// Most files that the outbox has had at once.
    peak: usize,
    /// The highest number of a [`Seen::Left`].
    departures: u64,
    unsaved: Vec<Line>,
    /// Lines of the stored text. None until it is replaced, since it may have format 1 or end with half a line.
    stored: Option<usize>,
}

impl Record {
    /// Skips damaged lines.
    pub(super) fn parse(text: &str) -> Result<Self, LaterFormat> {
        let mut record = Self::default();
        for line in text.lines() {
            match (serde_json::from_str(line), Hash::try_from(line.to_owned())) {
                (Ok(Line::Format(format)), _) if format > FORMAT => return Err(LaterFormat(format)),
                (Ok(line), _) => record.apply(line),
                (_, Ok(legacy)) => {
                    record.apply(Line::Set(legacy, Entry { sha256: None, seen: Seen::Left(0), pending: None }));
                    record.peak += 1;
                }
                (Err(_), Err(_)) => {}
            }
        }
        Ok(record)
    }

    /// Takes the result of a scan, by name. Beyond the limit, it forgets the names that left first.
    pub(super) fn observe<T>(&mut self, present: &BTreeMap<Hash, T>) {
        if present.len() > self.peak {
            self.change(Line::Peak(present.len()));
        }
        let mut absent = Vec::new();
        let now = self.departures + 1;
        for (name, entry) in self.entries.iter().filter(|(name, _)| !present.contains_key(name)) {
            absent.push((if let Seen::Left(at) = entry.seen { at } else { now }, *name));
        }
        for (_, name) in absent.iter().filter(|(at, _)| *at == now) {
            self.edit(*name, |entry| entry.seen = Seen::Left(now));
        }
        let excess = self.entries.len().saturating_sub(self.peak + SPARE_NAMES);
        if excess > 0 {
            absent.sort_unstable();
            absent.into_iter().take(excess).for_each(|(_, name)| self.change(Line::Forget(name)));
        }
    }

    /// Whether the content of a file is unknown. One that was absent may be on another disk with the same metadata.
    pub(super) fn must_read(&self, file: &Found) -> bool {
        self.entries.get(&file.name).is_none_or(|entry| entry.seen != Seen::Fingerprint(file.fingerprint))
    }

    /// Takes the hash of a file. If that is a new version, it becomes pending with the unique number `bundle`.
    pub(super) fn set_content(&mut self, file: &Found, sha256: Hash, bundle: u64) {
        let is_legacy = self.entries.contains_key(&file.legacy);
        let pending = match self.entries.get(&file.name) {
            Some(last) if last.sha256 == Some(sha256) => last.pending,
            None if is_legacy => None,
            Some(_) | None => Some(bundle),
        };
        let seen = Seen::Fingerprint(file.fingerprint);
        self.change(Line::Set(file.name, Entry { sha256: Some(sha256), seen, pending }));
        if is_legacy {
            self.change(Line::Forget(file.legacy));
        }
    }

    /// The hash and the bundle of a version that is not sent yet.
    pub(super) fn pending(&self, file: &Found) -> Option<(Hash, u64)> {
        self.entries.get(&file.name).and_then(|entry| entry.sha256.zip(entry.pending))
    }

    pub(super) fn set_sent(&mut self, file: &Found) {
        self.edit(file.name, |entry| entry.pending = None);
    }

    /// The file must be read again, whatever its fingerprint.
    pub(super) fn invalidate(&mut self, file: &Found) {
        let seen = Seen::Left(self.departures);
        self.edit(file.name, |entry| entry.seen = seen);
    }

    /// The changes since the last call. If they cannot be stored, the caller must parse the stored text again.
    pub(super) fn take_update(&mut self) -> Option<Update> {
        let unsaved = std::mem::take(&mut self.unsaved);
        let limit = 2 * self.entries.len() + SPARE_LINES;
        self.stored = self.stored.map(|lines| lines + unsaved.len()).filter(|lines| *lines <= limit);
        if self.stored.is_some() {
            return (!unsaved.is_empty()).then(|| Update::Append(text(unsaved.into_iter())));
        }
        let head = [Line::Format(FORMAT), Line::Peak(self.peak)];
        self.stored = Some(head.len() + self.entries.len());
        let entries = self.entries.iter().map(|(name, entry)| Line::Set(*name, *entry));
        Some(Update::Replace(text(head.into_iter().chain(entries))))
    }

    fn edit(&mut self, name: Hash, edit: impl FnOnce(&mut Entry)) {
        if let Some(mut entry) = self.entries.get(&name).copied() {
            edit(&mut entry);
            self.change(Line::Set(name, entry));
        }
    }

    fn change(&mut self, line: Line) {
        self.apply(line);
        self.unsaved.push(line);
    }

    fn apply(&mut self, line: Line) {
        match line {
            Line::Format(_) => {}
            Line::Peak(peak) => self.peak = peak,
            Line::Set(name, entry) => {
                if let Seen::Left(at) = entry.seen {
                    self.departures = self.departures.max(at);
                }
                self.entries.insert(name, entry);
            }
            Line::Forget(name) => _ = self.entries.remove(&name),
        }
    }
}

fn text(lines: impl Iterator<Item = Line>) -> String {
    lines.flat_map(|line| serde_json::to_string(&line)).map(|line| line + "\n").collect()
}

#[cfg(test)]
mod tests;
