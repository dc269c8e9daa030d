//! The test harness: a shared runtime, default specs, a recording output and a mock network.

use async_trait::async_trait;
use bytes::Bytes;
use euston_sandbox::{
    Body, Container, ContainerSpec, Entry, Exit, Image, Input, OutboundError, OutboundHttp,
    OutboundOptions, Output, Queue, Reuse, Runtime, RuntimeConfig, StdStream,
};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tempfile::TempDir;

/// No single step of a test takes longer, on the slowest machine.
pub(crate) const LONG: Duration = Duration::from_secs(120);

/// The runtime that the tests share: each one reserves address space.
pub(crate) fn runtime() -> Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(runtime_with_shared_cache).clone()
}

/// Nextest starts a process for each test. Those of one run share their compiled code.
fn runtime_with_shared_cache() -> Runtime {
    let run = std::env::var("NEXTEST_RUN_ID").unwrap_or_else(|_| std::process::id().to_string());
    let dir = std::env::temp_dir().join(format!("euston-sandbox-tests-{run}"));
    std::fs::create_dir_all(&dir).expect("a temporary folder");
    // The first runtime creates the cache's key.
    let lock = std::fs::File::open(&dir).expect("the folder opens");
    lock.lock().expect("the folder is locked");
    runtime_in(dir.join("code"))
}

/// A separate runtime with its own cache.
pub(crate) fn new_runtime() -> (Runtime, TempDir) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let runtime = runtime_in(dir.path().join("code"));
    (runtime, dir)
}

pub(crate) fn runtime_in(cache_dir: impl Into<PathBuf>) -> Runtime {
    let mut config = RuntimeConfig::new(cache_dir);
    config.memory_budget_bytes = Some(1 << 30);
    Runtime::new(config).expect("a runtime")
}

pub(crate) fn wat(text: &str) -> Bytes {
    wat::parse_str(text)
        .unwrap_or_else(|error| panic!("{error}"))
        .into()
}

pub(crate) async fn image(text: &str) -> Arc<Image> {
    runtime()
        .prepare(wat(text))
        .await
        .unwrap_or_else(|error| panic!("{error}"))
}

/// A guest of wasm-examples, or `None` where they have not been built.
pub(crate) async fn example(name: &str) -> Option<Arc<Image>> {
    let image = runtime().prepare(example_bytes(name)?).await;
    Some(image.unwrap_or_else(|error| panic!("{name}: {error}")))
}

/// The bytes of such a guest.
pub(crate) fn example_bytes(name: &str) -> Option<Bytes> {
    let thread = std::thread::current();
    if !thread
        .name()
        .is_some_and(|test| test.starts_with("needs_setup::"))
    {
        test_support::assert_default_guest(name);
    }
    let required = std::env::var_os("EUSTON_EXAMPLES").map(PathBuf::from);
    let dir = required.clone().unwrap_or_else(|| {
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../wasm-examples/dist")
    });
    let path = dir.join(format!("{name}.wasm"));
    match std::fs::read(&path) {
        Ok(bytes) => Some(bytes.into()),
        Err(error) if required.is_some() => panic!("{}: {error}", path.display()),
        Err(_) => {
            test_support::missing(&format!("{}; run wasm-examples/build.sh", path.display()));
            None
        }
    }
}

/// Remembers what a guest printed.
#[derive(Default)]
pub(crate) struct Recorder {
    streams: Mutex<[Vec<u8>; 2]>,
    changed: tokio::sync::Notify,
}

impl Output for Recorder {
    fn write(&self, stream: StdStream, bytes: &[u8]) {
        let at = usize::from(stream == StdStream::Stderr);
        self.streams.lock()[at].extend_from_slice(bytes);
        self.changed.notify_waiters();
    }
}

impl Recorder {
    pub(crate) fn stdout(&self) -> String {
        String::from_utf8_lossy(&self.streams.lock()[0]).into_owned()
    }

    pub(crate) fn stderr(&self) -> String {
        String::from_utf8_lossy(&self.streams.lock()[1]).into_owned()
    }

