//! Responses of the UDS agent.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| peat_fuzz_checks::agent::check(bytes));
