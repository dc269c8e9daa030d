//! The `proxy` subresource: forwards any request to a node, a pod or a Service.
//!
//! The API server cannot reach pod addresses, so the pod's node agent delivers the request. Names
//! follow `k8s.io/apimachinery/pkg/util/net` (`SplitSchemeNamePort`).

mod links;

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use euston_kinds::FromJson;
use euston_model::error::{ApiError, Result};
use euston_model::kind::ProxyTo;
use euston_tls::internal::{HandshakeError, PodClient, Usage};
use euston_tls::{ClientBody, HttpsClient};
use http::header::{AUTHORIZATION, CONNECTION, LOCATION, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use k8s_openapi::api::core::v1::{Pod, Service};
use rand::seq::IteratorRandom;

use super::agent::{Pipe, node_of};
use crate::endpoints::codec::respond;
use crate::endpoints::request::ResourcePath;
use crate::outbound::agent::{Agent, unreachable};
use crate::outbound::service::{self, Endpoint};
use crate::registry::Registry;
use crate::resources::Resource;
use crate::storage::ObjectKey;

/// The timeout for the backend's response headers, equal to a pod's request timeout.
const HEAD_TIMEOUT: Duration = Duration::from_secs(600);
/// The port of a pod that names none.
const DEFAULT_PORT: u16 = 80;
/// The prefix of impersonation headers.
const IMPERSONATE: &str = "impersonate-";
/// The prefix of CORS headers. Pods must not set the CORS policy of the API server's origin.
const CORS: &str = "access-control-";

/// `[SCHEME:]NAME[:PORT]`
#[derive(Debug, PartialEq, Eq)]
struct Id<'a> {
    https: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> Id<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, name, port) = match parts[..] {
            [name] => ("", name, ""),
            [name, port] => ("", name, port),
            [scheme, name, port] => (scheme, name, port),
            _ => return None,
        };
        let known = matches!(scheme, "" | "http" | "https") && !name.is_empty();
        known.then_some(Self {
            https: scheme == "https",
            name,
            port,
        })
    }
}

/// The target of a proxied request.
#[derive(Debug, PartialEq, Eq)]
struct ProxyTarget {
    node: String,
    /// The pod's name and port, unless the target is the node's agent.
    pod: Option<(String, u16)>,
}

/// A request to proxy.
pub struct Call<'a> {
    /// The kind and its cache.
    pub resource: Resource<'a>,
    /// The type of backend for this kind.
    pub to: ProxyTo,
    /// The parsed request path.
    pub target: &'a ResourcePath,
    /// Its head.
    pub parts: &'a Parts,
    /// Its body.
    pub body: Body,
    /// The client for nodes.
    pub client: Option<&'a HttpsClient>,
}

