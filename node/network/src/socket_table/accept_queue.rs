//! The connections that wait for a listening guest to accept them.

use super::budget::Budget;
use super::stream::Stream;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The largest listen backlog, as Linux's default `somaxconn`. Further clients wait to connect.
const BACKLOG_MAX: usize = 4_096;
/// How long a client waits for room in the backlog.
const BACKLOG_WAIT: Duration = Duration::from_secs(10);

/// A listener's accept queue.
#[derive(Default)]
pub(crate) struct AcceptQueue {
    waiting: Mutex<Waiting>,
    /// The free backlog; set when the socket starts listening.
    room: OnceLock<Arc<Semaphore>>,
    pub(super) is_draining: AtomicBool,
    is_hidden: AtomicBool,
    attachment: OnceLock<Box<dyn Any + Send + Sync>>,
}

#[derive(Default)]
struct Waiting {
    queue: VecDeque<(Stream, OwnedSemaphorePermit)>,
    acceptor: Option<Waker>,
    closed: bool,
}

impl AcceptQueue {
    /// Whether requests are to be refused. Count the request first, so that either it or the drain sees the other.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::SeqCst)
    }

    /// Makes the socket unreachable from outside its pod. Returns whether it was already.
    pub(crate) fn hide(&self) -> bool {
        self.is_hidden.swap(true, Ordering::SeqCst)
    }

    pub(super) fn is_visible(&self) -> bool {
        self.is_open() && !self.is_hidden.load(Ordering::SeqCst)
    }

    /// State of a higher layer, which ends with the socket. `None` if it has another type.
    pub(crate) fn attachment<T: Any + Default + Send + Sync>(&self) -> Option<&T> {
        self.attachment
            .get_or_init(|| Box::<T>::default())
            .downcast_ref()
    }

    pub(super) fn listen(&self, backlog: usize) {
        let room = Semaphore::new(backlog.clamp(1, BACKLOG_MAX));
        self.room.get_or_init(|| Arc::new(room));
    }

    pub(super) fn poll_acceptable(&self, cx: &Context<'_>) -> Poll<()> {
        let mut waiting = self.waiting.lock();
        if !waiting.queue.is_empty() {
            return Poll::Ready(());
        }
        waiting.acceptor = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn accept(&self) -> Option<Stream> {
        let mut waiting = self.waiting.lock();
        waiting.queue.pop_front().map(|(stream, _)| stream)
    }

    /// Refuses new connections and resets the queued ones.
    pub(super) fn close(&self) {
        if let Some(room) = self.room.get() {
            room.close();
        }
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        let left = std::mem::take(&mut waiting.queue);
        drop(waiting);
        for (stream, _) in left {
            stream.reset();
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.room.get().is_some_and(|room| !room.is_closed())
    }

    /// Queues a client's connection, and returns the client's end.
    pub(super) async fn enter(
        &self,
        client: (SocketAddr, &Arc<Budget>),
        server: (SocketAddr, &Arc<Budget>),
    ) -> io::Result<Stream> {
        let refused = || refused(server.0);
        let room = self.room.get().cloned().ok_or_else(refused)?;
        let permit = match tokio::time::timeout(BACKLOG_WAIT, room.acquire_owned()).await {
            Ok(permit) => permit.map_err(|_| refused())?,
            Err(_) => {
                return Err(io::Error::new(
                    ErrorKind::TimedOut,
                    format!("{} is not accepting connections", server.0),
                ));
            }
        };
        let (near, far) = Stream::pair(client, server);
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Err(refused());
        }
        waiting.queue.push_back((far, permit));
        let acceptor = waiting.acceptor.take();
        drop(waiting);
        if let Some(acceptor) = acceptor {
            acceptor.wake();
        }
        Ok(near)
    }
}

/// The error for an address where nothing listens.
pub(crate) fn refused(to: SocketAddr) -> io::Error {
    io::Error::new(
        ErrorKind::ConnectionRefused,
        format!("nothing is listening at {to}"),
    )
}
