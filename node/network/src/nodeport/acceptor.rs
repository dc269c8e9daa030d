//! Accepts the connections of one node port, on the runtime that its [`Placement`] chooses. A connection stays where it was accepted.

use super::placement::{Arrivals, Placement};
use super::{ListeningPort, connection, serve_health, tenant};
use crate::server::{self, ConnectionLimit};
use crate::table::Use;
use euston_platform::descriptors::{self, Class};
use euston_shares::{Permit, Tenant};
use futures::future::Abortable;
use parking_lot::Mutex;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

#[derive(Clone)]
pub(super) struct Runtimes {
    pub(super) main: Handle,
    pub(super) overflow: Handle,
}

pub(super) struct Acceptor {
    pub(super) port: ListeningPort,
    pub(super) _permit: Permit,
    pub(super) limit: Arc<ConnectionLimit>,
    pub(super) close: CancellationToken,
    pub(super) connections: TaskTracker,
    pub(super) runtimes: Runtimes,
    pub(super) arrivals: Arc<Mutex<Arrivals>>,
}

impl Acceptor {
    /// `listener` must belong to the main runtime.
    pub(super) fn start(self, listener: TcpListener) {
        self.spawn(listener, Placement::default());
    }

    fn spawn(self, listener: TcpListener, placement: Placement) {
        let (connections, runtime) = (self.connections.clone(), self.runtime(placement).clone());
        let run = async move {
            let mut next = None;
            let accept = async { next = Some(self.accept(&listener, placement).await) };
            tokio::select! {
                () = self.port.net.listeners().serve(accept) => {}
                () = self.close.cancelled() => {}
            }
            if let Some((listener, placement)) = next {
                self.spawn(listener, placement);
            }
        };
        connections.spawn_on(run, &runtime);
    }

    fn runtime(&self, placement: Placement) -> &Handle {
        match placement.overflows {
            true => &self.runtimes.overflow,
            false => &self.runtimes.main,
        }
    }

    /// Accepts until the port belongs on the other runtime, and returns its listener there.
    async fn accept(
        &self,
        listener: &TcpListener,
        mut placement: Placement,
    ) -> (TcpListener, Placement) {
        loop {
            let service = self.accept_one(listener).await;
            let (now, held) = (Instant::now(), self.port.net.host().sockets_held(&service));
            let next = placement.after(now, self.arrivals.lock().record(now), held);
            if next.overflows == placement.overflows {
                placement = next;
            } else if let Ok(moved) = register(listener, self.runtime(next)) {
                return (moved, next);
            }
        }
    }

    /// Returns the holder of the connection's shares.
    async fn accept_one(&self, listener: &TcpListener) -> Tenant {
        let (stream, peer) = server::accept(listener).await;
        let port = self.port.clone();
        let service = tenant(&port.net, (port.at, port.purpose));
        let (slot, evicted) = self.limit.admit(Some(service.clone())).await;
        // Polling a token locks it, so each connection has its own.
        let close = self.close.child_token();
        let serving = async move {
            match port.purpose {
                Use::Health => serve_health(stream, port.at, port.net, close).await,
                _ => connection::serve(stream, peer, port, close, slot).await,
            }
        };
        self.connections.spawn(Abortable::new(serving, evicted));
        service
    }
}

/// Gives a runtime a duplicate of the listener. After an error, the original still works.
fn register(listener: &TcpListener, runtime: &Handle) -> io::Result<TcpListener> {
    let duplicate = listener.as_fd().try_clone_to_owned()?;
    descriptors::admit(&duplicate, Class::Application)?;
    let _there = runtime.enter();
    TcpListener::from_std(duplicate.into())
}
