//! The libFuzzer entry point for the target in `src/request_path.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::request_path::run(bytes));
