//! Rows of the store.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| peat_fuzz_checks::row::check(bytes));
