//! Streams a file from the disk, in bounded memory.
//!
//! A client that pauses keeps the chunks that were read for it, so each is charged until it is dropped. A download reserves one
//! small chunk, with which it advances however many others are paused. It reads large ones while its namespace's share lasts.

use bytes::Bytes;
use euston_network::{Body, BoxError};
use euston_shares::{Permit, Pool, Tenant};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use std::io;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::Mutex;

const SMALL_BYTES: usize = 8 << 10;
const LARGE_BYTES: usize = 128 << 10;
/// Of each of the two pools, for all sites of the process.
const POOL_BYTES: usize = 64 << 20;
/// How long a download waits for its client to take the small chunk, if it gets no large one.
const STALL_MAX: Duration = Duration::from_secs(60);

pub(super) static BUFFERS: LazyLock<Buffers> = LazyLock::new(|| Buffers::new(POOL_BYTES));

/// Content that keeps `held` for as long as a response has any part of it.
pub(super) fn charged(content: Vec<u8>, held: impl Send + 'static) -> Bytes {
    struct Charged<T>(Vec<u8>, T);
    impl<T> AsRef<[u8]> for Charged<T> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Charged(content, held))
}

/// The memory of downloads.
pub(super) struct Buffers {
    small: Pool,
    large: Pool,
}

impl Buffers {
    fn new(pool_bytes: usize) -> Self {
        Self {
            small: Pool::new(pool_bytes),
            large: Pool::new(pool_bytes),
        }
    }

    /// `None` if the tenant has too many downloads.
    pub(super) fn stream<F>(
        &self,
        tenant: Tenant,
        range: Range<u64>,
        read: impl Fn(Range<u64>) -> F + Send + 'static,
    ) -> Option<Body>
    where
        F: Future<Output = io::Result<Vec<u8>>> + Send + 'static,
    {
        let download = Download {
            small: Arc::new(Mutex::new(self.small.try_acquire(&tenant, SMALL_BYTES)?)),
            large: self.large.clone(),
            tenant,
        };
        let Range { start, end } = range;
        let chunks = futures::stream::try_unfold(
            (download, read, start),
            move |(download, read, at)| async move {
                if at == end {
                    return Ok::<_, BoxError>(None);
                }
                let (bytes, held) =
                    tokio::time::timeout(STALL_MAX, download.room(at == start)).await?;
                let next = end.min(at + bytes as u64);
                let chunk = charged(read(at..next).await?, held);
                Ok(Some((Frame::data(chunk), (download, read, next))))
            },
        );
        Some(StreamBody::new(chunks).boxed_unsync())
    }
}

struct Download {
    /// Locked while the small chunk exists.
    small: Arc<Mutex<Permit>>,
    large: Pool,
    tenant: Tenant,
}

impl Download {
    /// The size of the next chunk, and its charge. The first is small, because hyper takes it before the client has a window.
    async fn room(&self, is_first: bool) -> (usize, Box<dyn Send>) {
        tokio::select! {
            biased;
            permit = self.large.acquire(&self.tenant, LARGE_BYTES), if !is_first => (LARGE_BYTES, Box::new(permit)),
            guard = self.small.clone().lock_owned() => (SMALL_BYTES, Box::new(guard)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn paused_downloads_hold_bounded_memory_and_stall_no_other() {
        const FILE_BYTES: usize = 1 << 20;
        let buffers = Buffers::new(4 * FILE_BYTES);
        let start = |namespace| {
            let read =
                |range: Range<u64>| async move { Ok(vec![0; (range.end - range.start) as usize]) };
            buffers.stream(Tenant::namespace(namespace), 0..FILE_BYTES as u64, read)
        };
        let (running, mut unread) = (start("greedy").unwrap(), Vec::new());
        let mut paused = Vec::from_iter((0..1000).map_while(|_| start("greedy")));
        assert!(paused.len() < 512);
        for body in &mut paused {
            while let Some(Some(frame)) = tokio::task::unconstrained(body.frame()).now_or_never() {
                unread.push(frame.unwrap().into_data().unwrap());
            }
        }
        assert!(unread.iter().map(Bytes::len).sum::<usize>() < 8 * FILE_BYTES);
        for (mut body, largest) in [
            (running, SMALL_BYTES),
            (start("quiet").unwrap(), LARGE_BYTES),
        ] {
            let mut sizes = Vec::new();
            while let Some(frame) = body.frame().await {
                sizes.push(frame.unwrap().into_data().unwrap().len());
            }
            assert_eq!(
                (sizes.iter().sum(), sizes.iter().max()),
                (FILE_BYTES, Some(&largest))
            );
        }
        assert!(paused.pop().unwrap().frame().await.unwrap().is_err());
        drop((paused, unread));
        assert_eq!(buffers.small.free() + buffers.large.free(), 8 * FILE_BYTES);
    }
}
