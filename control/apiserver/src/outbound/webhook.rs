//! The client for webhooks and aggregated API servers. The target is a URL, or a Service whose pods are reached
//! through their nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use euston_kinds::FromJson;
use euston_streams::UNDELIVERED;
use euston_tls::internal::PodClient;
use euston_tls::{ClientBody, HttpsClient, Identity, TlsError};
use http::header::{ACCEPT, CONTENT_TYPE, UPGRADE};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::ServiceReference;
use k8s_openapi::api::core::v1::Service;
use rand::seq::IndexedRandom;
use tokio::sync::OnceCell;

use super::agent::Agent;
use super::pods::{Pods, Sent};
use super::service::{self, Endpoint, PodPort};
use crate::resources::table::Table;
use crate::storage::ObjectKey;

/// The size limit of a response, which holds a patch or a few hundred objects.
const ANSWER_BYTES_MAX: usize = 8 << 20;
const JSON: &str = "application/json";
const HTTPS: i32 = 443;

/// The address and trust settings of one webhook or aggregated API server.
pub struct WebhookClient {
    destination: Destination,
    /// The TLS client. `None` selects the shared client that trusts the system's CAs.
    client: Option<Result<HttpsClient, String>>,
    /// TLS to the pods of its Service. Without trust settings, they are called over HTTP.
    pods: Option<Result<Pods, String>>,
}

enum Destination {
    Url(String),
    Service(ServiceReference),
}

impl WebhookClient {
    /// A client for a Service, or else a URL, whose certificate is signed by a CA in `ca_bundle`
    /// (PEM).
    pub fn new(
        url: Option<&str>,
        service: Option<ServiceReference>,
        ca_bundle: Option<&ByteString>,
    ) -> Self {
        let client = trusted(ca_bundle).map(|pem| {
            let client = match &service {
                Some(service) => HttpsClient::of_server(pem?, &host(service), None),
                None => HttpsClient::new(pem?, None),
            };
            client.map_err(unusable)
        });
        let pods = service.as_ref().zip(trusted(ca_bundle));
        let pods = pods.map(|(service, pem)| verified_pods(service, pem, None));
        let destination = match service {
            Some(service) => Destination::Service(service),
            None => Destination::Url(url.unwrap_or_default().to_owned()),
        };
        WebhookClient {
            destination,
            client,
            pods,
        }
    }

    /// A client for an aggregated API server behind a Service, with `identity` as the client
    /// certificate. Unless `verified`, any server certificate is accepted.
    pub fn api_server(
        service: ServiceReference,
        ca_bundle: Option<&ByteString>,
        verified: bool,
        identity: Option<&Identity>,
    ) -> Self {
        let client = if verified {
            trusted(ca_bundle).map(|pem| {
                HttpsClient::of_server(pem?, &host(&service), identity).map_err(unusable)
            })
        } else {
            Some(HttpsClient::trusting(identity).map_err(unusable))
        };
        let pods = if verified {
            trusted(ca_bundle).map(|pem| verified_pods(&service, pem, identity))
        } else {
            let client = PodClient::trusting(&host(&service), identity).map_err(unusable);
            Some(client.map(|client| Pods::new(client, None)))
        };
        WebhookClient {
            destination: Destination::Service(service),
            client,
            pods,
        }
    }

    /// `None` if it has a URL.
    pub fn service(&self) -> Option<&ServiceReference> {
        match &self.destination {
            Destination::Service(service) => Some(service),
            Destination::Url(_) => None,
        }
    }

    /// The URL as it appears in messages.
    fn url(&self, query: &str) -> String {
        match &self.destination {
            Destination::Url(url) => format!("{url}{query}"),
            Destination::Service(service) => {
                let port = service.port.unwrap_or(HTTPS);
                format!("https://{}:{port}{}{query}", host(service), path(service))
            }
        }
    }
}

/// The PEM text of a CA bundle, unless it is empty.
fn trusted(ca_bundle: Option<&ByteString>) -> Option<Result<&str, String>> {
    let bundle = ca_bundle.filter(|bundle| !bundle.0.is_empty())?;
    Some(std::str::from_utf8(&bundle.0).map_err(|error| error.to_string()))
}

/// An unusable bundle must not stop calls to pods that serve HTTP.
fn verified_pods(
    service: &ServiceReference,
    pem: Result<&str, String>,
    identity: Option<&Identity>,
) -> Result<Pods, String> {
    let name = host(service);
    match pem.and_then(|pem| PodClient::verifying(pem, &name, identity).map_err(unusable)) {
        Ok(client) => Ok(Pods::new(client, None)),
        Err(why) => {
            let client = PodClient::trusting(&name, None).map_err(unusable)?;
            Ok(Pods::new(client, Some(why)))
        }
    }
}

