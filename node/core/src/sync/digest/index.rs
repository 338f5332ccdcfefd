//! The index: the replicated rows, which neighbours compare.

use super::Digest;
use super::key_set::{KeySet, Member};
use super::view::View;
use crate::base::ids::Key;
use crate::docs::leb128;
use crate::docs::row::Version;
use crate::storage::ledger::Table;
use sha2::{Digest as _, Sha256};
use std::time::Duration;

/// All rows but the collected tombstones.
pub(crate) type Index = KeySet<Indexed>;
pub(crate) type IndexView<'a> = View<'a, Indexed>;

/// What the index has of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Indexed {
    pub(crate) version: Version,
    /// The wall time of its newest timestamp.
    pub(crate) written: Duration,
    pub(crate) is_tombstone: bool,
    /// The wall time at which it expires, if its writer set a time to live.
    pub(crate) deadline: Option<Duration>,
}

impl Indexed {
    /// That of a live row of which only the version is known.
    pub(crate) const fn of_version(version: Version) -> Self {
        Self { version, written: Duration::ZERO, is_tombstone: false, deadline: None }
    }
}

impl Index {
    /// The version of a row, if there is one.
    pub(crate) fn version(&self, key: &Key) -> Option<Version> {
        Some(self.get(key)?.version)
    }
}

impl Member for Indexed {
    const BY_KEY: Table = Table::Rows;
    const BY_LEAF: Table = Table::RowsByLeaf;
    const TOTALS: Table = Table::RowTotals;

    fn hash(&self, key: &Key) -> Digest {
        let hash = Sha256::new().chain_update(self.version).chain_update(key.as_bytes()).finalize();
        Digest::from_be_bytes(hash.first_chunk().copied().unwrap_or_default())
    }

    /// The version, and then as LEB128: twice the milliseconds of the last write, plus one for a tombstone, and the
    /// milliseconds from there to any deadline.
    fn encode(&self) -> Vec<u8> {
        let mut value = self.version.to_vec();
        leb128::put(&mut value, (self.written.as_millis() as u64) << 1 | u64::from(self.is_tombstone));
        if let Some(deadline) = self.deadline {
            leb128::put(&mut value, deadline.saturating_sub(self.written).as_millis() as u64);
        }
        value
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (version, mut rest) = value.split_first_chunk()?;
        let number = leb128::take(&mut rest)?;
        let written = Duration::from_millis(number >> 1);
        let deadline = leb128::take(&mut rest).map(|millis| written + Duration::from_millis(millis));
        Some(Self { version: *version, written, is_tombstone: number & 1 == 1, deadline })
    }
}
