//! The host of all sandboxes of a process: engine, compiled code, the threads that guests run on.

use crate::container::{self, Container};
use crate::cpu::threads::Threads;
use crate::cpu::ticker::Ticker;
use crate::engine;
use crate::error::{ImageError, SandboxError, StartError};
use crate::host::Linkers;
use crate::host::open_files::NodeFiles;
use crate::host::rare::RareBindings;
use crate::host::services::Extensions;
use crate::http::resident::ResidentSpec;
use crate::http::slow_clients::NODE_READ_AHEAD_BYTES;
use crate::image::Image;
use crate::image::baseline::{self, Baseline};
use crate::image::check;
use crate::image::code_cache::{Code, CodeCache};
use crate::image::compile::{self, Job, Need, Queues, Tier};
use crate::image::compiler::Compiler;
use crate::image::cost::{CompileCost, LITTLE_BYTES};
use crate::image::failure_cache::CompileFailureCache;
use crate::image::inspect::{ImageInfo, ImageKind};
use crate::image::large_stack::{self, LargeStack};
use crate::image::shared::{CodeKey, CodeRequest, CodeSource};
use crate::limits::MemoryAccount;
use crate::plan::{Machine, PoolPlan};
use crate::pool::Slots;
use crate::spec::ContainerSpec;
use crate::tally::{RuntimeMetrics, RuntimeUsage};
use crate::trim::Trimmer;
use bytes::Bytes;
use euston_shares::{Ledger, Pool, Tenant};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use wasmtime::Engine;

/// The delay between an image's baseline code and the start of its optimisation, in which its pods start.
const OPTIMIZE_AFTER: Duration = Duration::from_secs(1);

/// How to make a `Runtime`.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// Where compiled code is kept; made if it is not there. Other users must not be able to write
    /// to it.
    pub cache_dir: PathBuf,
    /// Memory that all guests together may hold; four fifths of the machine's if `None`.
    pub memory_budget_bytes: Option<u64>,
    /// The size limit of the code cache, 4 GiB by default. Above it, unused code is removed, least
    /// recently used first.
    pub cache_bytes_max: u64,
    /// The child process for expensive compilations. With `None`, the default, this process
    /// compiles everything, without limits or cancellation. That suits only tests and trusted
    /// images.
    pub compiler: Option<Compiler>,
}

impl RuntimeConfig {
    /// A configuration with defaults for all but the directory of compiled code.
    pub fn new(cache_dir: impl Into<PathBuf>) -> Self {
        Self {
            cache_dir: cache_dir.into(),
            memory_budget_bytes: None,
            cache_bytes_max: 4 << 30,
            compiler: None,
        }
    }
}

/// Which images a runtime gets, and so how it compiles them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Cheap images are compiled in this process.
    Trusted,
    /// [`RuntimeConfig::compiler`] compiles all images.
    Untrusted,
    /// Large images start with baseline code.
    Development,
}

/// The implementation of `euston_sandbox::Runtime`, which documents the methods.
#[derive(Clone)]
pub struct Runtime {
    inner: Arc<Host>,
    source: Option<Arc<dyn CodeSource>>,
    /// Compilations and containers count towards its share.
    tenant: Tenant,
}

euston_auto_traits::send_and_sync!(Runtime: inner, source, tenant);

/// What containers need of the runtime.
pub(crate) struct Host {
    pub(crate) engine: Engine,
    pub(crate) node_memory: Arc<MemoryAccount>,
    pub(crate) node_files: Arc<NodeFiles>,
    pub(crate) memory_shares: Arc<Mutex<Ledger>>,
    pub(crate) pool: Slots,
    /// The bytes of uploads that are read before their requests start.
    pub(crate) read_ahead: Pool,
    /// Sandboxes that handle a single request.
    pub(crate) answering: AtomicUsize,
    plan: PoolPlan,
    linkers: Linkers,
    cache: CodeCache,
    baseline: Option<Baseline>,
    large_stack: LargeStack,
    pub(crate) tally: RuntimeMetrics,
    images: Mutex<HashMap<blake3::Hash, Arc<Preparing>>>,
    compiler: Option<Compiler>,
    /// Whether `compiler` gets cheap images too.
    confines_all: bool,
    compiling: Queues,
    refusals: CompileFailureCache,
    _ticker: Ticker,
    pub(crate) threads: Threads,
}

/// An image that is being prepared or is in use. The lock makes concurrent callers wait for the
/// first.
type Preparing = tokio::sync::Mutex<Weak<Image>>;

