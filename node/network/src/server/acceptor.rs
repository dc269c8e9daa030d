//! Accepts the connections of one listener, on the runtime that its [`Placement`] chooses, and moves each as its [`Progress`] says.

use super::accept::accept;
use super::placement::{Arrivals, Placement};
use super::progress::{Progress, Unanswered};
use crate::listeners::Listeners;
use euston_platform::descriptors::{self, Class};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::task::Poll;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The receiver of a listener's connections.
pub(crate) trait Admit: Send + Sync + 'static {
    fn listeners(&self) -> &Listeners;

    /// Cancelled when the listener closes.
    fn close(&self) -> &CancellationToken;

    /// Waits for room. Returns the connection's task, and whether the listener is crowded.
    fn admit(
        &self,
        accepted: (TcpStream, SocketAddr),
        progress: Arc<Progress>,
    ) -> impl Future<Output = (BoxFuture<'static, ()>, bool)> + Send;
}

/// What a group of listeners has in common.
#[derive(Clone)]
pub(crate) struct Acceptors {
    pub(crate) main: Handle,
    overflow: Handle,
    arrivals: Arc<Mutex<Arrivals>>,
    pub(crate) unanswered: Unanswered,
    /// Those of the listeners and of their connections.
    pub(crate) tasks: TaskTracker,
}

impl Acceptors {
    /// The calling runtime is the main one.
    pub(crate) fn new(overflow: Handle) -> Self {
        Self {
            main: Handle::current(),
            overflow,
            arrivals: Arc::default(),
            unanswered: Unanswered::default(),
            tasks: TaskTracker::new(),
        }
    }

    /// `listener` must belong to the main runtime.
    pub(crate) fn start(&self, listener: TcpListener, port: impl Admit) {
        self.spawn(listener, port, Placement::default());
    }

    fn spawn(&self, listener: TcpListener, port: impl Admit, placement: Placement) {
        let this = self.clone();
        let run = async move {
            let mut next = None;
            let accept = async { next = Some(this.accept(&listener, &port, placement).await) };
            tokio::select! {
                () = port.listeners().serve(accept) => {}
                () = port.close().cancelled() => {}
            }
            if let Some((listener, placement)) = next {
                this.spawn(listener, port, placement);
            }
        };
        self.tasks.spawn_on(run, self.runtime(placement.overflows));
    }

    /// Runs a connection where it belongs, until it ends or belongs on the other runtime.
    fn serve(&self, mut serving: BoxFuture<'static, ()>, progress: Arc<Progress>) {
        let (this, overflows) = (self.clone(), progress.overflows());
        let run = async move {
            let moves = poll_fn(|cx| match serving.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(false),
                Poll::Pending if progress.overflows() != overflows => Poll::Ready(true),
                Poll::Pending => Poll::Pending,
            });
            if moves.await {
                this.serve(serving, progress);
            }
        };
        self.tasks.spawn_on(run, self.runtime(overflows));
    }

    fn runtime(&self, overflows: bool) -> &Handle {
        match overflows {
            true => &self.overflow,
            false => &self.main,
        }
    }

    /// Accepts until the port belongs on the other runtime, and returns its listener there.
    async fn accept(
        &self,
        listener: &TcpListener,
        port: &impl Admit,
        mut placement: Placement,
    ) -> (TcpListener, Placement) {
        loop {
            let accepted = accept(listener).await;
            let progress = self.unanswered.add(placement.overflows);
            let (serving, is_crowded) = port.admit(accepted, progress.clone()).await;
            self.serve(serving, progress);
            let now = Instant::now();
            let next = placement.after(now, self.arrivals.lock().record(now), is_crowded);
            if next.overflows == placement.overflows {
                placement = next;
            } else if let Ok(moved) = register(listener, self.runtime(next.overflows)) {
                return (moved, next);
            }
        }
    }
}

/// Gives a runtime a duplicate of the listener. After an error, the original still works.
fn register(listener: &TcpListener, runtime: &Handle) -> io::Result<TcpListener> {
    let duplicate = listener.as_fd().try_clone_to_owned()?;
    descriptors::admit(&duplicate, Class::Application)?;
    let _there = runtime.enter();
    TcpListener::from_std(duplicate.into())
}
