#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| euston_data_log::fuzz::blob_archive(data));
