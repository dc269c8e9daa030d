#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_builder::fuzz::start_command(data));
