//! Runs blocking file operations for pods.

use euston_shares::{Pool, Tenant};
use std::sync::LazyLock;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

/// Concurrent operations; further ones wait. A thousand pods that start or stop together would
/// otherwise get a thread each, up to the runtime's limit of 512. Each thread retains memory, and
/// the disk would be no faster.
const OPERATIONS_MAX: usize = 16;

static PERMITS: LazyLock<Pool> = LazyLock::new(|| Pool::new(OPERATIONS_MAX));

/// Runs a short blocking operation. One that waits for something else must use `spawn_blocking`
/// directly.
///
/// # Errors
/// If the operation panicked.
pub async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    on_disk_for(&Tenant::CLUSTER, work).await
}

/// The same within a tenant's share, for an operation whose duration its guests or manifests decide.
///
/// # Errors
/// If the operation panicked.
#[doc(hidden)]
pub async fn on_disk_for<T: Send + 'static>(
    tenant: &Tenant,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let tenant = tenant.clone();
    // A separate task holds the permit, because the caller may stop polling. A pod's worker does
    // not poll its other operations while it removes the pod's directory, which needs a permit too.
    // Enough such workers would deadlock.
    let task = tokio::spawn(async move {
        let permit = PERMITS.acquire(&tenant, 1).await;
        let work = move || {
            let _permit = permit;
            work()
        };
        tokio::task::spawn_blocking(work).await
    });
    AbortOnDropHandle::new(task).await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::task::Poll;
    use std::time::Duration;

    #[tokio::test]
    async fn who_does_not_look_holds_up_nobody() {
        let mut begun: Vec<_> = (0..2 * OPERATIONS_MAX)
            .map(|_| Box::pin(on_disk(|| ())))
            .collect();
        poll_fn(|context| {
            for one in &mut begun {
                let _ = one.as_mut().poll(context);
            }
            Poll::Ready(())
        })
        .await;
        let other = tokio::time::timeout(Duration::from_secs(20), on_disk(|| 7)).await;
        assert_eq!(other.expect("it never had a turn").unwrap(), 7);
    }

    #[tokio::test]
    async fn the_slow_operations_of_a_namespace_leave_threads_to_others() {
        let (_release, released) = tokio::sync::watch::channel(());
        for _ in 0..2 * OPERATIONS_MAX {
            let mut released = released.clone();
            let slow = move || futures::executor::block_on(released.changed());
            tokio::spawn(async { on_disk_for(&Tenant::namespace("greedy"), slow).await });
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        let quiet = Tenant::namespace("quiet");
        let other = tokio::time::timeout(Duration::from_secs(20), on_disk_for(&quiet, || 7));
        assert_eq!(other.await.unwrap().unwrap(), 7);
    }
}
