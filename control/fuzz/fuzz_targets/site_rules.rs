#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_site::fuzz::site_rules(data));
