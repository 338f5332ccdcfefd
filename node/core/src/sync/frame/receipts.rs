//! Encoding of the fields that say which writes are stored, and why others are not.

use super::wire::{put_list, put_option, take_array, take_list, take_option, take_u8, take_u32, take_u64, take_u128};
use super::{FrameError, HubReport, MissingRows};
use crate::docs::leb128;
use crate::event::StorageFault;
use crate::storage::disk_history::DiskHistory;
use crate::sync::unsent::{MAX_HUB_LOSSES, Obstacle, UnsentWrites};
use bytes::{Buf as _, BufMut, Bytes, BytesMut};
use std::time::Duration;

pub(super) fn put_hub_report(out: &mut BytesMut, report: &HubReport) {
    let HubReport { root, stored_before, hops, unsent, missing } = report;
    let put_time = |out: &mut BytesMut, time: &Duration| out.put_u64(time.as_secs());
    out.put_u128(*root);
    put_option(out, stored_before.as_ref(), put_time);
    put_option(out, hops.as_ref(), |out, hops| out.put_u8(*hops));
    out.put_u32(u32::try_from(unsent.documents).unwrap_or(u32::MAX));
    put_option(out, unsent.oldest.as_ref(), put_time);
    out.put_u8(unsent.obstacle as u8);
    if let Some(MissingRows { count, losses, hashes }) = missing {
        out.put_u32(u32::try_from(*count).unwrap_or(u32::MAX));
        put_list(out, losses, |out, loss| out.put_u64(*loss));
        put_option(out, hashes.as_ref(), |out, hashes| put_list(out, hashes, |out, hash| out.put_u32(*hash)));
    }
}

pub(super) fn take_hub_report(input: &mut Bytes, has_rows: bool) -> Result<HubReport, FrameError> {
    Ok(HubReport {
        root: take_u128(input)?,
        stored_before: take_option(input, take_time)?,
        hops: take_option(input, take_u8)?,
        unsent: UnsentWrites {
            documents: take_u32(input)?,
            oldest: take_option(input, take_time)?,
            obstacle: take_obstacle(input)?,
        },
        missing: if has_rows { Some(take_missing_rows(input)?) } else { None },
    })
}

fn take_missing_rows(input: &mut Bytes) -> Result<MissingRows, FrameError> {
    let missing = MissingRows {
        count: take_u32(input)?,
        losses: take_list(input, 8, take_u64)?,
        hashes: take_option(input, |input| take_list(input, 4, |input| take_array(input).map(u32::from_be_bytes)))?,
    };
    if missing.losses.len() > MAX_HUB_LOSSES || missing.hashes.as_ref().is_some_and(|hashes| !hashes.is_sorted()) {
        return Err(FrameError::Field("list of missing rows"));
    }
    Ok(missing)
}

pub(super) fn put_history(out: &mut BytesMut, history: &DiskHistory) {
    let encoded = history.encode();
    out.put_u16(encoded.len() as u16);
    out.put_slice(&encoded);
}

pub(super) fn take_history(input: &mut Bytes) -> Result<DiskHistory, FrameError> {
    let length = usize::from(u16::from_be_bytes(take_array(input)?));
    let history = DiskHistory::decode(input.get(..length).ok_or(FrameError::Short)?);
    input.advance(length);
    history.ok_or(FrameError::Field("history"))
}

/// A commit is written as LEB128, because it accompanies each write.
pub(super) fn take_commit(input: &mut Bytes) -> Result<u64, FrameError> {
    let (number, width) = leb128::read(input).ok_or(FrameError::Short)?;
    input.advance(width);
    Ok(number)
}

/// Seconds since the Unix epoch. A timestamp has 48 bits of milliseconds, so later times do not occur.
fn take_time(input: &mut Bytes) -> Result<Duration, FrameError> {
    Some(take_u64(input)?)
        .filter(|seconds| *seconds < 1 << 40)
        .map(Duration::from_secs)
        .ok_or(FrameError::Field("time"))
}

pub(super) fn take_obstacle(input: &mut Bytes) -> Result<Obstacle, FrameError> {
    Obstacle::from_number(take_u8(input)?).ok_or(FrameError::Field("obstacle"))
}

pub(super) fn take_fault(input: &mut Bytes) -> Result<Option<StorageFault>, FrameError> {
    match take_u8(input)? {
        0 => Ok(None),
        1 => Ok(Some(StorageFault::DiskFull)),
        2 => Ok(Some(StorageFault::Failed)),
        3 => Ok(Some(StorageFault::MemoryFull)),
        4 => Ok(Some(StorageFault::OverBudget)),
        5 => Ok(Some(StorageFault::NoDeferred)),
        _ => Err(FrameError::Field("disk")),
    }
}
