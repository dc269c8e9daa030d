//! The limit on the bytes that are buffered for a pod.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Bytes that all connections and datagrams of a pod may hold for slow readers. Beyond that each
/// connection holds 4 KiB, and datagrams are dropped. So a pod that never reads costs its node no
/// more than a small pod's memory.
pub const POD_BYTES_MAX: usize = 16 << 20;

/// The bytes that are buffered for one pod's readers.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    bytes: AtomicUsize,
    /// Counts received data, to detect activity.
    pub(super) moved: AtomicUsize,
    /// HTTP requests that the node has passed to the pod's listeners, and whose responses have not ended.
    pub(super) requests: AtomicUsize,
    /// Those whose responses have not begun.
    pub(super) awaited_responses: AtomicUsize,
    /// Other connections whose client wrote last.
    pub(super) unanswered: AtomicUsize,
    /// Those that use TLS or HTTP/2.
    pub(super) opaque: AtomicUsize,
}

impl Budget {
    pub(super) fn take(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.moved.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn give_back(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.moved.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn is_used_up(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= POD_BYTES_MAX
    }

    #[cfg(test)]
    pub(crate) fn used(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}
