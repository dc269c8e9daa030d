//! Hostile HTTP guests: traps at every stage, servers that never start, endless headers and slow
//! bodies. Each must fail only its own request, with a reason, and leak nothing. The next request
//! gets a new sandbox.

use crate::common::{LONG, Recorder, ended, example, get, image, spec, start};
use bytes::Bytes;
use euston_sandbox::{Body, BoxError, Entry, HandleError};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;
use std::time::Duration;

/// The misbehaving parts of a server; the rest does nothing.
#[derive(Clone, Copy, Default)]
struct Server {
    /// Additional functions and globals.
    more: &'static str,
    /// The bodies of the handler and of its post-return function.
    handle: &'static str,
    post_return: &'static str,
    /// The body of the function through which the host allocates guest memory.
    realloc: &'static str,
}

/// A component that may ask for random bytes and make headers.
fn server(server: Server) -> String {
    let Server {
        more,
        handle,
        post_return,
        realloc,
    } = server;
    let realloc = match realloc {
        "" => "(i32.const 1024)",
        other => other,
    };
    format!(
        r#"(component
            (import "wasi:http/types@0.2.0" (instance $types
                (export "incoming-request" (type (sub resource)))
                (export "response-outparam" (type (sub resource)))
                (export "fields" (type $fields (sub resource)))
                (type $e (variant (case "invalid-syntax") (case "forbidden") (case "immutable")))
                (export "header-error" (type $error (eq $e)))
                (export "[constructor]fields" (func (result (own $fields))))
                (export "[method]fields.append" (func (param "self" (borrow $fields))
                    (param "name" string) (param "value" (list u8)) (result (result (error $error)))))))
            (import "wasi:random/random@0.2.0" (instance $random
                (export "get-random-bytes" (func (param "len" u64) (result (list u8))))))
            (alias export $types "incoming-request" (type $request))
            (alias export $types "response-outparam" (type $out))
            (core module $memory
                (memory (export "memory") 2)
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) {realloc}))
            (core instance $memory (instantiate $memory))
            (alias core export $memory "memory" (core memory $mem))
            (alias core export $memory "realloc" (core func $realloc))
            (core func $random (canon lower (func $random "get-random-bytes") (memory $mem) (realloc $realloc)))
            (core func $fields (canon lower (func $types "[constructor]fields")))
            (core func $append (canon lower (func $types "[method]fields.append") (memory $mem)))
            (core module $main
                (import "host" "memory" (memory 2))
                (import "host" "random" (func $random (param i64 i32)))
                (import "host" "fields" (func $fields (result i32)))
                (import "host" "append" (func $append (param i32 i32 i32 i32 i32 i32)))
                {more}
                (func (export "handle") (param i32 i32) {handle})
                (func (export "post-return") {post_return}))
            (core instance $main (instantiate $main (with "host" (instance
                (export "memory" (memory $mem))
                (export "random" (func $random))
                (export "fields" (func $fields))
                (export "append" (func $append))))))
            (func $handle (param "request" (own $request)) (param "response-out" (own $out))
                (canon lift (core func $main "handle") (post-return (core func $main "post-return"))))
            (instance $exports (export "handle" (func $handle)))
            (export "wasi:http/incoming-handler@0.2.0" (instance $exports)))"#
    )
}

