#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_types::fuzz::manifest_file(data));
