//! Delivers requests to the pods and warm standbys of this node, subject to NetworkPolicies.
//!
//! An HTTP component gets a request by a function call. A guest that listens on a socket gets it
//! over a connection, which is reused only behind an HTTP port.

use crate::activator::CPU_BOUND;
use crate::body::{Body, holding, plain};
use crate::event::{EVENT_OPTIONS, EventDelivery};
use crate::extensions::{
    ForHttpPort, ForStandby, HasAlternative, Unrepeatable, sender, sent_by, source_address,
};
use crate::handler::{Handlers, Undelivered};
use crate::http_port::HttpPort;
use crate::message::strip_hop_by_hop;
use crate::migration::{self, Migration};
use crate::netpolicy::{Flow, NetPolicies, Peer, Protocol, guarded, unless_revoked};
use crate::protocol::BackendProtocol;
use crate::relay::Relay;
use crate::server::{self, Switched, Upgrade};
use crate::socket_table::{Client, RequestGuard, SocketTable};
use crate::standby::WarmStandby;
use crate::stream_client;
use crate::table::ServiceTable;
use crate::traffic::{FailureCause, Observer};
use crate::upgrades::Asked;
use futures::future::Either;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

/// How often a request that waits for a pod looks for its listener.
const EXPECTED_POLL: Duration = Duration::from_millis(10);

const NOT_LISTENING: &str = "no container of a pod listens there";
const STARTING: &str = "the pod is starting again";
const NO_STANDBY: &str = "there is no pod and no warm standby";

/// What listens on a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    /// An HTTP component: it takes requests.
    Http,
    /// A guest that accepts connections.
    Socket,
    /// Nothing, or an HTTP component that is starting.
    None,
}

/// The path of requests into this node's pods.
pub(crate) struct Delivery {
    pub(crate) handlers: Handlers,
    pub(crate) sockets: Arc<SocketTable>,
    /// Holds the warm standbys.
    pub(crate) table: Arc<ServiceTable>,
    pub(crate) policies: Arc<NetPolicies>,
    pub(crate) observer: Arc<Observer>,
    pub(crate) relay: Relay,
    pub(crate) migration: Migration,
}

impl Delivery {
    /// What listens on a port of a pod of this node.
    pub(crate) fn listener(&self, at: SocketAddr) -> Listener {
        match self.handlers.get(at) {
            Some(handler) if handler.is_starting() => Listener::None,
            Some(_) => Listener::Http,
            None if self.sockets.listener(at, true).is_some() => Listener::Socket,
            None => Listener::None,
        }
    }

    /// Whether a port's pod is expected, and does not listen yet.
    #[inline]
    pub(crate) fn is_awaited(&self, at: SocketAddr) -> bool {
        self.migration.is_expecting()
            && self.listener(at) == Listener::None
            && self.migration.is_expected(at.ip())
    }

    /// Waits while that is so. Policies must be checked afterwards, because the pod has no identity yet.
    pub(crate) async fn wait_for_pod(&self, at: SocketAddr) {
        let wait = async {
            while self.is_awaited(at) {
                tokio::time::sleep(EXPECTED_POLL).await;
            }
        };
        // The caller then finds that nothing listens.
        let _ = tokio::time::timeout(migration::WAIT_MAX, wait).await;
    }

    /// Delivers a request to the pod at `to`, or to the standby that the request is marked for.
    pub(crate) async fn deliver(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        if let Some(ForStandby(key)) = request.extensions().get() {
            return match self.table.standbys().find(key, to.ip()) {
                Some(standby) => Box::pin(self.to_standby(&standby, to.port(), request)).await,
                None => Err(refuse(request, NO_STANDBY)),
            };
        }
        if self.is_awaited(to) {
            if request.extensions().get::<HasAlternative>().is_some() {
                return Err(refuse(request, STARTING));
            }
            Box::pin(self.wait_for_pod(to)).await;
        }
        let pod = self.policies.peer(to.ip());
        self.admit(pod, to.port(), request, |request| {
            self.deliver_unchecked(to, request)
        })
        .await
    }

    /// Delivers a request to a standby of this node.
    pub(crate) async fn to_standby(
        &self,
        standby: &Arc<WarmStandby>,
        port: u16,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        if port != standby.port {
            return Err(refuse(request, NO_STANDBY));
        }
        let to = Peer::Pod(standby.pod.clone());
        let handler = &standby.handler;
        let response = self
            .admit(to, port, request, |request| handler.handle(request))
            .await?;
        // Keep the standby alive until the body ends, even if it is replaced meanwhile.
        Ok(response.map(|body| holding(body, Arc::clone(standby))))
    }

