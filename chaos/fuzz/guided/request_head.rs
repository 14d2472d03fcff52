//! The libFuzzer entry point for the target in `src/request_head.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::request_head::run(bytes));
