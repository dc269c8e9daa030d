//! WASI 0.3, with the guest `streams` of wasm-examples: a server whose sandboxes are used again, and
//! a command.

use crate::common::{
    LONG, MockNetwork, Recorder, ended, example, example_bytes, get, read, run, small_runtime,
    spec, start, until,
};
use bytes::Bytes;
use euston_sandbox::{
    Body, BoxError, Container, ContainerSpec, Entry, ExitReason, HandleError, OutboundError, Reuse,
    full,
};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;
use std::time::Duration;

async fn streams(change: impl FnOnce(&mut ContainerSpec)) -> Option<(Container, Arc<Recorder>)> {
    let image = example("streams").await?;
    let output = Arc::new(Recorder::default());
    let mut spec = spec(&image, Entry::Http, &output);
    change(&mut spec);
    Some((start(spec).await, output))
}

/// The text of the response, or of the error.
async fn ask(container: &Container, path: &str) -> String {
    let answer = tokio::time::timeout(LONG, container.handle(get(path))).await;
    match answer.unwrap_or_else(|_| panic!("{path}: no answer in time")) {
        Ok(response) => read(response).await.1,
        Err(error) => error.to_string(),
    }
}

/// The next part of a body.
async fn next(body: &mut Body) -> Bytes {
    let frame = tokio::time::timeout(LONG, body.frame()).await;
    let frame = frame.expect("in time").expect("more").expect("no error");
    frame.into_data().expect("data")
}

/// Retries with new containers until the requests get these sequence numbers in their sandboxes.
/// Only a busy machine needs a retry: there, a sandbox may not pick up its next request in time.
async fn until_numbered<const N: usize>(expect: [usize; N], numbers: impl AsyncFn() -> [usize; N]) {
    let mut last = [0; N];
    let asked = async {
        while last != expect {
            last = numbers().await;
        }
    };
    if tokio::time::timeout(LONG, asked).await.is_err() {
        panic!("never {expect:?} but {last:?}");
    }
}

/// The number that follows `before` in a text.
fn number_after(text: &str, before: &str) -> usize {
    let rest = text.split_once(before).map(|(_, rest)| rest);
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.unwrap_or_else(|| panic!("no number after {before:?} in {text:?}"))
}

#[tokio::test]
async fn a_sandbox_is_used_again_as_often_as_allowed() {
    if example_bytes("streams").is_none() {
        return;
    }
    for (requests, expect) in [(1, [1, 1, 1, 1]), (3, [1, 2, 3, 1]), (128, [1, 2, 3, 4])] {
        until_numbered(expect, async || {
            let change = |spec: &mut ContainerSpec| spec.reuse.requests = requests;
            let (container, _) = streams(change).await.expect("the example");
            let mut numbers = [0; 4];
            for number in &mut numbers {
                let text = ask(&container, "/").await;
                assert!(text.ends_with(" of this sandbox, 1 at once\n"), "{text}");
                *number = number_after(&text, "request ");
                assert!(*number <= requests, "{requests}: {text}");
            }
            container.stop(LONG).await;
            assert_eq!(ended(&container).await.code, 0, "{requests}");
            let usage = container.usage();
            let left = (usage.memory_bytes, usage.in_flight, usage.requests);
            assert_eq!(left, (0, 0, 4));
            numbers
        })
        .await;
    }
}

#[tokio::test]
async fn requests_share_a_sandbox_within_its_bound() {
    if example_bytes("streams").is_none() {
        return;
    }
    for (at_once, expect) in [
        (1, [1, 1, 1, 1, 1, 1]),
        (2, [1, 2, 1, 2, 1, 2]),
        (16, [1, 2, 3, 4, 5, 6]),
    ] {
        until_numbered(expect, async || {
            let change = |spec: &mut ContainerSpec| spec.reuse.at_once = at_once;
            let (container, _) = streams(change).await.expect("the example");
            let mut open = Vec::new();
            let mut numbers = [0; 6];
            for number in &mut numbers {
                let response = container.handle(get("/events?n=3600&ms=1000")).await;
                let mut body = response.expect("an answer").into_body();
                let event = next(&mut body).await;
                let event = String::from_utf8_lossy(&event);
                assert!(event.starts_with("id: 1\ndata: 1 of 3600 "), "{event}");
                *number = number_after(&event, "for request ");
                // None of them ends before the last has begun.
                assert!(*number <= at_once, "{at_once}: {event}");
                open.push(body);
            }
            drop(open);
            until("the guests have noticed", || {
                container.usage().in_flight == 0
            })
            .await;
            numbers
        })
        .await;
    }
}

