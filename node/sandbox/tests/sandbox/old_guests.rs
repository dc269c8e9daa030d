//! Guests for earlier conventions: Spin 1's ABI, WASI's 2023 release candidates, and commands that run for each request.

#![allow(clippy::unwrap_used)] // here a failed unwrap is a failed test

use crate::common::{MockNetwork, Recorder, get, image, read, runtime, spec, until};
use crate::keyvalue::Memory;
use bytes::Bytes;
use euston_sandbox::{
    Body, Container, ContainerSpec, Entry, Extensions, Gateway, Message, OutboundError, full,
};
use http::request::Parts;
use http::{Request, Response};
use std::io::Write;
use std::sync::Arc;

/// A module for Spin 1 whose handler runs `code`, and returns the response at address 16: status 200, no headers, and the
/// body that the words at 36 and 40 describe. As LLVM links it, each export first runs a constructor that calls the host.
fn spin1(imports: &str, code: &str) -> String {
    format!(
        r#"(module {imports}
        (import "wasi_snapshot_preview1" "environ_sizes_get" (func $sizes (param i32 i32) (result i32)))
        (memory (export "memory") 32)
        (global $next (mut i32) (i32.const 1024))
        (data (i32.const 16) "\c8\00\00\00" "\00\00\00\00\00\00\00\00\00\00\00\00" "\01")
        (data (i32.const 64) "default")
        (func $constructors (drop (call $sizes (i32.const 0) (i32.const 4))))
        (func (export "_start") unreachable)
        (func (export "canonical_abi_realloc") (param i32 i32 i32) (param $size i32) (result i32)
            (call $constructors)
            (global.get $next)
            (global.set $next (i32.and (i32.add (i32.add (global.get $next) (local.get $size)) (i32.const 7)) (i32.const -8))))
        (func (export "handle-redis-message") (param i32) (param $length i32) (result i32)
            (call $constructors)
            (i32.store8 (i32.const 8) (i32.eqz (local.get $length)))
            (i32.const 8))
        (func (export "handle-http-request") (param $method i32) (param $uri i32) (param $uri_length i32)
            (param i32 i32 i32 i32 i32) (param $body i32) (param $length i32) (result i32)
            (call $constructors)
            (i32.store (i32.const 36) (local.get $body))
            (i32.store (i32.const 40) (local.get $length))
            {code}
            (i32.const 16)))"#
    )
}

async fn serve(
    text: &str,
    extensions: Extensions,
    change: impl FnOnce(&mut ContainerSpec),
) -> (Container, Arc<Recorder>) {
    let output = Arc::new(Recorder::default());
    let mut spec = spec(&image(text).await, Entry::Http, &output);
    change(&mut spec);
    (
        runtime().start_with(spec, extensions).await.unwrap(),
        output,
    )
}

