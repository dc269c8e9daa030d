//! Closes a connection in stages (RFC 9112, 9.6). Closing it during an upload would reset it, and the client could lose its response.

use http::{Request, Version, header};
use hyper::body::{Body as _, Incoming};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Sleep, sleep};

/// As in Go's server.
const LINGER_MAX: Duration = Duration::from_millis(500);

/// Whether a connection's last request has a body.
#[derive(Clone, Default)]
pub(crate) struct Upload(Arc<AtomicBool>);

impl Upload {
    pub(crate) fn note(&self, request: &Request<Incoming>) {
        // The input of an upgraded connection is not the node's to discard.
        let is_upload = !request.body().is_end_stream()
            && request.version() < Version::HTTP_2
            && !request.headers().contains_key(header::UPGRADE);
        self.0.store(is_upload, Relaxed);
    }
}

#[derive(Default)]
pub(super) struct Linger {
    pub(super) upload: Upload,
    end: Option<Pin<Box<Sleep>>>,
}

impl Linger {
    pub(super) fn has_begun(&self) -> bool {
        self.end.is_some()
    }

    /// Discards the rest of an upload, after the write side was shut down.
    pub(super) fn poll(
        &mut self,
        io: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        if !self.upload.0.load(Relaxed) {
            return Poll::Ready(());
        }
        let end = self.end.get_or_insert_with(|| Box::pin(sleep(LINGER_MAX)));
        let mut bytes = [0; 8 << 10];
        while end.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut bytes);
            if ready!(Pin::new(&mut *io).poll_read(cx, &mut buffer)).is_err()
                || buffer.filled().is_empty()
            {
                break;
            }
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::io::AsyncWriteExt;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn only_an_upload_is_read_after_the_response_and_for_a_limited_time() {
        for (is_upload, time) in [(true, LINGER_MAX), (false, Duration::ZERO)] {
            let ((mut client, mut server), mut linger) = (tokio::io::duplex(10), Linger::default());
            linger.upload.0.store(is_upload, Relaxed);
            let began = Instant::now();
            let closing = async move { poll_fn(|cx| linger.poll(&mut server, cx)).await };
            let (written, _) = tokio::join!(client.write_all(&[0; 1000]), tokio::spawn(closing));
            assert_eq!((written.is_ok(), began.elapsed()), (is_upload, time));
        }
    }
}
