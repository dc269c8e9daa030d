//! Starts the sandbox host, with this program as its compiler process.

use std::path::Path;

use anyhow::Context;
use euston_sandbox::{Compiler, Runtime, RuntimeConfig, SandboxError};

/// The argument with which the sandbox host starts this program again, to compile an image.
pub const COMPILE: &str = "compile-for-parent";

/// This program as the compiler process.
pub fn compiler() -> Compiler {
    Compiler {
        // The allocator would commit a gigabyte at the start, which counts against the memory limit.
        env: vec![("MIMALLOC_ARENA_EAGER_COMMIT".into(), "0".into())],
        ..Compiler::this_program([COMPILE])
    }
}

/// Starts the sandbox host with one of its constructors. It keeps compiled code in `code`.
///
/// # Errors
/// When the runtime cannot be created on this machine.
pub async fn make_runtime(
    code: &Path,
    new: fn(RuntimeConfig) -> Result<Runtime, SandboxError>,
) -> anyhow::Result<Runtime> {
    let mut config = RuntimeConfig::new(code.to_owned());
    config.compiler = Some(compiler());
    blocking(move || new(config).context("cannot start the sandbox host")).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
