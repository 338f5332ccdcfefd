//! Finds the parts of a chunk that an earlier content, its *base*, has too. No I/O.
//!
//! The sender needs no base. It cuts a chunk into blocks by their content, and sends their lengths and hashes: the
//! *outline*. The receiver looks for these blocks in its base, and gets the chunk without what it has found. It checks the
//! result like any chunk, so a wrong match costs only time.

use crate::spec::{CHUNK_BYTES, Hash, Id};
use fastcdc::v2020::FastCDC;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};

/// For smaller content, a further round trip costs more than a delta saves.
pub(crate) const MIN_BYTES: u64 = 32 * 1024;

/// A get can leave out cells of this size. No block but the last is smaller.
const CELL_BYTES: usize = CHUNK_BYTES / u128::BITS as usize;
const USUAL_BLOCK_BYTES: usize = 4 * CELL_BYTES;
const MAX_BLOCK_BYTES: usize = 4 * USUAL_BLOCK_BYTES;

/// An entry of an outline: the length of a block in two bytes, and the first six of its SHA-256.
type Entry = [u8; 8];

pub(crate) const USUAL_OUTLINE_BYTES: usize = CHUNK_BYTES / USUAL_BLOCK_BYTES * size_of::<Entry>();

/// Of a larger base, only a sample of the blocks is known. The others are found beside them.
const MAX_ANCHORS: u64 = 1 << 16;

/// An anchor is the beginning of a block's hash, followed by its place in so many bits.
const PLACE_BITS: u32 = 35;

/// The cells of a piece that the receiver has, the first in the lowest bit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Known(pub(crate) u128);

impl Known {
    /// The other cells of a piece. A chunk list may be longer than a chunk.
    fn gaps(self, length: usize) -> impl Iterator<Item = Range<usize>> {
        let is_gap = move |start: &usize| self.0.checked_shr((start / CELL_BYTES) as u32).unwrap_or(0) & 1 == 0;
        (0..length).step_by(CELL_BYTES).filter(is_gap).map(move |start| start..length.min(start + CELL_BYTES))
    }

    pub(crate) fn bytes_to_send(self, length: usize) -> usize {
        if self.0 == 0 { length } else { self.gaps(length).map(|gap| gap.len()).sum() }
    }

    pub(crate) fn leave_out(self, piece: Vec<u8>) -> Vec<u8> {
        if self.0 == 0 { piece } else { Vec::from_iter(self.gaps(piece.len()).map(|gap| &piece[gap])).concat() }
    }
}

fn entry(block: &[u8]) -> Entry {
    let [high, low] = (block.len() as u16).to_be_bytes();
    let [a, b, c, d, e, f, ..] = Hash::of(block).0;
    [high, low, a, b, c, d, e, f]
}

fn length(entry: Entry) -> usize {
    u16::from_be_bytes([entry[0], entry[1]]).into()
}

/// The part of an anchor that is not its place.
const fn tag(entry: Entry) -> u64 {
    u64::from_be_bytes(entry) << 16 >> PLACE_BITS
}

fn blocks(chunk: &[u8]) -> impl Iterator<Item = (usize, Entry)> {
    let blocks = FastCDC::new(chunk, CELL_BYTES, USUAL_BLOCK_BYTES, MAX_BLOCK_BYTES);
    blocks.map(|block| (block.offset, entry(&chunk[block.offset..][..block.length])))
}

pub(crate) fn outline(chunk: &[u8]) -> Vec<u8> {
    blocks(chunk).flat_map(|(_, entry)| entry).collect()
}

/// Where the blocks of a base are.
#[derive(Debug)]
pub(crate) struct Base {
    pub(crate) id: Id,
    /// Sorted.
    anchors: Vec<u64>,
    /// Where the last of these blocks ends.
    end: i64,
    /// How much later the base has the block that was found last.
    shift: AtomicI64,
}

/// How a chunk is made of a base and of what the sender adds. The default uses no base.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Patch {
    pub(crate) known: Known,
    /// Parts of the chunk, and their places in the base.
    copies: Vec<(Range<usize>, u64)>,
}

impl Base {
    /// `chunks`: `count` of the base's chunks, each with its number.
    pub(crate) fn new(id: Id, count: usize, chunks: impl Iterator<Item = (u32, Vec<u8>)>) -> Self {
        let sample = ((count * (CHUNK_BYTES / USUAL_BLOCK_BYTES)) as u64).div_ceil(MAX_ANCHORS).max(1);
        let mut anchors = Vec::new();
        let mut end = 0;
        for (number, chunk) in chunks {
            let start = u64::from(number) * CHUNK_BYTES as u64;
            end = (start + chunk.len() as u64).cast_signed();
            let chosen = blocks(&chunk).filter(|(_, entry)| tag(*entry).is_multiple_of(sample));
            anchors.extend(chosen.map(|(offset, entry)| tag(entry) << PLACE_BITS | (start + offset as u64)));
        }
        anchors.sort_unstable();
        anchors.dedup_by_key(|anchor| *anchor >> PLACE_BITS);
        anchors.shrink_to_fit();
        Self { id, anchors, end, shift: AtomicI64::new(0) }
    }