#[allow(missing_docs, reason = "see the type")]
impl Runtime {
    pub fn new(
        config: RuntimeConfig,
        purpose: Purpose,
        rare: RareBindings,
    ) -> Result<Self, SandboxError> {
        let wanted = PoolPlan::new(Machine::detect(), config.memory_budget_bytes);
        let (engine, plan) = engine::build(wanted)?;
        let cache = CodeCache::open(&config.cache_dir, config.cache_bytes_max, &engine)?;
        let linkers = Linkers::new(&engine, rare)?;
        let node_memory = Arc::new(MemoryAccount::new(Some(plan.memory_budget_bytes)));
        let trimmer = Trimmer::start(&engine, &plan, &node_memory)?;
        let baseline = match purpose {
            Purpose::Trusted | Purpose::Untrusted => None,
            Purpose::Development => Baseline::new(&cache, rare)?,
        };
        let large_stack = LargeStack::new(rare)?;
        let engines = baseline
            .iter()
            .map(|baseline| &baseline.engine)
            .chain([&engine, &large_stack.engine]);
        let ticker = Ticker::start(engines.cloned(), move || {
            trimmer.iter().for_each(Trimmer::check)
        })?;
        let threads = Threads::start(plan.workers, ticker.pulse())?;
        tracing::info!("sandboxes of this node: {plan}");
        Ok(Self {
            source: None,
            tenant: Tenant::CLUSTER,
            inner: Arc::new(Host {
                node_memory,
                node_files: Arc::new(NodeFiles::detect()),
                memory_shares: Arc::new(Mutex::new(Ledger::new(
                    plan.memory_budget_bytes as usize,
                    0,
                ))),
                pool: Slots::new(plan.slots, plan.command_slots),
                read_ahead: Pool::new(NODE_READ_AHEAD_BYTES),
                answering: AtomicUsize::new(0),
                images: Mutex::new(HashMap::new()),
                compiler: config.compiler,
                confines_all: purpose == Purpose::Untrusted,
                compiling: Queues::default(),
                refusals: CompileFailureCache::default(),
                engine,
                plan,
                linkers,
                cache,
                baseline,
                large_stack,
                tally: RuntimeMetrics::default(),
                _ticker: ticker,
                threads,
            }),
        })
    }

    pub fn with_code_source(&self, source: Arc<dyn CodeSource>) -> Self {
        Self {
            source: Some(source),
            ..self.clone()
        }
    }

    pub fn for_tenant(&self, tenant: &Tenant) -> Self {
        Self {
            tenant: tenant.clone(),
            ..self.clone()
        }
    }

    pub fn code_fetched(&self) -> u64 {
        self.inner.tally.fetched.load(Ordering::Relaxed)
    }

    pub fn plan(&self) -> &PoolPlan {
        &self.inner.plan
    }

    pub fn threads(&self) -> &Handle {
        self.inner.threads.handle()
    }

    pub fn usage(&self) -> RuntimeUsage {
        let host = &self.inner;
        RuntimeUsage {
            sandboxes: host.plan.slots.saturating_sub(host.pool.free()).into(),
            memory_bytes: host.node_memory.used(),
            requests: host.tally.requests(),
            code_loaded: host.tally.loaded.load(Ordering::Relaxed),
            code_compiled: host.tally.compiled.load(Ordering::Relaxed),
        }
    }

    pub fn memory_available(&self) -> u64 {
        self.inner.node_memory.left()
    }

    pub async fn prepare(&self, wasm: Bytes) -> Result<Arc<Image>, ImageError> {
        let digest = self.inner.digest(wasm.clone()).await?;
        let preparing = self.inner.preparing(digest);
        let mut image = preparing.lock().await;
        if let Some(image) = image.upgrade() {
            return Ok(image);
        }
        // Only now: adapting a large module is slow, and after a reload, requests wait for an image that is loaded already.
        let (wasm, info) = self.inner.admit(wasm).await?;
        let component = info.kind == ImageKind::Component;
        let host = Arc::clone(&self.inner);
        let find = move || {
            let found = host
                .cache
                .find(&host.engine, &digest, component, &host.tally);
            Ok(found)
        };
        let made = match self.inner.blocking(find).await? {
            Some(code) => Arc::new(self.inner.link(code, wasm, info, digest).await?),
            None => match self.prepare_baseline(&wasm, &info, digest).await {
                Some(made) => made,
                None => Arc::new(self.optimized(wasm, info, digest).await?),
            },
        };
        *image = Arc::downgrade(&made);
        Ok(made)
    }

    async fn optimized(
        &self,
        wasm: Bytes,
        info: ImageInfo,
        digest: blake3::Hash,
    ) -> Result<Image, ImageError> {
        let component = info.kind == ImageKind::Component;
        let code = self
            .obtain(wasm.clone(), digest, component, Need::Now)
            .await?;
        self.inner.link(code, wasm, info, digest).await
    }

