//! Accepting connections to applications, within the node's budget of file descriptors.

use euston_platform::descriptors::{self, Class};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The pause after an error such as "too many open files". Connections wait in the kernel's backlog meanwhile.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// The concurrent connections of a group of listeners.
#[derive(Clone)]
pub(crate) struct ConnectionLimit {
    max: usize,
    permits: Arc<Semaphore>,
}

impl ConnectionLimit {
    /// At most `max` connections, and at most a quarter of the process's descriptors.
    pub(crate) fn new(max: usize) -> Self {
        let max = max.min(descriptors::limit() / 4);
        Self {
            max,
            permits: Arc::new(Semaphore::new(max)),
        }
    }

    pub(crate) fn max(&self) -> usize {
        self.max
    }

    /// The next connection, once there is room for it. A listener takes no permit while it is idle, so there may be
    /// more listeners than permits.
    pub(crate) async fn accept(
        &self,
        listener: &TcpListener,
    ) -> (TcpStream, SocketAddr, OwnedSemaphorePermit) {
        loop {
            if let Ok((stream, peer)) = listener.accept().await
                && descriptors::admit(&stream, Class::Application).is_ok()
                // The semaphore is never closed.
                && let Ok(permit) = self.permits.clone().acquire_owned().await
            {
                return (stream, peer, permit);
            }
            tokio::time::sleep(ERROR_PAUSE).await;
        }
    }
}
