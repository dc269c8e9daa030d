//! Requests of clients of the API server, to a port of a pod: its `proxy` subresource.

use super::{Peer, bad_request, check};
use crate::server::Api;
use axum::extract::{ConnectInfo, Path, Request, State};
use axum::http::header::{CONNECTION, HOST, UPGRADE};
use axum::http::uri::{PathAndQuery, Uri};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use euston_network::netpolicy::{Flow, Peer as PolicyPeer, Protocol};
use euston_network::{SendError, Undelivered, sent_by, tunnel};
use euston_streams::{UNDELIVERED, wanted_upgrade};
use http_body_util::BodyExt;
use hyper::client::conn::http1;
use hyper::upgrade::OnUpgrade;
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

pub(super) async fn pass_on(
    State(api): State<Api>,
    peer: Peer,
    Path(target): Path<Port>,
    request: Request,
) -> Response {
    if let Err(refused) = check(peer.as_ref()) {
        return refused;
    }
    let Port {
        namespace,
        pod,
        port,
    } = target;
    let address = api.manager.address(&namespace, &pod);
    let (ip, to) = match (address, port.parse()) {
        (Ok(ip), Ok(port)) => (ip, SocketAddr::new(ip, port)),
        (Err(why), _) => return undelivered(why.into_response()),
        (_, Err(_)) => return bad_request(format!("invalid port {port:?}")),
    };
    // Policies see the API server as an ordinary address.
    let server = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let server = server.map_or(api.config.address, |ConnectInfo(at)| at.ip());
    let server = PolicyPeer::Address(server.to_canonical());
    if wanted_upgrade(request.headers()).is_some() {
        let what = format!("port {port} of pod {namespace}/{pod}");
        return switch(&api, &namespace, request, to, server, &what)
            .await
            .unwrap_or_else(undelivered);
    }
    let Some(uri) = inner_uri(request.uri(), ip, to.port()) else {
        return bad_request("the path cannot be forwarded");
    };
    let mut request = request.map(|body| body.map_err(Into::into).boxed_unsync());
    *request.uri_mut() = uri;
    tunnel::strip_hop_by_hop(request.headers_mut());
    sent_by(&mut request, server);
    match api.net.deliver(to, request).await {
        Ok(mut response) => {
            tunnel::strip_hop_by_hop(response.headers_mut());
            // Only this node may set this header.
            response.headers_mut().remove(&MARK);
            response.map(axum::body::Body::new)
        }
        Err(Undelivered::Refused { why, .. }) => {
            let why = format!("port {port} of pod {namespace}/{pod}: {why}");
            undelivered((StatusCode::SERVICE_UNAVAILABLE, why).into_response())
        }
        Err(Undelivered::Failed(error)) => {
            undelivered((StatusCode::BAD_GATEWAY, error.to_string()).into_response())
        }
    }
}

/// Forwards an upgrade request, such as for WebSocket, over its own connection. Once the pod
/// accepts, bytes are relayed until either side closes, the agent stops, or policies no longer
/// allow it. An HTTP component responds as usual, because it takes requests, not connections.
async fn switch(
    api: &Api,
    namespace: &str,
    mut request: Request,
    to: SocketAddr,
    from: PolicyPeer,
    what: &str,
) -> Result<Response, Response> {
    let net = api.net.clone();
    let flow = Flow {
        from,
        to: net.policies().peer(to.ip()),
        port: to.port(),
        protocol: Protocol::Tcp,
    };
    let broken = |why: &dyn std::fmt::Display| {
        (StatusCode::BAD_GATEWAY, format!("{what}: {why}")).into_response()
    };
    let admitted = net.policies().admit(&flow).await;
    admitted.map_err(|error: SendError| broken(&error))?;
    if !net.is_listening(to) {
        let why = format!("{what}: nothing listens there");
        return Err((StatusCode::SERVICE_UNAVAILABLE, why).into_response());
    }
    let client = request.extensions_mut().remove::<OnUpgrade>();
    let client = client.ok_or_else(|| bad_request("unable to upgrade: this needs HTTP/1.1"))?;
    let permit = api.sessions.open(namespace)?;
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
    tokio::spawn(net.clone().serve_port(to, far));
    let begun = http1::handshake(TokioIo::new(near)).await;
    let (mut sender, connection) = begun.map_err(|error| broken(&error))?;
    // The reader of the response sees any error.
    tokio::spawn(connection.with_upgrades());
    let response = tokio::time::timeout(SWITCH_TIMEOUT, sender.send_request(request)).await;
    let response = response.map_err(|_| {
        let why = format!("{what}: no response within {} s", SWITCH_TIMEOUT.as_secs());
        (StatusCode::GATEWAY_TIMEOUT, why).into_response()
    })?;
    let mut response = response.map_err(|error| broken(&error))?;
    response.headers_mut().remove(&MARK);
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        tunnel::strip_hop_by_hop(response.headers_mut());
        return Ok(response.map(axum::body::Body::new));
    }
    let pod = hyper::upgrade::on(&mut response);
    let shutdown = api.shutdown.clone();
    tokio::spawn(shutdown.run_until_cancelled_owned(async move {
        let joined = async {
            let (client, pod) = tokio::try_join!(client, pod)?;
            let (mut client, mut pod) = (TokioIo::new(client), TokioIo::new(pod));
            // An error only means that one side disconnected.
            let _ = tokio::io::copy_bidirectional(&mut client, &mut pod).await;
            Ok::<_, hyper::Error>(())
        };
        tokio::select! {
            _ = joined => {}
            _ = net.policies().revoked(&flow) => {}
        }
        drop(permit);
    }));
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
