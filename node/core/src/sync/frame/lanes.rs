//! Sorts the values of many changes into *lanes*, so that [packing](super::packing) finds values of one kind together.
//!
//! The first value of each change goes into the first lane, and so on; the last lane takes all further ones. Documents of
//! one collection mostly have the same fields, so a lane has those of one field. A float that was written with few
//! decimal digits becomes the number of digits behind the point and a LEB128 integer in zigzag form, because its eight
//! bytes do not compress. Any other float stands behind the byte [`RAW`].

use crate::docs::columns::{ValueColumn, value_column};
use crate::docs::leb128;

/// Number of lanes.
pub(super) const LANES: usize = 48;

/// Automerge's metadata of a float: a length of eight bytes, and the type 5.
const FLOAT: u64 = 8 << 4 | 5;

const RAW: u8 = 0xff;
const POWERS_OF_TEN: [f64; 10] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];

/// Moves the values of a plain change into `lanes`, and returns the rest of it. None if it is not well formed; the lanes
/// are then useless.
pub(super) fn split(change: &[u8], lanes: &mut [Vec<u8>; LANES]) -> Option<Vec<u8>> {
    let ValueColumn { start, metadata } = value_column(change)?;
    let (head, mut rest) = change.split_at_checked(start)?;
    for (number, metadata) in metadata.into_iter().enumerate() {
        let value = rest.split_off(..usize::try_from(metadata >> 4).ok()?)?;
        let lane = &mut lanes[number.min(LANES - 1)];
        match <[u8; 8]>::try_from(value) {
            Ok(bytes) if metadata == FLOAT => put_float(lane, bytes),
            _ => lane.extend(value),
        }
    }
    Some([head, rest].concat())
}

/// Undoes [`split`]. The result is at most four times as long as what was read.
pub(super) fn join(rest: &[u8], lanes: &mut [&[u8]; LANES]) -> Option<Vec<u8>> {
    let ValueColumn { start, metadata } = value_column(rest)?;
    let (head, tail) = rest.split_at_checked(start)?;
    let mut change = head.to_vec();
    for (number, metadata) in metadata.into_iter().enumerate() {
        let lane = &mut lanes[number.min(LANES - 1)];
        if metadata == FLOAT {
            change.extend(take_float(lane)?);
        } else {
            change.extend(lane.split_off(..usize::try_from(metadata >> 4).ok()?)?);
        }
    }
    change.extend(tail);
    Some(change)
}

/// Division is exact to the last bit on every machine (IEEE 754).
fn decimal(integer: i64, power: f64) -> [u8; 8] {
    (integer as f64 / power).to_le_bytes()
}

fn put_float(lane: &mut Vec<u8>, bytes: [u8; 8]) {
    let candidates = (0..).zip(POWERS_OF_TEN).map(|(digits, power)| {
        let integer = (f64::from_le_bytes(bytes) * power).round() as i64;
        (digits, integer, decimal(integer, power))
    });
    match { candidates }.find(|(_, integer, restored)| *restored == bytes && integer.unsigned_abs() < 1 << 41) {
        Some((digits, integer, _)) => {
            lane.push(digits);
            leb128::put(lane, (integer << 1 ^ integer >> 63).cast_unsigned());
        }
        None => lane.extend([RAW].iter().chain(&bytes)),
    }
}

fn take_float(lane: &mut &[u8]) -> Option<[u8; 8]> {
    let digits = *lane.split_off_first()?;
    if digits == RAW {
        return lane.split_off(..8)?.try_into().ok();
    }
    let (zigzag, width) = leb128::read(lane)?;
    *lane = &lane[width..];
    let integer = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
    Some(decimal(integer, *POWERS_OF_TEN.get(usize::from(digits))?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns the length in a lane.
    fn round_trip(bytes: [u8; 8]) -> usize {
        let mut lane = Vec::new();
        put_float(&mut lane, bytes);
        let mut rest = &lane[..];
        assert_eq!((take_float(&mut rest), rest.len()), (Some(bytes), 0));
        lane.len()
    }

    #[test]
    fn decimal_floats_are_short_and_all_others_are_kept() {
        let floats = [0.0, 12.6, -59.65474, -0.0, 0.1 + 0.2, f64::NAN, f64::INFINITY, f64::MIN, 5e-324];
        assert_eq!(floats.map(|float| round_trip(float.to_le_bytes())), [2, 3, 5, 9, 9, 9, 9, 9, 9]);
    }

    proptest! {
        #[test]
        fn any_float_keeps_its_bits(bytes: [u8; 8], integer: i32, digits in 0..10_usize) {
            round_trip(bytes);
            assert!(round_trip(decimal(integer.into(), POWERS_OF_TEN[digits])) <= 6);
        }
    }
}
