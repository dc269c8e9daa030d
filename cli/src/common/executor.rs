//! The async runtime of a process.

use std::time::Duration;

use anyhow::Context;

/// Until a thread ends, the allocator keeps the blocks that other threads have freed for it, such as a backup's buffers. Blocking
/// threads take tasks in turn, so with the default of 10 s a few tasks per second would keep dozens of them alive.
const IDLE_THREAD_LIFETIME: Duration = Duration::from_millis(500);

/// Polls `work` on the calling thread, beside worker threads for its tasks.
pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_keep_alive(IDLE_THREAD_LIFETIME)
        .build();
    let runtime = runtime.context("cannot start the async runtime")?;
    runtime.spawn(euston_allocator::release_free_pages());
    let result = runtime.block_on(work);
    // Blocking work that is left (a compilation, a name lookup) must not hold up the exit.
    runtime.shutdown_background();
    result
}
