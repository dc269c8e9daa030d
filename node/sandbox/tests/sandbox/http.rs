//! HTTP containers whose guests misbehave; those that behave are in examples.rs.

use crate::common::{
    LONG, Recorder, ended, example, get, image, small_runtime, spec, start, until, wat,
};
use euston_sandbox::{ContainerSpec, Entry, ExitReason, HandleError, Queue};
use http_body_util::BodyExt;
use std::sync::Arc;
use std::time::Duration;

/// A component whose handler has this body.
fn handler(memory: &str, body: &str) -> String {
    format!(
        r#"(component
            (import "wasi:http/types@0.2.0" (instance $types
                (export "incoming-request" (type (sub resource)))
                (export "response-outparam" (type (sub resource)))))
            (alias export $types "incoming-request" (type $request))
            (alias export $types "response-outparam" (type $out))
            (core module $m
                (memory (export "memory") {memory})
                (func $handle (export "handle") (param i32 i32) {body}))
            (core instance $i (instantiate $m))
            (func $handle (param "request" (own $request)) (param "response-out" (own $out))
                (canon lift (core func $i "handle")))
            (instance $exports (export "handle" (func $handle)))
            (export "wasi:http/incoming-handler@0.2.0" (instance $exports)))"#
    )
}

async fn serve(
    memory: &str,
    body: &str,
    change: impl FnOnce(&mut ContainerSpec),
) -> (euston_sandbox::Container, Arc<Recorder>) {
    let image = image(&handler(memory, body)).await;
    let output = Arc::new(Recorder::default());
    let mut spec = spec(&image, Entry::Http, &output);
    change(&mut spec);
    (start(spec).await, output)
}

#[tokio::test]
async fn a_failing_handler_fails_its_request_and_nothing_else() {
    for (name, memory, body, expect) in [
        (
            "traps",
            "1",
            "unreachable",
            "wasm trap: unreachable instruction executed",
        ),
        (
            "says nothing",
            "1",
            "",
            "the guest returned without setting a response",
        ),
        (
            "takes too much",
            "1",
            "(drop (memory.grow (i32.const 5000)))",
            "out of memory: the guest holds 64 KiB and requested",
        ),
        ("starts too large", "2000", "", "out of memory"),
        (
            "never answers",
            "1",
            "(loop (br 0))",
            "the guest did not respond within 200 ms",
        ),
    ] {
        let (container, output) = serve(memory, body, |spec| {
            // The others fail when it is their turn, which may take long on a busy machine.
            if name == "never answers" {
                spec.request_timeout = Duration::from_millis(200);
            }
        })
        .await;
        for _ in 0..3 {
            let answer = tokio::time::timeout(LONG, container.handle(get("/"))).await;
            let error = match answer.expect("an answer in time") {
                Ok(_) => panic!("{name}: it answered"),
                Err(error) => error.to_string(),
            };
            assert!(error.contains(expect), "{name}: {error:?}");
        }
        assert!(
            output.stderr().contains(expect),
            "{name}: {:?}",
            output.stderr()
        );
        assert_eq!(container.exit(), None, "{name}");
        let usage = container.usage();
        assert_eq!(usage.requests, 3, "{name}");
        container.stop(LONG).await;
        let exit = ended(&container).await;
        assert_eq!(
            (exit.code, &exit.reason),
            (0, &ExitReason::Completed),
            "{name}: {exit}"
        );
        assert_eq!(container.usage().memory_bytes, 0, "{name}");
        let after = container.handle(get("/")).await.map(drop);
        assert!(
            matches!(after, Err(HandleError::Stopped)),
            "{name}: {after:?}"
        );
    }
}

#[tokio::test]
async fn beyond_its_queue_a_container_is_busy() {
    let (container, _) = serve("1", "(loop (br 0))", |spec| {
        spec.max_concurrent_requests = 2;
        spec.queue = Some(Queue {
            length: 8,
            patience: LONG,
        });
    })
    .await;
    let mut requests = Vec::new();
    for _ in 0..10 {
        let container = container.clone();
        requests.push(tokio::spawn(async move {
            container.handle(get("/")).await.map(drop)
        }));
    }
    crate::common::until("two run and eight wait", || {
        let usage = container.usage();
        usage.requests == 2 && usage.in_flight == 10
    })
    .await;
    match container.handle(get("/")).await.map(drop) {
        Err(HandleError::Busy { retry_after }) => assert_eq!(retry_after, Duration::from_secs(1)),
        other => panic!("{other:?}"),
    }
    // After a kill, every request fails, including queued ones.
    container.kill();
    for request in requests {
        let answer = request.await.expect("a task");
        assert!(matches!(answer, Err(HandleError::Stopped)), "{answer:?}");
    }
    assert_eq!(ended(&container).await.code, 137);
}

