//! The libFuzzer entry point for the target in `src/log_record.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::log_record::run(bytes));
