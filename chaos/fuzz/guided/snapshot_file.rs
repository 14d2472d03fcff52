//! The libFuzzer entry point for the target in `src/snapshot_file.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::snapshot_file::run(bytes));
