//! JSON documents and merge patches from applications.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| peat_fuzz_checks::document::check(bytes));
