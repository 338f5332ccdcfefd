//! The entries of `--hold`, which also stand in annotations, meshes and invitations.

use crate::FILE_COLLECTION;
use crate::command::{COMMANDS, EVERYBODY};

/// Most entries.
pub const MAX_ENTRIES: usize = 1024;

/// Stands for every collection.
pub const ANY: &str = "*";

/// The collection that the startup probe of a pod lists. Every node holds it.
pub const PROBED_COLLECTION: &str = "peat-startup-probe";

/// A collection, or one partition of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// Its name, or [`ANY`].
    pub collection: &'a str,
    /// None: all of them.
    pub partition: Option<&'a str>,
}

impl Entry<'_> {
    /// Whether one of `others` has all of this. None of them means everything.
    pub fn is_within(&self, others: &[Entry<'_>]) -> bool {
        others.is_empty() || others.iter().any(|other| self.is_part_of(other))
    }

    /// Whether `other` has all of this. An entry without a partition has all partitions of its collection.
    fn is_part_of(&self, other: &Entry<'_>) -> bool {
        [ANY, self.collection].contains(&other.collection)
            && other.partition.is_none_or(|it| Some(it) == self.partition)
    }
}

/// The partition of a document.
pub fn partition_of<'a>(collection: &str, doc_id: &'a str) -> &'a str {
    match doc_id.split_once(':') {
        Some((partition, _)) if collection != FILE_COLLECTION || !partition.contains('/') => partition,
        _ if collection == COMMANDS || collection == FILE_COLLECTION => EVERYBODY,
        _ => doc_id,
    }
}

/// The texts of a list with commas, which may also span lines.
pub fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', '\n']).map(str::trim).filter(|text| !text.is_empty())
}

/// Why entries cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HoldError {
    /// One is wrong.
    #[error("{entry:?} {reason}")]
    Entry {
        /// Its beginning.
        entry: String,
        /// What is wrong, and what to write.
        reason: &'static str,
    },
    /// More than [`MAX_ENTRIES`].
    #[error("there are more than {MAX_ENTRIES} entries: hold whole collections, or everything")]
    TooMany,
}

/// Reads `COLLECTION`, `COLLECTION:PARTITION` or `*:PARTITION` from each text.
///
/// # Errors
/// [`HoldError`] for the first wrong one.
pub fn entries<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Vec<Entry<'a>>, HoldError> {
    let mut entries = Vec::new();
    for text in texts {
        if entries.len() >= MAX_ENTRIES {
            return Err(HoldError::TooMany);
        }
        entries
            .push(entry(text).map_err(|reason| HoldError::Entry { entry: text.chars().take(80).collect(), reason })?);
    }
    Ok(entries)
}

fn entry(text: &str) -> Result<Entry<'_>, &'static str> {
    let (collection, partition) = text.split_once(':').map_or((text, None), |(name, part)| (name, Some(part)));
    let is_pattern = collection != ANY && collection.ends_with('*') || partition.is_some_and(|it| it.ends_with('*'));
    Err(match partition {
        _ if collection.is_empty() => "names no collection: write `charts`, `commands:all` or `*:aurora`",
        _ if collection.len() > 255 => "names a collection of more than 255 bytes",
        _ if text.chars().any(char::is_control) => "has a control character",
        _ if text.contains(',') => "has a comma, which separates entries",
        _ if text.contains(';') => "has a semicolon: separate entries by commas",
        _ if text.starts_with('!') => "excludes, which is not possible: name what to hold",
        _ if text.split(':').any(|name| name.trim() != name) => "has a space beside a name",
        None if collection == "all" => "is ambiguous: write `*` for everything, or `*:all` for that partition",
        _ if text.starts_with(['"', '\'', '[']) => "is quoted: write `charts,*:aurora`",
        _ if is_pattern => "is a pattern: name a whole collection, or each partition",
        Some("") => "names no partition: is an environment variable empty?",
        Some(partition) if partition.starts_with('$') => "has an unexpanded variable: write the name of the partition",
        Some(partition) if partition.contains(':') => "has a second `:`, but a partition is an id up to its first",
        Some(partition) if partition.len() > 1024 => "names a partition of more than 1024 bytes",
        Some(_) | None => return Ok(Entry { collection, partition }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_entries_are_named_with_their_fault() {
        for (text, fault) in [
            (":aurora", "no collection"),
            ("*:", "no partition"),
            ("logs:*", "pattern"),
            ("log*", "pattern"),
            ("*:$site", "variable"),
            ("'*:aurora'", "quoted"),
            ("logs:aurora:web", "second"),
            ("all", "`*` for everything"),
            ("*: aurora", "space"),
            ("charts;logs", "commas"),
            ("!logs", "excludes"),
        ] {
            let error = entries(["charts", text]).unwrap_err().to_string();
            assert!(error.contains(text) && error.contains(fault), "{error}");
        }
        assert_eq!(entries(["*:a"; MAX_ENTRIES]).unwrap().len(), MAX_ENTRIES);
        assert_eq!(entries(["*:a"; MAX_ENTRIES + 1]), Err(HoldError::TooMany));
    }
}
