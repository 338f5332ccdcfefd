//! Certificates of peers and of trust roots.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| peat_fuzz_checks::certificate::check(bytes));
