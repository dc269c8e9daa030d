//! The thread that makes running guests yield.
//!
//! Compiled guest code compares the engine's epoch with a deadline at every loop and call; the
//! ticker advances the epoch. One thread serves all guests. It is parked while none runs, so that
//! an idle node uses no CPU.

use crate::SandboxError;
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use wasmtime::{Engine, EngineWeak};

/// How long a guest runs before it yields, while any guest needs short slices. A request may wait this long behind a spinning guest.
const TICK: Duration = Duration::from_millis(1);
/// The tick at other times. A yield can move a guest to another CPU, so short slices cost
/// throughput.
const LONG_TICK: Duration = Duration::from_millis(4);
/// How many ticks stay short after a guest needed short slices.
const SHORT_TICKS: u32 = 50;
/// Idle ticks before the thread parks. Waking it costs a system call, and requests come in bursts.
const IDLE_TICKS: u32 = 50;
/// The ticks between two reports that guests are running.
const REPORT_TICKS: u32 = 128;

/// Counts the guests that are on a CPU; shared with every guest.
#[derive(Debug)]
pub(crate) struct RunningGuests {
    /// Guests that are being polled right now.
    running: AtomicUsize,
    asleep: AtomicBool,
    /// A guest has needed short slices since the last tick.
    wants_short: AtomicBool,
    in_long_tick: AtomicBool,
    stopped: Mutex<bool>,
    wake: Condvar,
}

/// Held while a guest is on a CPU.
pub(crate) struct Running<'a>(&'a RunningGuests);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::SeqCst);
    }
}

impl RunningGuests {
    /// Marks a guest as running, which makes the epoch advance.
    pub(crate) fn running(&self, needs_short_slices: bool) -> Running<'_> {
        // Sequentially consistent with the ticker's store to `asleep` and its load of `running`:
        // either we see that it sleeps, or it sees that we run.
        self.running.fetch_add(1, Ordering::SeqCst);
        // The same holds for `wants_short` and `in_long_tick`.
        let cuts_tick = needs_short_slices
            && !self.wants_short.swap(true, Ordering::SeqCst)
            && self.in_long_tick.load(Ordering::SeqCst);
        if cuts_tick || self.asleep.load(Ordering::SeqCst) {
            let _stopped = self.stopped.lock();
            self.wake.notify_one();
        }
        Running(self)
    }
}

/// The ticker's handle; its thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Ticker {
    pulse: Arc<RunningGuests>,
}

impl Ticker {
    /// `report` is called regularly while guests run, and once after they have stopped. It must not block.
    pub(crate) fn start(
        engines: impl IntoIterator<Item = Engine>,
        report: impl Fn() + Send + 'static,
    ) -> Result<Self, SandboxError> {
        let pulse = Arc::new(RunningGuests {
            running: AtomicUsize::new(0),
            asleep: AtomicBool::new(false),
            wants_short: AtomicBool::new(false),
            in_long_tick: AtomicBool::new(false),
            stopped: Mutex::new(false),
            wake: Condvar::new(),
        });
        let engines: Vec<_> = engines.into_iter().map(|engine| engine.weak()).collect();
        let shared = Arc::clone(&pulse);
        std::thread::Builder::new()
            .name("wasm-ticker".to_owned())
            .spawn(move || {
                let (mut idle, mut short_left) = (0, 0_u32);
                for tick in (0..REPORT_TICKS).cycle() {
                    if tick == 0 || idle >= IDLE_TICKS {
                        report();
                    }
                    {
                        let mut stopped = shared.stopped.lock();
                        if *stopped {
                            return;
                        }
                        if idle >= IDLE_TICKS {
                            shared.asleep.store(true, Ordering::SeqCst);
                            if shared.running.load(Ordering::SeqCst) == 0 {
                                shared.wake.wait(&mut stopped);
                            }
                            shared.asleep.store(false, Ordering::SeqCst);
                            idle = 0;
                        } else {
                            shared.in_long_tick.store(short_left <= 1, Ordering::SeqCst);
                            short_left = match shared.wants_short.swap(false, Ordering::SeqCst) {
                                true => SHORT_TICKS,
                                false => short_left.saturating_sub(1),
                            };
                            let tick = if short_left == 0 { LONG_TICK } else { TICK };
                            shared.wake.wait_for(&mut stopped, tick);
                        }
                    }
                    if shared.running.load(Ordering::SeqCst) == 0 {
                        idle += 1;
                        continue;
                    }
                    idle = 0;
                    for engine in engines.iter().filter_map(EngineWeak::upgrade) {
                        engine.increment_epoch();
                    }
                }
            })
            .map_err(|source| SandboxError::Threads { source })?;
        Ok(Self { pulse })
    }

    pub(crate) fn pulse(&self) -> Arc<RunningGuests> {
        Arc::clone(&self.pulse)
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        *self.pulse.stopped.lock() = true;
        self.pulse.wake.notify_one();
    }
}
