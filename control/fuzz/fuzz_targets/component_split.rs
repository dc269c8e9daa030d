#![no_main]

// Linking the sandbox would instrument all of wasmtime.
#[allow(dead_code)]
#[path = "../../../node/sandbox/core/src/image/encoding.rs"]
mod encoding;
#[allow(dead_code)]
#[path = "../../../node/sandbox/core/src/image/split/mod.rs"]
mod split;

libfuzzer_sys::fuzz_target!(|wasm: &[u8]| {
    if let Some(parts) = split::split_from(&wasm.to_vec().into(), 2) {
        let modules: usize = parts.modules.iter().map(|one| one.wasm.len()).sum();
        assert!(modules + parts.rest.len() <= 10 * wasm.len());
    }
});
