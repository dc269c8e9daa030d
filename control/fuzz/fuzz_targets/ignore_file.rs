#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_builder::files::fuzz_ignore_file(data));
