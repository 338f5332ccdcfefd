//! Finds the chunks of Automerge's binary format without decoding them, so that stored changes can be sent as they are.
//!
//! A chunk is four magic bytes, four bytes of checksum, one byte for the type, its length as unsigned LEB128, and its
//! content. Checksums are verified where changes are decoded. Source: Automerge binary document format, "Chunk
//! Container Format".

use super::leb128;
use crate::base::timestamp::Timestamp;
use automerge::Change;
use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};
use sha2::{Digest as _, Sha256};
use std::borrow::Cow;
use std::io::Read as _;
use std::ops::Range;

const MAGIC: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];
/// Magic, checksum and type.
pub(super) const HEAD: usize = 9;
/// Where the checksum stands.
pub(crate) const CHECKSUM: Range<usize> = MAGIC.len()..HEAD - 1;
/// Automerge deflates a change that is longer than this.
const DEFLATE_OVER: usize = 256;
/// All other writes wait while a longer change is deflated. So that happens only when it is stored, and at a level
/// that takes half the time for a few percent more bytes.
pub(crate) const LONG_CHANGE: usize = 256 << 10;
const QUICK_LEVEL: Compression = Compression::new(4);
/// Largest uncompressed change in bytes. A document of the largest configurable size has two million, but each leaf
/// repeats its whole path here.
pub(crate) const MAX_CHANGE_BYTES: usize = 32 << 20;
const CHANGE: u8 = 1;
const COMPRESSED: u8 = 2;

/// Whether the first chunk of `bytes` is a change, plain or compressed.
pub(crate) fn is_change(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC) && matches!(bytes.get(HEAD - 1), Some(&(CHANGE | COMPRESSED)))
}

/// The length of the first chunk, with its header.
pub(super) fn length(bytes: &[u8]) -> Option<usize> {
    let (length, width) = leb128::read(bytes.get(HEAD..)?)?;
    usize::try_from(length).ok()?.checked_add(HEAD + width)
}

/// The byte range of each change; none if `bytes` contain anything else.
pub(crate) fn changes(bytes: &[u8]) -> Option<Vec<Range<usize>>> {
    let mut found = Vec::new();
    let mut start = 0;
    while start < bytes.len() {
        let rest = &bytes[start..];
        if !is_change(rest) {
            return None;
        }
        let end = start.checked_add(length(rest)?)?;
        if end > bytes.len() {
            return None;
        }
        found.push(start..end);
        start = end;
    }
    Some(found)
}

/// Inflates `bytes` if they are a compressed change, and returns others as they are. None if the change is damaged or
/// longer than `most` bytes; no more than that is inflated.
pub(crate) fn inflate(bytes: &[u8], most: usize) -> Option<Cow<'_, [u8]>> {
    match inflate_up_to(bytes, most)? {
        Cow::Owned(plain) if content(&plain)?.len() > most => None,
        plain @ (Cow::Owned(_) | Cow::Borrowed(_)) => Some(plain),
    }
}

/// The same, but a longer change is cut short just behind `most` bytes.
pub(super) fn inflate_up_to(bytes: &[u8], most: usize) -> Option<Cow<'_, [u8]>> {
    if !bytes.starts_with(&MAGIC) || bytes.get(HEAD - 1) != Some(&COMPRESSED) {
        return Some(Cow::Borrowed(bytes));
    }
    let mut plain = Vec::new();
    DeflateDecoder::new(content(bytes)?).take(most as u64 + 1).read_to_end(&mut plain).ok()?;
    Some(Cow::Owned(with_content(bytes, CHANGE, &plain)))
}

/// A change as it is stored and sent.
pub(super) fn encode(change: &Change) -> Vec<u8> {
    deflate(change.raw_bytes()).unwrap_or_else(|| change.raw_bytes().to_vec())
}

/// `bytes` with their long changes deflated.
pub(crate) fn deflate_long(bytes: Vec<u8>) -> Vec<u8> {
    if bytes.len() <= LONG_CHANGE {
        return bytes;
    }
    let Some(ranges) = changes(&bytes) else { return bytes };
    let mut deflated = Vec::new();
    for change in ranges.into_iter().map(|range| &bytes[range]) {
        let shorter = if change.len() > LONG_CHANGE { deflate(change) } else { None };
        deflated.extend(shorter.as_deref().unwrap_or(change));
    }
    deflated
}

/// The length of `changes` after [`deflate_long`], if that is more than `most`.
pub(crate) fn excess(changes: &[u8], most: usize) -> Option<usize> {
    // Deflating adds a few bytes at worst.
    if changes.len() <= most / 2 {
        return None;
    }
    Some(deflate_long(changes.to_vec()).len()).filter(|length| *length > most)
}

