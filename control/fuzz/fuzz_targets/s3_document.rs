#![no_main]

// The CLI has no library to link.
#[path = "../../backup/src/s3/document.rs"]
mod document;

libfuzzer_sys::fuzz_target!(|xml: &str| {
    if let Ok(document) = document::Document::parse(xml) {
        assert!(!document.is_error() || document.into_page().is_none());
    }
});
