//! Sends requests to the pods of one other node.

use super::body::{self, Rest};
use super::driver::Driver;
use super::frame::{self, Content};
use super::http2::{self, WireError};
use super::link::Link;
use super::outcome::{Failure, REPLAY_BYTES_MAX};
use super::state::Role;
use crate::body::Body;
use crate::error::chain;
use crate::handler::Undelivered;
use crate::remote::Wire;
use async_trait::async_trait;
use http::{Request, Response};
use http_body::Body as _;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The protocol that a `GET` of [`PATH`](super::PATH) is upgraded to.
pub const PROTOCOL: &str = "euston-tunnel/1";

/// The timeout for connecting and upgrading.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long HTTP/2 is used after the other agent has declined an upgrade.
const DECLINED_FOR: Duration = Duration::from_secs(30);
/// The largest request head on a link, which is also the limit of an agent's HTTP/2 server.
const HEAD_BYTES_MAX: usize = 80 << 10;

/// Reaches the agent of one node, with mutual authentication.
#[async_trait]
pub trait Connector: Send + Sync + 'static {
    /// Opens a connection and upgrades it to [`PROTOCOL`]. The agent serves it with
    /// [`PodNet::serve_tunnel`](crate::PodNet::serve_tunnel). Returns `None` if the agent responds
    /// without upgrading, as those of earlier releases do.
    ///
    /// # Errors
    /// The agent cannot be reached.
    async fn upgrade(&self) -> io::Result<Option<Box<dyn Wire>>>;

    /// Sends a request over HTTP/2. The agent serves it with [`serve`](super::serve).
    ///
    /// # Errors
    /// See [`WireError`].
    async fn post(&self, request: Request<Body>) -> Result<Response<Body>, WireError>;
}

#[derive(Clone)]
enum Status {
    Disconnected,
    Connecting,
    Connected(Arc<Link>),
    /// The agent has declined an upgrade. The next attempt is not before this time.
    Declined(Instant),
}

impl Status {
    fn is_usable(&self) -> bool {
        match self {
            Self::Connected(link) => link.update(|state| state.is_open()),
            Self::Declined(until) => Instant::now() < *until,
            Self::Disconnected | Self::Connecting => false,
        }
    }
}

/// The path of requests to one other node. It connects on demand, and closes when it is dropped.
pub struct Tunnel {
    connector: Arc<dyn Connector>,
    runtime: Handle,
    status: watch::Sender<Status>,
    closed: CancellationToken,
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.close();
    }
}

impl Tunnel {
    /// The link runs on `runtime`. That should be the runtime of the callers, so that requests do not change threads.
    pub fn new(connector: Arc<dyn Connector>, runtime: Handle) -> Self {
        Self {
            connector,
            runtime,
            status: watch::Sender::new(Status::Disconnected),
            closed: CancellationToken::new(),
        }
    }

    /// Fails the pending and all later requests, without waiting for a timeout.
    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Sends a request to a pod of the node. Bodies stream in both directions; dropping the future
    /// or the response's body cancels the exchange.
    ///
    /// # Errors
    /// [`Undelivered::Refused`] with the whole request if it can be retried: its body is still
    /// available, and either no guest has seen it or its method is safe (RFC 9110, 9.2.1).
    pub async fn send(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let mut status = self.status.borrow().clone();
        if !status.is_usable() {
            status = Box::pin(self.connect()).await;
        }
        let link = match status {
            Status::Connected(link) => link,
            Status::Declined(_) => return Box::pin(self.post(to, request)).await,
            Status::Disconnected | Status::Connecting => {
                return Err(Failure::Unreachable.undelivered(to, request.map(Some)));
            }
        };
        let (head, body) = request.into_parts();
        let (content, rest) = match read_ahead(body).await {
            Ok(read) => read,
            Err(failure) => return Err(failure.undelivered(to, Request::from_parts(head, None))),
        };
        let mut frame = frame::request(to, &head, &content);
        let opened = match frame.len() - content.data.len() <= HEAD_BYTES_MAX {
            true => link.open(&mut frame, &content),
            false => None,
        };
        drop(frame);
        let Some((reader, writer)) = opened else {
            let body = body::join(content, rest.map(Rest::Local));
            return Box::pin(self.post(to, Request::from_parts(head, body))).await;
        };
        if let Some((writer, rest)) = writer.zip(rest) {
            // The body may continue after the response has begun.
            tokio::spawn(async move {
                writer.until_stopped(pin!(body::send(&writer, rest))).await;
            });
        }
        match reader.head().await {
            Ok(response) => Ok(response.map(|content| {
                let rest = (!content.is_complete).then_some(Rest::Remote(reader));
                body::join(content, rest)
            })),
            Err(failure) => {
                let body = content.is_complete.then(|| body::join(content, None));
                Err(failure.undelivered(to, Request::from_parts(head, body)))
            }
        }
    }

