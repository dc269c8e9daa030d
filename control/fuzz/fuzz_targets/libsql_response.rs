#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_databases::fuzz::libsql_response(data));
