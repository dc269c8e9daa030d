//! The async runtime of a process.

use anyhow::Context;

/// Polls `work` on the calling thread, beside worker threads for its tasks.
pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    let runtime = runtime.context("cannot start the async runtime")?;
    runtime.spawn(euston_allocator::release_free_pages());
    let result = runtime.block_on(work);
    // Blocking work that is left (a compilation, a name lookup) must not hold up the exit.
    runtime.shutdown_background();
    result
}
