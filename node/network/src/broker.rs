//! The address of all Brokers, and how NetworkPolicies and metrics see events.
//!
//! A Broker and a delivery are each like a pod of their namespace. Their addresses are the first two of the cluster's range,
//! which no pod gets, so that an `ipBlock` treats them as it treats pods.

use crate::body::{Body, plain};
use crate::delivery::Delivery;
use crate::error::SendError;
use crate::netpolicy::{Flow, Peer, PodIdentity, Protocol};
use crate::server;
use crate::topology::Topology;
use crate::workload::Workload;
use async_trait::async_trait;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

pub(crate) const PORT: u16 = 80;

/// Handles the requests to Brokers that NetworkPolicies allow.
#[async_trait]
pub trait BrokerIngress: Send + Sync {
    /// `broker` is a namespace and a name. A status of 202 or 429 means that the Broker exists.
    async fn handle(
        &self,
        from_namespace: &str,
        broker: (&str, &str),
        request: Request<Body>,
    ) -> Response<Body>;

    /// Whether a namespace has the capability to publish.
    fn allows(&self, _namespace: &str) -> bool {
        false
    }
}

/// The Trigger or PingSource for which an event is delivered.
#[derive(Debug, Clone, Copy)]
pub struct EventSender<'a> {
    /// Its namespace.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// A Trigger's Broker; `None` for a PingSource.
    pub broker: Option<&'a str>,
}

/// Serves `http://broker-ingress.knative-eventing/NAMESPACE/NAME` on this node.
pub(crate) struct Brokers {
    pub(crate) topology: Arc<Topology>,
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) ingress: OnceLock<Box<dyn BrokerIngress>>,
}

impl Brokers {
    /// The identity of a delivery.
    pub(crate) fn sender(&self, sender: EventSender<'_>) -> PodIdentity {
        let EventSender {
            namespace,
            name,
            broker,
        } = sender;
        let (pod, labels, workload) = match broker {
            Some(broker) => (
                format!("trigger:{name}"),
                format!(
                    "eventing.knative.dev/broker={broker},eventing.knative.dev/brokerRole=filter,eventing.knative.dev/trigger={name}"
                ),
                Workload::new(namespace, "Broker", broker),
            ),
            None => (
                format!("pingsource:{name}"),
                format!(
                    "eventing.knative.dev/brokerRole=filter,sources.knative.dev/pingsource={name}"
                ),
                Workload::new(namespace, "PingSource", name),
            ),
        };
        let ip = self.topology.reserved_address(0);
        PodIdentity::of_parts((namespace, &pod), ip, &labels, Vec::new()).with_workload(workload)
    }

    /// `None` unless the path could be a Broker's.
    fn at(&self, path: &str) -> Option<Peer> {
        let path = path.strip_suffix('/').unwrap_or(path).strip_prefix('/')?;
        let (namespace, name) = path.split_once('/')?;
        Workload::checked("", namespace, name)?;
        let labels =
            format!("eventing.knative.dev/broker={name},eventing.knative.dev/brokerRole=ingress");
        let (pod, ip) = (format!("broker:{name}"), self.topology.reserved_address(1));
        let identity = PodIdentity::of_parts((namespace, &pod), ip, &labels, Vec::new());
        let workload = Workload::new(namespace, "Broker", name);
        Some(Peer::Pod(Arc::new(identity.with_workload(workload))))
    }

    /// See [`crate::PodNet::allowed_brokers`].
    pub(crate) fn allowed(&self, from: &Peer) -> Result<(bool, Vec<String>), &'static str> {
        let (Some(ingress), Peer::Pod(producer)) = (self.ingress.get(), from) else {
            return Err("only pods can publish events");
        };
        let namespace = &producer.namespace;
        if !ingress.allows(namespace) {
            return Err("the namespace's capability policy does not allow events");
        }
        let flow = |name: &str| {
            Some(Flow {
                from: from.clone(),
                to: self.at(&format!("/{namespace}/{name}"))?,
                port: PORT,
                protocol: Protocol::Tcp,
            })
        };
        Ok(self
            .delivery
            .policies
            .allows_by_label(namespace, "eventing.knative.dev/broker", flow))
    }

    /// Passes on a request from a pod of this node or from a delivery.
    pub(crate) async fn send(
        &self,
        from: Peer,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let Some(to) = self.at(request.uri().path()) else {
            return Ok(plain(
                StatusCode::NOT_FOUND,
                "the path of a Broker is /NAMESPACE/NAME",
            ));
        };
        let flow = Flow {
            from,
            to,
            port: PORT,
            protocol: Protocol::Tcp,
        };
        let (Some(ingress), Peer::Pod(producer), Some(broker)) =
            (self.ingress.get(), &flow.from, flow.to.workload())
        else {
            return Err(SendError::Refused {
                to: flow.to.to_string(),
                why: "only pods can publish events".into(),
            });
        };
        self.delivery.policies.admit(&flow).await?;
        let (observer, began) = (&self.delivery.observer, Instant::now());
        let mut span = observer.broker_span(&flow.to, &mut request);
        let [namespace, _, name] = broker.parts();
        let response = ingress
            .handle(&producer.namespace, (namespace, name), request)
            .await;
        span.respond(response.status());
        // Otherwise a guest could create series under any name, in any namespace.
        if let StatusCode::ACCEPTED | StatusCode::TOO_MANY_REQUESTS = response.status() {
            observer.count_published(&flow.from, broker, response.status(), began);
        }
        Ok(response)
    }

    /// Serves HTTP on a pod's own connection. Policies apply to each request, because its path names the Broker.
    pub(crate) async fn serve_connection(
        self: Arc<Self>,
        from: Peer,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) {
        let service = service_fn(move |request: Request<Incoming>| {
            let (brokers, from) = (self.clone(), self.delivery.policies.current(&from));
            async move {
                Ok::<_, Infallible>(match server::read_request(request, PORT, None) {
                    Ok(request) => brokers
                        .send(from, request)
                        .await
                        .unwrap_or_else(|error| plain(StatusCode::FORBIDDEN, &error.to_string())),
                    Err(response) => response,
                })
            }
        });
        server::serve(io, service, true, CancellationToken::new(), Duration::ZERO).await;
    }
}
