//! The time slice that a guest runs on this thread: its CPU time and its end.

use euston_platform::clock::thread_cpu_time;
use std::cell::{Cell, RefCell};
use std::task::Waker;
use std::time::{Duration, Instant};

/// A tick does not interrupt a slice before this age. Most requests end sooner, and an interrupted one needs a task of its own.
const SLICE_MIN: Duration = Duration::from_micros(300);
/// A slice up to this length is charged by the wall clock, because reading the thread's CPU clock is a system call.
const SHORT: Duration = Duration::from_micros(100);
/// The greatest age of the reading from which a slice is measured. It bounds the excess charge for a slice that the kernel preempts.
const READING_AGE_MAX: Duration = Duration::from_micros(200);
/// Bounds [`Elapsed::overhead`], because a stall of the thread is not the doing of the guest that runs next.
const OVERHEAD_MAX: Duration = Duration::from_millis(5);

thread_local! {
    /// The last reading of this thread's CPU clock, and its time.
    static READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
    /// The start of the slice in progress.
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The end of the last slice, unless the time since is no overhead.
    static ENDED: Cell<Option<Instant>> = const { Cell::new(None) };
    static INTERRUPTED: Cell<bool> = const { Cell::new(false) };
    static INPUTS: Cell<u32> = const { Cell::new(0) };
    /// The tasks to wake at the end of the slice in progress.
    static DEFERRED: RefCell<Vec<Waker>> = const { RefCell::new(Vec::new()) };
}

/// A slice in progress. It ends on drop, also if a host function panics.
pub(super) struct Slice {
    began: Instant,
    /// The CPU clock, shortly before `began`.
    cpu_before: Duration,
}

/// The measurements of a slice.
pub(super) struct Elapsed {
    pub(super) end: Instant,
    pub(super) wall: Duration,
    /// Never less than the CPU time that was used.
    pub(super) cpu: Duration,
    /// The thread's other time since its previous slice, if it had work throughout: connections, and waits for a CPU.
    pub(super) overhead: Duration,
    /// Reads from sockets that returned data.
    pub(super) inputs: u32,
}

impl Slice {
    pub(super) fn begin(now: Instant) -> Self {
        let cpu_before = match READING.get() {
            Some((at, cpu)) if now.saturating_duration_since(at) < READING_AGE_MAX => cpu,
            _ => read_cpu_clock(now),
        };
        BEGAN.set(Some(now));
        INTERRUPTED.set(false);
        INPUTS.set(0);
        Self {
            began: now,
            cpu_before,
        }
    }

    pub(super) fn end(self) -> Elapsed {
        let end = Instant::now();
        let wall = end.saturating_duration_since(self.began);
        let cpu = match wall <= SHORT {
            true => wall,
            false => wall.min(read_cpu_clock(end).saturating_sub(self.cpu_before)),
        };
        let since = ENDED.replace(Some(end)).unwrap_or(end);
        Elapsed {
            overhead: OVERHEAD_MAX.min((end - since).saturating_sub(cpu)),
            end,
            wall,
            cpu,
            inputs: INPUTS.get(),
        }
    }
}

impl Drop for Slice {
    fn drop(&mut self) {
        BEGAN.set(None);
        wake_deferred();
    }
}

/// Wakes a task at the end of the current slice, or as soon as more than `deferred_max` tasks wait for that.
pub(crate) fn defer_wake(task: Waker, deferred_max: usize) {
    DEFERRED.with_borrow_mut(|tasks| tasks.push(task));
    if !is_running() || DEFERRED.with_borrow(Vec::len) > deferred_max {
        wake_deferred();
    }
}

fn wake_deferred() {
    DEFERRED.take().into_iter().for_each(Waker::wake);
}

fn read_cpu_clock(now: Instant) -> Duration {
    let cpu = thread_cpu_time();
    READING.set(Some((now, cpu)));
    cpu
}

/// Charges this thread's time since its last slice to no guest.
pub(super) fn discard_overhead() {
    ENDED.set(None);
}

/// Whether this thread is running a guest or one of its host calls.
pub(super) fn is_running() -> bool {
    BEGAN.get().is_some()
}

/// Called when a guest has read data from a socket.
pub(crate) fn record_input() {
    INPUTS.set(INPUTS.get().saturating_add(1));
}

/// Called by a guest that sees a tick. Returns whether it must yield.
pub(crate) fn expire() -> bool {
    let is_over = BEGAN.get().is_none_or(|at| at.elapsed() >= SLICE_MIN);
    INTERRUPTED.set(is_over);
    is_over
}

/// Whether the last guest on this thread yielded at a tick, and so has more to compute.
pub(crate) fn was_interrupted() -> bool {
    INTERRUPTED.get()
}

pub(super) fn clear_interruption() {
    INTERRUPTED.set(false);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn deferred_tasks_wake_at_their_limit_and_at_the_end_of_the_slice() {
        struct Count(AtomicUsize);
        impl std::task::Wake for Count {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let defer = || {
            defer_wake(Arc::clone(&count).into(), 2);
            count.0.load(Ordering::Relaxed)
        };
        let slice = Slice::begin(Instant::now());
        assert_eq!([defer(), defer(), defer(), defer()], [0, 0, 3, 3]);
        slice.end();
        assert_eq!(count.0.load(Ordering::Relaxed), 4);
        assert_eq!(defer(), 5);
    }

    #[test]
    fn a_slice_is_charged_for_computing_and_not_for_waiting() {
        let time = Duration::from_millis(20);
        let slice = Slice::begin(Instant::now());
        std::thread::sleep(time);
        assert!(slice.end().cpu < time / 2);

        let slice = Slice::begin(Instant::now());
        let before = thread_cpu_time();
        while thread_cpu_time() - before < time {}
        // The two clocks may differ slightly.
        assert!(slice.end().cpu > time * 9 / 10);
    }

    #[test]
    fn a_tick_spares_a_slice_that_has_just_begun() {
        let slice = Slice::begin(Instant::now() + Duration::from_secs(3600));
        assert!(is_running() && !expire() && !was_interrupted());
        drop(slice);
        let slice = Slice::begin(Instant::now() - SLICE_MIN);
        assert!(expire() && was_interrupted());
        drop(slice);
        assert!(!is_running());
    }

    #[test]
    fn the_time_between_slices_is_overhead_unless_the_thread_was_idle() {
        let overhead = || Slice::begin(Instant::now()).end().overhead;
        overhead();
        std::thread::sleep(OVERHEAD_MAX * 2);
        assert_eq!(overhead(), OVERHEAD_MAX);
        discard_overhead();
        assert_eq!(overhead(), Duration::ZERO);
    }
}
