//! The records of custody in the ledger, format 2, besides those of the rows that [wait](super::waiting).
//!
//! | table | value |
//! |---|---|
//! | `Header` | the format, and the [`Header`] |
//! | `History` | the [history](crate::disk_history::DiskHistory) of this disk, at the first commit of the last process |
//! | `Commit` | the number of the last commit: 8 bytes, big endian |
//! | `Peers`, by their ids | a [`PeerDisk`] |
//!
//! Fields stand in the order of their structs. Numbers and flags are LEB128. An optional field follows a flag.

use crate::custody::disks::{ConfirmedUnder, PeerDisk};
use crate::docs::leb128::{put, take};
use crate::storage::disk_history::Commit;
use std::collections::BTreeSet;
use std::num::NonZeroU64;

const FORMAT: u64 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Header {
    /// Whether rows without a record may lack a receipt too. The next process then counts all rows.
    pub(super) may_lack_rows: bool,
    /// None unless the node belongs to a site.
    pub(super) hub: Option<HubHeader>,
}

/// See the fields of [`HubCount`](crate::custody::hub::HubCount).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HubHeader {
    pub(super) collections: Option<NonZeroU64>,
    /// Whether there is a loss that has no number yet.
    pub(super) has_lost_rows: bool,
    pub(super) losses: BTreeSet<u64>,
}

impl Header {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put(&mut out, FORMAT);
        put(&mut out, self.may_lack_rows.into());
        put(&mut out, self.hub.is_some().into());
        if let Some(hub) = &self.hub {
            put(&mut out, hub.collections.map_or(0, NonZeroU64::get));
            put(&mut out, hub.has_lost_rows.into());
            for loss in &hub.losses {
                put(&mut out, *loss);
            }
        }
        out
    }

    /// None for another format.
    pub(super) fn decode(mut value: &[u8]) -> Option<Self> {
        let input = &mut value;
        if take(input)? != FORMAT {
            return None;
        }
        let mut header = Self { may_lack_rows: take_flag(input)?, hub: None };
        if take_flag(input)? {
            header.hub = Some(HubHeader {
                collections: NonZeroU64::new(take(input)?),
                has_lost_rows: take_flag(input)?,
                losses: std::iter::from_fn(|| take(input)).collect(),
            });
        }
        Some(header)
    }
}

pub(super) fn encode_disk(disk: PeerDisk) -> Vec<u8> {
    let mut out = Vec::new();
    put(&mut out, disk.last_commit.is_some().into());
    if let Some(commit) = disk.last_commit {
        commit.encode(&mut out);
    }
    put(&mut out, disk.is_unnamed.into());
    match disk.confirmed_under {
        ConfirmedUnder::Nothing => put(&mut out, 0),
        ConfirmedUnder::Terms(hash) => {
            put(&mut out, 1);
            put(&mut out, hash);
        }
        ConfirmedUnder::AnyTerms => put(&mut out, 2),
    }
    // Earlier releases ignore it.
    if disk.losses > 0 {
        put(&mut out, disk.losses.into());
    }
    out
}

pub(super) fn decode_disk(mut value: &[u8]) -> Option<PeerDisk> {
    let input = &mut value;
    Some(PeerDisk {
        last_commit: if take_flag(input)? { Some(Commit::decode(input)?) } else { None },
        is_unnamed: take_flag(input)?,
        confirmed_under: match take(input)? {
            0 => ConfirmedUnder::Nothing,
            1 => ConfirmedUnder::Terms(take(input)?),
            _ => ConfirmedUnder::AnyTerms,
        },
        losses: take(input).unwrap_or(0) as u32,
        parted_at: 0,
    })
}

fn take_flag(input: &mut &[u8]) -> Option<bool> {
    Some(take(input)? != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_format_2_keep_their_meaning() {
        let hub = HubHeader { collections: NonZeroU64::new(7), has_lost_rows: true, losses: [3, 4].into() };
        let header = Header { may_lack_rows: false, hub: Some(hub) };
        assert_eq!(header.encode(), [2, 0, 1, 7, 1, 3, 4]);
        assert_eq!(Header::decode(&header.encode()), Some(header));
        assert_eq!(Header::decode(&[3, 0, 0]), None);

        let last_commit = Some(Commit { run: 9, number: 5 });
        let disk = PeerDisk { last_commit, confirmed_under: ConfirmedUnder::Terms(6), ..PeerDisk::default() };
        assert_eq!(encode_disk(disk), [1, 0, 0, 0, 9, 5, 0, 1, 6]);
        assert_eq!(decode_disk(&encode_disk(disk)), Some(disk));
        assert_eq!(decode_disk(&[1, 0, 0, 0, 9, 5, 0, 1, 6, 3]), Some(PeerDisk { losses: 3, ..disk }));
    }
}
