//! Concurrent requests under a memory limit.

use crate::common::{example, get, read, runtime, spec, start, until};
use euston_sandbox::{Body, Entry, Extensions, HandleError, Queue};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test]
async fn requests_that_do_not_fit_together_all_succeed() {
    // A sandbox starts with a little over 1 MiB.
    for (name, path, limit_mib) in [
        ("hello", "/slow?ms=20", 4),
        ("streams", "/slow?ms=20", 2),
        ("hello", "/alloc?mib=24", 64),
    ] {
        let Some(image) = example(name).await else {
            return;
        };
        let mut spec = spec(&image, Entry::Http, &Arc::default());
        spec.memory_limit_bytes = Some(limit_mib << 20);
        let container = start(spec).await;
        let request = async |_| read(container.handle(get(path)).await.expect(path)).await.0;
        assert_eq!(
            join_all((0..32).map(request)).await,
            [200; 32],
            "{name} {path}"
        );
        assert!(container.usage().memory_peak_bytes <= limit_mib << 20);
    }
}

#[tokio::test]
async fn a_request_that_waits_too_long_is_rejected_as_overload() {
    let Some(image) = example("hello").await else {
        return;
    };
    // The second sandbox cannot start, or cannot grow.
    for (limit_mib, path) in [(2, "/"), (4, "/alloc?mib=2")] {
        let mut spec = spec(&image, Entry::Http, &Arc::default());
        spec.memory_limit_bytes = Some(limit_mib << 20);
        spec.queue = Some(Queue {
            length: 8,
            patience: Duration::from_millis(50),
        });
        let container = start(spec).await;
        let first = container.clone();
        let (upload, frames) = futures::channel::mpsc::unbounded();
        let request = get("/upload").map(|_| Body::new(http_body_util::StreamBody::new(frames)));
        tokio::spawn(async move { first.handle(request).await });
        until("the first sandbox runs", || {
            container.usage().memory_bytes > 1 << 20
        })
        .await;
        let second = container.handle(get(path)).await;
        assert!(
            matches!(second, Err(HandleError::NoMemory { .. })),
            "{path}: {second:?}"
        );

        drop(upload);
        until("it has ended", || container.usage().in_flight == 0).await;
        assert_eq!(
            read(container.handle(get(path)).await.expect("fits"))
                .await
                .0,
            200
        );
        until("it has ended", || container.usage().in_flight == 0).await;
        let alone = container.handle(get("/alloc?mib=8")).await;
        assert!(
            matches!(alone, Err(HandleError::OutOfMemory(_))),
            "{alone:?}"
        );
    }
}

#[tokio::test]
async fn an_instance_has_a_limit_of_its_own() {
    let Some(image) = example("hello").await else {
        return;
    };
    let extensions = Extensions {
        instance_memory_bytes: Some(4 << 20),
        ..Extensions::default()
    };
    let container = runtime()
        .start_with(spec(&image, Entry::Http, &Arc::default()), extensions)
        .await
        .expect("starts");
    assert!(container.handle(get("/alloc?mib=1")).await.is_ok());
    let error = container
        .handle(get("/alloc?mib=8"))
        .await
        .expect_err("too large");
    assert!(error.to_string().contains("its limit is 4 MiB"), "{error}");
}
