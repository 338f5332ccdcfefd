//! How many copies of attachments a node keeps that no known inbox needs. No I/O.

use std::time::Duration;

/// Time between two checks of the limit.
pub(super) const TRIM_INTERVAL: Duration = Duration::from_secs(1);

/// Most bytes of such copies, if `room` is left for files. The rest stays free for the users of inbox and outbox.
pub(super) const fn limit(room: u64) -> u64 {
    room / 4
}

/// The first of `copies` that must go, so that the others have at most `limit` bytes.
pub(super) fn excess<T>(copies: &[T], size: impl Fn(&T) -> u64, limit: u64) -> &[T] {
    let mut bytes = 0_u64;
    let last = copies.iter().rposition(|copy| {
        bytes = bytes.saturating_add(size(copy));
        bytes > limit
    });
    last.map_or(&[], |last| &copies[..=last])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_copies_go_until_the_rest_is_within_the_limit() {
        let count = |limit| excess(&[1, 5, 2], |size| *size, limit).len();
        assert_eq!([8, 7, 6, 2, 1].map(count), [0, 1, 2, 2, 3]);
    }
}