#[tokio::test]
async fn a_server_can_go_on_after_its_end() {
    let (container, _) = serve("1", "", |_| {}).await;
    container.stop(LONG).await;
    let output: Arc<Recorder> = Arc::default();
    let again = container.again(output, Arc::default()).expect("a server");
    for (container, runs) in [(&again, true), (&container, false), (&again, true)] {
        let answer = container.handle(get("/")).await.map(drop);
        let expected = match &answer {
            // The error for a guest that returns without a response.
            Err(HandleError::BadResponse(_)) => runs,
            Err(HandleError::Stopped) => !runs,
            _ => false,
        };
        assert!(expected, "{answer:?}");
    }
}

#[tokio::test]
async fn a_handler_whose_caller_left_runs_until_its_timeout() {
    let short = |spec: &mut ContainerSpec| spec.request_timeout = Duration::from_millis(300);
    let (container, output) = serve("1", "(loop (br 0))", short).await;
    let request = tokio::spawn({
        let container = container.clone();
        async move { container.handle(get("/")).await.map(drop) }
    });
    until("it runs", || container.usage().requests == 1).await;
    request.abort();
    until("it times out", || output.stderr().contains("within 300 ms")).await;
    until("it is gone", || {
        container.usage().in_flight == 0 && container.unattended() == 0
    })
    .await;
}

#[tokio::test]
async fn a_drain_that_takes_too_long_is_cut_off() {
    let (container, _) = serve("1", "(loop (br 0))", |_| {}).await;
    let request = tokio::spawn({
        let container = container.clone();
        async move { container.handle(get("/")).await.map(drop) }
    });
    crate::common::until("it runs", || container.usage().requests == 1).await;
    container.stop(Duration::from_millis(10)).await;
    let exit = ended(&container).await;
    assert_eq!(
        (exit.code, &exit.reason),
        (137, &ExitReason::Stopped),
        "{exit}"
    );
    assert!(exit.message.contains("1 requests were aborted"), "{exit}");
    let answer = request.await.expect("a task");
    assert!(matches!(answer, Err(HandleError::Stopped)), "{answer:?}");
}

#[tokio::test]
async fn containers_that_take_all_they_can_leave_room_for_others() {
    let (runtime, _dir) = small_runtime();
    let slots = u64::from(runtime.plan().slots);
    let serve = async |namespace: &str, body: &str| {
        let image = runtime.prepare(wat(&handler("1", body))).await;
        let output = Arc::new(Recorder::default());
        let mut spec = spec(&image.expect("an image"), Entry::Http, &output);
        // Use the default queue.
        spec.queue = None;
        let runtime = runtime.for_tenant(&euston_shares::Tenant::namespace(namespace));
        runtime.start(spec).await.expect("a container")
    };
    let mut greedy = Vec::new();
    let mut requests = tokio::task::JoinSet::new();
    for _ in 0..slots {
        let container = serve("greedy", "(loop (br 0))").await;
        greedy.push(container.clone());
        requests.spawn(async move { container.handle(get("/")).await.map(drop) });
    }
    crate::common::until("they have what they may", || {
        runtime.usage().sandboxes == slots * 7 / 8
    })
    .await;
    let modest = serve("quiet", "").await;
    for _ in 0..3 {
        let answer = modest.handle(get("/")).await.map(drop);
        assert!(
            matches!(answer, Err(HandleError::BadResponse(_))),
            "it ran: {answer:?}"
        );
    }
    greedy.iter().for_each(|container| container.kill());
    while let Some(answer) = requests.join_next().await {
        // Some timed out in the queue.
        let answer = answer.expect("a task");
        let expected = matches!(answer, Err(HandleError::Stopped | HandleError::Busy { .. }));
        assert!(expected, "{answer:?}");
    }
}

#[tokio::test]
async fn a_guest_can_flush_a_body_that_was_read_up_to_its_length_and_dropped() {
    let Some(hello) = example("hello").await else {
        return;
    };
    let output = Arc::new(Recorder::default());
    let mut spec = spec(&hello, Entry::Http, &output);
    // The response fills the send buffer, so the guest pauses in its flush.
    spec.env = vec![("A".to_owned(), "a".repeat((2 << 20) - 1000))];
    let container = start(spec).await;
    for _ in 0..20 {
        let response = container.handle(get("/env")).await.unwrap();
        let length = response.headers()["content-length"].to_str().unwrap();
        let mut unread: usize = length.parse().unwrap();
        let mut body = response.into_body();
        while unread > 0 {
            let frame = body.frame().await.unwrap().unwrap();
            unread -= frame.into_data().unwrap().len();
        }
        drop(body);
        until("the guest ends", || container.usage().in_flight == 0).await;
    }
    assert_eq!(output.stderr(), "");
}
