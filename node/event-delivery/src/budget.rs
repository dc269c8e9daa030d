//! Limits the memory of events in progress, fairly between namespaces.

use bytes::{Bytes, BytesMut};
use euston_events::MESSAGE_BYTES_MAX;
use euston_network::{Body, BoxError};
use euston_shares::{Permit, Pool, Tenant};
use http_body_util::BodyExt;

/// Counted for each request besides its bytes, which also bounds their number.
const REQUEST_BYTES: usize = 16 << 10;
/// One namespace gets up to 14,336 requests.
const BYTES_MAX: usize = 256 << 20;

#[derive(Clone)]
pub(crate) struct Budget(Pool);

impl Default for Budget {
    fn default() -> Self {
        Self(Pool::new(BYTES_MAX))
    }
}

/// The bytes of one request. They are returned when it is dropped.
pub(crate) struct Share(Permit);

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
        let tenant = Tenant::namespace(namespace);
        let permit = self.0.try_acquire(&tenant, REQUEST_BYTES + bytes);
        permit.map(Share)
    }
}

impl Share {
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
            if !self.0.try_grow(data.len()) {
                return Err(ReadError::NoRoom);
            }
            bytes.extend_from_slice(&data);
        }
        Ok(bytes.freeze())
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
        assert_eq!(shares.each_ref().map(Vec::len), [14_336, 1_792, 224]);
        assert!(budget.take("d", BYTES_MAX / 8).is_none());
        drop(shares);
        assert_eq!(budget.0.free(), BYTES_MAX);
    }
}