    /// Waits until stdout contains `text`.
    pub(crate) async fn printed(&self, text: &str) {
        let wait = async {
            loop {
                let changed = self.changed.notified();
                tokio::pin!(changed);
                changed.as_mut().enable();
                if self.stdout().contains(text) {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(LONG, wait)
            .await
            .unwrap_or_else(|_| panic!("never printed {text:?} but {:?}", self.stdout()));
    }
}

/// Handles a guest's outgoing requests with a function.
pub(crate) struct MockNetwork<F>(pub(crate) F);

#[async_trait]
impl<F> OutboundHttp for MockNetwork<F>
where
    F: Fn(&http::Request<()>, &[u8]) -> Result<http::Response<Body>, OutboundError> + Send + Sync,
{
    async fn send(
        &self,
        request: http::Request<Body>,
        _options: OutboundOptions,
    ) -> Result<http::Response<Body>, OutboundError> {
        let (head, body) = request.into_parts();
        let body = body
            .collect()
            .await
            .map_err(|error| OutboundError::Other(error.to_string()))?
            .to_bytes();
        (self.0)(&http::Request::from_parts(head, ()), &body)
    }
}

pub(crate) fn no_network() -> Arc<dyn OutboundHttp> {
    Arc::new(MockNetwork(|_: &http::Request<()>, _: &[u8]| {
        Err(OutboundError::Denied("this test has no network".to_owned()))
    }))
}

pub(crate) fn spec(image: &Arc<Image>, entry: Entry, output: &Arc<Recorder>) -> ContainerSpec {
    ContainerSpec {
        image: Arc::clone(image),
        entry,
        args: vec!["guest".to_owned()],
        env: Vec::new(),
        shared_env: Default::default(),
        work_dir: None,
        mounts: Arc::default(),
        memory_limit_bytes: Some(64 << 20),
        cpu_request_millis: None,
        cpu_limit_millis: None,
        max_concurrent_requests: 64,
        // Long enough that a busy machine causes no rejections.
        queue: Some(Queue {
            length: 256,
            patience: LONG,
        }),
        reuse: Reuse::default(),
        request_timeout: LONG,
        response_bytes_max: u64::MAX,
        input: Input::default(),
        output: Arc::clone(output) as Arc<dyn Output>,
        network: no_network(),
        sockets: Arc::new(euston_sandbox::sockets::NoSockets),
        settings: Arc::new(BTreeMap::new()),
        key_value: None,
        permission: None,
    }
}

pub(crate) async fn start(spec: ContainerSpec) -> Container {
    runtime()
        .start(spec)
        .await
        .unwrap_or_else(|error| panic!("{error}"))
}

/// Runs a command to its end.
pub(crate) async fn run(
    image: &Arc<Image>,
    change: impl FnOnce(&mut ContainerSpec),
) -> (Exit, Arc<Recorder>) {
    let output = Arc::new(Recorder::default());
    let mut spec = spec(image, Entry::Command, &output);
    change(&mut spec);
    let container = start(spec).await;
    (ended(&container).await, output)
}

pub(crate) async fn ended(container: &Container) -> Exit {
    tokio::time::timeout(LONG, container.wait())
        .await
        .expect("the container never ended")
}

pub(crate) fn get(path: &str) -> http::Request<Body> {
    http::Request::get(format!("http://guest{path}"))
        .body(euston_sandbox::empty())
        .expect("a request")
}

/// The status and body of a response.
pub(crate) async fn read(response: http::Response<Body>) -> (u16, String) {
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.expect("a whole body");
    (
        status,
        String::from_utf8_lossy(&body.to_bytes()).into_owned(),
    )
}

/// A runtime with the minimum number of slots.
pub(crate) fn small_runtime() -> (Runtime, TempDir) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut config = RuntimeConfig::new(dir.path().join("code"));
    config.memory_budget_bytes = Some(64 << 20);
    (Runtime::new(config).expect("a runtime"), dir)
}

/// Polls until a condition holds.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(LONG, wait)
        .await
        .unwrap_or_else(|_| panic!("never: {what}"));
}
