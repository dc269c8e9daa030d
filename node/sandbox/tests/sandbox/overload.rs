//! Admission with real guests: shedding, probes, and slow clients.

use crate::common::{LONG, example, get, read, spec, start, until};
use euston_sandbox::{Body, Container, ContainerSpec, Entry, HandleError, Probe};
use futures::future::join_all;
use futures::stream::{self, FuturesUnordered, StreamExt};
use http_body_util::StreamBody;
use std::sync::Arc;
use std::time::Duration;

/// Runs a check for WASI 0.2 and 0.3.
async fn with_each_version(change: impl Fn(&mut ContainerSpec), check: impl AsyncFn(Container)) {
    let checks = ["hello", "streams"].map(async |name| {
        if let Some(image) = example(name).await {
            let mut spec = spec(&image, Entry::Http, &Arc::default());
            change(&mut spec);
            check(start(spec).await).await;
        }
    });
    tokio::time::timeout(LONG / 2, join_all(checks))
        .await
        .expect("the checks end");
}

async fn status(container: &Container, request: http::Request<Body>) -> u16 {
    read(container.handle(request).await.expect("a response"))
        .await
        .0
}

fn stalled_upload() -> http::Request<Body> {
    get("/upload").map(|_| Body::new(StreamBody::new(stream::pending())))
}

#[tokio::test]
async fn overload_is_shed_at_once_and_requests_whose_clients_left_do_not_start() {
    let limits = |spec: &mut ContainerSpec| {
        (
            spec.cpu_limit_millis,
            spec.queue,
            spec.max_concurrent_requests,
        ) = (Some(10), None, 10_000);
    };
    with_each_version(limits, async |container| {
        let mut open = FuturesUnordered::new();
        let refusal = loop {
            let mut request = Box::pin(container.handle(get("/spin")));
            match futures::poll!(&mut request) {
                std::task::Poll::Ready(outcome) => break outcome,
                std::task::Poll::Pending => open.push(request),
            }
            assert!(open.len() < 1_000, "nothing is shed");
            let _ = tokio::time::timeout(Duration::from_millis(5), (&mut open).count()).await;
        };
        assert!(
            matches!(refusal, Err(HandleError::Busy { .. })),
            "{refusal:?}"
        );
        drop(open);
        let started = container.usage().requests;
        assert_eq!(
            (container.queued(), container.usage().in_flight),
            (0, started)
        );
    })
    .await;
}

#[tokio::test]
async fn a_probe_passes_the_concurrency_limit() {
    with_each_version(
        |spec| spec.max_concurrent_requests = 1,
        async |container| {
            let mut both = join_all([(); 2].map(|()| container.handle(get("/slow?ms=60000"))));
            assert!(futures::poll!(&mut both).is_pending());
            let mut probe = get("/healthz");
            probe.extensions_mut().insert(Probe);
            assert_eq!(status(&container, probe).await, 200);
            assert_eq!(container.queued(), 1);
        },
    )
    .await;
}

#[tokio::test]
async fn uploads_take_no_permit_before_they_arrive() {
    with_each_version(
        |spec| spec.max_concurrent_requests = 1,
        async |container| {
            let mut upload = stalled_upload();
            upload.headers_mut().insert("content-length", 9.into());
            let mut upload = Box::pin(container.handle(upload));
            assert!(futures::poll!(&mut upload).is_pending());
            assert_eq!(status(&container, get("/")).await, 200);
            assert_eq!(container.usage().requests, 1);
        },
    )
    .await;
}

#[tokio::test]
async fn slow_clients_give_way_to_waiting_requests() {
    let limits: [fn(&mut ContainerSpec); 2] = [
        |spec| spec.max_concurrent_requests = 1,
        |spec| (spec.memory_limit_bytes, spec.reuse.at_once) = (Some(2 << 20), 1),
    ];
    let requests: [fn() -> _; 2] = [stalled_upload, || get("/bytes?n=100000000")];
    let cases = [(0, 0), (0, 1), (1, 0)].map(|(limit, slow)| (limits[limit], requests[slow]));
    join_all(cases.map(|(limit, slow)| {
        with_each_version(limit, async move |container| {
            let first = container.clone();
            let _unread = tokio::spawn(async move { first.handle(slow()).await });
            until("it runs", || container.usage().memory_bytes > 1 << 20).await;
            assert_eq!(status(&container, get("/")).await, 200);
        })
    }))
    .await;
}
