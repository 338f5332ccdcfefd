//! Verifying a backup never panics, not even if damaged sections have valid checksums.

use peat_store::backup::check_stream;
use xxhash_rust::xxh3::Xxh3Default;

/// Length of the file header: magic and format numbers.
const HEADER: usize = 14;
/// Length of a section's kind and length fields, and of the checksum behind them.
const SECTION: usize = 5;
const SUM: usize = 8;

/// Panics if the verification does.
pub fn check(bytes: &[u8]) {
    let _ = check_stream(bytes);
    let _ = check_stream(&with_checksums(bytes.to_vec())[..]);
}

/// The file with valid checksums, which random bytes never have.
fn with_checksums(mut file: Vec<u8>) -> Vec<u8> {
    let mut at = HEADER;
    for number in 0_u64.. {
        let Some(length) = file.get(at + 1..at + SECTION) else { break };
        let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        let body = at + SECTION + SUM;
        let mut sum = Xxh3Default::new();
        sum.update(&number.to_be_bytes());
        sum.update(&file[at..=at]);
        let Some(bytes) = body.checked_add(length).and_then(|end| file.get(body..end)) else { break };
        sum.update(bytes);
        file[at + SECTION..body].copy_from_slice(&sum.digest().to_be_bytes());
        at = body + length;
    }
    file
}
