//! Guests that consume all the resources they can: measures the effect on a neighbour's requests
//! and on the node's memory.

use std::time::Duration;

use anyhow::Context;
use serde::Serialize;

use crate::cluster::{Cluster, Setting, push};
use crate::load::Load;
use crate::neighbours;

/// The description and source of each guest. The node restarts those that it terminates.
const PROGRAMS: &[(&str, &str)] = &[
    (
        "calls itself without end",
        r#"(module (memory (export "memory") 1) (func $deep (call $deep)) (func (export "_start") (call $deep)))"#,
    ),
    (
        "asks for more and more memory",
        r#"(module (memory (export "memory") 1)
            (func (export "_start") (loop (drop (memory.grow (i32.const 16)))
                (memory.fill (i32.const 0) (i32.const 1) (i32.mul (memory.size) (i32.const 65536))) (br 0))))"#,
    ),
    (
        "writes to 256 MiB over and over",
        r#"(module (memory (export "memory") 4096)
            (func (export "_start") (loop (memory.fill (i32.const 0) (i32.const 1) (i32.const 0x0fffffff)) (br 0))))"#,
    ),
    (
        "grows its table as far as it goes",
        r#"(module (memory (export "memory") 1) (table $t 1 funcref)
            (func (export "_start")
                (loop (drop (table.grow $t (ref.null func) (i32.const 1000)))
                    (table.fill $t (i32.const 0) (ref.null func) (table.size $t)) (br 0))))"#,
    ),
    (
        "prints gigabytes",
        r#"(module
            (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
            (memory (export "memory") 2)
            (data (i32.const 0) "\10\00\00\00\00\00\01\00")
            (func (export "_start") (local $at i32)
                (memory.fill (i32.const 16) (i32.const 120) (i32.const 65536))
                (loop $line
                    (local.set $at (i32.add (local.get $at) (i32.const 100)))
                    (i32.store8 offset=16 (local.get $at) (i32.const 10))
                    (br_if $line (i32.lt_u (local.get $at) (i32.const 65000))))
                (loop (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8))) (br 0))))"#,
    ),
    (
        "makes and removes files",
        r#"(module
            (import "wasi_snapshot_preview1" "path_open"
                (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "fd_close" (func $close (param i32) (result i32)))
            (import "wasi_snapshot_preview1" "path_unlink_file" (func $unlink (param i32 i32 i32) (result i32)))
            (memory (export "memory") 1) (data (i32.const 0) "file")
            (func (export "_start") (loop
                (drop (call $open (i32.const 3) (i32.const 0) (i32.const 0) (i32.const 4) (i32.const 1)
                    (i64.const 64) (i64.const 64) (i32.const 0) (i32.const 8)))
                (drop (call $close (i32.load (i32.const 8))))
                (drop (call $unlink (i32.const 3) (i32.const 0) (i32.const 4)))
                (br 0))))"#,
    ),
];

/// One guest, and the load measured on its neighbour.
#[derive(Serialize)]
pub(crate) struct Beside {
    pub(crate) program: &'static str,
    pub(crate) load: Load,
    /// The memory of the cluster's process before and after the run.
    pub(crate) resident_bytes: (u64, u64),
}

pub(crate) async fn measure(
    at: &Setting<'_>,
    cluster: &Cluster,
    load: impl AsyncFn() -> anyhow::Result<Load>,
) -> anyhow::Result<Vec<Beside>> {
    let mut found = Vec::new();
    for (number, (program, text)) in PROGRAMS.iter().enumerate() {
        let wasm = wat::parse_str(text).with_context(|| format!("the program that {program}"))?;
        let file = at.scratch.join(format!("hostile-{number}.wasm"));
        std::fs::write(&file, wasm).context("cannot write a guest")?;
        let image = format!("hostile-{number}:bench");
        push(at, cluster.kubeconfig(), &file, &image).await?;
        let before = cluster.resident_bytes()?;
        neighbours::set(cluster, &image, true).await?;
        let load = load().await?;
        let resident_bytes = (before, cluster.resident_bytes()?);
        neighbours::set(cluster, &image, false).await?;
        // Let the disk and the allocator settle before the next guest.
        cluster.calm(Duration::from_secs(10)).await?;
        found.push(Beside {
            program,
            load,
            resident_bytes,
        });
    }
    Ok(found)
}