/// Deflates `bytes` into the form that Automerge has for that. None if they are no plain change, or a short one.
pub(crate) fn deflate(bytes: &[u8]) -> Option<Vec<u8>> {
    if bytes.len() <= DEFLATE_OVER {
        return None;
    }
    let plain = plain_content(bytes)?;
    let mut deflated = Vec::new();
    let level = if bytes.len() > LONG_CHANGE { QUICK_LEVEL } else { Compression::default() };
    DeflateEncoder::new(plain, level).read_to_end(&mut deflated).ok()?;
    Some(with_content(bytes, COMPRESSED, &deflated))
}

/// A chunk with the checksum of `chunk`.
fn with_content(chunk: &[u8], kind: u8, content: &[u8]) -> Vec<u8> {
    let mut change = Vec::with_capacity(HEAD + 5 + content.len());
    change.extend(&chunk[..HEAD - 1]);
    change.push(kind);
    leb128::put(&mut change, content.len() as u64);
    change.extend(content);
    change
}

/// The content of `bytes`, if they are exactly one plain change.
fn plain_content(bytes: &[u8]) -> Option<&[u8]> {
    let (length, width) = leb128::read(bytes.strip_prefix(&MAGIC)?.get(HEAD - MAGIC.len()..)?)?;
    Some(&bytes[HEAD + width..]).filter(|content| bytes[HEAD - 1] == CHANGE && content.len() as u64 == length)
}

/// Where the hash of the first dependency stands: nowhere if there is none. None unless `bytes` are one plain change.
pub(crate) fn first_dependency(bytes: &[u8]) -> Option<Range<usize>> {
    let content = plain_content(bytes)?;
    let (count, width) = leb128::read(content)?;
    let start = bytes.len() - content.len() + width;
    Some(start..start + if count == 0 { 0 } else { 32 }).filter(|range| range.end <= bytes.len())
}

/// The start of the actor of a change, plain or compressed. None also if the change has many dependencies.
pub(super) fn actor_start<const N: usize>(change: &[u8]) -> Option<[u8; N]> {
    after_dependencies(change, |mut actor| {
        let length = leb128::take(&mut actor)?;
        if length >= N as u64 { actor.first_chunk().copied() } else { None }
    })
}

/// The timestamp of a change, under the same conditions. It follows the actor, the sequence number and the first operation.
pub(crate) fn timestamp(change: &[u8]) -> Option<Timestamp> {
    after_dependencies(change, |mut rest| {
        let length = usize::try_from(leb128::take(&mut rest)?).ok()?;
        rest.split_off(..length)?;
        leb128::take(&mut rest)?;
        leb128::take(&mut rest)?;
        // The number is signed, but no timestamp is negative.
        leb128::take(&mut rest).map(Timestamp)
    })
}

/// Passes what follows the dependencies of a change to `read`. Only the start of a compressed one is inflated.
fn after_dependencies<T>(change: &[u8], read: impl FnOnce(&[u8]) -> Option<T>) -> Option<T> {
    let mut inflated = Vec::new();
    let mut start = if change.get(HEAD - 1) == Some(&COMPRESSED) {
        DeflateDecoder::new(content(change)?).take(DEFLATE_OVER as u64).read_to_end(&mut inflated).ok()?;
        &inflated
    } else {
        plain_content(change)?
    };
    let dependencies = usize::try_from(leb128::take(&mut start)?).ok()?;
    read(start.get(dependencies.checked_mul(32)?..)?)
}

/// The hash of a plain change.
pub(crate) fn hash(change: &[u8]) -> [u8; 32] {
    Sha256::digest(change.get(HEAD - 1..).unwrap_or_default()).into()
}

/// The checksum in the header of the first chunk: the start of its hash. That of a compressed chunk is of its
/// uncompressed form.
pub(super) fn checksum(bytes: &[u8]) -> Option<&[u8]> {
    bytes.get(CHECKSUM)
}

/// The content of the first chunk.
pub(super) fn content(bytes: &[u8]) -> Option<&[u8]> {
    let (length, width) = leb128::read(bytes.get(HEAD..)?)?;
    bytes[HEAD + width..].get(..usize::try_from(length).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::timestamp::Timestamp;
    use crate::docs::Document;
    use crate::docs::full::FullDoc;

    #[test]
    fn changes_are_found_in_stored_order() {
        let mut doc = FullDoc::new([1; 16]);
        // The second is long enough to be compressed.
        let puts = [r#"{"a":1}"#.to_owned(), format!(r#"{{"a":"{}"}}"#, "long ".repeat(200)), "{}".to_owned()];
        let added: Vec<_> =
            puts.iter().map(|put| doc.put(&Document::parse(put).unwrap(), Timestamp(7)).unwrap().unwrap()).collect();
        let stored = added.concat();
        let found: Vec<_> = changes(&stored).unwrap().into_iter().map(|range| stored[range].to_vec()).collect();
        assert_eq!(found, added);
        assert_eq!(changes(&stored[..stored.len() - 1]), None, "cut short");
        assert_eq!(changes(&[doc.save(), stored].concat()), None, "a document is no change");
        assert_eq!(changes(b"nonsense and more"), None);
        assert_eq!(changes(b""), Some(Vec::new()));
    }
}
