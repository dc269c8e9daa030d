//! The threads that run guests: the request threads, which also serve applications' connections, and a set of lower priority.

use super::class::Contention;
use super::namespace::Namespaces;
use super::pool::RequestPool;
use super::rounds::Rounds;
use super::scheduler::FairScheduler;
use super::ticker::RunningGuests;
use super::{batch, slice};
use crate::error::SandboxError;
use euston_shares::Pool;
use std::sync::Arc;
use std::time::Instant;
use tokio::runtime::{Builder, Handle, Runtime};

/// Threads for file calls of guests, and for compiling. Calls beyond that wait for a thread.
const BLOCKING_THREADS: usize = 64;
/// Tasks that a worker polls before it looks at timers and sockets. A guest keeps it for one tick at most,
/// so timers are late by a few ticks even among spinning guests.
const EVENT_INTERVAL: u32 = 5;
/// Tasks that a worker polls from its own queue before it takes a new one from outside: a request
/// must not wait behind a row of spinning guests.
const GLOBAL_QUEUE_INTERVAL: u32 = 3;
/// The nice value of the low-priority threads. At 10, other threads get nine times the
/// weight on a saturated machine, and these still make progress.
const NICENESS: i32 = 10;

/// Both sets of threads, and their schedulers.
#[derive(Debug)]
pub(crate) struct Lanes {
    requests: [Handle; 2],
    pub(super) low_priority: Handle,
    pub(super) workers: usize,
    pub(super) rounds: Arc<Rounds>,
    pub(super) turns: FairScheduler,
    pub(super) contention: Contention,
    pub(super) namespaces: Namespaces,
    pub(super) blocking: Pool,
    pub(super) pulse: Arc<RunningGuests>,
}

impl Lanes {
    /// Whether guests of more than one namespace have run recently.
    pub(crate) fn has_several_namespaces(&self) -> bool {
        self.namespaces.contention.has_changed(Instant::now())
    }

    pub(super) fn requests(&self, pool: RequestPool) -> &Handle {
        &self.requests[pool as usize]
    }
}

/// Owns the threads. Dropping it stops them without waiting.
pub(crate) struct Threads {
    lanes: Arc<Lanes>,
    /// `None` only while dropping.
    runtimes: Option<[Runtime; 3]>,
}

impl Threads {
    /// Starts `workers` threads of each kind.
    pub(crate) fn start(workers: usize, pulse: Arc<RunningGuests>) -> Result<Self, SandboxError> {
        let start = |name: &str, on_start: fn()| {
            Builder::new_multi_thread()
                .worker_threads(workers)
                .max_blocking_threads(BLOCKING_THREADS)
                .event_interval(EVENT_INTERVAL)
                .global_queue_interval(GLOBAL_QUEUE_INTERVAL)
                .thread_name(name)
                .on_thread_start(on_start)
                .on_thread_park(|| {
                    batch::end();
                    slice::discard_overhead();
                })
                .enable_all()
                .build()
                .map_err(|source| SandboxError::Threads { source })
        };
        let requests = start("wasm-guest", || RequestPool::Main.join())?;
        let overflow = start("wasm-overflow", || RequestPool::Overflow.join())?;
        let low_priority = start("wasm-compute", || {
            euston_platform::process::set_thread_niceness(NICENESS);
        })?;
        let rounds = Arc::new(Rounds::new(workers));
        for runtime in [&requests, &overflow] {
            let driver = Arc::clone(&rounds);
            runtime.spawn(async move { driver.run(RequestPool::current()).await });
        }
        Ok(Self {
            lanes: Arc::new(Lanes {
                requests: [requests.handle().clone(), overflow.handle().clone()],
                low_priority: low_priority.handle().clone(),
                workers,
                rounds,
                turns: FairScheduler::new(workers),
                contention: Contention::new(Instant::now()),
                namespaces: Namespaces::new(Instant::now()),
                blocking: Pool::new(BLOCKING_THREADS),
                pulse,
            }),
            runtimes: Some([requests, overflow, low_priority]),
        })
    }

    pub(crate) fn lanes(&self) -> &Arc<Lanes> {
        &self.lanes
    }

    /// For tasks that support guests but run no guest code.
    pub(crate) fn handle(&self) -> &Handle {
        self.lanes.requests(RequestPool::Main)
    }

    pub(crate) fn overflow(&self) -> &Handle {
        self.lanes.requests(RequestPool::Overflow)
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Waiting for the threads would block, and panic where this is dropped on a tokio thread.
        for runtime in self.runtimes.take().into_iter().flatten() {
            runtime.shutdown_background();
        }
    }
}