    /// Sends a request over HTTP/2.
    async fn post(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        http2::exchange(to, request, |request| async {
            let why = || "the node is lost".to_owned();
            if self.closed.is_cancelled() {
                return Err(WireError::NotConnected(why()));
            }
            let sent = self
                .closed
                .run_until_cancelled(self.connector.post(request))
                .await;
            sent.unwrap_or_else(|| Err(WireError::Broken(why())))
        })
        .await
    }

    /// Waits for one attempt to connect, which concurrent callers share.
    async fn connect(&self) -> Status {
        let mut status = self.status.subscribe();
        let is_first = self.status.send_if_modified(|status| {
            let is_needed = !matches!(status, Status::Connecting) && !status.is_usable();
            if is_needed {
                *status = Status::Connecting;
            }
            is_needed
        });
        if is_first {
            let (connector, closed) = (self.connector.clone(), self.closed.clone());
            self.runtime
                .spawn(run(connector, self.status.clone(), closed));
        }
        if matches!(*status.borrow_and_update(), Status::Connecting) {
            // The attempt has its own timeout, unless its runtime has stopped.
            let _ = timeout(2 * CONNECT_TIMEOUT, status.changed()).await;
        }
        Status::clone(&status.borrow())
    }
}

/// Reads the part of a request's body that goes with its head. A body that is read completely can be sent again.
async fn read_ahead(body: Body) -> Result<(Content, Option<Body>), Failure> {
    let is_small = |length| (1..=REPLAY_BYTES_MAX as u64).contains(&length);
    if !body.size_hint().exact().is_some_and(is_small) {
        return Ok(body::prefetch(body).await);
    }
    match Box::pin(body::collect(body)).await {
        Ok(content) => Ok((content, None)),
        Err(error) => Err(Failure::Failed(chain(error.as_ref()))),
    }
}

/// Connects, publishes the result, and drives the link.
async fn run(
    connector: Arc<dyn Connector>,
    status: watch::Sender<Status>,
    closed: CancellationToken,
) {
    let upgrade = closed.run_until_cancelled(timeout(CONNECT_TIMEOUT, connector.upgrade()));
    let upgraded = match upgrade.await {
        Some(upgraded) => upgraded.unwrap_or_else(|elapsed| Err(elapsed.into())),
        None => Err(io::Error::other("the node is lost")),
    };
    match upgraded {
        Ok(Some(wire)) => {
            let driver = Driver(Link::new(Role::Client));
            status.send_replace(Status::Connected(driver.0.clone()));
            // A client accepts no requests.
            closed
                .run_until_cancelled(driver.run(wire, |_, _| {}))
                .await;
        }
        Ok(None) => {
            status.send_replace(Status::Declined(Instant::now() + DECLINED_FOR));
        }
        Err(error) => {
            tracing::debug!(%error, "cannot open a tunnel link to another node");
            status.send_replace(Status::Disconnected);
        }
    }
}
