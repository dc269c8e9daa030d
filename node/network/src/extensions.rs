//! Extensions that carry routing state with a request or response.
//!
//! A request is tagged with its sender when it enters the pod network. It keeps the tag across
//! retries at other endpoints and on the way to another node.

use crate::body::Body;
use crate::netpolicy::{Flow, Peer};
use crate::standby::SetKey;
use euston_shares::Tenant;
use http::Request;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Marks a request for a ReplicaSet's standby, rather than for the pod at the address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ForStandby(pub(crate) SetKey);

/// Marks a request to an HTTP port of a Service, and its response if that may have trailers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ForHttpPort;

/// Marks a request that another endpoint can take, so that it need not wait for a pod that starts again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HasAlternative;

/// Marks a request whose body streams from another node, which cannot repeat it after a refusal if it is of an earlier release.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unrepeatable;

/// Marks a request of a namespace that floods other nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InFlood;

/// Marks a response that has needed no guest of this node: a static file, or another node's response to a flood.
#[derive(Debug, Clone, Copy)]
pub struct WithoutGuest;

/// The request extension that identifies the sender.
#[derive(Debug, Clone)]
pub(crate) struct Sender(pub(crate) Peer);

/// On a response that switches protocols: the flow that must remain allowed.
#[derive(Debug, Clone)]
pub(crate) struct Admitted(pub(crate) Flow);

/// A request extension that tells whether the request was last waiting for a pod of a Service that scales with its requests.
#[derive(Debug, Clone, Default)]
pub struct Held(Arc<AtomicBool>);

impl Held {
    /// If so, no guest has seen the request.
    pub fn get(&self) -> bool {
        self.0.load(Relaxed)
    }

    pub(crate) fn set(&self, is_held: bool) {
        self.0.store(is_held, Relaxed);
    }
}

/// Tags a request with its sender. Call it before [`PodNet::deliver`](crate::PodNet::deliver).
pub fn sent_by(request: &mut Request<Body>, from: Peer) {
    request.extensions_mut().insert(Sender(from));
}

/// The address of a request's client, if it is known.
pub fn source_address(request: &Request<Body>) -> Option<IpAddr> {
    request.extensions().get::<Sender>()?.0.ip()
}

/// The sender of a request. An unknown one matches only rules that allow every source.
pub(crate) fn sender(request: &Request<Body>) -> Peer {
    let unknown = || Peer::Address(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let from = request.extensions().get::<Sender>();
    from.map_or_else(unknown, |from| from.0.clone())
}

/// The Service of a request that leaves this node.
#[derive(Debug, Clone)]
pub(crate) struct Destination(pub(crate) Tenant);

/// The holder of the shares that a request uses when it leaves this node.
pub(crate) fn tenant(request: &Request<Body>) -> Tenant {
    let from = sender(request);
    from.tenant_or(|| match request.extensions().get() {
        Some(Destination(service)) => service.clone(),
        None => from.tenant(),
    })
}
