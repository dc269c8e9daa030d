//! A container's spec, and the traits that connect it to the outside.

use crate::host::sockets::Sockets;
use crate::{Body, Image, KeyValue, Mount, OutboundError};
use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::AsyncRead;

/// Which of an image's entries a container runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Entry {
    /// `wasi:http/incoming-handler@0.2`: a fresh sandbox for every request; or
    /// `wasi:http/handler@0.3`: one for several, see [`Reuse`].
    Http,
    /// `wasi:cli/run`, or `_start` of a core module: one sandbox from start to exit.
    Command,
}

/// Limits the reuse of a sandbox that serves `wasi:http/handler@0.3`. Its handlers are `async`, may
/// run concurrently, and share its memory. For WASI 0.2, see
/// [`Extensions::reuse_p2`](crate::Extensions::reuse_p2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reuse {
    /// Requests that one sandbox is given in its life; 1 isolates each from all others.
    pub requests: usize,
    /// Concurrent requests per sandbox.
    pub at_once: usize,
}

impl Default for Reuse {
    /// The defaults of `wasmtime serve`, so that a component behaves as it did in development.
    fn default() -> Self {
        Self {
            requests: 128,
            at_once: 16,
        }
    }
}

/// Environment variables that many containers share, in groups whose keys the guest does not see.
/// Copies share structure, so a container that differs in one of thousands of groups stores only
/// that group.
pub type SharedEnv = imbl::OrdMap<Arc<str>, Arc<[(String, String)]>>;

/// The queue for requests beyond the container's concurrency limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Queue {
    /// The maximum length; further requests are rejected.
    pub length: usize,
    /// The maximum wait.
    pub patience: Duration,
}

/// Everything that a container is made from.
#[derive(Clone)]
pub struct ContainerSpec {
    /// The code, ready to run.
    pub image: Arc<Image>,
    /// The entry to run.
    pub entry: Entry,
    /// The arguments; the first is the program's name.
    pub args: Vec<String>,
    /// The environment; nothing is inherited from the node.
    pub env: Vec<(String, String)>,
    /// Variables shared with other containers. `env` takes precedence.
    pub shared_env: SharedEnv,
    /// The working directory; `/` by default. WASI 0.1 guests use the variable `PWD` instead, if
    /// anything.
    pub work_dir: Option<String>,
    /// The directories it may see; none by default.
    pub mounts: Arc<[Mount]>,
    /// Bytes of linear memory and tables that all its sandboxes may hold together.
    pub memory_limit_bytes: Option<u64>,
    /// The CPU request in millicores, which is its weight under CPU contention.
    pub cpu_request_millis: Option<u32>,
    /// Thousandths of one CPU that its guest code may use, over periods of 100 ms.
    pub cpu_limit_millis: Option<u32>,
    /// How many requests may be in sandboxes at once.
    pub max_concurrent_requests: usize,
    /// The queue for further requests. By default, four times as many may wait, at most 5,000 and for 5 seconds.
    /// A queue that keeps growing sheds load; one that is set here only if its requests are short and CPU-bound.
    pub queue: Option<Queue>,
    /// Limits sandbox reuse, for guests that support it.
    pub reuse: Reuse,
    /// The time from a request's arrival until its sandbox has finished; `Duration::MAX` for none.
    pub request_timeout: Duration,
    /// The size limit of a response body. A longer body is aborted.
    pub response_bytes_max: u64,
    /// Standard input of a command; an HTTP container has none.
    pub input: Input,
    /// Where its stdout and stderr go.
    pub output: Arc<dyn Output>,
    /// Sends its outgoing HTTP requests.
    pub network: Arc<dyn OutboundHttp>,
    /// The network behind its sockets.
    pub sockets: Arc<dyn Sockets>,
    /// What it reads through `wasi:config`.
    pub settings: Arc<dyn Settings>,
    /// What it opens through `wasi:keyvalue`; nothing if there is none.
    pub key_value: Option<Arc<dyn KeyValue>>,
    /// Whether its guests may run at the moment; without it they always may.
    pub permission: Option<Arc<dyn Permission>>,
}

/// Checked before each slice of a guest, about every millisecond, so it must be cheap. Guests are
/// suspended while it is not given, and resume afterwards.
pub trait Permission: Send + Sync + fmt::Debug {
    /// Whether they may run now.
    fn is_given(&self) -> bool;
}

/// Another command in a container that runs: it sees the same files, environment and network, and
/// shares its limits.
pub struct Exec {
    /// The arguments; the first is the program's name.
    pub args: Vec<String>,
    /// Standard input.
    pub input: Input,
    /// Where its stdout and stderr go.
    pub output: Arc<dyn Output>,
}

type Reader = Box<dyn AsyncRead + Send + Sync + Unpin>;

/// Standard input of a command. Closed by default. Clones are the same input, which the first
/// sandbox that is made with it reads; later ones find it closed.
#[derive(Clone, Default)]
pub struct Input {
    reader: Option<Arc<Mutex<Option<Reader>>>>,
    terminal: Option<Echo>,
}

