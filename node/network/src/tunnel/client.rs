//! Sends requests to the pods of one other node.

use super::body::{self, Rest};
use super::buffers::{Buffers, Charge};
use super::driver::Driver;
use super::frame::{self, Content};
use super::http2::{self, WireError};
use super::lend::{Lender, lend};
use super::link::{BACKLOG_BYTES_MAX, Link, StreamReader};
use super::outcome::{Failure, REPLAY_BYTES_MAX};
use super::state::Role;
use crate::body::{Body, holding, shed};
use crate::error::chain;
use crate::extensions::{InFlood, tenant};
use crate::handler::Undelivered;
use crate::remote::Wire;
use async_trait::async_trait;
use euston_shares::{Pool, Tenant};
use http::{Request, Response};
use http_body::Body as _;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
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
/// The links of one set. Released nodes accept no more streams on one link, so a full link is followed by another.
const LINKS_MAX: usize = 64;
/// The requests to one node that tenants share, after the first half of each set's first link.
const REQUESTS_MAX: usize = 32_768;
/// A request counts once more for each this many bytes of its first frame, so that a share also limits the links' backlog.
const BYTES_PER_REQUEST: usize = LINKS_MAX * BACKLOG_BYTES_MAX / REQUESTS_MAX;
/// The streams of an HTTP/2 connection to a released node.
const POSTS_MAX: usize = 1000;
const NO_ROOM: &str = "the application or its namespace has too many requests to the pod's node";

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

/// Links that are opened alike, and run on one runtime.
struct LinkSet {
    connector: Arc<dyn Connector>,
    runtime: Handle,
    links: [OnceLock<watch::Sender<Status>>; LINKS_MAX],
}

impl LinkSet {
    fn new(connector: Arc<dyn Connector>, runtime: Handle) -> Self {
        Self {
            connector,
            runtime,
            links: [const { OnceLock::new() }; LINKS_MAX],
        }
    }

    fn link(&self, index: usize) -> &watch::Sender<Status> {
        self.links[index].get_or_init(|| watch::Sender::new(Status::Disconnected))
    }
}

/// The path of requests to one other node. It connects on demand, and closes when it is dropped.
pub struct Tunnel {
    main: LinkSet,
    overflow: LinkSet,
    requests: Pool,
    posts: Pool,
    buffers: Arc<Buffers>,
    closed: CancellationToken,
}