/// Proxies a request with any method.
///
/// # Errors
/// 400 for an invalid name; 404; 503 if no backend is reachable.
pub async fn proxy(registry: &Registry, call: Call<'_>, pipe: Pipe) -> Result<Response> {
    let Call {
        target,
        parts,
        client,
        ..
    } = call;
    let asked = target.name.as_deref().unwrap_or_default();
    let singular = &call.resource.kind.names.singular;
    let id = Id::parse(asked)
        .ok_or_else(|| ApiError::bad_request(format!("invalid {singular} request {asked:?}")))?;
    if target.rest.is_empty() && matches!(parts.method, Method::GET | Method::HEAD) {
        return Ok(with_slash(parts));
    }
    let upgrades = euston_streams::wanted_upgrade(&parts.headers).is_some();
    let namespace = target.namespace.as_deref();
    let key = ObjectKey::new(namespace, id.name);
    let entry = registry.get(call.resource, &key).await?;
    let namespace = namespace.unwrap_or_default();
    let destination = match call.to {
        ProxyTo::Node => {
            let agent = Agent::of(registry.table(), client, id.name)?;
            let port = agent.address().port();
            if !id.port.is_empty() && id.port != port.to_string() {
                return Err(ApiError::bad_request(format!(
                    "node {:?} can be proxied only on port {port}, not on {:?}",
                    id.name, id.port
                )));
            }
            // An agent runs commands with the API server's identity. That must not be possible with
            // read permission alone.
            if upgrades && parts.method == Method::GET {
                return Err(ApiError::bad_request(
                    "WebSockets are not proxied to nodes; use the pod's own exec, attach or portforward",
                ));
            }
            ProxyTarget {
                node: id.name.to_owned(),
                pod: None,
            }
        }
        ProxyTo::Pod => {
            let pod = Pod::from_json(&entry.value).map_err(ApiError::internal)?;
            pod_target(&pod, &id)?
        }
        ProxyTo::Service => {
            let service = Service::from_json(&entry.value).map_err(ApiError::internal)?;
            let slices = service::slices(registry.table(), namespace, id.name)?;
            service::endpoints(&service, &slices, id.name, id.port)?
                .into_iter()
                .filter_map(|endpoint| match endpoint {
                    Endpoint::Pod(to) => Some(on_pod(&to.node, &to.pod, to.port)),
                    // Access to a Service must not grant access to this server's network.
                    Endpoint::Outside(_) => None,
                })
                // Choose at random, to spread the load.
                .choose(&mut rand::rng())
                .ok_or_else(|| {
                    unreachable(format!("no endpoints available for service {:?}", id.name))
                })?
        }
    };
    let agent =
        Agent::of(registry.table(), client, &destination.node)?.dedicated(pipe.permit.is_dedicated);
    let what = format!("{} of {}", parts.method, parts.uri.path());
    if upgrades {
        pipe.check()?;
    }
    let unreached = format!("error trying to reach {singular} {asked:?}");
    let prefix = prefix(parts, target);
    let root = match &destination.pod {
        Some((pod, port)) if id.https => {
            let root = format!("https://{}.{namespace}:{port}", id.name);
            let request = inward(&root, target, parts, call.body)?;
            let answer = match over_tls(&agent, namespace, (pod, *port), request).await {
                Ok(Some(answer)) => answer,
                Ok(None) => {
                    return Err(ApiError::bad_request(format!(
                        "{singular} {asked:?} cannot be proxied over https: its port does not serve TLS; use {}:{}",
                        id.name, id.port
                    )));
                }
                Err(why) => return Err(unreachable(format!("{unreached}: {why}"))),
            };
            return Ok(links::prefixed(outward(pipe.pass(answer), prefix), prefix).await);
        }
        Some((pod, port)) => format!("/proxy/{namespace}/{pod}/{port}"),
        None => String::new(),
    };
    let request = inward(&root, target, parts, call.body)?;
    let answer = if upgrades {
        agent.upgrade(request, &what).await?
    } else {
        agent.send(request, HEAD_TIMEOUT, &what).await?
    };
    if answer.headers().contains_key(euston_streams::UNDELIVERED) {
        return Err(agent.refusal(answer, &unreached).await);
    }
    Ok(links::prefixed(outward(pipe.pass(answer), prefix), prefix).await)
}

/// Sends a request without verifying the certificate, as Kubernetes does. `None` if the port does not serve TLS.
async fn over_tls(
    agent: &Agent<'_>,
    namespace: &str,
    (pod, port): (&str, u16),
    mut request: Request<ClientBody>,
) -> std::result::Result<Option<http::Response<Incoming>>, String> {
    let stream = agent.connect(namespace, pod, port).await;
    let Some(stream) = stream.map_err(|error| error.message)? else {
        return Ok(None);
    };
    // An address is not sent as the server's name.
    let client = PodClient::trusting("0.0.0.0", None).map_err(|error| error.to_string())?;
    let exchange = async {
        let mut connection = match client.connect(stream, Usage::Once).await {
            Err(HandshakeError::NotTls) => return Ok(None),
            other => other.map_err(|error| error.to_string())?,
        };
        if !request.headers().contains_key(UPGRADE) {
            request.headers_mut().remove(CONNECTION);
        }
        let answer = connection.send(request).await;
        answer.map(Some).map_err(|error| error.to_string())
    };
    let answer = tokio::time::timeout(HEAD_TIMEOUT, exchange).await;
    answer.unwrap_or_else(|_| Err(format!("no response within {HEAD_TIMEOUT:?}")))
}

