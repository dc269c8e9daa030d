//! Shares the blocking threads, on which wasmtime runs guests' file calls in order of arrival.
//!
//! Each set of threads has its own. While a container has more calls in flight than its share, it runs on the low-priority set, and
//! so its further calls do not queue before those of other namespaces.

use euston_shares::{Permit, Pool, Tenant};
use std::cell::Cell;
use std::io;
use std::sync::Arc;

thread_local! {
    static HAS_CALLED: Cell<bool> = const { Cell::new(false) };
}

/// Records that the guest on this thread makes a file call.
pub(crate) fn record() {
    HAS_CALLED.set(true);
}

/// Makes a file call for the guest on this thread.
pub(crate) async fn run_blocking<T: Send + 'static>(
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    record();
    let call: Box<dyn FnOnce() -> io::Result<T> + Send> = Box::new(call);
    tokio::task::spawn_blocking(call).await?
}

/// Whether the slice that has just ended made one.
pub(super) fn take() -> bool {
    HAS_CALLED.take()
}

/// Counts a container's calls beyond its share.
#[derive(Debug, Default)]
pub(super) struct FileCalls(Arc<()>);

/// Held until the guest resumes.
pub(super) type FileCall = Result<Permit, Arc<()>>;

impl FileCalls {
    pub(super) fn begin(&self, threads: &Pool, tenant: &Tenant) -> FileCall {
        threads
            .try_acquire(tenant, 1)
            .ok_or_else(|| Arc::clone(&self.0))
    }

    pub(super) fn exceed_share(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_namespace_that_fills_the_threads_exceeds_its_share() {
        let (threads, greedy, quiet) = (Pool::new(64), FileCalls::default(), FileCalls::default());
        let flood: Vec<_> = (0..64)
            .map(|_| greedy.begin(&threads, &Tenant::namespace("greedy")))
            .collect();
        let _call = quiet.begin(&threads, &Tenant::namespace("quiet"));
        assert!(greedy.exceed_share() && !quiet.exceed_share());
        drop(flood);
        assert!(!greedy.exceed_share());
    }
}