    /// Passes a request to a pod of this node, for as long as policies allow its sender.
    async fn admit<F>(
        &self,
        to: Peer,
        port: u16,
        mut request: Request<Body>,
        handle: impl FnOnce(Request<Body>) -> F,
    ) -> Result<Response<Body>, Undelivered>
    where
        F: Future<Output = Result<Response<Body>, Undelivered>>,
    {
        let flow = Flow {
            from: sender(&request),
            to,
            port,
            protocol: Protocol::Tcp,
        };
        let policies = &self.policies;
        let admitted = policies.admit(&flow).await;
        admitted.map_err(Undelivered::Failed)?;
        // A pod gets only the request, so it cannot upgrade the connection.
        strip_hop_by_hop(request.headers_mut());
        let inbound = self
            .observer
            .inbound(Some(&flow.from), &flow.to, &mut request);
        let event = EventDelivery::attach(&flow.from, &mut request);
        let handling = pin!(handle(request));
        let handling = match event {
            None => Either::Left(handling),
            Some(event) => Either::Right(Box::pin(event.supervise(handling))),
        };
        let outcome = unless_revoked(policies, &flow, pin!(handling)).await;
        let mut outcome = outcome.unwrap_or_else(|error| Err(Undelivered::Failed(error)));
        inbound.finish(&mut outcome);
        if let Ok(response) = &mut outcome
            && response.status().is_server_error()
            && let Some(FailureCause(cause)) = response.extensions_mut().remove::<FailureCause>()
            && let Peer::Pod(pod) = &flow.to
        {
            self.table.note_failure(pod.ip, &cause);
        }
        Ok(outcome?.map(|body| guarded(body, policies, flow)))
    }

    /// Delivers a request without checking policies or counting it.
    pub(crate) async fn deliver_unchecked(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        match self.handlers.get(to) {
            Some(handler)
                if handler.is_starting()
                    && request.extensions().get::<HasAlternative>().is_some() =>
            {
                Err(refuse(request, STARTING))
            }
            Some(handler) => handler.handle(request).await,
            None => Box::pin(self.to_socket(to, request)).await,
        }
    }

    async fn to_socket(
        &self,
        to: SocketAddr,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let is_http_port = request.extensions().get::<ForHttpPort>().is_some();
        let Some((listener, ports)) = self.sockets.listener(to, !is_http_port) else {
            return Err(refuse(request, NOT_LISTENING));
        };
        let mut in_flight = RequestGuard::begin(&ports);
        // Probes, hooks and the pod's own containers have no other endpoint.
        if listener.is_draining()
            && request.extensions().get::<Unrepeatable>().is_none()
            && source_address(&request).is_some_and(|from| from != to.ip())
        {
            return Err(refuse(request, "the pod is terminating"));
        }
        let pod = self.policies.peer(to.ip());
        if let Peer::Pod(pod) = &pod {
            let name = pod.tcp_port_name(to.port());
            BackendProtocol::declare(name.and_then(BackendProtocol::from_port_name), &mut request);
        }
        request.headers_mut().remove(&EVENT_OPTIONS);
        let response = if is_http_port && let Some(port) = listener.attachment::<HttpPort>() {
            request.headers_mut().remove(&CPU_BOUND);
            let call = port.first_calls.begin(&request);
            let outcome = port
                .send(&self.relay, (&listener, &ports), to, request)
                .await;
            if let (Some(call), Peer::Pod(pod)) = (call, &pod) {
                port.first_calls
                    .end(call, &outcome, pod, self.table.first_calls());
            }
            outcome?
        } else {
            let Ok(stream) = Client::node().enter(&listener, to, &ports).await else {
                return Err(refuse(request, NOT_LISTENING));
            };
            let response = stream_client::send(&self.relay, stream, request).await;
            response.map_err(Undelivered::Failed)?
        };
        in_flight.respond();
        Ok(response.map(|body| holding(body, in_flight)))
    }

    /// Serves HTTP on an admitted connection to an HTTP component of this node, until the client closes it. Dropping the
    /// future closes it at once.
    pub(crate) async fn serve_connection(
        self: Arc<Self>,
        from: Option<Peer>,
        to: SocketAddr,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) {
        let switched = Arc::<Switched>::default();
        let service = service_fn(|mut request: Request<Incoming>| {
            let (delivery, from, switched) = (self.clone(), from.clone(), switched.clone());
            async move {
                let upgrade = Upgrade::of(&mut request);
                let mut request = match server::read_request(request, to.port(), None) {
                    Ok(request) => request,
                    Err(response) => return Ok::<_, Infallible>(response),
                };
                if let Some(upgrade) = &upgrade {
                    let (headers, relay) = (request.headers(), delivery.relay.clone());
                    let asked = Asked::new(upgrade.protocol(), from.as_ref(), headers, relay);
                    request.extensions_mut().insert(asked);
                }
                let response = delivery.respond(from, to, request).await;
                Ok(switched.respond(upgrade, response))
            }
        });
        let never = CancellationToken::new();
        server::serve(io, service, true, never, Duration::ZERO).await;
        switched.relay().await;
    }

    async fn respond(
        &self,
        from: Option<Peer>,
        to: SocketAddr,
        mut request: Request<Body>,
    ) -> Response<Body> {
        let pod = self.policies.peer(to.ip());
        let inbound = self.observer.inbound(from.as_ref(), &pod, &mut request);
        if let Some(from) = from.clone() {
            sent_by(&mut request, from);
        }
        let mut outcome = self.deliver_unchecked(to, request).await;
        inbound.finish(&mut outcome);
        match outcome {
            Ok(response) => response,
            Err(Undelivered::Refused { why, .. }) => plain(StatusCode::SERVICE_UNAVAILABLE, why),
            Err(Undelivered::Failed(error)) => plain(StatusCode::BAD_GATEWAY, &error.to_string()),
        }
    }
}

fn refuse(request: Request<Body>, why: &'static str) -> Undelivered {
    let request = Box::new(request);
    Undelivered::Refused { request, why }
}