#[tokio::test]
async fn bodies_stream_both_ways_and_end_in_trailers() {
    let Some((container, _)) = streams(|_| {}).await else {
        return;
    };
    let (chunks, source) = tokio::sync::mpsc::channel::<Result<Frame<Bytes>, BoxError>>(1);
    let source = futures::stream::unfold(source, |mut source| async move {
        source.recv().await.map(|chunk| (chunk, source))
    });
    let request = http::Request::post("http://guest/echo")
        .body(Body::new(StreamBody::new(source)))
        .expect("a request");
    let exchange = async {
        let answer = container.handle(request).await.expect("an answer");
        let mut body = answer.into_body();
        for n in 0..20 {
            let chunk = format!("chunk {n};").repeat(100);
            let frame = Frame::data(Bytes::from(chunk.clone()));
            chunks.send(Ok(frame)).await.expect("the guest reads");
            let mut back = Vec::new();
            while back.len() < chunk.len() {
                let frame = body.frame().await.expect("more").expect("no error");
                back.extend_from_slice(frame.data_ref().expect("data"));
            }
            assert_eq!(back, chunk.to_uppercase().into_bytes());
        }
        drop(chunks);
        let last = body.frame().await.expect("trailers").expect("no error");
        let trailers = last.into_trailers().expect("trailers");
        assert_eq!(trailers["x-length"], "17000");
        assert!(body.frame().await.is_none());
    };
    tokio::time::timeout(LONG, exchange).await.expect("in time");
}

#[tokio::test]
async fn uploads_and_their_trailers_arrive_whole() {
    let Some((container, _)) = streams(|_| {}).await else {
        return;
    };
    let trailers = http::HeaderMap::from_iter([(
        http::HeaderName::from_static("x-sum"),
        http::HeaderValue::from_static("42"),
    )]);
    for (path, expect) in [("/upload", "33554432 bytes\nx-sum: 42\n"), ("/pass", "")] {
        let part = Bytes::from(vec![b'x'; 1 << 20]);
        let frames = (0..32).map(move |_| Ok(Frame::data(part.clone())));
        let frames = frames.chain([Ok(Frame::trailers(trailers.clone()))]);
        let body = StreamBody::new(futures::stream::iter(frames));
        let request = http::Request::post(format!("http://guest{path}"))
            .body(Body::new(body))
            .expect("a request");
        let response = container.handle(request).await.expect("an answer");
        let whole = response.into_body().collect().await.expect("a whole body");
        if expect.is_empty() {
            assert_eq!(whole.trailers().expect("trailers")["x-sum"], "42");
            assert_eq!(whole.to_bytes().len(), 32 << 20);
        } else {
            assert_eq!(whole.to_bytes(), expect);
        }
    }
    let (status, body) = read(container.handle(get("/bytes?n=5000000")).await.expect("ok")).await;
    assert_eq!((status, body.len()), (200, 5_000_000));
}

#[tokio::test]
async fn events_come_one_by_one() {
    let Some((container, _)) = streams(|_| {}).await else {
        return;
    };
    // The stream is long, so no event would arrive if the whole body were buffered.
    let response = container.handle(get("/events?n=3600&ms=100")).await;
    let response = response.expect("an answer");
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    let mut body = response.into_body();
    for n in 1..=2 {
        let text = format!("id: {n}\ndata: {n} of 3600 for request 1\n\n");
        assert_eq!(next(&mut body).await, text);
    }
}

#[tokio::test]
async fn an_answer_beyond_its_limit_breaks_off() {
    let Some((container, output)) = streams(|spec| spec.response_bytes_max = 1000).await else {
        return;
    };
    for (path, whole) in [("/bytes?n=1000", true), ("/bytes?n=1001", false)] {
        let answer = container.handle(get(path)).await.expect("the head");
        let body = answer.into_body().collect().await;
        assert_eq!(body.is_ok(), whole, "{path}");
        let told = output.stderr().contains("larger than 1000 bytes");
        assert_eq!(told, !whole, "{path}");
    }
}

#[tokio::test]
async fn an_answer_that_is_finished_stays_whole() {
    let Some((container, output)) = streams(|_| {}).await else {
        return;
    };
    // Repeated, because the timing of the guest's later panic varies.
    for round in 0..50 {
        let path = "/bytes?n=10000&then=panic";
        let response = container.handle(get(path)).await.expect("a head");
        if round == 0 {
            // In this round, the guest fails before the body is read.
            until("it has failed", || output.stderr().contains("wasm trap")).await;
        }
        let body = response.into_body().collect().await;
        assert_eq!(body.expect("all of it").to_bytes().len(), 10_000);
    }
}

#[tokio::test]
async fn half_an_answer_is_not_taken_for_a_whole_one() {
    let Some((container, _)) = streams(|_| {}).await else {
        return;
    };
    let response = container.handle(get("/events?n=3&ms=1&then=panic")).await;
    let body = response.expect("a head").into_body().collect().await;
    let error = body.expect_err("it fell over before the end").to_string();
    assert!(error.contains("wasm trap"), "{error}");
}

