//! Backup files.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| peat_fuzz_checks::backup::check(bytes));
