//! Threads for connections. Each serves one connection at a time, and then waits for another.

use super::memory::STACK_BYTES;
use euston_shares::{Pool, Tenant};
use parking_lot::{Condvar, Mutex};
use rustix::process::{getpid, getpriority_process};
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The stack of an idle thread counts against no pod's limit. Further threads exit.
const IDLE_MAX: usize = 16;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Threads of the process that serve a connection. Beyond its share, a caller cannot open another.
const BUSY_MAX: usize = 4096;

static BUSY: LazyLock<Pool> = LazyLock::new(|| Pool::new(BUSY_MAX));

type Task = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(crate) struct Threads {
    state: Mutex<State>,
    assigned: Condvar,
}

#[derive(Default)]
struct State {
    idle: usize,
    /// At most one for each idle thread.
    tasks: Vec<Task>,
}

impl Threads {
    /// Runs `task` on an idle thread, or on a new one.
    pub(super) fn run(self: &Arc<Self>, tenant: &Tenant, task: Task) -> io::Result<()> {
        let refused = || {
            io::Error::other(
                "the application or its namespace has too many SQLite connections on this node",
            )
        };
        let permit = BUSY.try_acquire(tenant, 1).ok_or_else(refused)?;
        let task: Task = Box::new(move || {
            let _permit = permit;
            task();
        });
        let mut state = self.state.lock();
        if state.tasks.len() < state.idle {
            state.tasks.push(task);
            drop(state);
            self.assigned.notify_one();
            return Ok(());
        }
        drop(state);
        let threads = self.clone();
        let thread = std::thread::Builder::new()
            .name("sqlite".into())
            .stack_size(STACK_BYTES);
        thread.spawn(move || {
            task();
            while let Some(task) = threads.next() {
                task();
            }
        })?;
        Ok(())
    }

    /// Waits for a task. `None` if the calling thread should exit.
    fn next(&self) -> Option<Task> {
        // A thread cannot undo a lower priority, which must not pass to another pod.
        if getpriority_process(None) != getpriority_process(Some(getpid())) {
            return None;
        }
        let mut state = self.state.lock();
        if state.idle >= IDLE_MAX {
            return None;
        }
        state.idle += 1;
        let unassigned = |state: &mut State| state.tasks.is_empty();
        self.assigned
            .wait_while_for(&mut state, unassigned, IDLE_TIMEOUT);
        state.idle -= 1;
        state.tasks.pop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_thread_with_a_lower_priority_takes_no_task() {
        for (lowered, expect) in [(false, true), (true, false)] {
            let threads = Threads::default();
            threads.state.lock().tasks.push(Box::new(|| ()));
            let thread = std::thread::spawn(move || {
                if lowered {
                    euston_platform::process::set_thread_niceness(19);
                }
                threads.next().is_some()
            });
            assert_eq!(thread.join().unwrap(), expect);
        }
    }

    #[test]
    fn a_namespace_with_its_share_of_threads_leaves_some_to_others() {
        let [greedy, quiet] = ["greedy", "quiet"].map(Tenant::namespace);
        let _held = BUSY.try_acquire(&greedy, BUSY_MAX / 8 * 7).unwrap();
        let threads = Arc::<Threads>::default();
        assert!(threads.run(&greedy, Box::new(|| ())).is_err());
        threads.run(&quiet, Box::new(|| ())).unwrap();
    }
}