/// The status and the body, or the error.
async fn send(container: &Container, method: &str, path: &str, body: impl Into<Bytes>) -> String {
    let request = Request::builder().method(method).uri(path);
    match container.handle(request.body(full(body)).unwrap()).await {
        Ok(response) => {
            let (status, body) = read(response).await;
            format!("{status} {body}")
        }
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn a_module_for_spin_1_handles_requests_and_messages() {
    let limit = |spec: &mut ContainerSpec| spec.memory_limit_bytes = Some(4 << 20);
    let (container, _) = serve(&spin1("", ""), Extensions::default(), limit).await;
    assert_eq!(send(&container, "PUT", "/", "oat").await, "200 oat");
    assert_eq!(send(&container, "TRACE", "/", "").await, "405 ");
    let large = send(&container, "PUT", "/", vec![0; 3 << 20]).await;
    assert!(large.starts_with("413 "), "{large}");
    let component = &container.components()[0];
    assert!(component.deliver(Message::Redis(vec![1])).await.is_ok());
    assert!(component.deliver(Message::Redis(Vec::new())).await.is_err());
}

#[tokio::test]
async fn a_malformed_response_of_spin_1_fails_only_its_request() {
    let store = |at: u32, value: i32| format!("(i32.store (i32.const {at}) (i32.const {value}))");
    // One header, whose name is the request's body.
    let header = [store(20, 1), store(24, 36), store(28, 1)].concat();
    for (code, expect) in [
        (store(16, 99), "its status is 99"),
        (store(16, 601), "its status is 601"),
        (store(16, 103), "not a final one"),
        (store(36, -8), "out of bounds"),
        (store(20, 7), "discriminant"),
        (header, r#"its header "a b" is invalid"#),
    ] {
        let code = format!("(if (local.get $length) (then {code}))");
        let (container, output) = serve(&spin1("", &code), Extensions::default(), |_| {}).await;
        let failed = send(&container, "POST", "/", "a b").await;
        assert!(failed.contains(expect), "{failed}");
        assert!(output.stderr().contains(expect), "{}", output.stderr());
        assert_eq!(send(&container, "POST", "/", "").await, "200 ");
    }
}

#[tokio::test]
async fn spin_1_reaches_todays_backends() {
    let imports = r#"
        (import "spin-config" "get-config" (func $config (param i32 i32 i32)))
        (import "key-value" "open" (func $open (param i32 i32 i32)))
        (import "key-value" "set" (func $set (param i32 i32 i32 i32 i32 i32)))
        (import "key-value" "get" (func $get (param i32 i32 i32 i32)))
        (import "wasi-outbound-http" "request" (func $request (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))"#;
    // Stores a variable, reads it back and posts it to the URL in the body. Responds with the result, or 400 plus its error.
    let code = "
        (call $config (i32.const 64) (i32.const 7) (i32.const 128))
        (call $open (i32.const 64) (i32.const 7) (i32.const 160))
        (call $set (i32.load (i32.const 164)) (i32.const 64) (i32.const 1) (i32.load (i32.const 132)) (i32.load (i32.const 136)) (i32.const 192))
        (call $get (i32.load (i32.const 164)) (i32.const 64) (i32.const 1) (i32.const 192))
        (call $request (i32.const 1) (local.get $body) (local.get $length) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)
            (i32.const 1) (i32.load (i32.const 196)) (i32.load (i32.const 200)) (i32.const 224))
        (if (i32.eqz (i32.load8_u (i32.const 224))) (then (return (i32.const 228))))
        (i32.store (i32.const 16) (i32.add (i32.const 400) (i32.load8_u (i32.const 228))))";
    let network = MockNetwork(|request: &Request<()>, body: &[u8]| {
        if request.uri().host() != Some("shop") {
            return Err(OutboundError::Denied("not the shop".to_owned()));
        }
        let text = format!(
            "{} {:?} {}",
            request.method(),
            request.headers()["host"],
            body.escape_ascii()
        );
        Ok(Response::<Body>::new(full(text)))
    });
    let extensions = Extensions {
        variables: [("default".to_owned(), "rye".to_owned())].into(),
        ..Extensions::default()
    };
    let (container, _) = serve(&spin1(imports, code), extensions, |spec| {
        spec.key_value = Some(Arc::new(Memory::default()));
        spec.network = Arc::new(network);
    })
    .await;
    for (url, expect) in [
        ("http://shop/", r#"200 POST "shop" rye"#),
        ("http://bank/", "401 http://bank/"),
        ("ftp://shop/", "402 ftp://shop/"),
    ] {
        assert_eq!(send(&container, "POST", "/", url).await, expect);
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn spin_1_follows_redirects_decompresses_and_percent_encodes() {
    let imports = r#"(import "wasi-outbound-http" "request" (func $request (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))"#;
    // Gets the URL in the body. Responds with the result, or 400 plus its error.
    let code = "
        (call $request (i32.const 0) (local.get $body) (local.get $length) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)
            (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 224))
        (if (i32.eqz (i32.load8_u (i32.const 224))) (then (return (i32.const 228))))
        (i32.store (i32.const 16) (i32.add (i32.const 400) (i32.load8_u (i32.const 228))))
        (i32.store (i32.const 40) (i32.const 0))";
    let network = MockNetwork(|request: &Request<()>, _: &[u8]| {
        if request.uri().host() != Some("shop") {
            return Err(OutboundError::Denied("not the shop".to_owned()));
        }
        assert_eq!(request.headers()["accept-encoding"], "gzip");
        let moved = |to: &str| {
            Response::builder()
                .status(301)
                .header("location", to)
                .body(full(""))
        };
        let packed = |body: Vec<u8>| {
            Response::builder()
                .header("content-encoding", "gzip")
                .body(full(body))
        };
        let response = match request.uri().path() {
            "/old" => moved("/packed"),
            "/away" => moved("http://bank/"),
            "/loop" => moved("/loop"),
            "/packed" => packed([gzip(b"o"), gzip(b"at")].concat()),
            "/empty" => packed(Vec::new()),
            "/cut" => packed(gzip(b"oat")[..14].to_vec()),
            "/large" => packed(gzip(&vec![0; 5 << 20])),
            _ => Response::builder().body(full(request.uri().to_string())),
        };
        Ok(response.unwrap())
    });
    let (container, output) = serve(&spin1(imports, code), Extensions::default(), |spec| {
        spec.memory_limit_bytes = Some(8 << 20);
        spec.network = Arc::new(network);
    })
    .await;
    for (path, expect, log) in [
        ("/grün?ü", "200 http://shop/gr%C3%BCn?%C3%BC", ""),
        ("/a%20b", "200 http://shop/a%20b", ""),
        ("/old", "200 oat", ""),
        ("/empty", "200 ", ""),
        ("/away", "401 ", ""),
        ("/loop", "404 ", "redirected more than 10 times"),
        ("/cut", "404 ", "cannot decompress"),
        ("/large", "404 ", "it is larger than 4194304 bytes"),
    ] {
        let url = format!("http://shop{path}");
        assert_eq!(send(&container, "POST", "/", url).await, expect);
        assert!(output.stderr().contains(log), "{}", output.stderr());
    }
}

#[tokio::test]
async fn the_size_of_a_call_follows_the_memory_limit() {
    let code =
        "(drop (memory.grow (i32.const 320))) (i32.store (i32.const 40) (i32.const 20971520))";
    for (limit_mib, expect) in [
        (64, "200 "),
        (36, "more than 18 MiB to the host in one call"),
    ] {
        let limit = |spec: &mut ContainerSpec| spec.memory_limit_bytes = Some(limit_mib << 20);
        let (container, _) = serve(&spin1("", code), Extensions::default(), limit).await;
        let response = send(&container, "GET", "/", "").await;
        assert!(response.contains(expect), "{response:.200}");
    }
}

#[tokio::test]
async fn the_copy_of_an_argument_counts_towards_the_memory_limit_during_its_call() {
    let imports = r#"(import "wasi-outbound-http" "request" (func $request (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))"#;
    // The guest has 12 MiB, and posts 10 MiB of them twice.
    let post = "(call $request (i32.const 1) (local.get $body) (local.get $length) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)
        (i32.const 1) (i32.const 0) (i32.const 10485760) (i32.const 224))";
    let guest = spin1(
        imports,
        &format!("(drop (memory.grow (i32.const 160))) {post} {post}"),
    );
    for (limit_mib, expect) in [(24, "200 "), (20, "out of memory")] {
        let (container, _) = serve(&guest, Extensions::default(), |spec| {
            spec.memory_limit_bytes = Some(limit_mib << 20);
            spec.network = Arc::new(MockNetwork(|_: &Request<()>, _: &[u8]| {
                Ok(Response::new(full("")))
            }));
        })
        .await;
        let response = send(&container, "POST", "/", "http://shop/").await;
        assert!(response.contains(expect), "{response:.200}");
    }
}

/// Responds with status 203, which in this candidate is an argument of the constructor.
const WASI_2023_10_18: &str = r#"(component
    (import "wasi:http/types@0.2.0-rc-2023-10-18" (instance $http
        (export "fields" (type $fields (sub resource)))
        (export "incoming-request" (type (sub resource)))
        (export "outgoing-response" (type $response (sub resource)))
        (export "response-outparam" (type $out (sub resource)))
        (type $cases (variant (case "invalid-url" string) (case "timeout-error" string) (case "protocol-error" string) (case "unexpected-error" string)))
        (export "error" (type $error (eq $cases)))
        (export "[constructor]fields" (func (param "entries" (list (tuple string (list u8)))) (result (own $fields))))
        (export "[constructor]outgoing-response" (func (param "status-code" u16) (param "headers" (borrow $fields)) (result (own $response))))
        (export "[static]response-outparam.set" (func (param "param" (own $out)) (param "response" (result (own $response) (error $error)))))))
    (import "wasi:http/types@0.2.0" (instance
        (export "fields" (type $fields (sub resource)))
        (export "[constructor]fields" (func (result (own $fields))))))
    (alias export $http "incoming-request" (type $request))
    (alias export $http "response-outparam" (type $out))
    (core module $memory (memory (export "memory") 1) (data (i32.const 0) "\10\00\00\00\01\00\00\00\11\00\00\00\01\00\00\00ab"))
    (core instance $memory (instantiate $memory))
    (alias core export $memory "memory" (core memory $shared))
    (core func $fields (canon lower (func $http "[constructor]fields") (memory $shared)))
    (core func $response (canon lower (func $http "[constructor]outgoing-response")))
    (core func $set (canon lower (func $http "[static]response-outparam.set") (memory $shared)))
    (core module $code
        (import "" "fields" (func $fields (param i32 i32) (result i32)))
        (import "" "response" (func $response (param i32 i32) (result i32)))
        (import "" "set" (func $set (param i32 i32 i32 i32 i32)))
        (func (export "handle") (param i32) (param $out i32)
            (call $set (local.get $out) (i32.const 0) (call $response (i32.const 203) (call $fields (i32.const 0) (i32.const 1))) (i32.const 0) (i32.const 0))))
    (core instance $code (instantiate $code (with "" (instance
        (export "fields" (func $fields)) (export "response" (func $response)) (export "set" (func $set))))))
    (func $handle (param "request" (own $request)) (param "response-out" (own $out)) (canon lift (core func $code "handle")))
    (instance $handler (export "handle" (func $handle)))
    (export "wasi:http/incoming-handler@0.2.0-rc-2023-10-18" (instance $handler)))"#;

#[tokio::test]
async fn a_2023_candidate_of_wasi_runs_beside_the_release() {
    let (container, _) = serve(WASI_2023_10_18, Extensions::default(), |_| {}).await;
    let response = container.handle(get("/")).await.unwrap();
    assert_eq!(response.status(), 203);
    assert_eq!(response.headers()["a"], "b");

    let invalid = WASI_2023_10_18.replace("i32.const 203", "i32.const 7");
    let (container, _) = serve(&invalid, Extensions::default(), |_| {}).await;
    let failed = send(&container, "GET", "/", "").await;
    assert!(failed.contains("7 is not a status code"), "{failed}");
}

/// Passes the path as the only argument and as two variables, and responds with the output.
struct Plain;

impl Gateway for Plain {
    fn args(&self, request: &Parts) -> Vec<String> {
        vec![request.uri.path().to_owned()]
    }

    fn env(&self, request: &Parts, _: usize) -> Vec<(String, String)> {
        let variable = |name: &str| (name.to_owned(), request.uri.path().to_owned());
        vec![variable("A"), variable("B")]
    }

    fn response(&self, output: &Bytes) -> Result<Response<Bytes>, String> {
        Ok(Response::new(output.clone()))
    }
}

/// Writes 8 bytes of its input, 4 of its arguments and 12 of its environment, and then runs `code`.
fn script(entry: &str, code: &str) -> String {
    format!(
        r#"(module
        (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "args_get" (func $args (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "environ_get" (func $env (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (memory (export "memory") 1)
        (data (i32.const 0) "\40\00\00\00\08\00\00\00" "\40\00\00\00\18\00\00\00")
        (func $print (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 16))))
        (func $main
            (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 16)))
            (drop (call $args (i32.const 16) (i32.const 72)))
            (drop (call $env (i32.const 16) (i32.const 76)))
            (call $print)
            {code})
        {entry})"#
    )
}

#[tokio::test]
async fn a_command_behind_a_gateway_runs_for_each_request() {
    let exported = r#"(export "_start" (func $main))"#;
    let written = "200 the body/ab\0A=own\0B=/ab\0";
    for (entry, code, expect) in [
        (exported, "", written),
        ("(start $main)", "", written),
        (exported, "(call $exit (i32.const 0))", written),
        (exported, "(call $exit (i32.const 3))", "exited with code 3"),
        (
            exported,
            "(loop (call $print) (br 0))",
            "larger than 1000 bytes",
        ),
    ] {
        let extensions = Extensions {
            gateway: Some(Arc::new(Plain)),
            ..Extensions::default()
        };
        let (container, output) = serve(&script(entry, code), extensions, |spec| {
            spec.env = vec![("A".to_owned(), "own".to_owned())];
            spec.response_bytes_max = 1000;
        })
        .await;
        for _ in 0..2 {
            let response = send(&container, "POST", "/ab", "the body").await;
            assert!(response.contains(expect), "{code}: {response:?}");
        }
        assert_eq!(output.stdout(), "", "the response is not logged");
        until("no memory is held", || container.usage().memory_bytes == 0).await;
    }
}