#[tokio::test]
async fn a_trap_in_every_place_fails_one_request() {
    let none = Server::default();
    let unreachable = "wasm trap: unreachable instruction executed";
    for (name, text, expect) in [
        (
            "when it begins",
            Server {
                more: "(func $init unreachable) (start $init)",
                ..none
            },
            unreachable,
        ),
        (
            "in its handler",
            Server {
                handle: "unreachable",
                ..none
            },
            unreachable,
        ),
        (
            "when the host asks it for memory",
            Server {
                handle: "(call $random (i64.const 8) (i32.const 64))",
                realloc: "unreachable",
                ..none
            },
            unreachable,
        ),
        (
            "with an answer that is not in its memory",
            Server {
                handle: "(call $random (i64.const 8) (i32.const 64))",
                realloc: "(i32.const 0x7ffffff0)",
                ..none
            },
            "memory",
        ),
        (
            "when it has returned",
            Server {
                post_return: "unreachable",
                ..none
            },
            unreachable,
        ),
        (
            "with one header too large",
            Server {
                handle: "(call $append (call $fields) (i32.const 0) (i32.const 8)
                    (i32.const 0) (i32.const 131072) (i32.const 64))",
                more: "(func $init (memory.fill (i32.const 0) (i32.const 97) (i32.const 131072)))
                    (start $init)",
                ..none
            },
            "total size of fields exceeds limit",
        ),
        (
            "when it never begins",
            Server {
                more: "(func $init (loop (br 0))) (start $init)",
                ..none
            },
            "the guest did not respond within 300 ms",
        ),
    ] {
        let image = image(&server(text)).await;
        let output = Arc::new(Recorder::default());
        let mut spec = spec(&image, Entry::Http, &output);
        if name == "when it never begins" {
            spec.request_timeout = Duration::from_millis(300);
        }
        let container = start(spec).await;
        for _ in 0..2 {
            let answer = tokio::time::timeout(LONG, container.handle(get("/"))).await;
            let error = match answer.expect("an answer in time") {
                Ok(_) => panic!("{name}: it answered"),
                Err(error) => error.to_string(),
            };
            assert!(error.contains(expect), "{name}: {error:?}");
        }
        assert_eq!(container.exit(), None, "{name}");
        container.stop(LONG).await;
        assert_eq!(ended(&container).await.code, 0, "{name}");
        assert_eq!(container.usage().memory_bytes, 0, "{name}");
    }
}

/// Each header is small, and so is each message; together they would take half a gigabyte of the node's own memory.
#[tokio::test]
async fn headers_of_all_messages_together_are_bounded() {
    let hoarder = Server {
        // Appends until it fails; the result is at address 131000, 1 for an error. Then traps with
        // the number of successful appends.
        handle: "(local $made i32) (local $fields i32)
            (memory.fill (i32.const 0) (i32.const 97) (i32.const 130000))
            (loop $next
                (local.set $fields (call $fields))
                (call $append (local.get $fields) (i32.const 0) (i32.const 8)
                    (i32.const 0) (i32.const 100000) (i32.const 131000))
                (if (i32.eqz (i32.load8_u (i32.const 131000)))
                    (then
                        (local.set $made (i32.add (local.get $made) (i32.const 1)))
                        (br_if $next (i32.lt_u (local.get $made) (i32.const 1000))))))
            (if (i32.lt_u (local.get $made) (i32.const 200)) (then (call $stopped)))
            unreachable",
        more: "(func $stopped unreachable)",
        ..Server::default()
    };
    let image = image(&server(hoarder)).await;
    let output = Arc::new(Recorder::default());
    let container = start(spec(&image, Entry::Http, &output)).await;
    match container.handle(get("/")).await.map(drop) {
        Err(HandleError::Trap(what)) => assert!(what.contains("in stopped"), "{what}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_body_that_never_comes_ends_with_the_time_of_its_request() {
    let Some(image) = example("hello").await else {
        return;
    };
    let output = Arc::new(Recorder::default());
    let mut spec = spec(&image, Entry::Http, &output);
    spec.request_timeout = Duration::from_millis(500);
    let container = start(spec).await;
    let first = Frame::data(Bytes::from_static(b"a"));
    let frames = futures::stream::iter([Ok::<_, BoxError>(first)]);
    let frames = futures::StreamExt::chain(frames, futures::stream::pending());
    let request = http::Request::post("http://guest/echo")
        .body(Body::new(StreamBody::new(frames)))
        .expect("a request");
    let exchange = async {
        // On a busy machine there may be no head within the time.
        let body = container.handle(request).await?.into_body();
        body.collect().await.map(drop).map_err(|error| {
            let error = error.to_string();
            HandleError::BadResponse(error)
        })
    };
    let error = tokio::time::timeout(LONG, exchange).await.expect("in time");
    let error = error.expect_err("no whole answer").to_string();
    assert!(error.contains("within 500 ms"), "{error}");
    crate::common::until("it is gone", || container.usage().in_flight == 0).await;
    assert_eq!(container.usage().memory_bytes, 0);
}
