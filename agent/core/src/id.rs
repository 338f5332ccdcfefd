//! Ids of workloads. They become names of containers, virtual machines and folders.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::RangeInclusive;

/// Docker refuses names of one character. A host name has at most 63.
const LENGTHS: RangeInclusive<usize> = 2..=63;

/// The id of a workload: lower-case letters, digits, `_`, `.` and `-`, beginning with a letter or digit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct WorkloadId(String);

/// Why a text is no id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "id: {0:?} cannot be used: write 2 to 63 lower-case letters, digits, '_', '.' or '-', beginning with a \
     letter or digit"
)]
pub struct IdError(String);

impl WorkloadId {
    /// Parses an id.
    ///
    /// # Errors
    /// [`IdError`]
    pub fn parse(text: &str) -> Result<Self, IdError> {
        let is_valid = LENGTHS.contains(&text.len())
            && text.starts_with(is_lower_alphanumeric)
            && text.chars().all(|c| is_lower_alphanumeric(c) || matches!(c, '_' | '.' | '-'));
        if is_valid { Ok(Self(text.to_owned())) } else { Err(IdError(text.chars().take(LENGTHS.end() + 1).collect())) }
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether an id or the name of a compose project may begin with `c`.
pub(crate) const fn is_lower_alphanumeric(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit()
}

impl fmt::Display for WorkloadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for WorkloadId {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        Self::parse(&text)
    }
}

impl From<WorkloadId> for String {
    fn from(id: WorkloadId) -> Self {
        id.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_that_could_leave_a_folder_or_break_a_name_are_refused() {
        let long = "a".repeat(LENGTHS.end() + 1);
        for text in ["", "a", "../../etc", "..", "-a", ".a", "a/b", "a\0", "Web", "ä", "a b", &long] {
            assert_eq!(WorkloadId::parse(text), Err(IdError(text.to_owned())), "{text:?}");
        }
        for text in ["a0", "0a", "web-1.eu_west", &long[1..]] {
            assert_eq!(WorkloadId::parse(text).unwrap().as_str(), text);
        }
    }
}
