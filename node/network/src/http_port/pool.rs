//! The node's connections to one listening socket. Clients share none, so that the server sees each one's address.

use super::driver::Driver;
use crate::body::{Body, empty, holding};
use crate::message::{RESPONSE_HEAD_BYTES_MAX, nominate_te};
use crate::relay::Relay;
use crate::server::{STREAM_WINDOW_BYTES, boxed};
use crate::socket_table::{Pipe, Stream};
use crate::stream_client::drive;
use ahash::AHashMap;
use euston_tls::internal::origin_form;
use http::{Request, Response, header, request};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// An idle connection is closed after one to two of these, which is sooner than servers close it. A new one needs no system call.
const SWEEP_INTERVAL: Duration = Duration::from_millis(400);
/// Further connections serve one request.
const CONNECTIONS_MAX: usize = 512;
/// The concurrent requests of one HTTP/2 connection. RFC 9113, 6.5.2 recommends that servers allow this many.
const STREAMS_MAX: u32 = 100;

/// The client's address, and whether the connection uses HTTP/2.
pub(super) type Key = (IpAddr, bool);

enum Sender {
    Http1(http1::SendRequest<Body>, Driver),
    /// Each request holds a reference.
    Http2(Arc<http2::SendRequest<Body>>),
    /// It is back in the pool.
    Returned,
}

pub(super) struct Connection {
    sender: Sender,
    to_server: Arc<Pipe>,
    /// Since the last sweep.
    is_used: bool,
}

impl Connection {
    pub(super) async fn open(relay: &Relay, stream: Stream, is_http2: bool) -> hyper::Result<Self> {
        let (to_server, io) = (stream.outward.clone(), TokioIo::new(stream));
        let sender = if is_http2 {
            let (sender, connection) = http2::Builder::new(TokioExecutor::new())
                .max_header_list_size(RESPONSE_HEAD_BYTES_MAX)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                // Responses that are not read must not stop the others.
                .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW_BYTES)
                .handshake(io)
                .await?;
            relay.spawn_beside_guests(drive(connection));
            Sender::Http2(Arc::new(sender))
        } else {
            let (sender, connection) = http1::handshake(io).await?;
            Sender::Http1(sender, Driver(Some(Box::pin(drive(connection)))))
        };
        Ok(Self {
            sender,
            to_server,
            is_used: true,
        })
    }

    fn is_ready(&self) -> bool {
        let has_room = match &self.sender {
            Sender::Http1(sender, _) => sender.is_ready(),
            Sender::Http2(sender) => {
                sender.is_ready() && Arc::strong_count(sender) <= STREAMS_MAX as usize
            }
            Sender::Returned => false,
        };
        has_room && self.to_server.room().is_ok()
    }

    /// Another handle, if it takes concurrent requests.
    fn share(&mut self) -> Option<Self> {
        let Sender::Http2(sender) = &self.sender else {
            return None;
        };
        self.is_used = true;
        Some(self.with(Sender::Http2(sender.clone())))
    }

    fn with(&self, sender: Sender) -> Self {
        Self {
            sender,
            to_server: self.to_server.clone(),
            is_used: true,
        }
    }
}

#[derive(Default)]
pub(super) struct Pool(Mutex<State>);

#[derive(Default)]
struct State {
    by_client: AHashMap<Key, Vec<Connection>>,
    count: usize,
    is_swept: bool,
    leases: usize,
}

impl State {
    fn keep(&mut self, key: Key, connection: Connection) {
        if self.count < CONNECTIONS_MAX {
            self.count += 1;
            self.by_client.entry(key).or_default().push(connection);
        }
    }

    /// Returns whether another sweep is needed. Requests that have begun keep their connection open.
    fn sweep(&mut self) -> bool {
        self.by_client.retain(|_, all| {
            all.retain_mut(|one| std::mem::take(&mut one.is_used));
            !all.is_empty()
        });
        self.count = self.by_client.values().map(Vec::len).sum();
        self.is_swept = self.count + self.leases > 0;
        self.is_swept
    }
}

