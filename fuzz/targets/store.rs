//! Damaged files of a store.
#![no_main]

// The store catches its engine's panics over damaged files. libFuzzer's own panic hook would abort at each of them.
libfuzzer_sys::fuzz_target!(
    init: std::panic::set_hook(Box::new(|panic| eprintln!("{panic}"))),
    |bytes: &[u8]| peat_fuzz_checks::store::check(bytes)
);
