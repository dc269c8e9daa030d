#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_apiserver::fuzz::admission_config(data));
