//! Encoding of the fields that say why writes are not stored.

use super::wire::{put_option, take_option, take_u8, take_u32, take_u64, take_u128};
use super::{FrameError, HubReport};
use crate::event::StorageFault;
use crate::unsent::{Obstacle, UnsentWrites};
use bytes::{BufMut, Bytes, BytesMut};
use std::time::Duration;

pub(super) fn put_hub_report(out: &mut BytesMut, report: &HubReport) {
    let HubReport { root, stored_before, hops, unsent } = report;
    let put_time = |out: &mut BytesMut, time: &Duration| out.put_u64(time.as_secs());
    out.put_u128(*root);
    put_option(out, stored_before.as_ref(), put_time);
    put_option(out, hops.as_ref(), |out, hops| out.put_u8(*hops));
    out.put_u32(u32::try_from(unsent.documents).unwrap_or(u32::MAX));
    put_option(out, unsent.oldest.as_ref(), put_time);
    out.put_u8(unsent.obstacle as u8);
}

pub(super) fn take_hub_report(input: &mut Bytes) -> Result<HubReport, FrameError> {
    Ok(HubReport {
        root: take_u128(input)?,
        stored_before: take_option(input, take_time)?,
        hops: take_option(input, take_u8)?,
        unsent: UnsentWrites {
            documents: take_u32(input)?,
            oldest: take_option(input, take_time)?,
            obstacle: take_obstacle(input)?,
        },
    })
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
        _ => Err(FrameError::Field("disk")),
    }
}
