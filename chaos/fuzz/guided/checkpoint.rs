//! The libFuzzer entry point for the target in `src/checkpoint.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::checkpoint::run(bytes));
