//! Automerge changes from peers.
#![no_main]

// The code under test catches Automerge's panics. libFuzzer's own panic hook would abort at each of them.
libfuzzer_sys::fuzz_target!(
    init: std::panic::set_hook(Box::new(|panic| eprintln!("{panic}"))),
    |bytes: &[u8]| peat_fuzz_checks::change::check(bytes)
);
