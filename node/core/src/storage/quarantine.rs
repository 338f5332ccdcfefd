//! Why a document is quarantined, and the record by which the node remembers that it lacks the document.
//!
//! The records are in the ledger. So they outlast a restart, their number has no bound, and readers of the store see
//! them at the same moment as the rows.

use crate::base::ids::PeerId;
use crate::base::memory::{OverBudget, REMEDY};
use crate::base::timestamp::Timestamp;
use crate::docs::leb128::{put, take};
use crate::docs::lifecycle::Ttl;
use crate::docs::row::{Revision, Version};
use crate::docs::{Kind, format};
use crate::storage::ledger::Table;

/// Why a node cannot take a version of a document. The text follows the name of the document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The work on it takes too much memory.
    #[error(transparent)]
    Memory(OverBudget),
    /// Its history has a format that the node is not set to take.
    #[error("has document format 2, which would keep this node from going back to an earlier release")]
    Format,
    /// A later release has recorded a cause that this one does not know.
    #[error("was refused by a later release that ran on this store")]
    Unknown,
}

impl Cause {
    /// What lets the node take the document.
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Memory(_) => REMEDY,
            Self::Format => format::REMEDY,
            Self::Unknown => "upgrade the node",
        }
    }

    /// The cause in a record. Its key is behind the first byte of [its name](record_name).
    pub fn of_record(value: &[u8]) -> Self {
        Missing::decode(value).map_or(Self::Unknown, |missing| missing.cause)
    }

    fn encode(self, value: &mut Vec<u8>) {
        match self {
            Self::Unknown => put(value, 0),
            Self::Format => put(value, 2),
            Self::Memory(OverBudget { needed, available }) => {
                put(value, 1);
                put(value, needed as u64);
                put(value, available as u64);
            }
        }
    }

    fn decode(input: &mut &[u8]) -> Option<Self> {
        Some(match take(input)? {
            1 => Self::Memory(OverBudget { needed: take(input)? as usize, available: take(input)? as usize }),
            2 => Self::Format,
            _ => Self::Unknown,
        })
    }
}

/// The name of the ledger's record for a key. With a prefix of keys, the prefix of their names.
pub fn record_name(key: &[u8]) -> Vec<u8> {
    Table::Quarantine.name(key)
}

/// A live version of a document that a peer has sent, and that the node has not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Missing {
    pub(crate) version: Version,
    /// The peer that has sent it.
    pub(crate) source: PeerId,
    /// Its newest timestamp.
    pub(crate) written: Timestamp,
    pub(crate) ttl: Option<Ttl>,
    pub(crate) kind: Kind,
    /// How often its history was compacted.
    pub(crate) compactions: u32,
    /// The version of the node's own row, if it has one. An earlier release changes the row and leaves the record.
    pub(crate) own_version: Option<Version>,
    pub(crate) cause: Cause,
}

impl Missing {
    /// Whether a row is this version, or would stay as it is if this version were merged into it.
    pub(crate) fn is_settled_by(&self, row: &Revision, is_live: bool) -> bool {
        if row.version() == self.version {
            return true;
        }
        if row.newest() < self.written {
            return false;
        }
        match row {
            // A later edit may be concurrent. Then both belong into the document.
            Revision::Full { lifecycle, .. } if is_live && self.kind == Kind::Full => {
                lifecycle.generation.recreated_after >= Some(self.written)
            }
            // The later row wins as a whole.
            Revision::Full { .. } | Revision::Latest { .. } => true,
        }
    }

    /// The version and the source, and then the other fields, with numbers as LEB128. The cause is last, so that it can grow.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = [&self.version[..], &self.source.0].concat();
        put(&mut value, self.written.0);
        put(&mut value, Ttl::encode(self.ttl).into());
        put(&mut value, u64::from(self.kind == Kind::Latest));
        put(&mut value, self.compactions.into());
        put(&mut value, self.own_version.is_some().into());
        value.extend(self.own_version.iter().flatten());
        self.cause.encode(&mut value);
        value
    }

    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let (version, value) = value.split_first_chunk()?;
        let (source, mut value) = value.split_first_chunk()?;
        let input = &mut value;
        Some(Self {
            version: *version,
            source: PeerId(*source),
            written: Timestamp(take(input)?),
            ttl: Ttl::decode(take(input)?.try_into().ok()?),
            kind: if take(input)? == 0 { Kind::Full } else { Kind::Latest },
            compactions: take(input)?.try_into().ok()?,
            own_version: match take(input)? {
                0 => None,
                _ => Some(input.split_off(..size_of::<Version>())?.try_into().ok()?),
            },
            cause: Cause::decode(input)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_round_trips_and_tolerates_the_cause_of_a_later_release() {
        let missing = Missing {
            version: [1; 16],
            source: PeerId([2; 32]),
            written: Timestamp(1 << 60),
            ttl: Ttl::from_secs(600),
            kind: Kind::Latest,
            compactions: 3,
            own_version: Some([4; 16]),
            cause: Cause::Memory(OverBudget { needed: 5 << 20, available: 1 << 20 }),
        };
        assert_eq!(Missing::decode(&missing.encode()), Some(missing));
        let unknown = Missing { cause: Cause::Unknown, ..missing };
        let mut later = unknown.encode();
        later.pop();
        later.extend([99, 1, 2, 3]);
        assert_eq!(Missing::decode(&later), Some(unknown));
    }
}
