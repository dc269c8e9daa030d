//! Limits the memory of events in progress, fairly between namespaces.

use ahash::AHashMap;
use bytes::{Bytes, BytesMut};
use euston_events::MESSAGE_BYTES_MAX;
use euston_network::{Body, BoxError};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::sync::Arc;

/// Counted for each request besides its bytes, which also bounds their number.
const REQUEST_BYTES: usize = 16 << 10;
/// One namespace gets half, which is 8,192 requests.
const BYTES_MAX: usize = 256 << 20;

/// A namespace may hold no more than remains free, so busy ones always leave room for another.
#[derive(Clone, Default)]
pub(crate) struct Budget(Arc<Mutex<Used>>);

#[derive(Default)]
struct Used {
    total: usize,
    by_namespace: AHashMap<Arc<str>, usize>,
}

/// The bytes of one request. They are returned when it is dropped.
pub(crate) struct Share {
    budget: Budget,
    namespace: Arc<str>,
    bytes: usize,
}

/// Why a body was not read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the body exceeds {MESSAGE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the node has too many events of this namespace in progress")]
    NoRoom,
    #[error("cannot read the body: {0}")]
    Failed(BoxError),
}

impl Budget {
    /// Begins a request that has `bytes` so far; `None` without room.
    pub(crate) fn take(&self, namespace: &str, bytes: usize) -> Option<Share> {
        let mut share = Share {
            budget: self.clone(),
            namespace: namespace.into(),
            bytes: 0,
        };
        share.grow(REQUEST_BYTES + bytes).then_some(share)
    }
}

impl Share {
    fn grow(&mut self, bytes: usize) -> bool {
        let used = &mut *self.budget.0.lock();
        let own = used.by_namespace.entry(self.namespace.clone()).or_default();
        let has_room = (*own + bytes) + (used.total + bytes) <= BYTES_MAX;
        if has_room {
            *own += bytes;
            used.total += bytes;
            self.bytes += bytes;
        }
        has_room
    }

    /// Reads the body of one event, and counts it as it arrives.
    pub(crate) async fn read(&mut self, mut body: Body) -> Result<Bytes, ReadError> {
        let mut bytes = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let data = frame
                .map_err(ReadError::Failed)?
                .into_data()
                .unwrap_or_default();
            if bytes.len() + data.len() > MESSAGE_BYTES_MAX {
                return Err(ReadError::TooLarge);
            }
            if !self.grow(data.len()) {
                return Err(ReadError::NoRoom);
            }
            bytes.extend_from_slice(&data);
        }
        Ok(bytes.freeze())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let used = &mut *self.budget.0.lock();
        used.total -= self.bytes;
        if let Some(own) = used.by_namespace.get_mut(&self.namespace) {
            *own -= self.bytes;
            if *own == 0 {
                used.by_namespace.remove(&self.namespace);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_busy_namespace_leaves_room_for_the_next() {
        let budget = Budget::default();
        let fill = |namespace| std::iter::from_fn(|| budget.take(namespace, 0)).collect::<Vec<_>>();
        let shares = ["a", "b", "c"].map(fill);
        assert_eq!(shares.each_ref().map(Vec::len), [8_192, 4_096, 2_048]);
        assert!(budget.take("d", BYTES_MAX / 8).is_none());
        drop(shares);
        let used = budget.0.lock();
        assert_eq!((used.total, used.by_namespace.len()), (0, 0));
    }
}