/// Why a request got no stream.
enum Unopened {
    NoRoom,
    NeedsHttp2,
    Unreachable,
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
            overflow: LinkSet::new(connector.clone(), runtime.clone()),
            main: LinkSet::new(connector, runtime),
            requests: Pool::new(REQUESTS_MAX),
            posts: Pool::new(POSTS_MAX),
            buffers: Arc::default(),
            closed: CancellationToken::new(),
        }
    }

    /// Gives the links of floods another connector and runtime.
    #[doc(hidden)]
    pub fn with_overflow(mut self, connector: Arc<dyn Connector>, runtime: Handle) -> Self {
        self.overflow = LinkSet::new(connector, runtime);
        self
    }

    /// Fails the pending and all later requests, without waiting for a timeout.
    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Sends a request to a pod of the node. Bodies stream in both directions; dropping the future
    /// or the response's body cancels the exchange. A request beyond its tenant's share gets 503.
    ///
    /// # Errors
    /// [`Undelivered::Refused`] with the whole request if it can be retried: its body is still
    /// available, and either no guest has seen it or its method is safe (RFC 9110, 9.2.1).
    pub async fn send(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let tenant = tenant(&request);
        let (head, body) = request.into_parts();
        let (content, rest) = match read_ahead(body).await {
            Ok(read) => read,
            Err(failure) => return Err(failure.undelivered(to, Request::from_parts(head, None))),
        };
        let mut frame = frame::request(to, &head, &content);
        let fits = frame.len() - content.data.len() <= HEAD_BYTES_MAX;
        let set = match head.extensions.get() {
            Some(InFlood) => &self.overflow,
            None => &self.main,
        };
        // While the first link is half empty, requests are not counted.
        let uncounted = match &*set.link(0).borrow() {
            Status::Connected(link) if fits => {
                link.open(&mut frame, &content, 2, || self.charge(&tenant))
            }
            _ => None,
        };
        let opened = match uncounted {
            Some(reader) => Ok(reader),
            None if fits => Box::pin(self.open_counted(set, &mut frame, &content, &tenant)).await,
            None => Err(Unopened::NeedsHttp2),
        };
        drop(frame);
        let mut reader = match opened {
            Ok(reader) => reader,
            Err(unopened) => {
                let request = Request::from_parts(head, body::join(content, rest.map(Rest::Local)));
                return match unopened {
                    Unopened::NoRoom => Ok(shed(NO_ROOM)),
                    Unopened::NeedsHttp2 => Box::pin(self.post(to, request)).await,
                    Unopened::Unreachable => {
                        Err(Failure::Unreachable.undelivered(to, request.map(Some)))
                    }
                };
            }
        };
        let (rest, lender) = rest.map(lend).unzip();
        if let Some(rest) = rest {
            let (writer, permit) = (reader.writer(tenant), reader.permit.clone());
            // The body may continue after the response has begun.
            tokio::spawn(async move {
                writer.until_stopped(pin!(body::send(&writer, rest))).await;
                drop(permit);
            });
        }
        match reader.head().await {
            Ok(response) => Ok(response.map(|content| {
                // The request has left the backlog.
                if let Some(permit) = reader.permit.as_mut().and_then(Arc::get_mut) {
                    permit.shrink(permit.units() - 1);
                }
                let rest = (!content.is_complete).then_some(Rest::Remote(reader));
                body::join(content, rest)
            })),
            Err(failure) => {
                let rest = lender.and_then(Lender::take_back).map(Rest::Local);
                let is_whole = content.is_complete || rest.is_some();
                let body = is_whole.then(|| body::join(content, rest));
                Err(failure.undelivered(to, Request::from_parts(head, body)))
            }
        }
    }

    /// Opens a stream within the tenant's share, on the first link that has room.
    async fn open_counted(
        &self,
        set: &LinkSet,
        frame: &mut [u8],
        content: &Content,
        tenant: &Tenant,
    ) -> Result<StreamReader, Unopened> {
        let permit = self
            .requests
            .try_acquire(tenant, 1 + frame.len() / BYTES_PER_REQUEST);
        let permit = permit
            .filter(|_| self.buffers.has_room(tenant))
            .ok_or(Unopened::NoRoom)?;
        for index in 0..LINKS_MAX {
            let mut status = set.link(index).borrow().clone();
            if !status.is_usable() {
                status = self.connect(set, index).await;
            }
            let link = match status {
                Status::Connected(link) => link,
                Status::Declined(_) => return Err(Unopened::NeedsHttp2),
                Status::Disconnected | Status::Connecting => return Err(Unopened::Unreachable),
            };
            if let Some(mut reader) = link.open(frame, content, 1, || self.charge(tenant)) {
                reader.permit = Some(Arc::new(permit));
                return Ok(reader);
            }
        }
        Err(Unopened::NoRoom)
    }

    fn charge(&self, tenant: &Tenant) -> Charge {
        Charge::new(self.buffers.clone(), tenant.clone())
    }

    /// Sends a request over HTTP/2.
    async fn post(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let Some(permit) = self.posts.try_acquire(&tenant(&request), 1) else {
            return Ok(shed(NO_ROOM));
        };
        let exchange = http2::exchange(to, request, |request| async {
            let why = || "the node is lost".to_owned();
            if self.closed.is_cancelled() {
                return Err(WireError::NotConnected(why()));
            }
            let sent = self
                .closed
                .run_until_cancelled(self.main.connector.post(request))
                .await;
            sent.unwrap_or_else(|| Err(WireError::Broken(why())))
        });
        Ok(exchange.await?.map(|body| holding(body, permit)))
    }

    /// Waits for one attempt to connect, which concurrent callers share.
    async fn connect(&self, set: &LinkSet, index: usize) -> Status {
        let link = set.link(index);
        let mut status = link.subscribe();
        let is_first = link.send_if_modified(|status| {
            let is_needed = !matches!(status, Status::Connecting) && !status.is_usable();
            if is_needed {
                *status = Status::Connecting;
            }
            is_needed
        });
        if is_first {
            let (connector, closed) = (set.connector.clone(), self.closed.clone());
            set.runtime.spawn(run(connector, link.clone(), closed));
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