#[tokio::test]
async fn a_request_that_fails_is_told_why_and_the_next_one_works() {
    let Some((patient, output)) = streams(|_| {}).await else {
        return;
    };
    for (path, expect) in [
        ("/panic", "wasm trap: unreachable"),
        ("/alloc?mib=200", "out of memory: the guest holds"),
        ("/refuse", "the guest responded with an error"),
    ] {
        let error = ask(&patient, path).await;
        assert!(error.contains(expect), "{path}: {error:?}");
        assert!(output.stderr().contains(expect), "{path}: the log");
        let after = ask(&patient, "/healthz").await;
        assert_eq!(after, "ok\n", "after {path}");
    }

    let change = |spec: &mut ContainerSpec| spec.request_timeout = Duration::from_millis(300);
    let (hasty, output) = streams(change).await.expect("it was there before");
    let expect = "the guest did not respond within 300 ms";
    // With this short timeout, a healthy request may need retries on a busy machine.
    let is_well = async || while ask(&hasty, "/healthz").await != "ok\n" {};
    for path in ["/spin", "/hang"] {
        let error = ask(&hasty, path).await;
        assert!(error.contains(expect), "{path}: {error:?}");
        assert!(output.stderr().contains(expect), "{path}: the log");
        let after = tokio::time::timeout(LONG, is_well()).await;
        after.unwrap_or_else(|_| panic!("after {path}"));
    }
    // A body that outlasts the timeout is aborted.
    let begun = async {
        loop {
            if let Ok(response) = hasty.handle(get("/events?n=1000&ms=20")).await {
                return response;
            }
        }
    };
    let response = tokio::time::timeout(LONG, begun).await.expect("a head");
    let body = response.into_body().collect().await;
    let error = body.expect_err("no whole body").to_string();
    assert!(error.contains("within 300 ms"), "{error}");
    for container in [patient, hasty] {
        container.stop(LONG).await;
        assert_eq!(container.usage().memory_bytes, 0);
    }
}

#[tokio::test]
async fn a_guest_that_computes_holds_nobody_up() {
    let Some((container, _)) = streams(|_| {}).await else {
        return;
    };
    let spinning = tokio::spawn({
        let container = container.clone();
        async move { container.handle(get("/spin")).await.map(drop) }
    });
    until("it spins", || container.usage().requests == 1).await;
    for _ in 0..20 {
        assert_eq!(ask(&container, "/healthz").await, "ok\n");
    }
    spinning.abort();
    container.kill();
    assert_eq!(ended(&container).await.code, 137);
    let after = container.handle(get("/")).await.map(drop);
    assert!(matches!(after, Err(HandleError::Stopped)), "{after:?}");
}

#[tokio::test]
async fn idle_sandboxes_make_room_for_others() {
    let Some(wasm) = example_bytes("streams") else {
        return;
    };
    let (runtime, _dir) = small_runtime();
    let image = runtime.prepare(wasm).await.expect("an image");
    let output = Arc::new(Recorder::default());
    // More containers than there are sandboxes, and each keeps a warm one.
    let mut containers = Vec::new();
    for n in 0..runtime.plan().slots + 10 {
        let container = runtime.start(spec(&image, Entry::Http, &output)).await;
        let container = container.expect("a container");
        assert_eq!(ask(&container, "/healthz").await, "ok\n", "{n}");
        containers.push(container);
    }
}

#[tokio::test]
async fn requests_go_out() {
    let change = |spec: &mut ContainerSpec| {
        spec.network = Arc::new(MockNetwork(
            |request: &http::Request<()>, _: &[u8]| match request.uri().to_string().as_str() {
                "http://web/cookies" => Ok(http::Response::new(full("ginger snaps"))),
                _ => Err(OutboundError::ConnectionRefused),
            },
        ));
    };
    let Some((container, _)) = streams(change).await else {
        return;
    };
    for (url, expect) in [
        ("http://web/cookies", "ginger snaps"),
        ("http://web/", "ConnectionRefused"),
    ] {
        let text = ask(&container, &format!("/fetch?url={url}")).await;
        assert!(text.contains(expect), "{url}: {text}");
    }
}

#[tokio::test]
async fn commands_run_to_their_end() {
    let Some(image) = example("streams").await else {
        return;
    };
    for (args, code, printed) in [
        (&["streams"][..], 0, "0 words\n"),
        (&["streams", "one", "two"], 0, "2 words\none\ntwo\n"),
        (&["streams", "fail"], 1, "1 words\nfail\n"),
    ] {
        let args = args.iter().map(|word| (*word).to_owned()).collect();
        let (exit, output) = run(&image, |spec| spec.args = args).await;
        assert_eq!(
            (exit.code, output.stdout().as_str()),
            (code, printed),
            "{exit}"
        );
        let completed = exit.reason == ExitReason::Completed;
        assert_eq!(completed, code == 0, "{exit}");
    }
}

#[test]
fn reuse_is_bounded_by_default() {
    let Reuse { requests, at_once } = Reuse::default();
    assert!(at_once <= requests && requests <= 1_000);
}
