//! The host of all sandboxes of a process: engine, compiled code, the threads that guests run on.

mod loaded;
mod parts;
mod prepare;

use crate::container::{self, Container};
use crate::cpu::threads::Threads;
use crate::cpu::ticker::Ticker;
use crate::engine;
use crate::error::{SandboxError, StartError};
use crate::host::Linkers;
use crate::host::open_files::NodeFiles;
use crate::host::rare::RareBindings;
use crate::host::services::Extensions;
use crate::http::resident::ResidentSpec;
use crate::http::slow_clients::NODE_READ_AHEAD_BYTES;
use crate::image::Image;
use crate::image::baseline::Baseline;
use crate::image::code_cache::CodeCache;
use crate::image::compile::Queues;
use crate::image::compiler::Compiler;
use crate::image::failure_cache::CompileFailureCache;
use crate::image::large_stack::LargeStack;
use crate::image::modules::SharedModule;
use crate::image::shared::CodeSource;
use crate::limits::MemoryAccount;
use crate::plan::{Machine, PoolPlan};
use crate::pool::Slots;
use crate::spec::ContainerSpec;
use crate::tally::{RuntimeMetrics, RuntimeUsage};
use crate::trim::Trimmer;
use euston_shares::{Ledger, Pool, Tenant};
use loaded::Loaded;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use wasmtime::Engine;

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
    /// The bytes of uploads that are read before their requests start, and of resident containers' buffered responses.
    pub(crate) read_ahead: Pool,
    /// Sandboxes that handle a single request.
    pub(crate) answering: AtomicUsize,
    /// The stacks of guests' threads.
    stacks: Pool,
    has_guest_threads: AtomicBool,
    plan: PoolPlan,
    linkers: Linkers,
    cache: CodeCache,
    baseline: Option<Baseline>,
    large_stack: LargeStack,
    pub(crate) tally: RuntimeMetrics,
    images: Loaded<Image>,
    modules: Loaded<SharedModule>,
    compiler: Option<Compiler>,
    /// Whether `compiler` gets cheap images too.
    confines_all: bool,
    compiling: Queues,
    refusals: CompileFailureCache,
    _ticker: Ticker,
    pub(crate) threads: Threads,
}

#[allow(missing_docs, reason = "see the type")]
impl Runtime {
    pub fn new(
        config: RuntimeConfig,
        purpose: Purpose,
        rare: RareBindings,
    ) -> Result<Self, SandboxError> {
        let machine = Machine::detect();
        let wanted = PoolPlan::new(machine, config.memory_budget_bytes);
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
                stacks: Pool::new(machine.thread_stacks(plan.slots)),
                has_guest_threads: AtomicBool::new(true),
                images: Loaded::new(),
                modules: Loaded::new(),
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

    pub fn set_guest_threads(&self, is_on: bool) {
        self.inner.has_guest_threads.store(is_on, Ordering::Relaxed);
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

    pub fn overflow_threads(&self) -> &Handle {
        self.inner.threads.overflow()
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

    /// `None` if guests may not have threads.
    pub(crate) fn stacks(&self) -> Option<Pool> {
        let is_on = self.has_guest_threads.load(Ordering::Relaxed);
        is_on.then(|| self.stacks.clone())
    }

    pub(crate) fn plan_command_slots(&self) -> usize {
        self.plan.command_slots as usize
    }
}

/// The longest that tokio can sleep, for deadlines that mean "never".
pub(crate) const FOREVER: Duration = Duration::from_secs(86_400 * 365 * 30);
