#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_knative::eventing::fuzz::eventing_spec(data));
