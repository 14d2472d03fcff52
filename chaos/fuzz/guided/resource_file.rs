//! The libFuzzer entry point for the target in `src/resource_file.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::resource_file::run(bytes));
