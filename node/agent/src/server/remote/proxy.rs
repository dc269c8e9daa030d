//! Requests and connections of the API server to a port of a pod: webhooks, aggregated servers and the `proxy` subresource.

use super::{Peer, UPGRADE_TIMEOUT, bad_request, check};
use crate::server::Api;
use axum::extract::{ConnectInfo, Path, Request, State};
use axum::http::header::{CONNECTION, HOST, UPGRADE};
use axum::http::uri::{PathAndQuery, Uri};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use euston_network::internal::{Listener, listener_of};
use euston_network::netpolicy::{Flow, Peer as PolicyPeer, Protocol};
use euston_network::{Undelivered, sent_by, tunnel};
use euston_shares::Permit;
use euston_streams::{UNDELIVERED, wanted_upgrade};
use euston_tls::internal::POD_SOCKET;
use http_body_util::BodyExt;
use hyper::client::conn::http1;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Segments of the path before what the pod sees.
const SEGMENTS: usize = 4;

/// The buffer of one direction of an upgraded connection. The sender waits when it is full.
const CONNECTION_BYTES_MAX: usize = 64 << 10;
/// How long a pod may take to respond to an upgrade request.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(30);

static MARK: HeaderName = HeaderName::from_static(UNDELIVERED);

/// The target pod and port. The rest of the path is passed to the pod.
#[derive(serde::Deserialize)]
pub(super) struct Port {
    namespace: String,
    pod: String,
    port: String,
}

/// A pod's port, and the API server as its client.
struct Call {
    namespace: String,
    to: SocketAddr,
    from: PolicyPeer,
    /// Names the port in errors.
    what: String,
}

impl Call {
    fn of(api: &Api, peer: &Peer, target: Port, request: &Request) -> Result<Self, Response> {
        check(peer.as_ref())?;
        let Port {
            namespace,
            pod,
            port,
        } = target;
        let to = match (api.manager.address(&namespace, &pod), port.parse()) {
            (Ok(ip), Ok(port)) => SocketAddr::new(ip, port),
            (Err(why), _) => return Err(undelivered(why.into_response())),
            (_, Err(_)) => return Err(bad_request(format!("invalid port {port:?}"))),
        };
        // Policies see the API server as an ordinary address.
        let server = request.extensions().get::<ConnectInfo<SocketAddr>>();
        let server = server.map_or(api.config.address, |ConnectInfo(at)| at.ip());
        Ok(Self {
            what: format!("port {port} of pod {namespace}/{pod}"),
            from: PolicyPeer::Address(server.to_canonical()),
            namespace,
            to,
        })
    }

    fn failed(&self, status: StatusCode, why: impl std::fmt::Display) -> Response {
        (status, format!("{}: {why}", self.what)).into_response()
    }

    /// Admits a request for an upgrade.
    async fn admit(&self, api: &Api, request: &mut Request) -> Result<Admitted, Response> {
        let flow = Flow {
            from: self.from.clone(),
            to: api.net.policies().peer(self.to.ip()),
            port: self.to.port(),
            protocol: Protocol::Tcp,
        };
        let admitted = api.net.policies().admit(&flow).await;
        admitted.map_err(|error| self.failed(StatusCode::BAD_GATEWAY, error))?;
        if !api.net.is_listening(self.to) {
            return Err(self.failed(StatusCode::SERVICE_UNAVAILABLE, "nothing listens there"));
        }
        let client = request.extensions_mut().remove::<OnUpgrade>();
        Ok(Admitted {
            client: client.ok_or_else(|| bad_request("unable to upgrade: this needs HTTP/1.1"))?,
            permit: api.sessions.open(&self.namespace)?,
            flow,
        })
    }
}

/// A connection of the API server that is about to be upgraded.
struct Admitted {
    client: OnUpgrade,
    flow: Flow,
    permit: Permit,
}

impl Admitted {
    /// Runs `relay` on the connection until it ends, the agent stops, or policies no longer allow it.
    fn relay<F: Future + Send>(
        self,
        api: &Api,
        relay: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
    ) {
        let (net, shutdown) = (api.net.clone(), api.shutdown.clone());
        let Self {
            client,
            flow,
            permit,
        } = self;
        tokio::spawn(shutdown.run_until_cancelled_owned(async move {
            let relaying = async {
                if let Ok(Ok(client)) = tokio::time::timeout(UPGRADE_TIMEOUT, client).await {
                    relay(TokioIo::new(client)).await;
                }
            };
            tokio::select! {
                () = relaying => {}
                _ = net.policies().revoked(&flow) => {}
            }
            drop(permit);
        }));
    }
}

