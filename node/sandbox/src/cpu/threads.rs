//! The threads that run guests: one set for light containers, which run immediately, and one of
//! lower priority for CPU-bound containers. A guest's task moves between them when its container's
//! classification changes.

use crate::cpu::credit::Contention;
use crate::cpu::meter::CpuAccount;
use crate::cpu::scheduler::FairScheduler;
use crate::error::SandboxError;
use std::cell::Cell;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{JoinError, JoinHandle};

/// Threads for file calls of guests, and for compiling. Calls beyond that wait for a thread.
const BLOCKING_THREADS: usize = 64;
/// Tasks that a worker polls before it looks at timers and sockets. A guest keeps it for one tick at most,
/// so timers are late by a few ticks even among spinning guests.
const EVENT_INTERVAL: u32 = 5;
/// Tasks that a worker polls from its own queue before it takes a new one from outside: a request
/// must not wait behind a row of spinning guests.
const GLOBAL_QUEUE_INTERVAL: u32 = 3;
/// The nice value of the threads for CPU-bound containers. At 10, other threads get nine times the
/// weight on a saturated machine, and these still make progress.
const NICENESS: i32 = 10;

thread_local! {
    /// Set on the prompt threads, except while a guest runs there.
    pub(super) static MAY_RUN_INLINE: Cell<bool> = const { Cell::new(false) };
}

/// Handles for spawning tasks on either set of threads.
#[derive(Debug)]
pub(crate) struct Lanes {
    prompt: Handle,
    patient: Handle,
    pub(super) workers: usize,
    pub(crate) turns: FairScheduler,
    pub(crate) company: Contention,
}

/// Owns the threads. Dropping it stops them without waiting.
pub(crate) struct Threads {
    lanes: Arc<Lanes>,
    /// `None` only while dropping.
    runtimes: Option<[Runtime; 2]>,
}

impl Threads {
    /// Starts `workers` threads of each kind.
    pub(crate) fn start(workers: usize) -> Result<Self, SandboxError> {
        let start = |name: &str, on_start: fn()| {
            Builder::new_multi_thread()
                .worker_threads(workers)
                .max_blocking_threads(BLOCKING_THREADS)
                .event_interval(EVENT_INTERVAL)
                .global_queue_interval(GLOBAL_QUEUE_INTERVAL)
                .thread_name(name)
                .on_thread_start(on_start)
                .enable_all()
                .build()
                .map_err(|source| SandboxError::Threads { source })
        };
        let prompt = start("wasm-guest", || MAY_RUN_INLINE.set(true))?;
        let patient = start("wasm-patient", || {
            euston_platform::process::set_thread_niceness(NICENESS);
        })?;
        Ok(Self {
            lanes: Arc::new(Lanes {
                prompt: prompt.handle().clone(),
                patient: patient.handle().clone(),
                workers,
                turns: FairScheduler::new(workers),
                company: Contention::new(Instant::now()),
            }),
            runtimes: Some([prompt, patient]),
        })
    }

    pub(crate) fn lanes(&self) -> &Arc<Lanes> {
        &self.lanes
    }

    /// For tasks that support guests but run no guest code.
    pub(crate) fn handle(&self) -> &Handle {
        &self.lanes.prompt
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

/// The result of a task on one set of threads: `None` if it finished, or its continuation on the
/// other set.
pub(crate) struct Left(Option<JoinHandle<Left>>);

/// Runs the task of a guest whose CPU time `cpu` counts.
pub(crate) fn spawn<F>(cpu: Arc<CpuAccount>, task: F) -> JoinHandle<Left>
where
    F: Future<Output = ()> + Send + 'static,
{
    enter(cpu, Box::pin(task))
}

/// A task that [`start`] has started.
pub(crate) enum Started {
    Finished { panicked: bool },
    Spawned(JoinHandle<Left>),
}

impl Started {
    /// Waits for the task's end.
    pub(crate) async fn panicked(self) -> bool {
        match self {
            Self::Finished { panicked } => panicked,
            Self::Spawned(task) => ended(task).await.is_err(),
        }
    }
}

/// Like [`spawn`], but runs the first slice right here if this is a thread that the task would get. Most requests need no second
/// slice, and then no task.
pub(crate) fn start<F>(cpu: &Arc<CpuAccount>, task: F) -> Started
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut task = Box::pin(task);
    if MAY_RUN_INLINE.get() && !cpu.takes_turns() {
        // If it is pending, the spawned task polls it again and registers its own waker.
        let poll = || task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        match catch_unwind(AssertUnwindSafe(poll)) {
            Ok(Poll::Pending) => {}
            done => {
                return Started::Finished {
                    panicked: done.is_err(),
                };
            }
        }
    }
    Started::Spawned(enter(Arc::clone(cpu), task))
}

/// Waits for the task to finish, on either set of threads.
///
/// # Errors
/// It panicked, or the threads are gone.
pub(crate) async fn ended(mut task: JoinHandle<Left>) -> Result<(), JoinError> {
    while let Left(Some(next)) = task.await? {
        task = next;
    }
    Ok(())
}

fn enter<F>(cpu: Arc<CpuAccount>, task: Pin<Box<F>>) -> JoinHandle<Left>
where
    F: Future<Output = ()> + Send + 'static,
{
    let patient = cpu.takes_turns();
    let lanes = cpu.lanes();
    let lane = if patient {
        &lanes.patient
    } else {
        &lanes.prompt
    };
    lane.clone().spawn(Roaming {
        cpu,
        task: Some(task),
        patient,
    })
}

struct Roaming<F> {
    cpu: Arc<CpuAccount>,
    /// `None` once the task has moved to the other set of threads.
    task: Option<Pin<Box<F>>>,
    patient: bool,
}

impl<F> Future for Roaming<F>
where
    F: Future<Output = ()> + Send + 'static,
{
    type Output = Left;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Left> {
        if self.cpu.takes_turns() != self.patient
            && let Some(task) = self.task.take()
        {
            // The other set polls it immediately, so no wake-up is lost.
            return Poll::Ready(Left(Some(enter(Arc::clone(&self.cpu), task))));
        }
        match &mut self.task {
            Some(task) => task.as_mut().poll(cx).map(|()| Left(None)),
            None => Poll::Ready(Left(None)),
        }
    }
}