fn unusable(error: TlsError) -> String {
    format!("unable to load root certificates: {error}")
}

/// The Service's DNS name, which its certificate must have.
fn host(service: &ServiceReference) -> String {
    format!("{}.{}.svc", service.name, service.namespace)
}

fn path(service: &ServiceReference) -> &str {
    service
        .path
        .as_deref()
        .filter(|path| !path.is_empty())
        .unwrap_or("/")
}

/// Sends requests to webhooks and aggregated API servers.
pub struct Caller {
    table: Arc<Table>,
    /// The client for nodes.
    nodes: Option<HttpsClient>,
    /// Made on first use: reading the machine's certificates takes a while.
    public: OnceCell<HttpsClient>,
}

impl Caller {
    /// Creates a caller that resolves Services in `table` and reaches pods through `nodes`.
    pub fn new(table: Arc<Table>, nodes: Option<HttpsClient>) -> Self {
        Caller {
            table,
            nodes,
            public: OnceCell::new(),
        }
    }

    /// Posts a JSON request and reads the response, with `within` as the total timeout.
    ///
    /// # Errors
    /// A message in Kubernetes' wording.
    pub async fn post(
        &self,
        to: &WebhookClient,
        within: Duration,
        question: Bytes,
    ) -> Result<Bytes, String> {
        let query = format!("?timeout={}s", within.as_secs());
        let url = to.url(&query);
        let exchange = async {
            let answer = self.send(to, post(&url, question)?, within).await?;
            let status = answer.status();
            let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect();
            let body = body.await.map_err(|error| error.to_string())?.to_bytes();
            if !status.is_success() {
                let said: String = String::from_utf8_lossy(&body).chars().take(200).collect();
                let may_need_tls = to.service().is_some()
                    && to.pods.is_none()
                    && matches!(status, StatusCode::BAD_REQUEST | StatusCode::BAD_GATEWAY);
                let hint = match may_need_tls {
                    true => " (without a caBundle, pods are called over HTTP)",
                    false => "",
                };
                return Err(format!("it responded with {status}: {}{hint}", said.trim()));
            }
            Ok(body)
        };
        let answer = tokio::time::timeout(within, exchange).await;
        answer
            .unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
            .map_err(|why| format!("Post {url:?}: {why}"))
    }

    /// Checks that a Service has an endpoint.
    ///
    /// # Errors
    /// The reason and message for the APIService's condition.
    pub fn look(&self, service: &ServiceReference) -> Result<(), Missing> {
        self.way(service).map(drop)
    }

    /// Sends a request, which may be an upgrade, and waits for the response headers. Its URI may
    /// name a Service as if cluster DNS were available.
    ///
    /// # Errors
    /// A message that describes the failure.
    pub async fn send(
        &self,
        to: &WebhookClient,
        request: Request<ClientBody>,
        within: Duration,
    ) -> Result<http::Response<Incoming>, String> {
        match &to.destination {
            Destination::Url(_) => self.over_tls(to, request).await,
            Destination::Service(service) => self.to_service(to, service, request, within).await,
        }
    }

    /// Sends the request directly, over TLS.
    async fn over_tls(
        &self,
        to: &WebhookClient,
        request: Request<ClientBody>,
    ) -> Result<http::Response<Incoming>, String> {
        let client = match &to.client {
            Some(client) => client.as_ref().map_err(Clone::clone)?,
            None => self.public.get_or_try_init(public).await?,
        };
        let answer = match request.headers().contains_key(UPGRADE) {
            true => client.upgrade(request).await,
            false => client.send(request).await,
        };
        // The caller adds the method and URL to the message.
        answer.map_err(|error| match std::error::Error::source(&error) {
            Some(cause) => euston_tls::chain(cause),
            None => error.to_string(),
        })
    }

    async fn to_service(
        &self,
        to: &WebhookClient,
        service: &ServiceReference,
        request: Request<ClientBody>,
        within: Duration,
    ) -> Result<http::Response<Incoming>, String> {
        let path = request.uri().path_and_query().map_or("/", |p| p.as_str());
        match self.way(service).map_err(|missing| missing.message)? {
            ServiceRoute::Outside(authority) => {
                let uri = format!("https://{authority}{path}");
                self.over_tls(to, at(request, &uri)?).await
            }
            ServiceRoute::Pod(pod) => self.to_pod(to, service, &pod, request, within).await,
        }
    }

