#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_gateway::fuzz::route_settings(data));
