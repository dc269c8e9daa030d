//! Records metrics and spans on the request path.

use super::{COLD_STARTS, Snapshot, TRAPS, Traffic, Workload};
use crate::body::{Body, is_shed};
use crate::error::{SendError, failure_status};
use crate::event::is_returned;
use crate::extensions::Sender;
use crate::handler::{Handlers, Undelivered};
use crate::message::{ClientTls, effective_status};
use crate::netpolicy::{NetPolicies, Peer};
use crate::table::{Service, ServiceTable};
use euston_telemetry::{Source, Span, is_tracing};
use http::{Request, Response, StatusCode};
use std::net::IpAddr;
use std::time::Instant;

/// An extension of the response that replaces that of a guest that trapped.
#[derive(Debug, Clone, Copy)]
pub struct Trapped;

/// An extension of the response that replaces that of a guest that failed: the error, which its client must not see.
#[derive(Debug, Clone)]
pub struct FailureCause(pub String);

/// A request to a pod of this node. If it is dropped unfinished, the client has left, which counts as 4xx.
pub(crate) struct Inbound<'a> {
    traffic: &'a Traffic,
    from: Option<&'a Peer>,
    to: &'a Peer,
    /// `None` if the request is not to be counted.
    began: Option<Instant>,
    status: StatusCode,
    span: Span,
}

impl Inbound<'_> {
    /// A refused request is not recorded, because another endpoint gets it.
    pub(crate) fn finish(mut self, outcome: &mut Result<Response<Body>, Undelivered>) {
        match outcome {
            // A delivery that returns to its backlog is no error.
            Ok(response) if response.status().is_server_error() && is_returned(response) => {
                self.began = None;
                self.span.respond(response.status());
            }
            Ok(response) => {
                self.status = effective_status(response);
                self.span.respond(self.status);
                if self.status.is_server_error()
                    && self.began.is_some()
                    && let Some(workload) = self.to.workload()
                {
                    let trapped = response.extensions_mut().remove::<Trapped>().is_some();
                    let amounts = [
                        (TRAPS, trapped.into()),
                        (super::SHED, is_shed(response).into()),
                    ];
                    self.traffic.add(workload, &amounts);
                }
            }
            Err(Undelivered::Failed(error)) => {
                self.status = failure_status(error);
                self.span.fail(error_type(error));
            }
            Err(Undelivered::Refused { request, .. }) => {
                self.began = None;
                std::mem::take(&mut self.span).discard(request.headers_mut());
            }
        }
    }
}

impl Drop for Inbound<'_> {
    fn drop(&mut self) {
        if let (Some(began), Peer::Pod(pod)) = (self.began, self.to)
            && let Some(to) = pod.workload()
        {
            self.traffic.count(self.from, to, self.status, began);
            self.traffic.pod_request(to, &pod.name);
        }
    }
}

impl Traffic {
    fn count(&self, from: Option<&Peer>, to: &Workload, status: StatusCode, began: Instant) {
        self.request(to, status, began.elapsed());
        let from = from.and_then(|from| match from {
            Peer::Pod(pod) => pod.workload(),
            _ => Some(&self.ingress),
        });
        if let Some(from) = from {
            self.call(from, to, status);
        }
    }
}

/// The value of `error.type`.
pub(crate) fn error_type(error: &SendError) -> &'static str {
    match error {
        SendError::BadRequest(_) => "bad_request",
        SendError::NoSuchName(_) => "no_such_host",
        SendError::Refused { .. } => "connection_refused",
        SendError::NoEndpoints { .. } => "no_endpoints",
        SendError::Overloaded { .. } => "overloaded",
        SendError::Timeout { .. } => "timeout",
        SendError::Denied { .. } => "denied",
        SendError::Certificate { .. } => "certificate",
        SendError::Failed { .. } => "_OTHER",
    }
}

fn is_tls(request: &Request<Body>) -> bool {
    request.extensions().get::<ClientTls>().is_some()
}

fn workload_of(service: &Service) -> Workload {
    let scaled = service.demand().and_then(|demand| demand.workload());
    scaled.unwrap_or_else(|| Workload::new(&service.def.namespace, "Service", &service.def.name))
}

/// Records a node's requests.
pub(crate) struct Observer {
    node: Box<str>,
    pub(crate) traffic: Traffic,
}

impl Observer {
    pub(crate) fn new(node: &str) -> Self {
        Self {
            node: node.into(),
            traffic: Traffic::new(tokio::time::Instant::now().into_std()),
        }
    }

    /// Reads the counters, and also the lengths of the queues, which therefore cost nothing on the request path.
    pub(crate) fn snapshot(
        &self,
        recent: bool,
        handlers: &Handlers,
        policies: &NetPolicies,
        table: &ServiceTable,
    ) -> Snapshot {
        let mut snapshot = self.traffic.read(recent, Instant::now());
        if !self.traffic.is_enabled() {
            return snapshot;
        }
        let mut add = |workload: Option<Workload>, queued: usize| {
            if let Some(mut workload) = workload {
                let all = &mut snapshot.workloads;
                if all.len() >= super::WORKLOADS_MAX && !all.contains_key(&workload) {
                    workload = super::overflow();
                }
                all.entry(workload).or_default().queued += queued as u64;
            }
        };
        for (ip, queued) in handlers.count_by_pod(|handler| handler.queued()) {
            add(policies.peer(ip).workload().cloned(), queued);
        }
        for (pod, queued) in table.standbys().queued() {
            add(pod.workload().cloned(), queued);
        }
        for (service, held) in table.held_by_service() {
            add(Some(workload_of(&service)), held);
        }
        snapshot
    }

