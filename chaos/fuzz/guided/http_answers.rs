//! The libFuzzer entry point for the target in `src/http_answers.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::http_answers::run(bytes));