    /// Uses TLS if the pod serves it, and otherwise has the pod's node deliver the request.
    async fn to_pod(
        &self,
        to: &WebhookClient,
        service: &ServiceReference,
        target: &PodPort,
        mut request: Request<ClientBody>,
        within: Duration,
    ) -> Result<http::Response<Incoming>, String> {
        let (namespace, PodPort { pod, port, .. }) = (&service.namespace, target);
        let path = request.uri().path_and_query().map_or("/", |p| p.as_str());
        let on_node = format!("/proxy/{namespace}/{pod}/{port}{path}");
        let agent = Agent::of(&self.table, self.nodes.as_ref(), &target.node);
        let agent = agent.map_err(|error| error.message)?;
        // Let the caller's timeout expire first.
        let within = within + Duration::from_secs(1);
        let pods = to.pods.as_ref().map(Result::as_ref).transpose()?;
        if let Some(pods) = pods {
            let service_port = service.port.unwrap_or(HTTPS);
            let uri = format!("https://{}:{service_port}{path}", host(service));
            let sending = pods.send(&agent, namespace, target, at(request, &uri)?);
            let sent = tokio::time::timeout(within, sending).await;
            match sent.map_err(|_| format!("pod {pod:?} did not respond"))?? {
                Sent::Answered(answer) => return Ok(answer),
                Sent::Plain(unsent) => request = unsent,
            }
        }
        let (request, what) = (at(request, &on_node)?, format!("calling pod {pod:?}"));
        let answer = match request.headers().contains_key(UPGRADE) {
            true => agent.upgrade(request, &what).await,
            false => agent.send(request, within, &what).await,
        };
        // These are the results of plain HTTP on a port that has begun to serve TLS.
        let is_suspect = answer.as_ref().map_or(true, |answer| {
            answer.status() == StatusCode::BAD_REQUEST || answer.headers().contains_key(UNDELIVERED)
        });
        if let Some(pods) = pods.filter(|_| is_suspect) {
            pods.forget(target);
        }
        answer.map_err(|error| error.message)
    }

    /// Chooses an endpoint of a Service.
    fn way(&self, to: &ServiceReference) -> Result<ServiceRoute, Missing> {
        let missing = |reason, message| Missing { reason, message };
        let (namespace, port) = (to.namespace.as_str(), to.port.unwrap_or(HTTPS));
        let key = ObjectKey::new(Some(namespace), &to.name);
        let entry = self
            .table
            .find("", "v1", "services")
            .and_then(|row| row.cache.get(&key))
            .ok_or_else(|| {
                let message = format!("service {:?} not found", to.name);
                missing("ServiceNotFound", message)
            })?;
        let found = Service::from_json(&entry.value)
            .map_err(|error| missing("ServiceAccessError", error.to_string()))?;
        let spec = found.spec.as_ref();
        if let Some(name) = spec.and_then(|spec| spec.external_name.as_deref()) {
            return Ok(ServiceRoute::Outside(format!("{name}:{port}")));
        }
        let endpoints = service::slices(&self.table, namespace, &to.name)
            .and_then(|slices| service::endpoints(&found, &slices, &to.name, &port.to_string()))
            .map_err(|error| missing("ServicePortError", error.message))?;
        match endpoints.choose(&mut rand::rng()).cloned() {
            None => {
                let message = format!("no endpoints available for service {:?}", to.name);
                Err(missing("MissingEndpoints", message))
            }
            Some(Endpoint::Outside(address)) => Ok(ServiceRoute::Outside(address.to_string())),
            Some(Endpoint::Pod(pod)) => Ok(ServiceRoute::Pod(pod)),
        }
    }
}

/// Why a Service has no usable endpoint.
#[derive(Debug)]
pub struct Missing {
    /// Kubernetes' reason.
    pub reason: &'static str,
    /// The message.
    pub message: String,
}

/// Where a request to a Service goes.
enum ServiceRoute {
    /// Host and port.
    Outside(String),
    /// A pod, through its node.
    Pod(PodPort),
}

async fn public() -> Result<HttpsClient, String> {
    let made = tokio::task::spawn_blocking(HttpsClient::public).await;
    made.map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

/// The same request with another URI.
fn at(mut request: Request<ClientBody>, uri: &str) -> Result<Request<ClientBody>, String> {
    *request.uri_mut() = uri.parse::<Uri>().map_err(|error| error.to_string())?;
    Ok(request)
}

fn post(uri: &str, question: Bytes) -> Result<Request<ClientBody>, String> {
    let body = Full::new(question).map_err(|never| match never {});
    Request::post(uri)
        .header(CONTENT_TYPE, JSON)
        .header(ACCEPT, JSON)
        .body(body.boxed_unsync())
        .map_err(|error| error.to_string())
}
