//! Runs blocking file operations for pods.

use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

/// Concurrent operations; further ones wait. A thousand pods that start or stop together would
/// otherwise get a thread each, up to the runtime's limit of 512. Each thread retains memory, and
/// the disk would be no faster.
const OPERATIONS_MAX: usize = 16;

static PERMITS: Semaphore = Semaphore::const_new(OPERATIONS_MAX);

/// Runs a short blocking operation. One that waits for something else must use `spawn_blocking`
/// directly.
///
/// # Errors
/// If the operation panicked.
pub async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    // A separate task holds the permit, because the caller may stop polling. A pod's worker does
    // not poll its other operations while it removes the pod's directory, which needs a permit too.
    // Enough such workers would deadlock.
    let task = tokio::spawn(async move {
        // The semaphore is never closed.
        let _permit = PERMITS.acquire().await;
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
}
