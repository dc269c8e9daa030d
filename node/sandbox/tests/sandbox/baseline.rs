//! In development, large images start with code from the baseline compiler.

use crate::common::{Recorder, ended, example_bytes, get, read, spec, until, wat};
use async_trait::async_trait;
use bytes::Bytes;
use euston_sandbox::{CodeRequest, CodeSource, Entry, HandleError, Runtime, RuntimeConfig};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

/// Delays every optimising compilation until it is cancelled.
struct Delay(CancellationToken);

#[async_trait]
impl CodeSource for Delay {
    async fn find(&self, _: &CodeRequest) -> Option<Bytes> {
        self.0.cancelled().await;
        None
    }

    async fn compile(&self, _: &CodeRequest) -> Option<Bytes> {
        None
    }
}

fn runtime() -> (Runtime, TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut config = RuntimeConfig::new(dir.path());
    config.memory_budget_bytes = Some(1 << 30);
    (Runtime::for_development(config).expect("a runtime"), dir)
}

/// Appends a custom section of 4 MiB, without a name.
fn large(wasm: &[u8]) -> Bytes {
    let section = [0, 0x80, 0x80, 0x80, 2];
    [wasm, &section, &vec![0; 4 << 20]].concat().into()
}

#[tokio::test]
async fn a_server_keeps_serving_while_its_code_is_replaced() {
    let (runtime, _dir) = runtime();
    for guest in ["hello", "streams"] {
        let Some(wasm) = example_bytes(guest) else {
            return;
        };
        let release = CancellationToken::new();
        let runtime = runtime.with_code_source(Arc::new(Delay(release.clone())));
        let image = runtime.prepare(large(&wasm)).await.unwrap();
        let new_spec = || spec(&image, Entry::Http, &Arc::default());
        let server = runtime.start(new_spec()).await.unwrap();
        let status = async || read(server.handle(get("/healthz")).await.unwrap()).await.0;
        assert_eq!(status().await, 200, "{guest}");

        let mut spec = new_spec();
        spec.request_timeout = Duration::from_millis(50);
        let limited = runtime.start(spec).await.unwrap();
        let spinning = limited.handle(get("/spin")).await.map(drop);
        assert!(matches!(spinning, Err(HandleError::Timeout(_))), "{guest}");
        assert!(!image.is_optimized(), "{guest}");
        assert_eq!(runtime.code_bytes(&image.digest()), 0, "{guest}");

        release.cancel();
        until(guest, || image.is_optimized()).await;
        assert_eq!(status().await, 200, "{guest}");
        assert!(runtime.code_bytes(&image.digest()) > 0, "{guest}");
    }
}

#[tokio::test]
async fn a_process_with_baseline_code_keeps_its_state_and_logs_that_a_restart_is_faster() {
    let (runtime, _dir) = runtime();
    let release = CancellationToken::new();
    let runtime = runtime.with_code_source(Arc::new(Delay(release.clone())));
    let wasm = large(&example_bytes("resident").unwrap());
    let image = runtime.prepare(wasm).await.unwrap();
    let start = async || {
        let output = Arc::<Recorder>::default();
        let server = runtime
            .start(spec(&image, Entry::Http, &output))
            .await
            .unwrap();
        let count = async move || read(server.handle(get("/count")).await.unwrap()).await.1;
        assert_eq!((&*count().await, &*output.stderr()), ("1", ""));
        (count, output)
    };
    let (count, output) = start().await;

    release.cancel();
    until("the notice", || {
        output.stderr().contains("optimised code is ready")
    })
    .await;
    assert_eq!(count().await, "2");
    let (count, output) = start().await;
    assert_eq!((&*count().await, &*output.stderr()), ("2", ""));
}

#[tokio::test]
async fn small_images_and_those_that_the_baseline_compiler_rejects_are_optimized_first() {
    let (runtime, _dir) = runtime();
    let plain = wat(r#"(module (func (export "_start")))"#);
    let tail_call = wat(r#"(module (func $end) (func (export "_start") (return_call $end)))"#);
    for wasm in [plain, large(&tail_call)] {
        let image = runtime.prepare(wasm).await.unwrap();
        assert!(image.is_optimized());
        let spec = spec(&image, Entry::Command, &Arc::default());
        assert_eq!(ended(&runtime.start(spec).await.unwrap()).await.code, 0);
    }
}
