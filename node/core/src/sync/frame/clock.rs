//! Encoding of a report about a clock.

use super::FrameError;
use super::wire::{put_option, take_array, take_option, take_u8, take_u64};
use crate::base::wall_clock::ClockReport;
use bytes::{BufMut, Bytes, BytesMut};
use std::num::NonZeroU32;
use std::time::Duration;

const IS_CONFIRMED: u8 = 1;
const HAS_DOUBTS: u8 = 2;
const IS_LOWER_BOUND: u8 = 4;
const IS_DISPUTED: u8 = 8;
const HAS_TIME_SERVER: u8 = 16;

pub(super) fn put_clock_report(out: &mut BytesMut, report: &ClockReport) {
    let ClockReport { time, wall, machine, is_confirmed, has_doubts, is_lower_bound, is_disputed, has_time_server } =
        *report;
    put_time(out, &time);
    put_option(out, (wall != time).then_some(&wall), put_time);
    out.put_u32(machine.map_or(0, NonZeroU32::get));
    let mut flags = 0;
    for (is_set, flag) in [
        (is_confirmed, IS_CONFIRMED),
        (has_doubts, HAS_DOUBTS),
        (is_lower_bound, IS_LOWER_BOUND),
        (is_disputed, IS_DISPUTED),
        (has_time_server, HAS_TIME_SERVER),
    ] {
        if is_set {
            flags |= flag;
        }
    }
    out.put_u8(flags);
}

/// Unknown flags are ignored, so that later releases can add some.
pub(super) fn take_clock_report(input: &mut Bytes) -> Result<ClockReport, FrameError> {
    let time = take_time(input)?;
    let wall = take_option(input, take_time)?.unwrap_or(time);
    let machine = NonZeroU32::new(u32::from_be_bytes(take_array(input)?));
    let flags = take_u8(input)?;
    Ok(ClockReport {
        time,
        wall,
        machine,
        is_confirmed: flags & IS_CONFIRMED != 0,
        has_doubts: flags & HAS_DOUBTS != 0,
        is_lower_bound: flags & IS_LOWER_BOUND != 0,
        is_disputed: flags & IS_DISPUTED != 0,
        has_time_server: flags & HAS_TIME_SERVER != 0,
    })
}

fn put_time(out: &mut BytesMut, time: &Duration) {
    out.put_u64(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
}

fn take_time(input: &mut Bytes) -> Result<Duration, FrameError> {
    take_u64(input).map(Duration::from_millis)
}
