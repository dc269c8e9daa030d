#![no_main]

// Linking the sandbox would instrument all of wasmtime.
#[path = "../../../node/sandbox/core/src/http/resident/headers.rs"]
mod headers;

mod state {
    pub(crate) const HEADER_BYTES_MAX: usize = usize::MAX / 2;
}

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Ok(decoded) = headers::decode(text) {
        assert_eq!(headers::decode(&headers::encode(&decoded.0)), Ok(decoded));
    }
});
