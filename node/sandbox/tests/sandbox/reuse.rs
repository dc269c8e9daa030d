//! Reuse of WASI 0.2 instances. `hello` counts the requests of each instance at `/count`.

use crate::common::{LONG, ended, example_bytes, get, new_runtime, read, spec, until};
use euston_sandbox::{Container, ContainerSpec, Entry, Extensions, HandleError, Runtime};
use futures::future::join_all;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tempfile::TempDir;

async fn hello(reuse_p2: bool, change: impl FnOnce(&mut ContainerSpec)) -> Option<Container> {
    // Not the shared runtime: nothing is reused while other tests fill its memory.
    static RUNTIME: LazyLock<(Runtime, TempDir)> = LazyLock::new(new_runtime);
    let (runtime, _) = &*RUNTIME;
    let image = runtime.prepare(example_bytes("hello")?).await;
    let mut spec = spec(&image.expect("it compiles"), Entry::Http, &Arc::default());
    change(&mut spec);
    let extensions = Extensions {
        reuse_p2,
        ..Extensions::default()
    };
    Some(
        runtime
            .start_with(spec, extensions)
            .await
            .expect("it starts"),
    )
}

/// Returns once the instance is idle again.
async fn count(container: &Container, query: &str) -> usize {
    let response = container.handle(get(&format!("/count?{query}"))).await;
    let (_, text) = read(response.expect("a response")).await;
    until("the request ends", || container.usage().in_flight == 0).await;
    text.trim().parse().expect("a number")
}

/// The highest count of `requests` sequential requests. An instance may expire between two, on a busy machine.
async fn highest(container: &Container, query: &str, requests: usize) -> usize {
    let mut highest = 0;
    for _ in 0..requests {
        highest = highest.max(count(container, query).await);
    }
    highest
}

#[tokio::test]
async fn an_instance_is_reused_only_on_request_and_within_its_container() {
    for (reuse, expect) in [(false, 1), (true, 3)] {
        let three = |spec: &mut ContainerSpec| spec.reuse.requests = 3;
        let (Some(one), Some(other)) = (hello(reuse, three).await, hello(reuse, three).await)
        else {
            return;
        };
        assert_eq!(highest(&one, "", 13).await, expect);
        assert_eq!(count(&other, "").await, 1);
    }
}

#[tokio::test]
async fn an_instance_is_dropped_after_a_failure_when_idle_and_with_its_container() {
    let Some(container) = hello(true, |_| {}).await else {
        return;
    };
    for path in ["/panic", "/alloc?mib=100", "/bytes?n=1&then=panic"] {
        assert!(highest(&container, "", 5).await > 1);
        drop(container.handle(get(path)).await);
        until("the request ends", || container.usage().in_flight == 0).await;
        assert_eq!(count(&container, "").await, 1, "after {path}");
    }
    until("it expires", || container.usage().memory_bytes == 0).await;
    count(&container, "").await;
    container.stop(LONG).await;
    ended(&container).await;
    assert_eq!(container.usage().memory_bytes, 0);
}

#[tokio::test]
async fn reuse_ends_for_a_guest_that_handles_only_one_request() {
    let Some(container) = hello(true, |_| {}).await else {
        return;
    };
    let mut failures = 0;
    for _ in 0..20 {
        failures += usize::from(container.handle(get("/once")).await.is_err());
        until("the request ends", || container.usage().in_flight == 0).await;
    }
    assert_eq!(failures, 1);
}

#[tokio::test]
async fn a_request_that_times_out_takes_its_instance_with_it() {
    let short = |spec: &mut ContainerSpec| spec.request_timeout = Duration::from_secs(3);
    let Some(container) = hello(true, short).await else {
        return;
    };
    count(&container, "").await;
    let response = container.handle(get("/slow?ms=60000")).await;
    assert!(
        matches!(response, Err(HandleError::Timeout(_))),
        "{response:?}"
    );
    assert_eq!(count(&container, "").await, 1);
}

#[tokio::test]
async fn a_leaking_guest_never_reaches_its_memory_limit() {
    let small = |spec: &mut ContainerSpec| spec.memory_limit_bytes = Some(8 << 20);
    let Some(container) = hello(true, small).await else {
        return;
    };
    let highest = highest(&container, "leak_kib=512", 40).await;
    assert!((2..=6).contains(&highest), "{highest}");
    // More requests than instances fit.
    for path in ["/count?leak_kib=64", "/slow?ms=5"] {
        let client = async |_| {
            for _ in 0..10 {
                assert_eq!(
                    read(container.handle(get(path)).await.expect(path)).await.0,
                    200
                );
            }
        };
        join_all((0..32).map(client)).await;
    }
}
