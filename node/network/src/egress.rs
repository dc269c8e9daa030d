//! Sends requests out of the pod network, subject to NetworkPolicies.

use crate::body::Body;
use crate::error::SendError;
use crate::event;
use crate::extensions::{Admitted, sender, tenant};
use crate::netpolicy::{Flow, NetPolicies, Peer, Protocol, guarded, unless_revoked};
use crate::outside::{EgressClient, Limits};
use crate::policy;
use crate::traffic::Observer;
use futures::future::BoxFuture;
use http::uri::Scheme;
use http::{Request, Response, StatusCode};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

/// The path of requests to external hosts.
pub(crate) struct Egress {
    pub(crate) client: EgressClient,
    pub(crate) policies: Arc<NetPolicies>,
    pub(crate) observer: Arc<Observer>,
}

impl Egress {
    /// Sends a request to a Service endpoint that is not a pod.
    #[inline(never)]
    pub(crate) fn to_endpoint(
        &self,
        to: SocketAddr,
        mut request: Request<Body>,
        limits: Limits,
    ) -> BoxFuture<'_, Result<Response<Body>, SendError>> {
        request.headers_mut().remove(&event::EVENT_OPTIONS);
        Box::pin(async move {
            let flow = Flow {
                from: sender(&request),
                to: Peer::Address(to.ip()),
                port: to.port(),
                protocol: Protocol::Tcp,
            };
            self.policies.admit(&flow).await?;
            let sending = self.client.send_trusted(to, request, limits);
            let outcome = self.watched(flow.clone(), sending).await;
            self.observer
                .count_external(&flow.from, &to.ip().to_string(), &outcome);
            outcome
        })
    }

    /// Sends a request out of the cluster.
    #[inline(never)]
    pub(crate) fn to_host(
        &self,
        mut request: Request<Body>,
        limits: Limits,
    ) -> BoxFuture<'_, Result<Response<Body>, SendError>> {
        request.headers_mut().remove(&event::EVENT_OPTIONS);
        Box::pin(async move {
            let from = sender(&request);
            let host = request.uri().host().unwrap_or_default();
            let host = host.trim_end_matches('.').to_ascii_lowercase();
            let outcome = self.send_outside(request, limits).await;
            self.observer.count_external(&from, &host, &outcome);
            outcome
        })
    }

    async fn send_outside(
        &self,
        request: Request<Body>,
        limits: Limits,
    ) -> Result<Response<Body>, SendError> {
        let (policies, from) = (&self.policies, sender(&request));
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
                let sending = self.client.send(request, limits);
                return self.watched(by_name, sending).await;
            }
            Err(denied) => denied,
        };
        if let Peer::Address(_) = by_name.to {
            return Err(denied);
        }
        // No policy allows the name, but some of its addresses may be allowed. Pin the request to
        // one of them, so that it cannot use a pooled connection to another.
        let tenant = tenant(&request);
        let looked_up =
            tokio::time::timeout(limits.connect, self.client.host.lookup(&tenant, bare, port));
        let addresses: Vec<SocketAddr> = match looked_up.await {
            Ok(Ok(addresses)) => addresses,
            Ok(Err(error)) if error.kind() != std::io::ErrorKind::TimedOut => {
                return Err(SendError::NoSuchName(name));
            }
            Ok(Err(_)) | Err(_) => {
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
                let sending = self.client.send_pinned(address, request, limits);
                return self.watched(flow, sending).await;
            }
        }
        Err(denied)
    }

    async fn watched(
        &self,
        flow: Flow,
        sending: impl Future<Output = Result<Response<Body>, SendError>>,
    ) -> Result<Response<Body>, SendError> {
        let mut response = unless_revoked(&self.policies, &flow, pin!(sending)).await??;
        response.headers_mut().remove(&event::RESULT);
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            response.extensions_mut().insert(Admitted(flow));
            return Ok(response);
        }
        Ok(response.map(|body| guarded(body, &self.policies, flow)))
    }
}