/// Joins the connection to a socket of the pod, so that the API server can start TLS. An HTTP component takes no connections,
/// for which the response is 204.
pub(super) async fn connect(
    State(api): State<Api>,
    peer: Peer,
    Path(target): Path<Port>,
    mut request: Request,
) -> Result<Response, Response> {
    let call = Call::of(&api, &peer, target, &request)?;
    if listener_of(&api.net, call.to).await == Listener::Http {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    if wanted_upgrade(request.headers()).as_deref() != Some(POD_SOCKET) {
        return Err(bad_request(format!(
            "this needs an upgrade to {POD_SOCKET}"
        )));
    }
    let admitted = call.admit(&api, &mut request).await.map_err(undelivered)?;
    let (net, to) = (api.net.clone(), call.to);
    admitted.relay(&api, move |client| net.serve_port(to, client));
    let headers = [(CONNECTION, "upgrade"), (UPGRADE, POD_SOCKET)];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

pub(super) async fn pass_on(
    State(api): State<Api>,
    peer: Peer,
    Path(target): Path<Port>,
    request: Request,
) -> Response {
    let call = match Call::of(&api, &peer, target, &request) {
        Ok(call) => call,
        Err(refused) => return refused,
    };
    if wanted_upgrade(request.headers()).is_some() {
        let switched = switch(&api, &call, request).await;
        return switched.unwrap_or_else(undelivered);
    }
    let to = call.to;
    let Some(uri) = inner_uri(request.uri(), to.ip(), to.port()) else {
        return bad_request("the path cannot be forwarded");
    };
    let mut request = request.map(|body| body.map_err(Into::into).boxed_unsync());
    *request.uri_mut() = uri;
    tunnel::strip_hop_by_hop(request.headers_mut());
    sent_by(&mut request, call.from.clone());
    match api.net.deliver(to, request).await {
        Ok(mut response) => {
            tunnel::strip_hop_by_hop(response.headers_mut());
            // Only this node may set this header.
            response.headers_mut().remove(&MARK);
            response.map(axum::body::Body::new)
        }
        Err(Undelivered::Refused { why, .. }) => {
            undelivered(call.failed(StatusCode::SERVICE_UNAVAILABLE, why))
        }
        Err(Undelivered::Failed(error)) => {
            undelivered((StatusCode::BAD_GATEWAY, error.to_string()).into_response())
        }
    }
}

/// Forwards an upgrade request, such as for WebSocket, over its own connection. Once the pod
/// accepts, bytes are relayed until either side closes, the agent stops, or policies no longer
/// allow it. An HTTP component responds as usual, because it takes requests, not connections.
async fn switch(api: &Api, call: &Call, mut request: Request) -> Result<Response, Response> {
    let admitted = call.admit(api, &mut request).await?;
    let to = call.to;
    let broken = |why: hyper::Error| call.failed(StatusCode::BAD_GATEWAY, why);
    let path = request.uri().path_and_query().map(PathAndQuery::as_str);
    let path = path.and_then(|path| Some(&path[path.match_indices('/').nth(SEGMENTS)?.0..]));
    let uri = path.and_then(|path| path.parse::<Uri>().ok());
    *request.uri_mut() = uri.ok_or_else(|| bad_request("the path cannot be forwarded"))?;
    let protocol = request.headers().get(UPGRADE).cloned();
    let headers = request.headers_mut();
    tunnel::strip_hop_by_hop(headers);
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.extend(protocol.map(|protocol| (UPGRADE, protocol)));
    if let Ok(host) = HeaderValue::from_str(&to.to_string()) {
        headers.insert(HOST, host);
    }

    let (near, far) = tokio::io::duplex(CONNECTION_BYTES_MAX);
    tokio::spawn(api.net.clone().serve_port(to, far));
    let begun = http1::handshake(TokioIo::new(near)).await;
    let (mut sender, connection) = begun.map_err(broken)?;
    // The reader of the response sees any error.
    tokio::spawn(connection.with_upgrades());
    let response = tokio::time::timeout(SWITCH_TIMEOUT, sender.send_request(request)).await;
    let response = response.map_err(|_| {
        let why = format!("no response within {} s", SWITCH_TIMEOUT.as_secs());
        call.failed(StatusCode::GATEWAY_TIMEOUT, why)
    })?;
    let mut response = response.map_err(broken)?;
    response.headers_mut().remove(&MARK);
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        tunnel::strip_hop_by_hop(response.headers_mut());
        return Ok(response.map(axum::body::Body::new));
    }
    let pod = hyper::upgrade::on(&mut response);
    admitted.relay(api, |mut client| async move {
        if let Ok(pod) = pod.await {
            // An error only means that one side disconnected.
            let _ = tokio::io::copy_bidirectional(&mut client, &mut TokioIo::new(pod)).await;
        }
    });
    Ok(response.map(|_| axum::body::Body::empty()))
}

fn undelivered(mut response: Response) -> Response {
    let mark = HeaderValue::from_static("true");
    response.headers_mut().insert(&MARK, mark);
    response
}

/// What the pod sees: the rest of the path as it was sent, and the query.
fn inner_uri(uri: &Uri, ip: IpAddr, port: u16) -> Option<Uri> {
    let path = uri.path_and_query().map(PathAndQuery::as_str)?;
    let (at, _) = path.match_indices('/').nth(SEGMENTS)?;
    Uri::builder()
        .scheme("http")
        .authority(SocketAddr::new(ip, port).to_string())
        .path_and_query(&path[at..])
        .build()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_see_the_rest_of_the_path() {
        let check = |path: &str, expect: Option<&str>| {
            let uri = inner_uri(&path.parse().unwrap(), [10, 0, 0, 7].into(), 8080);
            let uri = uri.map(|uri| uri.to_string());
            assert_eq!(uri.as_deref(), expect, "{path}");
        };
        check("/proxy/shop/web/8080/", Some("http://10.0.0.7:8080/"));
        check(
            "/proxy/shop/web/8080/a%2Fb//c?x=%20&y",
            Some("http://10.0.0.7:8080/a%2Fb//c?x=%20&y"),
        );
        check("/proxy/shop/web/8080", None);
    }
}
