//! Errors. Their messages are written to appear unchanged in `kubectl describe`.

use std::path::PathBuf;
use std::time::Duration;

/// The sandbox host itself could not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SandboxError {
    /// The directory for compiled code, or the key in it, cannot be used.
    #[error("cannot use the code cache {}: {source}; specify a directory that this user can write to", path.display())]
    Cache {
        /// The path that failed.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// wasmtime refuses the machine or the configuration.
    #[error("cannot start the Wasm engine: {reason}")]
    Engine {
        /// wasmtime's error message.
        reason: String,
    },
    /// A thread could not be started.
    #[error("cannot start the threads that guests run on: {source}")]
    Threads {
        /// The I/O error.
        source: std::io::Error,
    },
}

/// A file cannot be made into a runnable image.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ImageError {
    /// The file is not Wasm.
    #[error("this is not a Wasm module or component but {what}{advice}")]
    NotWasm {
        /// What the bytes look like, with its article.
        what: String,
        /// What to do about it: empty, or starting with "; ".
        advice: &'static str,
    },
    /// The file has a Wasm header but is malformed.
    #[error("this is not valid Wasm: {reason}")]
    Malformed {
        /// The parser's error message, with the position.
        reason: String,
    },
    /// The guest has imports that this node does not provide.
    #[error("{}", crate::advice::missing_imports(imports))]
    UnknownImports {
        /// The imports, in the file's order, never empty: `ns:pkg/interface@version` for a
        /// component, `module.name` for a core module.
        imports: Vec<String>,
    },
    /// An interface that the node provides is imported with other types than the standard gives it.
    #[error("the imports do not match the interfaces of this node: {reason}")]
    IncompatibleImports {
        /// wasmtime's error message.
        reason: String,
    },
    /// Valid Wasm, but a library: nothing in it can be started.
    #[error("there is nothing to run: {reason}")]
    NothingToRun {
        /// The exports that it has and those that it needs.
        reason: String,
    },
    /// A core module cannot be turned into a component, or a component cannot be composed with its dependencies.
    #[error("{reason}")]
    Adapt {
        /// What was attempted and why it failed.
        reason: String,
    },
    /// Compilation failed.
    #[error("cannot compile this image: {reason}")]
    Compile {
        /// The compiler's error message.
        reason: String,
    },
    /// Valid, but larger than a sandbox of this node may be.
    #[error("this image does not fit a sandbox of this node: {reason}")]
    TooLarge {
        /// The limit that is exceeded, and by how much.
        reason: String,
    },
    /// The disk or a worker thread failed.
    #[error("cannot prepare this image: {reason}")]
    Io {
        /// The operation and its error.
        reason: String,
    },
}

/// A container cannot be started from this spec.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The image has no such entry.
    #[error("the image cannot be run as {wanted}: it is {offered}")]
    NoSuchEntry {
        /// "an HTTP server" or "a command".
        wanted: &'static str,
        /// The entries that the image has.
        offered: &'static str,
    },
    /// A directory of the host cannot be opened for the guest.
    #[error("cannot mount {} at {guest}: {reason}", host.display())]
    Mount {
        /// The directory.
        host: PathBuf,
        /// The mount path in the guest.
        guest: String,
        /// The I/O error.
        reason: String,
    },
    /// Every sandbox that commands may use is in use.
    #[error(
        "all {limit} sandboxes for long-running commands of this node are in use, or the namespace has its share; retrying"
    )]
    Full {
        /// The number of sandboxes for commands.
        limit: usize,
    },
    /// The spec is invalid.
    #[error("cannot start the container: {reason}")]
    Invalid {
        /// Which field, and its bound.
        reason: String,
    },
}

/// A container's memory limit cannot be lowered now.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
#[error(
    "the container holds {used_bytes} bytes of memory, more than the new limit of {limit_bytes}"
)]
pub struct ResizeError {
    /// The memory in use.
    pub used_bytes: u64,
    /// The requested limit.
    pub limit_bytes: u64,
}

/// Why a request got no response from the guest.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum HandleError {
    /// The request was shed before it started; respond with 503 and `Retry-After`.
    #[error("the container is busy and did not start the request; try again in {} s", retry_after.as_secs().max(1))]
    Busy {
        /// When to try again.
        retry_after: Duration,
    },
    /// Concurrent requests hold the container's memory; respond with 503 and `Retry-After`.
    #[error("concurrent requests use all of the container's memory limit; try again in {} s", retry_after.as_secs().max(1))]
    NoMemory {
        /// When to try again.
        retry_after: Duration,
    },
    /// The container is stopping or has ended, or is not an HTTP container.
    #[error("the container is not running")]
    Stopped,
    /// The guest trapped before it responded.
    #[error("{0}")]
    Trap(String),
    /// The guest did not respond within the container's request timeout.
    #[error("the guest did not respond within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The guest exceeded its memory limit.
    #[error("{0}")]
    OutOfMemory(String),
    /// The guest finished without a response, or returned an error.
    #[error("{0}")]
    BadResponse(String),
    /// A sandbox for it could not be made.
    #[error("cannot create a sandbox for this request: {0}")]
    Unprepared(String),
    /// The request cannot be given to a guest.
    #[error("the request cannot be passed to a guest: {0}")]
    BadRequest(String),
}

/// Why a guest's outgoing request failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum OutboundError {
    /// The host name does not resolve.
    #[error("no such host: {0}")]
    Dns(String),
    /// Nothing listens at the address, or no endpoint is ready.
    #[error("connection refused")]
    ConnectionRefused,
    /// Connecting or waiting for the response timed out.
    #[error("timed out")]
    Timeout,
    /// The server's certificate was rejected.
    #[error("{0}")]
    Certificate(String),
    /// A policy forbids it.
    #[error("denied: {0}")]
    Denied(String),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

/// The causes of a wasmtime error in one line, as `a: b: c`.
pub(crate) fn wasmtime_chain(error: &wasmtime::Error) -> String {
    let mut parts: Vec<String> = Vec::new();
    for cause in error.chain() {
        let text = cause.to_string();
        // Outer errors often repeat the inner message.
        if !parts.iter().any(|seen| seen.contains(&text)) {
            parts.push(text);
        }
    }
    parts.join(": ")
}
