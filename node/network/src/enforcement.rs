//! Enforces NetworkPolicies on requests that enter a pod or leave the cluster.
//!
//! A request is tagged with its sender when it enters the pod network. It keeps the tag across
//! retries at other endpoints and on the way to another node.

use crate::message::strip_hop_by_hop;
use crate::netpolicy::{Flow, Peer, Protocol, guarded, unless_revoked};
use crate::outside::Limits;
use crate::standby::InPlaceOf;
use crate::{Body, PodNet, SendError, Undelivered, policy};
use http::uri::Scheme;
use http::{Request, Response, StatusCode};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The request extension that identifies the sender.
#[derive(Debug, Clone)]
pub(crate) struct Sender(pub(crate) Peer);

/// On a response that switches protocols: the flow that must remain allowed.
#[derive(Debug, Clone)]
pub(crate) struct Admitted(pub(crate) Arc<Flow>);

/// Tags a request with its sender. Call it before [`PodNet::deliver`].
pub fn sent_by(request: &mut Request<Body>, from: Peer) {
    request.extensions_mut().insert(Sender(from));
}

/// The address of a request's client, if it is known.
pub fn source_address(request: &Request<Body>) -> Option<IpAddr> {
    request.extensions().get::<Sender>()?.0.ip()
}

fn sender(request: &Request<Body>) -> Peer {
    // An unknown sender matches only rules that allow every source.
    let nobody = || Peer::Address(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let from = request.extensions().get::<Sender>();
    from.map_or_else(nobody, |from| from.0.clone())
}

impl PodNet {
    /// Hands a request to a pod of this node, if policies allow its sender (see [`sent_by`]) to call it. The
    /// exchange ends when they no longer do.
    ///
    /// # Errors
    /// [`Undelivered::Refused`] when nothing listens there; [`SendError::Denied`] by policies.
    pub async fn deliver(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        if let Some(InPlaceOf(key)) = request.extensions().get::<InPlaceOf>().cloned() {
            return Box::pin(self.stand_in_for(&key, to, request)).await;
        }
        let pod = self.policies().peer(to.ip());
        self.enter(pod, to.port(), request, |request| {
            self.deliver_local(to, request)
        })
        .await
    }

    /// Passes a request to a pod of this node, for as long as policies allow its sender.
    pub(crate) async fn enter<F>(
        &self,
        to: Peer,
        port: u16,
        mut request: Request<Body>,
        answer: impl FnOnce(Request<Body>) -> F,
    ) -> Result<Response<Body>, Undelivered>
    where
        F: Future<Output = Result<Response<Body>, Undelivered>>,
    {
        let flow = Arc::new(Flow {
            from: sender(&request),
            to,
            port,
            protocol: Protocol::Tcp,
        });
        let policies = self.policies();
        let admitted = policies.admit(&flow).await;
        admitted.map_err(Undelivered::Failed)?;
        // A pod gets only the request, so it cannot upgrade the connection.
        strip_hop_by_hop(request.headers_mut());
        let inbound = self.inbound(Some(&flow.from), &flow.to, &mut request);
        let outcome = unless_revoked(policies, &flow, answer(request)).await;
        let mut outcome = outcome.unwrap_or_else(|error| Err(Undelivered::Failed(error)));
        inbound.finish(&mut outcome);
        Ok(outcome?.map(|body| guarded(body, policies, &flow)))
    }

    /// Sends a request to a Service endpoint that is not a pod.
    pub(crate) async fn to_program(
        &self,
        to: SocketAddr,
        request: Request<Body>,
        limits: Limits,
    ) -> Result<Response<Body>, SendError> {
        let flow = Arc::new(Flow {
            from: sender(&request),
            to: Peer::Address(to.ip()),
            port: to.port(),
            protocol: Protocol::Tcp,
        });
        self.policies().admit(&flow).await?;
        let sending = self.outside().send_trusted(to, request, limits);
        let outcome = self.watched(flow.clone(), sending).await;
        self.count_external(&flow.from, &to.ip().to_string(), &outcome);
        outcome
    }

    /// Sends a request out of the cluster.
    pub(crate) async fn leave_cluster(
        &self,
        request: Request<Body>,
        limits: Limits,
    ) -> Result<Response<Body>, SendError> {
        let from = sender(&request);
        let host = request.uri().host().unwrap_or_default();
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let outcome = self.send_outside(request, limits).await;
        self.count_external(&from, &host, &outcome);
        outcome
    }

    async fn send_outside(
        &self,
        request: Request<Body>,
        limits: Limits,
    ) -> Result<Response<Body>, SendError> {
        let (policies, from) = (self.policies(), sender(&request));
        let tls = request.uri().scheme() == Some(&Scheme::HTTPS);
        let host = request.uri().host().unwrap_or_default();
        let port = request.uri().port_u16();
        let port = port.unwrap_or(if tls { 443 } else { 80 });
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let name = bare.trim_end_matches('.').to_ascii_lowercase();
        let to = match bare.parse() {
            Ok(ip) => Peer::Address(ip),
            Err(_) => Peer::Host(name.as_str().into()),
        };
        let flow = |to: Peer| Flow {
            from: from.clone(),
            to,
            port,
            protocol: Protocol::Tcp,
        };
        let by_name = flow(to);
        let denied = match policies.admit(&by_name).await {
            Ok(()) => {
                let sending = self.outside().send(request, limits);
                return self.watched(Arc::new(by_name), sending).await;
            }
            Err(denied) => denied,
        };
        if let Peer::Address(_) = by_name.to {
            return Err(denied);
        }
        // No policy allows the name, but some of its addresses may be allowed. Pin the request to
        // one of them, so that it cannot use a pooled connection to another.
        let looked_up = tokio::time::timeout(limits.connect, tokio::net::lookup_host((bare, port)));
        let addresses: Vec<SocketAddr> = match looked_up.await {
            Ok(Ok(addresses)) => addresses.collect(),
            Ok(Err(_)) => return Err(SendError::NoSuchName(name)),
            Err(_) => {
                return Err(SendError::Timeout {
                    what: "looking up a name",
                    after: limits.connect,
                });
            }
        };
        let possible = |address: &SocketAddr| policy::outside(address.ip()).is_ok();
        for address in addresses.into_iter().filter(possible) {
            let flow = flow(Peer::Address(address.ip()));
            if policies.index().decide(&flow).is_ok() {
                let sending = self.outside().send_pinned(address, request, limits);
                return self.watched(Arc::new(flow), sending).await;
            }
        }
        Err(denied)
    }

    async fn watched(
        &self,
        flow: Arc<Flow>,
        sending: impl Future<Output = Result<Response<Body>, SendError>>,
    ) -> Result<Response<Body>, SendError> {
        let mut answer = unless_revoked(self.policies(), &flow, sending).await??;
        if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
            answer.extensions_mut().insert(Admitted(flow));
            return Ok(answer);
        }
        Ok(answer.map(|body| guarded(body, self.policies(), &flow)))
    }
}