    /// An image with baseline code, which gets optimised code later. `None` if that does not apply or the compiler rejects it.
    async fn prepare_baseline(
        &self,
        wasm: &Bytes,
        info: &ImageInfo,
        digest: blake3::Hash,
    ) -> Option<Arc<Image>> {
        let host = &self.inner;
        host.baseline.as_ref()?;
        if wasm.len() < baseline::WASM_BYTES_MIN || host.refusals.of(&digest).is_some() {
            return None;
        }
        let _turn = host.compiling.turn(&self.tenant, CompileCost::Some).await;
        let (owned, binary, described) = (Arc::clone(host), wasm.clone(), info.clone());
        let compile = move || {
            let (compiler, in_use) = (owned.compiler.as_ref(), |digest: &str| owned.in_use(digest));
            let image = |baseline: &Baseline| {
                baseline.image(compiler, (digest, &binary, described), &in_use)
            };
            owned.baseline.as_ref().map(image).transpose()
        };
        let log = |error: &_| tracing::debug!(%error, "the baseline compiler rejects an image");
        let image = Arc::new(host.blocking(compile).await.inspect_err(log).ok()??);
        let (weak, source, tenant) = (
            Arc::downgrade(host),
            self.source.clone(),
            self.tenant.clone(),
        );
        let (waiting, wasm, info) = (Arc::downgrade(&image), wasm.clone(), info.clone());
        host.spawn(async move {
            tokio::time::sleep(OPTIMIZE_AFTER).await;
            let Some(inner) = weak.upgrade().filter(|_| waiting.strong_count() > 0) else {
                return;
            };
            let runtime = Self { inner, source, tenant };
            let optimized = runtime.optimized(wasm, info, digest).await;
            match (optimized, waiting.upgrade()) {
                (Ok(optimized), Some(image)) => image.switch_to(optimized),
                (Ok(_), None) => {}
                (Err(error), _) => tracing::warn!(%digest, %error, "an image has only baseline code, which servers do not run"),
            }
        });
        Some(image)
    }

    pub async fn compile_ahead(&self, wasm: Bytes) -> Result<(), ImageError> {
        let digest = self.inner.digest(wasm.clone()).await?;
        let (wasm, info) = self.inner.admit(wasm).await?;
        let preparing = self.inner.preparing(digest);
        // Concurrent calls for this image wait.
        let image = preparing.lock().await;
        if image.strong_count() > 0 {
            return Ok(());
        }
        let host = Arc::clone(&self.inner);
        let lacks = move || Ok(host.cache.bytes(&digest) == 0 && host.cache.has_ample_room());
        if self.inner.blocking(lacks).await? {
            let component = info.kind == ImageKind::Component;
            drop(self.obtain(wasm, digest, component, Need::Later).await?);
        }
        Ok(())
    }

    /// Fetches or compiles the code of a binary, and stores it. `digest` is that of the binary before it was adapted.
    async fn obtain(
        &self,
        wasm: Bytes,
        digest: blake3::Hash,
        component: bool,
        need: Need,
    ) -> Result<Code, ImageError> {
        let host = &self.inner;
        if let Some(error) = host.refusals.of(&digest) {
            return Err(error);
        }
        let remote = match &self.source {
            Some(source) => Some((source, host.code_request(wasm.clone()).await?)),
            None => None,
        };
        // Before the estimate, which takes a tenth of a second for an interpreter.
        if let Some((source, request)) = remote.as_ref().filter(|_| wasm.len() > LITTLE_BYTES)
            && let Some(code) = host
                .adopt(source.find(request).await, digest, component)
                .await
        {
            return Ok(code);
        }
        let binary = wasm.clone();
        let effort = host.blocking(move || Ok(CompileCost::of(&binary))).await?;
        let is_costly = matches!(effort, CompileCost::Some | CompileCost::Much);
        if let Some((source, request)) = remote.as_ref().filter(|_| is_costly)
            && let Some(code) = host
                .adopt(source.compile(request).await, digest, component)
                .await
        {
            return Ok(code);
        }
        let _turn = host.compiling.turn(&self.tenant, effort).await;
        host.compile(wasm, digest, component, effort, need).await
    }

    pub fn code_bytes(&self, digest: &str) -> u64 {
        blake3::Hash::from_hex(digest).map_or(0, |digest| self.inner.cache.bytes(&digest))
    }

    pub fn forget(&self, digest: &str) {
        if let Ok(hash) = blake3::Hash::from_hex(digest)
            && !self.inner.in_use(digest)
        {
            self.inner.cache.forget(&hash);
        }
    }

    pub async fn start_components(
        &self,
        components: Vec<(ContainerSpec, Extensions)>,
    ) -> Result<Container, StartError> {
        self.start_resident(components, ResidentSpec::default())
    }

    pub fn start_resident(
        &self,
        components: Vec<(ContainerSpec, Extensions)>,
        resident: ResidentSpec,
    ) -> Result<Container, StartError> {
        container::start(&self.inner, &self.tenant, components, resident)
    }
}

