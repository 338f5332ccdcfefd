//! Archives that are whole, changed, or read with the wrong key.

use super::*;
use std::io::Read as _;

const KEY: Key = [7; 32];

fn archive(key: Option<&Key>, parts: &[(&str, &[u8])]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), key).unwrap();
    parts.iter().for_each(|(name, data)| writer.append(name, *data).unwrap());
    writer.finish().unwrap()
}

fn read(bytes: &[u8], keys: &[Key]) -> io::Result<Vec<(String, Vec<u8>)>> {
    let (mut reader, mut parts) = (Reader::new(bytes, keys)?, Vec::new());
    while let Some(name) = reader.next_part()? {
        let mut data = Vec::new();
        reader.read_to_end(&mut data)?;
        parts.push((name, data));
    }
    Ok(parts)
}

fn error(bytes: &[u8], keys: &[Key]) -> ArchiveError {
    read(bytes, keys).unwrap_err().downcast().unwrap()
}

#[test]
fn parts_of_any_size_come_back_and_none_is_readable_without_the_key() {
    let long = b"sounding".repeat(RECORD_BYTES / 4);
    let bytes = archive(Some(&KEY), &[("empty", b""), ("long", &long), ("long", b"!"), ("last", b"x")]);
    let whole = [("empty", Vec::new()), ("long", [&long[..], b"!"].concat()), ("last", b"x".to_vec())];
    assert!(read(&bytes, &[[1; 32], KEY]).unwrap() == whole.map(|(name, data)| (name.to_owned(), data)));
    assert!(!bytes.windows(8).any(|window| window == b"sounding"));
}

#[test]
fn every_cut_and_every_changed_byte_is_noticed() {
    for (key, keys) in [(Some(&KEY), &[KEY][..]), (None, &[])] {
        let bytes = archive(key, &[("one", b"first"), ("two", b"second")]);
        for at in 0..bytes.len() {
            let cut = if at < MAGIC.len() { ArchiveError::Magic } else { ArchiveError::Short };
            assert_eq!(error(&bytes[..at], keys), cut, "cut at {at}");
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(read(&changed, keys).is_err(), "byte {at}");
        }
    }
}

#[test]
fn key_that_is_wrong_missing_or_not_needed_is_named() {
    let (encrypted, plain) = (archive(Some(&KEY), &[]), archive(None, &[]));
    let errors = [error(&encrypted, &[[1; 32]]), error(&encrypted, &[]), error(&plain, &[KEY])];
    assert_eq!(errors, [ArchiveError::WrongKey, ArchiveError::NoKey, ArchiveError::Plain]);
}
