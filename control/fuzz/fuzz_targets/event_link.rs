#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_events::fuzz::event_link(data));
