//! The lists of the edits of atomic writes, and their encoding.

use super::FrameError;
use super::wire::{put_key, put_list, put_number, take_key, take_list, take_u64};
use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use crate::docs::leb128;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

/// Most edits of a transaction, and of a question about edits.
pub(crate) const MAX_EDITS: usize = 1024;

/// The encoded count is that of the edits, and above these bits that of the awaited ones.
const COUNT_BITS: u32 = MAX_EDITS.ilog2() + 1;

/// The edits of one atomic write, as far as a node may know them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transaction {
    /// Unique in the mesh.
    pub id: u64,
    /// Each document with the timestamp of its edit, in the order of the write.
    pub edits: Vec<(Key, Timestamp)>,
    /// Further edits, named by a peer that may not write them. The others wait for them, but their documents get no mark.
    pub awaited: Vec<(Key, Timestamp)>,
}

/// Names the edit of a transaction among those of one document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EditId {
    /// That of the edit.
    pub timestamp: Timestamp,
    /// The [`Transaction::id`].
    pub transaction: u64,
}

impl Transaction {
    /// Its edits, and then the awaited ones.
    pub(crate) fn all_edits(&self) -> impl Iterator<Item = &(Key, Timestamp)> {
        self.edits.iter().chain(&self.awaited)
    }

    /// Its id, the number of edits, and each key with its timestamp. That is a LEB128 of the bits that differ from the
    /// previous one, which is mostly one byte.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u64(self.id);
        put_number(out, (self.awaited.len() << COUNT_BITS | self.edits.len()) as u64);
        let mut previous = 0;
        for (key, Timestamp(timestamp)) in self.all_edits() {
            put_key(out, key);
            put_number(out, timestamp ^ previous);
            previous = *timestamp;
        }
    }

    pub(crate) fn decode(input: &mut Bytes) -> Result<Self, FrameError> {
        let id = take_u64(input)?;
        let counts = take_number(input)?;
        let awaited_count = counts >> COUNT_BITS;
        let count = counts % (1 << COUNT_BITS) + awaited_count;
        if count > MAX_EDITS as u64 {
            return Err(FrameError::Field("transaction"));
        }
        let mut edits = Vec::new();
        let mut previous = 0;
        for _ in 0..count {
            let key = take_key(input)?;
            previous ^= take_number(input)?;
            edits.push((key, Timestamp(previous)));
        }
        let awaited = edits.split_off((count - awaited_count) as usize);
        Ok(Self { id, edits, awaited })
    }

    /// About the length of its encoding.
    pub(crate) fn bytes(&self) -> usize {
        17 + self.all_edits().map(|(key, _)| key.as_bytes().len() + 3).sum::<usize>()
    }
}

fn take_number(input: &mut Bytes) -> Result<u64, FrameError> {
    let (number, width) = leb128::read(input).ok_or(FrameError::Short)?;
    let mut shortest = BytesMut::new();
    put_number(&mut shortest, number);
    if input[..width] != shortest {
        return Err(FrameError::Field("number"));
    }
    input.advance(width);
    Ok(number)
}

pub(super) fn put_edits(out: &mut BytesMut, edits: &[EditId]) {
    put_list(out, edits, |out, edit| {
        out.put_u64(edit.timestamp.0);
        out.put_u64(edit.transaction);
    });
}

pub(super) fn take_edits(input: &mut Bytes) -> Result<Vec<EditId>, FrameError> {
    take_list(input, 16, |input| Ok(EditId { timestamp: Timestamp(take_u64(input)?), transaction: take_u64(input)? }))
}