impl Pool {
    pub(super) fn take(self: &Arc<Self>, key: Key) -> Option<Lease> {
        let state = &mut *self.0.lock();
        let all = state.by_client.get_mut(&key)?;
        let index = all.iter().rposition(Connection::is_ready)?;
        let connection = all[index].share().unwrap_or_else(|| {
            state.count -= 1;
            all.remove(index)
        });
        Some(self.lease(state, key, connection))
    }

    pub(super) fn add(
        self: &Arc<Self>,
        relay: &Relay,
        key: Key,
        mut connection: Connection,
    ) -> Lease {
        let state = &mut *self.0.lock();
        if let Some(shared) = connection.share() {
            state.keep(key, shared);
        }
        if !std::mem::replace(&mut state.is_swept, true) {
            relay.spawn(sweep(Arc::downgrade(self)));
        }
        self.lease(state, key, connection)
    }

    fn lease(self: &Arc<Self>, state: &mut State, key: Key, connection: Connection) -> Lease {
        state.leases += 1;
        Lease {
            pool: Arc::downgrade(self),
            key,
            reads: connection.to_server.reads(),
            connection,
            has_response: false,
        }
    }
}

async fn sweep(pool: Weak<Pool>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        if !pool.upgrade().is_some_and(|pool| pool.0.lock().sweep()) {
            return;
        }
    }
}

/// The use of a connection for one request.
pub(super) struct Lease {
    pool: Weak<Pool>,
    key: Key,
    connection: Connection,
    /// The server's reads before the request.
    reads: u64,
    has_response: bool,
}

impl Lease {
    pub(super) async fn send(
        &mut self,
        relay: &Relay,
        head: &request::Parts,
        body: Body,
    ) -> Result<Response<Incoming>, TrySendError<Request<Body>>> {
        let mut request = Request::new(body);
        *request.method_mut() = head.method.clone();
        *request.uri_mut() = head.uri.clone();
        *request.headers_mut() = head.headers.clone();
        match &mut self.connection.sender {
            Sender::Http1(sender, driver) => {
                if !request.body().is_end_stream() {
                    driver.detach(relay);
                }
                nominate_te(request.headers_mut());
                driver
                    .until(sender.try_send_request(origin_form(request)))
                    .await
            }
            Sender::Http2(sender) => {
                request.headers_mut().remove(header::HOST);
                http2::SendRequest::clone(sender)
                    .try_send_request(request)
                    .await
            }
            Sender::Returned => unreachable!("a lease returns its connection when it is dropped"),
        }
    }

    /// Discards a failed HTTP/1 request, and returns whether the server has read none of it.
    pub(super) fn withdraw(&self) -> bool {
        let (pipe, is_http2) = (&self.connection.to_server, self.key.1);
        if is_http2 {
            return false;
        }
        pipe.stop();
        pipe.reads() == self.reads
    }

    pub(super) fn until_end_of(mut self, relay: &Relay, body: Incoming) -> Body {
        self.has_response = true;
        let (body, is_complete) = match &mut self.connection.sender {
            Sender::Http1(_, driver @ Driver(Some(_))) => driver.receive(relay, body),
            _ if body.is_end_stream() => (empty(), true),
            _ => (boxed(body), false),
        };
        if is_complete {
            body
        } else {
            holding(body, self)
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some(pool) = self.pool.upgrade() else {
            return;
        };
        let sender = std::mem::replace(&mut self.connection.sender, Sender::Returned);
        let mut state = pool.0.lock();
        state.leases -= 1;
        // One whose response was abandoned never becomes ready.
        if self.has_response && matches!(&sender, Sender::Http1(sender, _) if !sender.is_closed()) {
            state.keep(self.key, self.connection.with(sender));
        }
    }
}