impl Host {
    /// Spawns a task on the threads that run guests.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.threads.handle().spawn(task);
    }

    pub(crate) fn plan_command_slots(&self) -> usize {
        self.plan.command_slots as usize
    }

    /// Runs blocking work outside the async threads.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ImageError> + Send + 'static,
    ) -> Result<T, ImageError> {
        match self.threads.handle().spawn_blocking(work).await {
            Ok(result) => result,
            Err(error) if error.is_panic() => Err(ImageError::Compile {
                reason: "the compiler panicked on it".to_owned(),
            }),
            Err(_) => Err(shutting_down()),
        }
    }

    async fn link(
        self: &Arc<Self>,
        code: Code,
        wasm: Bytes,
        info: ImageInfo,
        digest: blake3::Hash,
    ) -> Result<Image, ImageError> {
        let host = Arc::clone(self);
        self.blocking(move || match large_stack::applies(&wasm, &info) {
            true => host.large_stack.image(&host.cache, info, digest),
            false => Image::link(&host.linkers, code, info, digest),
        })
        .await
    }

    async fn digest(&self, wasm: Bytes) -> Result<blake3::Hash, ImageError> {
        self.blocking(move || Ok(blake3::hash(&wasm))).await
    }

    /// The form in which a binary is compiled, and its description.
    async fn admit(&self, wasm: Bytes) -> Result<(Bytes, ImageInfo), ImageError> {
        self.blocking(move || check::admit(wasm)).await
    }

    async fn code_request(&self, wasm: Bytes) -> Result<CodeRequest, ImageError> {
        let engine = self.cache.fingerprint;
        let request = move || {
            Ok(CodeRequest {
                key: CodeKey {
                    engine,
                    wasm: blake3::hash(&wasm),
                },
                cpu_features: engine::cpu_features(),
                wasm,
            })
        };
        self.blocking(request).await
    }

    /// Stores and loads code from a [`CodeSource`].
    async fn adopt(
        self: &Arc<Self>,
        code: Option<Bytes>,
        digest: blake3::Hash,
        component: bool,
    ) -> Option<Code> {
        let (host, code) = (Arc::clone(self), code?);
        let keep = move || {
            let in_use = |digest: &str| host.in_use(digest);
            host.cache
                .keep(&host.engine, &digest, &mut &code[..], component, &in_use)
        };
        let warn = |error: &_| tracing::warn!(%error, "cannot use fetched code; compiling locally");
        let code = self.blocking(keep).await.inspect_err(warn).ok()?;
        self.tally.fetched.fetch_add(1, Ordering::Relaxed);
        Some(code)
    }

    /// Compiles a binary. The caller holds a turn.
    async fn compile(
        self: &Arc<Self>,
        wasm: Bytes,
        digest: blake3::Hash,
        component: bool,
        effort: CompileCost,
        need: Need,
    ) -> Result<Code, ImageError> {
        let host = Arc::clone(self);
        let compile = move || {
            let job = Job {
                wasm: &wasm,
                component,
                effort,
                need,
                tier: Tier::Optimized,
                cpu_features: None,
            };
            host.tally.compiled.fetch_add(1, Ordering::Relaxed);
            let is_confined = host.confines_all || effort != CompileCost::Little;
            let compiler = host.compiler.as_ref().filter(|_| is_confined);
            let mut code = compile::compile(&host.engine, compiler, &job)?;
            let in_use = |digest: &str| host.in_use(digest);
            host.cache
                .keep(&host.engine, &digest, &mut code, component, &in_use)
        };
        let compiled = self.blocking(compile).await;
        if let Err(error) = &compiled
            && effort != CompileCost::Little
        {
            self.refusals.note(digest, error);
        }
        compiled
    }

    /// Whether a binary's image is in use or being prepared.
    fn in_use(&self, digest: &str) -> bool {
        let Ok(digest) = blake3::Hash::from_hex(digest) else {
            return false;
        };
        let images = self.images.lock();
        images.get(&digest).is_some_and(|entry| {
            entry
                .try_lock()
                .map_or(true, |image| image.strong_count() > 0)
        })
    }

    fn preparing(&self, digest: blake3::Hash) -> Arc<Preparing> {
        let mut images = self.images.lock();
        // Remove unused entries. Each call adds at most one, so the map stays as small as the set
        // of images in use.
        images.retain(|_, entry| {
            Arc::strong_count(entry) > 1
                || entry
                    .try_lock()
                    .map_or(true, |image| image.strong_count() > 0)
        });
        Arc::clone(images.entry(digest).or_default())
    }
}

fn shutting_down() -> ImageError {
    ImageError::Io {
        reason: "the node is shutting down".to_owned(),
    }
}

/// The longest that tokio can sleep, for deadlines that mean "never".
pub(crate) const FOREVER: Duration = Duration::from_secs(86_400 * 365 * 30);