/// Whether a terminal displays what is typed. Its guest turns that off for a password. Clones share the setting.
#[derive(Debug, Clone, Default)]
pub struct Echo {
    is_off: Arc<AtomicBool>,
}

impl Echo {
    /// The current setting.
    pub fn is_on(&self) -> bool {
        !self.is_off.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, is_on: bool) {
        self.is_off.store(!is_on, Ordering::Relaxed);
    }
}

impl Input {
    /// Reads from `reader` until its end.
    pub fn new(reader: impl AsyncRead + Send + Sync + Unpin + 'static) -> Self {
        Self {
            reader: Some(Arc::new(Mutex::new(Some(Box::new(reader))))),
            terminal: None,
        }
    }

    /// The same for input from a terminal. The guest learns only that it is one.
    pub fn terminal(reader: impl AsyncRead + Send + Sync + Unpin + 'static) -> Self {
        Self {
            terminal: Some(Echo::default()),
            ..Self::new(reader)
        }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal.is_some()
    }

    /// The setting of its terminal, if it has one.
    pub fn echo(&self) -> Option<Echo> {
        self.terminal.clone()
    }

    pub(crate) fn take(&self) -> Option<Reader> {
        self.reader.as_ref()?.lock().take()
    }
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.reader {
            None => "Input(closed)",
            Some(_) => "Input(open)",
        })
    }
}

/// One of the two output streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StdStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// The levels of `wasi:logging`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum LogLevel {
    /// Detailed tracing.
    Trace,
    /// Debugging information.
    Debug,
    /// Normal operation.
    Info,
    /// Something may go wrong.
    Warn,
    /// Something went wrong.
    Error,
    /// The program cannot go on.
    Critical,
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Trace => "TRACE",
            Self::Debug => "DEBUG",
            Self::Info => "INFO",
            Self::Warn => "WARN",
            Self::Error => "ERROR",
            Self::Critical => "CRITICAL",
        })
    }
}

/// The backend of `wasi:config/store`. It is called for every read, so that a long-running guest
/// sees changes.
#[async_trait]
pub trait Settings: Send + Sync {
    /// The value of a key, or `None` if there is no such key.
    ///
    /// # Errors
    /// A message for the guest, if the settings cannot be read.
    async fn get(&self, key: &str) -> Result<Option<String>, String>;

    /// All keys with their values.
    ///
    /// # Errors
    /// As [`Settings::get`].
    async fn all(&self) -> Result<Vec<(String, String)>, String>;
}

/// Settings that never change.
#[async_trait]
impl Settings for BTreeMap<String, String> {
    async fn get(&self, key: &str) -> Result<Option<String>, String> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    async fn all(&self) -> Result<Vec<(String, String)>, String> {
        Ok(self.clone().into_iter().collect())
    }
}

/// Takes what a guest prints.
pub trait Output: Send + Sync {
    /// Takes bytes as the guest wrote them, not cut into lines. Called on the threads that run
    /// guests: it must not block, and decides itself what to drop when it cannot keep up.
    fn write(&self, stream: StdStream, bytes: &[u8]);

    /// Whether the output is a terminal. Guests then flush each line.
    fn is_terminal(&self) -> bool {
        false
    }

    /// Takes what a guest logs through `wasi:logging`; `context` may be empty. By default it is a line
    /// on standard error that begins with the level. Must not block either.
    fn log(&self, level: LogLevel, context: &str, message: &str) {
        let line = if context.is_empty() {
            format!("{level} {message}\n")
        } else {
            format!("{level} {context}: {message}\n")
        };
        self.write(StdStream::Stderr, line.as_bytes());
    }

    /// How many bytes it accepts now; unlimited by default. At 0, the guest waits for
    /// [`Output::ready`] before it writes again.
    fn room(&self) -> usize {
        usize::MAX
    }

    /// Resolves when there is room, or none will ever be needed.
    fn ready(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// The time limits that a guest asked for, or this crate's defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutboundOptions {
    /// Until there is a connection.
    pub connect_timeout: Duration,
    /// From sending until the response's head is there. The sandbox enforces it too.
    pub first_byte_timeout: Duration,
    /// Between parts of the response's body. The sandbox enforces it too.
    pub between_bytes_timeout: Duration,
    /// The guest asked for `https`.
    pub use_tls: bool,
}

impl Default for OutboundOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(10),
            first_byte_timeout: Duration::from_secs(600),
            between_bytes_timeout: Duration::from_secs(600),
            use_tls: false,
        }
    }
}

/// Carries the HTTP requests that guests send.
#[async_trait]
pub trait OutboundHttp: Send + Sync {
    /// Sends a request whose URI has scheme and authority, and returns when the response's head is
    /// there. Dropping the future or the response's body must cancel the exchange.
    ///
    /// # Errors
    /// Whatever keeps the response away; the guest sees it as a `wasi:http` error code.
    async fn send(
        &self,
        request: http::Request<Body>,
        options: OutboundOptions,
    ) -> Result<http::Response<Body>, OutboundError>;

    /// The authority that a WASI 0.3 request without one gets. By default such a request fails.
    fn default_authority(&self) -> Option<http::uri::Authority> {
        None
    }
}