    /// Looks for the blocks of the chunk `number`, which has `size` bytes. `read` returns a part of the base.
    pub(crate) fn patch(
        &self,
        number: u32,
        size: usize,
        outline: &[u8],
        mut read: impl FnMut(u64, usize) -> Option<Vec<u8>>,
    ) -> Patch {
        let entries: &[Entry] = outline.as_chunks().0;
        if entries.len() > CHUNK_BYTES / CELL_BYTES || entries.iter().copied().map(length).sum::<usize>() != size {
            return Patch::default();
        }
        let start = i64::from(number) * CHUNK_BYTES as i64;
        let mut blocks = Vec::new();
        let mut end = 0;
        for entry in entries {
            blocks.push((end..end + length(*entry), *entry, None));
            end += length(*entry);
        }
        // The ends of a chunk cut blocks in two, and these halves have no anchors. They lie beside a block that was found.
        let mut last = self.shift.load(Ordering::Relaxed);
        for _forwards_and_back in 0..2 {
            for (range, wanted, shift) in &mut blocks {
                let place = start + range.start as i64;
                let has_block = |shift: &i64| {
                    let found = u64::try_from(place + shift).ok().and_then(|place| read(place, range.len()));
                    found.is_some_and(|found| entry(&found) == *wanted)
                };
                let at_end = (range.end == size).then(|| self.end - start - size as i64);
                let guesses = [Some(last), self.anchor(*wanted).map(|found| found - place), at_end];
                *shift = shift.or_else(|| guesses.into_iter().flatten().find(has_block));
                last = shift.unwrap_or(last);
            }
            blocks.reverse();
        }
        let mut copies = Vec::new();
        let mut known = u128::MAX;
        for (range, _, shift) in blocks {
            if let Some(shift) = shift {
                self.shift.store(shift, Ordering::Relaxed);
                copies.push((range.clone(), (start + range.start as i64 + shift).cast_unsigned()));
            } else {
                (range.start / CELL_BYTES..range.end.div_ceil(CELL_BYTES)).for_each(|cell| known &= !(1 << cell));
            }
        }
        if copies.is_empty() { Patch::default() } else { Patch { known: Known(known), copies } }
    }

    fn anchor(&self, entry: Entry) -> Option<i64> {
        let at = self.anchors.binary_search_by_key(&tag(entry), |anchor| anchor >> PLACE_BITS).ok()?;
        Some((self.anchors[at] & ((1 << PLACE_BITS) - 1)).cast_signed())
    }
}

impl Patch {
    /// The chunk of `size` bytes. None if the base cannot be read, or `sent` is too short.
    pub(crate) fn apply(
        &self,
        size: usize,
        mut sent: &[u8],
        mut read: impl FnMut(u64, usize) -> Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let mut chunk = vec![0; size];
        for (range, place) in &self.copies {
            chunk[range.clone()].copy_from_slice(&read(*place, range.len())?);
        }
        for gap in self.known.gaps(size) {
            chunk[gap.clone()].copy_from_slice(sent.split_off(..gap.len())?);
        }
        Some(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    fn reader(base: &[u8]) -> impl Fn(u64, usize) -> Option<Vec<u8>> + Copy {
        |place, length| Some(base.get(place as usize..)?.get(..length)?.to_vec())
    }

    /// The bytes that are sent to make `new` of `old`, if that seems to have `count` chunks.
    fn transfer(old: &[u8], count: usize, new: &[u8]) -> usize {
        let base = Base::new(Id([0; 16]), count, (0..).zip(old.chunks(CHUNK_BYTES).map(<[u8]>::to_vec)));
        let send = |(number, chunk): (u32, &[u8])| {
            let patch = base.patch(number, chunk.len(), &outline(chunk), reader(old));
            let sent = patch.known.leave_out(chunk.to_vec());
            assert_eq!(sent.len(), patch.known.bytes_to_send(chunk.len()));
            assert!(patch.apply(chunk.len(), &sent, reader(old)).unwrap() == chunk);
            sent.len()
        };
        (0..).zip(new.chunks(CHUNK_BYTES)).map(send).sum()
    }

    fn random(rng: &mut StdRng, size: usize) -> Vec<u8> {
        let mut bytes = vec![0; size];
        rng.fill(&mut bytes[..]);
        bytes
    }

    #[test]
    fn edit_costs_little_more_than_its_new_bytes() {
        let rng = &mut StdRng::seed_from_u64(1);
        for round in 0..20 {
            let size = rng.random_range(100_000..1_200_000);
            let old = if round % 5 == 0 { vec![0; size] } else { random(rng, size) };
            let (mut new, added) = (old.clone(), rng.random_range(0..30_000));
            let at = if round % 4 == 0 { 0 } else { rng.random_range(0..size) };
            new.splice(at..size.min(at + rng.random_range(0..30_000)), random(rng, added));
            let sent = transfer(&old, 5, &new);
            assert!(sent < added + 2 * MAX_BLOCK_BYTES, "round {round}: {sent} bytes for {added}");
        }
    }

    #[test]
    fn moved_parts_are_found_with_few_anchors_and_other_content_is_sent_whole() {
        let rng = &mut StdRng::seed_from_u64(2);
        let old = random(rng, 8 * CHUNK_BYTES);
        let moved = [&old[900_000..], &old[..900_000]].concat();
        assert!(transfer(&old, 8, &moved) < MAX_BLOCK_BYTES);
        assert!(transfer(&old, 65_536, &moved) < 2 * CHUNK_BYTES);
        assert_eq!(transfer(&old, 8, &random(rng, 300_000)), 300_000);
    }

    #[test]
    fn outline_that_does_not_fit_its_chunk_is_not_used() {
        let chunk = random(&mut StdRng::seed_from_u64(3), 50_000);
        let base = Base::new(Id([0; 16]), 1, [(0, chunk.clone())].into_iter());
        let right = outline(&chunk);
        for wrong in [&right[8..], &right.repeat(2), &[&right[..], &[0; 2000]].concat(), &[]] {
            assert_eq!(base.patch(0, chunk.len(), wrong, reader(&chunk)), Patch::default());
        }
    }
}
