//! Images that may take long to compile: another process does it, within bounds.

use crate::common::{LONG, Recorder, ended, example_bytes, spec, wat};
use bytes::Bytes;
use euston_sandbox::{Compiler, Entry, Runtime, RuntimeConfig, compile_for_parent};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// Arguments that make this test binary act as the compiler, by running a test that is only an
/// entry point.
const AS_COMPILER: [&str; 3] = ["compiler::the_other_process", "--exact", "--nocapture"];

#[test]
fn the_other_process() {
    if std::env::args().skip(1).eq(AS_COMPILER) {
        let _ = compile_for_parent();
    }
}

/// A separate runtime with this compiler.
fn runtime(compiler: Compiler) -> (Runtime, TempDir) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut config = RuntimeConfig::new(dir.path().join("code"));
    config.memory_budget_bytes = Some(64 << 20);
    config.compiler = Some(compiler);
    (Runtime::new(config).expect("a runtime"), dir)
}

/// A fake compiler that runs a shell script.
fn shell(script: &str) -> Compiler {
    Compiler {
        program: PathBuf::from("/bin/sh"),
        ..Compiler::this_program(["-c", script])
    }
}

/// This much data makes an image count as expensive.
const LARGE: usize = 1 << 20;

/// A command with this code and data size. `number` makes it unique.
fn command(number: usize, code: &str, data_bytes: usize) -> Bytes {
    let data = "a".repeat(data_bytes);
    wat(&format!(
        r#"(module (memory (export "memory") 32) (data (i32.const 8) "{number} {data}") (func (export "_start") {code}))"#
    ))
}

/// Nested loops with back edges around many variables, just below the cost that is rejected without
/// compiling.
fn bomb() -> Bytes {
    const LOOPS: usize = 350;
    let uses: String = (0..LOOPS)
        .map(|index| format!("local.get {index} i32.const 1 i32.add local.set {index} "))
        .collect();
    wat(&format!(
        r#"(module (func (export "_start") (local {}) {} {uses} {}))"#,
        "i32 ".repeat(LOOPS),
        "loop ".repeat(LOOPS),
        "local.get 0 br_if 0 end ".repeat(LOOPS),
    ))
}

async fn refused(runtime: &Runtime, wasm: Bytes) -> String {
    let prepared = tokio::time::timeout(LONG, runtime.prepare(wasm)).await;
    match prepared.expect("an answer in time") {
        Ok(image) => panic!("{image:?} was made"),
        Err(error) => error.to_string(),
    }
}

async fn runs(runtime: &Runtime, wasm: Bytes) {
    let image = runtime.prepare(wasm).await.expect("an image");
    let output = Arc::new(Recorder::default());
    let container = runtime.start(spec(&image, Entry::Command, &output)).await;
    assert_eq!(ended(&container.expect("a container")).await.code, 0);
}

#[tokio::test]
async fn a_bomb_is_cut_off_while_others_start() {
    let (runtime, _dir) = runtime(Compiler {
        cpu_time: Duration::from_secs(2),
        ..Compiler::this_program(AS_COMPILER)
    });
    let cut_off = {
        let runtime = runtime.clone();
        tokio::spawn(async move { refused(&runtime, bomb()).await })
    };
    let mut others = 0;
    while !cut_off.is_finished() {
        others += 1;
        runs(&runtime, command(others, "", 0)).await;
    }
    let expect = "cannot compile this image: compilation needs more than 2 s of CPU time, the limit for an image of its size";
    let error = cut_off.await.expect("a reason");
    assert!(error.starts_with(expect), "{error}");
    assert!(others > 1, "they waited for it");
    // A retry gets the same error without compiling.
    let compiled = runtime.usage().code_compiled;
    assert_eq!(refused(&runtime, bomb()).await, error);
    assert_eq!(runtime.usage().code_compiled, compiled);
}

#[tokio::test]
async fn a_bomb_that_takes_too_much_memory_is_cut_off() {
    let (runtime, _dir) = runtime(Compiler {
        memory_bytes: 100 << 20,
        ..Compiler::this_program(AS_COMPILER)
    });
    let error = refused(&runtime, bomb()).await;
    assert!(error.contains("more than 100 MiB of memory"), "{error}");
}

#[tokio::test]
async fn what_the_other_process_compiles_runs() {
    let (runtime, _dir) = runtime(Compiler::this_program(AS_COMPILER));
    runs(&runtime, command(0, "", LARGE)).await;
    assert_eq!(runtime.usage().code_compiled, 1);
    // Its errors are the compiler's.
    let error = refused(&runtime, command(0, "i32.add", LARGE)).await;
    let expect = "type mismatch: expected i32 but nothing on stack";
    assert!(error.contains(expect), "{error}");
}

/// Developers restart such guests often, so they must compile quickly.
#[tokio::test]
async fn usual_guests_need_no_other_process() {
    assert_compiled_in_process(&["hello", "frontend", "wires", "streams"]).await;
}

pub(crate) async fn assert_compiled_in_process(guests: &[&str]) {
    let (runtime, _dir) = runtime(shell("exit 1"));
    for name in guests {
        if let Some(wasm) = example_bytes(name) {
            let image = runtime.prepare(wasm).await;
            image.unwrap_or_else(|error| panic!("{name}: {error}"));
        }
    }
}

#[tokio::test]
async fn a_runtime_for_untrusted_images_compiles_nothing_itself() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut config = RuntimeConfig::new(dir.path().join("code"));
    config.memory_budget_bytes = Some(64 << 20);
    config.compiler = Some(shell("exit 1"));
    let runtime = Runtime::for_untrusted_images(config).expect("a runtime");
    let error = refused(&runtime, command(0, "", 0)).await;
    assert!(error.contains("the compiler process failed"), "{error}");
}

#[tokio::test]
async fn a_compiler_that_dies_fails_its_own_image() {
    for (name, compiler, expect, lasts) in [
        (
            "killed",
            shell("kill -KILL $$"),
            "the compiler process was killed",
            false,
        ),
        (
            "crashed",
            shell("echo why >&2; kill -SEGV $$"),
            "the compiler crashed: why",
            true,
        ),
        (
            "refuses",
            shell("exit 1"),
            "the compiler process failed",
            false,
        ),
        (
            "is not there",
            Compiler {
                program: PathBuf::from("/none"),
                ..shell("")
            },
            "cannot start the compiler process: No such file",
            false,
        ),
    ] {
        let (runtime, _dir) = runtime(compiler);
        for tries in 1..3 {
            let error = refused(&runtime, command(0, "", LARGE)).await;
            assert!(error.contains(expect), "{name}: {error}");
            let compiled = if lasts { 1 } else { tries };
            assert_eq!(runtime.usage().code_compiled, compiled, "{name}");
        }
        runs(&runtime, command(0, "", 0)).await;
    }
}
