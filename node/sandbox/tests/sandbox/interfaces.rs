//! Guests that were built for other hosts: Spin and wasmCloud.

use crate::common::{example, image, run, wat};
use euston_sandbox::check;
use std::path::Path;

/// A command that has these imports and succeeds.
fn command(imports: &str) -> String {
    format!(
        r#"(component {imports}
            (core module $code (func (export "ok") (result i32) (i32.const 0)))
            (core instance $code (instantiate $code))
            (func $ok (result (result)) (canon lift (core func $code "ok")))
            (instance $run (export "run" (func $ok)))
            (export "wasi:cli/run@0.2.0" (instance $run)))"#
    )
}

fn imports() -> Vec<String> {
    let fallible = |name: &str, cases: &str, rest: &str| {
        format!(
            r#"(import "{name}" (instance (type $cases (variant {cases})) (export "error" (type $error (eq $cases))) {rest}))"#
        )
    };
    let random = |version: &str| {
        format!(
            r#"(import "wasi:random/random@{version}" (instance (export "get-random-u64" (func (result u64)))))"#
        )
    };
    vec![
        fallible(
            "wasi:config/store@0.2.0-draft-2024-09-27",
            r#"(case "upstream" string) (case "io" string)"#,
            r#"(export "get" (func (param "key" string) (result (result (option string) (error $error)))))"#,
        ),
        fallible(
            "wasi:keyvalue/store@0.2.0-draft",
            r#"(case "no-such-store") (case "access-denied") (case "other" string)"#,
            r#"(export "bucket" (type $bucket (sub resource)))
               (export "open" (func (param "identifier" string) (result (result (own $bucket) (error $error)))))"#,
        ),
        fallible(
            "fermyon:spin/variables@2.0.0",
            r#"(case "invalid-name" string) (case "undefined" string) (case "provider" string) (case "other" string)"#,
            r#"(export "get" (func (param "name" string) (result (result string (error $error)))))"#,
        ),
        r#"(import "wasi:tls/types@0.2.0-draft" (instance (export "client-handshake" (type (sub resource)))))"#.to_owned(),
        random("0.3.0-rc-2026-03-15"),
        random("0.3.0-rc-2026-03-15") + &random("0.3.0"),
        random("0.2.0") + &fallible("acme:shop/types", r#"(case "only-types")"#, ""),
    ]
}

#[tokio::test]
async fn imports_of_other_hosts_link() {
    for imports in imports() {
        let (exit, _) = run(&image(&command(&imports)).await, |_| {}).await;
        assert_eq!(exit.code, 0, "{imports}: {exit:?}");
    }
}

/// spin-sdk 3 describes its world this way.
#[tokio::test]
async fn a_module_with_bindings_of_the_older_format_runs() {
    let package = wat(
        r#"(component (type (export "app") (component (export "acme:shop/app" (component
        (export "wasi:cli/run@0.2.0" (instance (export "run" (func (result (result)))))))))))"#,
    );
    let package: String = package.iter().map(|byte| format!("\\{byte:02x}")).collect();
    let module = format!(
        r#"(module (func (export "wasi:cli/run@0.2.0#run") (result i32) (i32.const 0))
            (@custom "component-type:app" "\03\00\03app{package}"))"#
    );
    let (exit, _) = run(&image(&module).await, |_| {}).await;
    assert_eq!(exit.code, 0, "{exit:?}");
}

#[tokio::test]
async fn large_tables_fit() {
    // Each function that a table refers to takes room in the instance. Imported ones need no compiling.
    let functions =
        r#"(import "wasi_snapshot_preview1" "sched_yield" (func (result i32)))"#.repeat(34_000);
    let indices: Vec<_> = (0..34_000).map(|index: u32| index.to_string()).collect();
    let filled = format!("{functions} (table funcref (elem {}))", indices.join(" "));
    for table in ["(table 60000 funcref)", &filled] {
        let text =
            format!(r#"(module {table} (memory (export "memory") 1) (func (export "_start")))"#);
        let (exit, _) = run(&image(&text).await, |_| {}).await;
        assert_eq!(exit.code, 0, "{exit:?}");
    }
}

#[test]
fn guests_that_cannot_run_are_rejected_with_a_remedy() {
    // A type section of 300,003 bytes, with one instance type nested 100,000 deep.
    let nested = [
        &b"\0asm\x0d\0\x01\0\x07\xe3\xa7\x12\x01"[..],
        &b"\x42\x01\x01".repeat(100_000),
        b"\x42\0",
    ]
    .concat();
    for (wasm, expect) in [
        (
            wat(r#"(module (import "env" "a" (func)) (func (export "handle-http-request")))"#),
            r#""env.a", which this node does not provide; rebuild it for WASI"#,
        ),
        (
            wat(r#"(component (import "wasi:http/types@0.2.0-rc-2023-12-05" (instance)))"#),
            "another release candidate of WASI: rebuild it",
        ),
        (
            wat(&command(
                r#"(import "acme:shop/types" (instance (export "oven" (type (sub resource)))))"#,
            )),
            "acme:shop/types",
        ),
        (
            wat(
                r#"(module (func (export "a:b/c#d")) (@custom "component-type" "\00asm\0d\00\01\00"))"#,
            ),
            "cannot turn the module into a component",
        ),
        (nested.into(), "types nested more than 100 deep"),
    ] {
        let error = check(&wasm).expect_err(expect).to_string();
        assert!(error.contains(expect), "{error}");
    }
}

#[test]
fn no_binary_makes_the_check_panic() {
    fn target(bytes: &[u8]) {
        if let Ok(info) = check(bytes) {
            assert_eq!(info.size_bytes, bytes.len() as u64);
        }
    }
    let seeds: Vec<_> = imports()
        .iter()
        .map(|imports| ("check", wat(&command(imports)).to_vec()))
        .collect();
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/check-corpus");
    fuzz_support::replay(&corpus, &[("check", target)], &seeds);
}

#[tokio::test]
async fn a_panic_is_attributed_to_the_guests_own_function() {
    for name in ["crasher", "crasher.wasip1"] {
        let Some(image) = example(name).await else {
            return;
        };
        let (exit, _) = run(&image, |spec| spec.args.push("panic".to_owned())).await;
        assert!(exit.message.contains(", in crasher::"), "{exit:?}");
    }
}
