//! Guests for Spin 1's ABI and for the `wagi` executor.

use super::{deploy, expect, logged};
use crate::cluster::Cluster;

const MANIFEST: &str = r#"
spin_version = "1"
name = "old"
trigger = { type = "http" }

[[component]]
id = "handler"
source = "handler.wasm"
trigger = { route = "/handler/..." }

[[component]]
id = "script"
source = "script.wasm"
trigger = { route = "/script", executor = { type = "wagi", argv = "${ARGS}" } }
"#;

/// Responds with the request's path and query.
const HANDLER: &str = r#"(module
    (memory (export "memory") 1)
    (global $next (mut i32) (i32.const 1024))
    (data (i32.const 0) "\c8\00\00\00" "\00\00\00\00\00\00\00\00\00\00\00\00" "\01")
    (func (export "canonical_abi_realloc") (param i32 i32 i32 i32) (result i32)
        (global.set $next (i32.add (global.get $next) (i32.const 512)))
        (global.get $next))
    (func (export "handle-http-request") (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)
        (i32.store (i32.const 20) (local.get 1))
        (i32.store (i32.const 24) (local.get 2))
        (i32.const 0)))"#;

/// Writes the first ten bytes of its argument as a header line, and a body.
const SCRIPT: &str = r#"(module
    (import "wasi_snapshot_preview1" "args_get" (func $args (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "\00\01\00\00\0a\00\00\00" "\20\00\00\00\05\00\00\00")
    (data (i32.const 32) "\n\ncgi")
    (func (export "_start")
        (drop (call $args (i32.const 64) (i32.const 256)))
        (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 64)))
        (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 64)))))"#;

#[tokio::test]
async fn a_spin_1_handler_and_a_cgi_program_run_through_deploy() {
    let cluster = Cluster::start(&[]);
    let project = cluster.dir.join("old");
    std::fs::create_dir(&project).unwrap();
    std::fs::write(project.join("spin.toml"), MANIFEST).unwrap();
    for (name, text) in [("handler.wasm", HANDLER), ("script.wasm", SCRIPT)] {
        std::fs::write(project.join(name), wat::parse_str(text).unwrap()).unwrap();
    }
    let url = deploy(&cluster, &[project.to_str().unwrap(), "--node-port=31419"]);
    expect(&url, "/handler/a?b", "200 /handler/a?b").await;
    expect(&url, "/script?not-a-head", "500 ").await;
    expect(&url, "/script?status:201", "201 cgi").await;
    logged(&cluster.client().await, "must write a Content-Type", 1).await;
}
