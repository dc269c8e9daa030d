#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_types::fuzz::text_file(data));