/// Browsers resolve relative links of a page by its address, so the root needs its slash.
fn with_slash(parts: &Parts) -> Response {
    let query = parts.uri.query().map(|q| format!("?{q}"));
    let to = format!("{}/{}", parts.uri.path(), query.unwrap_or_default());
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    respond::header(&mut response, LOCATION, &to);
    response
}

/// The request path up to the forwarded part.
fn prefix<'a>(parts: &'a Parts, target: &ResourcePath) -> &'a str {
    let path = parts.uri.path();
    path.strip_suffix(target.rest.as_str()).unwrap_or(path)
}

fn on_pod(node: &str, pod: &str, port: u16) -> ProxyTarget {
    ProxyTarget {
        node: node.to_owned(),
        pod: Some((pod.to_owned(), port)),
    }
}

fn pod_target(pod: &Pod, id: &Id<'_>) -> Result<ProxyTarget> {
    let mut ports = pod
        .spec
        .iter()
        .flat_map(|spec| &spec.containers)
        .flat_map(|container| container.ports.iter().flatten());
    let port = if id.port.is_empty() {
        let first = ports.next().map(|port| port.container_port);
        first.map_or(Some(DEFAULT_PORT), |port| u16::try_from(port).ok())
    } else {
        id.port.parse().ok().filter(|port| *port > 0)
    };
    let port = port.ok_or_else(|| {
        ApiError::bad_request(format!(
            "pod {:?}: invalid port {:?}: must be between 1 and 65535",
            id.name, id.port
        ))
    })?;
    match node_of(pod) {
        "" => Err(ApiError::bad_request(format!(
            "pod {} does not have a host assigned",
            id.name
        ))),
        node => Ok(on_pod(node, id.name, port)),
    }
}

/// Builds the request for the backend whose root has the URI `root`.
fn inward(
    root: &str,
    target: &ResourcePath,
    parts: &Parts,
    body: Body,
) -> Result<Request<ClientBody>> {
    let rest = if target.rest.is_empty() {
        "/"
    } else {
        &target.rest
    };
    let query = parts.uri.query().map(|q| format!("?{q}"));
    let uri = format!("{root}{rest}{}", query.unwrap_or_default());
    let mut request = Request::builder()
        .method(parts.method.clone())
        .uri(uri)
        .body(body.map_err(Into::into).boxed_unsync())
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    *request.headers_mut() = without_credentials(parts);
    Ok(request)
}

/// The request headers to forward to a backend.
pub fn without_credentials(parts: &Parts) -> HeaderMap {
    let mut headers = parts.headers.clone();
    // Backends must not see the client's API credentials.
    headers.remove(AUTHORIZATION);
    remove_starting_with(&mut headers, IMPERSONATE);
    euston_streams::strip_token(&mut headers);
    if let Some(host) = headers.remove(http::header::HOST) {
        headers.insert("x-forwarded-host", host);
    }
    if let Ok(uri) = HeaderValue::from_str(parts.uri.path()) {
        headers.insert("x-forwarded-uri", uri);
    }
    headers.insert("x-forwarded-proto", HeaderValue::from_static("https"));
    headers
}

/// Rewrites the response for the client.
fn outward(mut answer: Response, prefix: &str) -> Response {
    let headers = answer.headers_mut();
    remove_starting_with(headers, CORS);
    // Add the proxy prefix to a redirect on the same host.
    if let Some(location) = headers.get(LOCATION).and_then(|value| value.to_str().ok())
        && links::needs_prefix(location.as_bytes(), prefix)
        && let Ok(location) = HeaderValue::from_str(&format!("{prefix}{location}"))
    {
        headers.insert(LOCATION, location);
    }
    answer
}

fn remove_starting_with(headers: &mut HeaderMap, start: &str) {
    let doomed: Vec<_> = headers
        .keys()
        .filter(|name| name.as_str().starts_with(start))
        .cloned()
        .collect();
    for name in doomed {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests;
