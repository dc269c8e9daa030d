//! What a container is made from, and the two doors it has to the world outside.

use crate::host::sockets::Sockets;
use crate::{Body, Image, KeyValue, Mount, OutboundError};
use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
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

/// How far a sandbox that serves `wasi:http/handler@0.3` is used again. Its handlers are `async` and
/// may run beside one another, and what one leaves in memory is there for the next. For WASI 0.2, see
/// [`Extensions::reuse_p2`](crate::Extensions::reuse_p2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reuse {
    /// Requests that one sandbox is given in its life; 1 isolates each from all others.
    pub requests: usize,
    /// Of them, how many at a time.
    pub at_once: usize,
}

impl Default for Reuse {
    /// What `wasmtime serve` does, so that a component behaves as where it was tried first.
    fn default() -> Self {
        Self {
            requests: 128,
            at_once: 16,
        }
    }
}

/// Variables that many containers have alike, in groups; the guest does not see their keys. Copies share what they have in
/// common, so that containers which differ in one group of thousands keep only that for themselves.
pub type SharedEnv = imbl::OrdMap<Arc<str>, Arc<[(String, String)]>>;

/// How requests wait that find the container full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Queue {
    /// How many may; the next one is turned away.
    pub length: usize,
    /// For how long at most.
    pub patience: Duration,
}

/// Everything that a container is made from.
#[derive(Clone)]
pub struct ContainerSpec {
    /// The code, ready to run.
    pub image: Arc<Image>,
    /// What of it to run.
    pub entry: Entry,
    /// The arguments; the first is the program's name.
    pub args: Vec<String>,
    /// The environment; nothing is inherited from the node.
    pub env: Vec<(String, String)>,
    /// Variables that others have as well. Those in `env` win.
    pub shared_env: SharedEnv,
    /// The directory in which it begins; its root unless given. Guests of WASI 0.1 go by the variable `PWD`, if at all.
    pub work_dir: Option<String>,
    /// The directories it may see; none by default.
    pub mounts: Arc<[Mount]>,
    /// Bytes of linear memory and tables that all its sandboxes may hold together.
    pub memory_limit_bytes: Option<u64>,
    /// Thousandths of one CPU that it was promised: its weight where there is less CPU than guests
    /// want.
    pub cpu_request_millis: Option<u32>,
    /// Thousandths of one CPU that its guest code may use, over periods of 100 ms.
    pub cpu_limit_millis: Option<u32>,
    /// How many requests may be in sandboxes at once.
    pub max_concurrent_requests: usize,
    /// How others wait for that. Unless given, four times as many wait, for 5 seconds.
    pub queue: Option<Queue>,
    /// How far sandboxes are used again, where the guest is made for it.
    pub reuse: Reuse,
    /// The time from a request's arrival until its sandbox has finished; `Duration::MAX` for none.
    pub request_timeout: Duration,
    /// Bytes that the body of one response may have; beyond them it breaks off.
    pub response_bytes_max: u64,
    /// Standard input of a command; an HTTP container has none.
    pub input: Input,
    /// Where its stdout and stderr go.
    pub output: Arc<dyn Output>,
    /// Who carries the requests that it sends.
    pub network: Arc<dyn OutboundHttp>,
    /// What its sockets stand on.
    pub sockets: Arc<dyn Sockets>,
    /// What it reads through `wasi:config`.
    pub settings: Arc<dyn Settings>,
    /// What it opens through `wasi:keyvalue`; nothing if there is none.
    pub key_value: Option<Arc<dyn KeyValue>>,
    /// Whether its guests may run at the moment; without it they always may.
    pub permission: Option<Arc<dyn Permission>>,
}

/// Asked before each slice of a guest, which is a millisecond. While it is not given, guests stand still, and go on where
/// they were when it is. So it has to be cheap.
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
    terminal: bool,
}

impl Input {
    /// What `reader` has to say, until its end.
    pub fn new(reader: impl AsyncRead + Send + Sync + Unpin + 'static) -> Self {
        Self {
            reader: Some(Arc::new(Mutex::new(Some(Box::new(reader))))),
            terminal: false,
        }
    }

    /// The same from somebody at a terminal, which is all that the guest is told about it.
    pub fn terminal(reader: impl AsyncRead + Send + Sync + Unpin + 'static) -> Self {
        Self {
            terminal: true,
            ..Self::new(reader)
        }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal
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

/// How much a logged message matters, in the words of `wasi:logging`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum LogLevel {
    /// Every step.
    Trace,
    /// For who looks for a fault.
    Debug,
    /// What happens in the usual course.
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

/// What `wasi:config/store` reads. Asked whenever a guest asks, so that a guest that runs for long
/// sees what has changed.
#[async_trait]
pub trait Settings: Send + Sync {
    /// The value of a key, or `None` if there is no such key.
    ///
    /// # Errors
    /// A sentence for the guest: nothing can be read at all.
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

    /// Whether somebody looks at it on a terminal: guests then print each line at once.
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

    /// How many bytes it takes now. Where that is 0, the guest waits for [`Output::ready`] before
    /// it writes on; by default it never has to.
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
}
