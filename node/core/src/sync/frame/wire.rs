//! Encoding and decoding of frame fields. Every length is checked against the input that is left before memory is
//! allocated for it.

use super::{FrameError, MAX_FRAME_BYTES, Payload, Piece};
use crate::base::ids::{Key, PeerId};
use crate::base::timestamp::Timestamp;
use crate::docs::full::received::MAX_HEADS;
use crate::docs::generation::{Compaction, Generation};
use crate::docs::leb128;
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::row::{Revision, Version};
use crate::event::Priority;
use crate::sync::digest::{Bucket, DEPTH, FAN_OUT};
use automerge::ChangeHash;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::num::NonZeroU32;

pub(super) fn put_list<T>(out: &mut BytesMut, items: &[T], put: impl Fn(&mut BytesMut, &T)) {
    out.put_u32(items.len() as u32);
    items.iter().for_each(|item| put(out, item));
}

pub(super) fn put_option<T>(out: &mut BytesMut, value: Option<&T>, put: impl Fn(&mut BytesMut, &T)) {
    out.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        put(out, value);
    }
}

pub(super) fn put_bucket(out: &mut BytesMut, bucket: Bucket) {
    out.put_u8(bucket.level);
    out.put_u16(bucket.index);
}

pub(super) fn put_key(out: &mut BytesMut, key: &Key) {
    out.put_u16(key.as_bytes().len() as u16);
    out.put_slice(key.as_bytes());
}

pub(super) fn put_numbered(out: &mut BytesMut, key: &Key, number: u64) {
    put_key(out, key);
    out.put_u64(number);
}

/// As LEB128.
pub(super) fn put_number(out: &mut BytesMut, number: u64) {
    let mut encoded = Vec::with_capacity(leb128::MAX_WIDTH);
    leb128::put(&mut encoded, number);
    out.put_slice(&encoded);
}

fn put_bytes(out: &mut BytesMut, bytes: &Bytes) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn put_ttl(out: &mut BytesMut, ttl: Option<Ttl>) {
    out.put_u32(Ttl::encode(ttl));
}

fn put_lifecycle(out: &mut BytesMut, lifecycle: Lifecycle) {
    let Lifecycle { generation, edited, tombstone, ttl } = lifecycle;
    [generation.recreated_after, edited, tombstone].iter().for_each(|stamp| out.put_u64(stamp.unwrap_or_default().0));
    put_ttl(out, ttl);
    out.put_u32(generation.compaction.map_or(0, |compaction| compaction.number.get()));
    generation.snapshot().iter().for_each(|snapshot| out.put_slice(&snapshot.0));
}

pub(super) fn put_revision(out: &mut BytesMut, revision: &Revision) {
    match revision {
        Revision::Full { heads, lifecycle } => {
            out.put_u8(1);
            put_lifecycle(out, *lifecycle);
            put_list(out, heads, |out, head| out.put_slice(&head.0));
        }
        Revision::Latest { timestamp, writer, ttl } => {
            out.put_u8(2);
            out.put_u64(timestamp.0);
            out.put_slice(&writer.0);
            put_ttl(out, *ttl);
        }
    }
}

pub(super) fn put_payload(out: &mut BytesMut, payload: &Payload) {
    match payload {
        Payload::Changes { lifecycle, changes } => {
            out.put_u8(1);
            put_lifecycle(out, *lifecycle);
            put_list(out, changes, put_bytes);
        }
        Payload::Value { timestamp, writer, ttl, text } => {
            out.put_u8(2);
            out.put_u64(timestamp.0);
            out.put_slice(&writer.0);
            put_ttl(out, *ttl);
            put_option(out, text.as_ref(), put_bytes);
        }
    }
}

fn need(input: &Bytes, bytes: usize) -> Result<(), FrameError> {
    if input.len() < bytes { Err(FrameError::Short) } else { Ok(()) }
}

pub(super) fn take_u8(input: &mut Bytes) -> Result<u8, FrameError> {
    need(input, 1)?;
    Ok(input.get_u8())
}

pub(super) fn take_u32(input: &mut Bytes) -> Result<usize, FrameError> {
    need(input, 4)?;
    Ok(input.get_u32() as usize)
}

pub(super) fn take_u128(input: &mut Bytes) -> Result<u128, FrameError> {
    need(input, 16)?;
    Ok(input.get_u128())
}

pub(super) fn take_array<const N: usize>(input: &mut Bytes) -> Result<[u8; N], FrameError> {
    need(input, N)?;
    let mut array = [0; N];
    input.copy_to_slice(&mut array);
    Ok(array)
}

/// `smallest`: bytes of the smallest item. A count cannot request more memory than the frame could fill.
pub(super) fn take_list<T>(
    input: &mut Bytes,
    smallest: usize,
    take: impl Fn(&mut Bytes) -> Result<T, FrameError>,
) -> Result<Vec<T>, FrameError> {
    let count = take_u32(input)?;
    need(input, count.checked_mul(smallest).ok_or(FrameError::Short)?)?;
    (0..count).map(|_| take(input)).collect()
}

