//! Distributes watches and log streams over connections, so that they never use up the streams that calls need.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use euston_tls::{H2_CONNECTION_WINDOW, H2_STREAM_WINDOW};
use http::Uri;
use hyper::body::{Bytes, Frame, Incoming, SizeHint};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::Body;
use parking_lot::Mutex;

use super::dial::Dial;
use super::servers::Servers;

/// The idle time after which a server is pinged. [`silence`](super::silence) decides when it has failed.
const PING_INTERVAL: Duration = Duration::from_millis(750);
/// A fallback for a peer that also accepts no more data, so that the connection is not read. Far
/// longer than any stall of either side, because hyper checks the timeout before it reads.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// Streams on the connection of the calls. Unread, they fill half of its window. A node needs no more, and so pings only one
/// connection.
const STREAMS_BESIDE_CALLS: usize = (H2_CONNECTION_WINDOW / H2_STREAM_WINDOW / 2) as usize;
/// Streams on each further connection. Servers allow 1,000.
const STREAMS_PER_CONNECTION: usize = 900;

/// A connection pool, which uses one HTTP/2 connection at a time.
pub(super) type Pool = Arc<Client<Dial, Body>>;

pub(super) struct Pools {
    servers: Servers,
    calls: Pool,
    /// Each stream holds a reference, so the reference count is the load. The first shares the connection of `calls`.
    streams: Mutex<Vec<Pool>>,
}

impl Pools {
    pub(super) fn new(servers: Servers) -> Self {
        let calls = build(&servers, false);
        Self {
            servers,
            streams: Mutex::new(vec![Arc::new(calls.clone())]),
            calls: Arc::new(calls),
        }
    }

    /// The pool for a request. Hold it until the response has ended.
    pub(super) fn select(&self, uri: &Uri) -> Pool {
        let mut query = uri.query().unwrap_or_default().split('&');
        if !query.any(|pair| {
            matches!(
                pair.split_once('='),
                Some(("watch" | "follow", "true" | "1"))
            )
        }) {
            return self.calls.clone();
        }
        let mut streams = self.streams.lock();
        let limits =
            std::iter::once(STREAMS_BESIDE_CALLS).chain(std::iter::repeat(STREAMS_PER_CONNECTION));
        if let Some((pool, _)) = streams
            .iter()
            .zip(limits)
            .find(|(pool, limit)| Arc::strong_count(pool) <= *limit)
        {
            return pool.clone();
        }
        // Without `http2_only`, each of the watches that restart together would dial.
        let pool = Arc::new(build(&self.servers, true));
        streams.push(pool.clone());
        pool
    }
}

fn build(servers: &Servers, http2_only: bool) -> Client<Dial, Body> {
    Client::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .http2_only(http2_only)
        .http2_keep_alive_interval(PING_INTERVAL)
        .http2_keep_alive_timeout(PING_TIMEOUT)
        .http2_keep_alive_while_idle(true)
        .http2_initial_stream_window_size(H2_STREAM_WINDOW)
        .http2_initial_connection_window_size(H2_CONNECTION_WINDOW)
        .build(Dial(servers.clone()))
}

/// A response body that counts as load of its pool.
pub(super) struct PooledBody {
    pub(super) body: Incoming,
    pub(super) _pool: Pool,
}

impl hyper::body::Body for PooledBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
