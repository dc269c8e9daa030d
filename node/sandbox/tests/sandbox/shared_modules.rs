//! Applications share the code of their engine.

use crate::common::{ended, new_runtime, runtime_in, spec, wat};
use bytes::Bytes;
use euston_sandbox::{CodeRequest, CodeSource, Entry, Image, Runtime};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A command that exits with the first byte of its snapshot, and overwrites that. `first` runs before.
fn application(code: u8, first: &str) -> Bytes {
    let padding = "f64.const 0 drop ".repeat(7000);
    wat(&format!(
        r#"(component
        (core module $host (func (export "nothing")))
        (core module $engine (import "host" "nothing" (func)) (memory 1)
            (func (export "check_init") (result i32) {padding} {first}
                (i32.load8_u (i32.const 0)) (i32.store8 (i32.const 0) (i32.const 1)))
            (data (i32.const 0) "\{code:02x}"))
        (core instance $host (instantiate $host))
        (core instance $engine (instantiate $engine (with "host" (instance $host))))
        (func $run (result (result)) (canon lift (core func $engine "check_init")))
        (instance $run (export "run" (func $run)))
        (export "wasi:cli/run@0.2.0" (instance $run)))"#
    ))
}

async fn exit_code(runtime: &Runtime, image: &Arc<Image>) -> i32 {
    let spec = spec(image, Entry::Command, &Arc::default());
    ended(&runtime.start(spec).await.expect("it starts"))
        .await
        .code
}

#[tokio::test]
async fn an_engine_is_compiled_and_loaded_once_and_each_sandbox_has_its_own_memory() {
    let dir = tempfile::tempdir().unwrap();
    for expect in [(3, 0), (0, 3)] {
        let runtime = runtime_in(dir.path());
        let [zero, one] = [0, 1].map(|code| runtime.prepare(application(code, "")));
        let (zero, one) = tokio::try_join!(zero, one).unwrap();
        for (image, code) in [(&zero, 0), (&one, 1), (&zero, 0)] {
            assert_eq!(exit_code(&runtime, image).await, code);
        }
        let usage = runtime.usage();
        assert_eq!((usage.code_compiled, usage.code_loaded), expect);
    }
}

#[tokio::test]
async fn removing_an_image_keeps_its_engine() {
    let (runtime, _dir) = new_runtime();
    runtime.compile_ahead(application(0, "")).await.unwrap();
    let digest = runtime.prepare(application(0, "")).await.unwrap().digest();
    assert!(runtime.code_bytes(&digest) > 0);
    runtime.forget(&digest);
    assert_eq!(runtime.code_bytes(&digest), 0);
    runtime.prepare(application(1, "")).await.unwrap();
    assert_eq!(runtime.usage().code_compiled, 3);
}

#[tokio::test]
async fn an_engine_that_needs_its_data_segments_is_compiled_whole() {
    let (runtime, _dir) = new_runtime();
    let image = runtime.prepare(application(1, "data.drop 0")).await;
    assert_eq!(exit_code(&runtime, &image.unwrap()).await, 1);
}

/// Has no code, and counts the requests for modules and for components.
#[derive(Default)]
struct Server([AtomicUsize; 2]);

#[async_trait::async_trait]
impl CodeSource for Server {
    async fn find(&self, request: &CodeRequest) -> Option<Bytes> {
        self.compile(request).await
    }

    async fn compile(&self, request: &CodeRequest) -> Option<Bytes> {
        // The header's layer.
        self.0[usize::from(request.wasm[6])].fetch_add(1, Relaxed);
        None
    }
}

#[tokio::test]
async fn servers_are_asked_for_an_engine_but_not_for_a_snapshot() {
    let ((runtime, _dir), server) = (new_runtime(), Arc::<Server>::default());
    let runtime = runtime.with_code_source(server.clone());
    // A custom section of 512 KiB.
    let wasm = [
        &application(1, "")[..],
        &[0, 0x80, 0x80, 0x20],
        &vec![0; 1 << 19],
    ]
    .concat();
    let image = runtime.prepare(wasm.into()).await.unwrap();
    assert_eq!(exit_code(&runtime, &image).await, 1);
    assert_eq!(server.0.each_ref().map(|count| count.load(Relaxed)), [1, 0]);
}