pub(super) fn take_option<T>(
    input: &mut Bytes,
    take: impl Fn(&mut Bytes) -> Result<T, FrameError>,
) -> Result<Option<T>, FrameError> {
    match take_u8(input)? {
        0 => Ok(None),
        1 => take(input).map(Some),
        _ => Err(FrameError::Field("option")),
    }
}

pub(super) fn take_bucket(input: &mut Bytes) -> Result<Bucket, FrameError> {
    need(input, 3)?;
    Bucket::new(input.get_u8(), input.get_u16()).ok_or(FrameError::Field("bucket"))
}

pub(super) fn take_key(input: &mut Bytes) -> Result<Key, FrameError> {
    need(input, 2)?;
    let length = usize::from(input.get_u16());
    need(input, length)?;
    Key::decode(&input.split_to(length)).map_err(|_| FrameError::Field("key"))
}

fn take_bytes(input: &mut Bytes) -> Result<Bytes, FrameError> {
    let length = take_u32(input)?;
    need(input, length)?;
    Ok(input.split_to(length))
}

pub(super) fn take_u64(input: &mut Bytes) -> Result<u64, FrameError> {
    need(input, 8)?;
    Ok(input.get_u64())
}

/// A bucket that has children, with their short digests.
pub(super) fn take_children(input: &mut Bytes) -> Result<(Bucket, [u64; FAN_OUT]), FrameError> {
    let bucket = take_bucket(input)?;
    if bucket.level == DEPTH {
        return Err(FrameError::Field("bucket"));
    }
    let mut digests = [0; FAN_OUT];
    for digest in &mut digests {
        *digest = take_u64(input)?;
    }
    Ok((bucket, digests))
}

fn take_stamp(input: &mut Bytes) -> Result<Timestamp, FrameError> {
    Ok(Timestamp(take_u64(input)?))
}

fn take_ttl(input: &mut Bytes) -> Result<Option<Ttl>, FrameError> {
    need(input, 4)?;
    Ok(Ttl::decode(input.get_u32()))
}

fn take_lifecycle(input: &mut Bytes) -> Result<Lifecycle, FrameError> {
    let mut stamp = || take_stamp(input).map(|stamp| (stamp != Timestamp::default()).then_some(stamp));
    let recreated_after = stamp()?;
    let edited = stamp()?;
    let tombstone = stamp()?;
    let ttl = take_ttl(input)?;
    let compaction = take_compaction(input)?;
    Ok(Lifecycle { generation: Generation { recreated_after, compaction }, edited, tombstone, ttl })
}

fn take_compaction(input: &mut Bytes) -> Result<Option<Compaction>, FrameError> {
    need(input, 4)?;
    let Some(number) = NonZeroU32::new(input.get_u32()) else { return Ok(None) };
    Ok(Some(Compaction { number, snapshot: ChangeHash(take_array(input)?) }))
}

pub(super) fn take_revision(input: &mut Bytes) -> Result<Revision, FrameError> {
    match take_u8(input)? {
        1 => {
            let lifecycle = take_lifecycle(input)?;
            let heads = take_list(input, 32, |input| take_array(input).map(ChangeHash))?;
            if heads.len() > MAX_HEADS {
                Err(FrameError::Field("heads"))
            } else {
                Ok(Revision::Full { heads, lifecycle })
            }
        }
        2 => {
            let stamp = take_stamp(input)?;
            let writer = PeerId(take_array(input)?);
            Ok(Revision::Latest { timestamp: stamp, writer, ttl: take_ttl(input)? })
        }
        _ => Err(FrameError::Field("kind")),
    }
}

pub(super) fn take_payload(input: &mut Bytes) -> Result<Payload, FrameError> {
    match take_u8(input)? {
        1 => Ok(Payload::Changes { lifecycle: take_lifecycle(input)?, changes: take_list(input, 4, take_bytes)? }),
        2 => Ok(Payload::Value {
            timestamp: take_stamp(input)?,
            writer: PeerId(take_array(input)?),
            ttl: take_ttl(input)?,
            text: take_option(input, take_bytes)?,
        }),
        _ => Err(FrameError::Field("kind")),
    }
}

pub(super) fn put_version(out: &mut BytesMut, (key, version): &(Key, Version)) {
    put_key(out, key);
    out.put_slice(version);
}

pub(super) fn take_version(input: &mut Bytes) -> Result<(Key, Version), FrameError> {
    Ok((take_key(input)?, take_array(input)?))
}

pub(super) fn put_piece(out: &mut BytesMut, piece: &Piece) {
    out.put_u8(piece.priority as u8);
    out.put_slice(&piece.id);
    out.put_u32(piece.total as u32);
    out.put_u32(piece.offset as u32);
    put_bytes(out, &piece.bytes);
}

pub(super) fn take_piece(input: &mut Bytes) -> Result<Piece, FrameError> {
    let priority = *Priority::ALL.get(usize::from(take_u8(input)?)).ok_or(FrameError::Field("priority"))?;
    let id = take_array(input)?;
    let total = take_u32(input)?;
    let offset = take_u32(input)?;
    let bytes = take_bytes(input)?;
    if total > MAX_FRAME_BYTES || offset.saturating_add(bytes.len()) > total {
        return Err(FrameError::Field("length"));
    }
    Ok(Piece { priority, id, total, offset, bytes })
}
