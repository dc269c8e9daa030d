//! Limits the threads that compute long statements. The kernel shares CPUs by thread, so a hundred connections of one pod would
//! otherwise get a hundred times the CPU time of the node's request threads.

use euston_shares::{Permit, Pool, Tenant};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

/// How often a waiting thread checks whether its result is still wanted.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The share of one application is one thread for each CPU.
pub(super) static TURNS: LazyLock<Pool> = LazyLock::new(|| {
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    Pool::new((cpus * 4).div_ceil(3))
});

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks until the tenant has a turn, or until `is_wanted` is false.
pub(super) fn wait(tenant: &Tenant, is_wanted: impl Fn() -> bool) -> Option<Permit> {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut turn = pin!(TURNS.acquire(tenant, 1));
    while is_wanted() {
        if let Poll::Ready(turn) = turn.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(turn);
        }
        thread::park_timeout(CHECK_INTERVAL);
    }
    None
}