    fn source(&self, peer: Option<&Peer>) -> Source {
        let node = Source::node(&self.node);
        match peer.zip(peer.and_then(Peer::workload)) {
            Some((Peer::Pod(pod), workload)) => {
                let [namespace, kind, name] = workload.parts();
                node.pod(namespace, &pod.name, (kind, name))
            }
            _ => node,
        }
    }

    /// Begins a request to the pod `to`. With tracing, its handler finds the span in a [`euston_telemetry::Parent`] extension.
    pub(crate) fn inbound<'a>(
        &'a self,
        from: Option<&'a Peer>,
        to: &'a Peer,
        request: &mut Request<Body>,
    ) -> Inbound<'a> {
        let mut span = Span::default();
        if is_tracing() {
            let tls = is_tls(request);
            span = Span::server(request, tls, &|| self.source(Some(to)));
            if let Some(parent) = span.parent() {
                request.extensions_mut().insert(parent);
            }
        }
        let traffic = &self.traffic;
        Inbound {
            traffic,
            from,
            to,
            began: traffic.is_enabled().then(Instant::now),
            status: StatusCode::REQUEST_TIMEOUT,
            span,
        }
    }

    /// Traces a request from outside the cluster.
    pub(crate) fn gateway_span(&self, client: IpAddr, request: &mut Request<Body>) -> Span {
        if !is_tracing() {
            return Span::default();
        }
        let tls = is_tls(request);
        let mut span = Span::server(request, tls, &|| self.source(None));
        span.set("client.address", &client.to_string());
        span
    }

    /// Traces a request to a Broker.
    pub(crate) fn broker_span(&self, broker: &Peer, request: &mut Request<Body>) -> Span {
        match is_tracing() {
            true => Span::server(request, false, &|| self.source(Some(broker))),
            false => Span::default(),
        }
    }

    /// Counts a request to a Broker.
    pub(crate) fn count_published(
        &self,
        from: &Peer,
        broker: &Workload,
        status: StatusCode,
        began: Instant,
    ) {
        if self.traffic.is_enabled() {
            self.traffic.count(Some(from), broker, status, began);
        }
    }

    /// Traces a request that a pod sends.
    pub(crate) fn client_span(&self, from: &Peer, request: &mut Request<Body>) -> Span {
        match is_tracing() {
            true => Span::client(request, &|| self.source(Some(from))),
            false => Span::default(),
        }
    }

    /// Records that a request found a Service scaled to zero. The span covers the wait for a pod or the standby's response.
    pub(crate) fn cold_start(&self, service: &Service, request: &Request<Body>) -> Span {
        let is_first = service.demand().is_some_and(|one| one.begin_cold_start());
        if is_first && self.traffic.is_enabled() {
            self.traffic.add(&workload_of(service), &[(COLD_STARTS, 1)]);
        }
        if !is_tracing() {
            return Span::default();
        }
        let mut span = Span::internal("cold start", request.headers(), &|| self.source(None));
        span.set("k8s.namespace.name", &service.def.namespace);
        span.set("k8s.service.name", &service.def.name);
        span
    }

    /// Counts a request that no pod of a Service took, and that has waited since `began`.
    pub(crate) fn count_unserved(
        &self,
        service: &Service,
        request: &Request<Body>,
        began: Instant,
    ) {
        if self.traffic.is_enabled() {
            let from = request.extensions().get().map(|Sender(from)| from);
            let status = StatusCode::SERVICE_UNAVAILABLE;
            self.traffic
                .count(from, &workload_of(service), status, began);
        }
    }

    /// Counts a request that no pod's node may count as an error: it was lost on the way, or its client gave up.
    #[cold]
    pub(crate) fn count_unanswered(&self, service: &Service) {
        if self.traffic.is_enabled() {
            self.traffic
                .add(&workload_of(service), &[(super::UNANSWERED, 1)]);
        }
    }

    /// Counts a failure that ejected an endpoint or kept it ejected.
    pub(crate) fn count_outlier_failure(&self, service: &Service) {
        if self.traffic.is_enabled() {
            self.traffic
                .add(&workload_of(service), &[(super::OUTLIER_FAILURES, 1)]);
        }
    }

    /// Counts a request that a pod sent out of the cluster.
    pub(crate) fn count_external(
        &self,
        from: &Peer,
        host: &str,
        outcome: &Result<Response<Body>, SendError>,
    ) {
        if let Some(from) = from.workload().filter(|_| self.traffic.is_enabled()) {
            let status = outcome
                .as_ref()
                .map_or_else(failure_status, Response::status);
            self.traffic.external_call(from, host, status);
        }
    }
}
