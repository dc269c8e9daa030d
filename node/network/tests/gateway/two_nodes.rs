//! Two nodes with a tunnel between them, and one backend of any kind behind the Service `shop/web`.

use async_trait::async_trait;
use euston_network::netpolicy::{NamedPort, PodIdentity, Protocol};
use euston_network::sockets::Wire;
use euston_network::tunnel::{self, Connector, Tunnel, WireError};
use euston_network::{
    Body, EgressClient, HttpHandler, OutsideConfig, PodNet, PodNetConfig, RemoteTransport,
    ServiceTable, Undelivered, full, restore_scheme,
};
use http::{HeaderMap, HeaderValue, Request, Response, Version};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{client, server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Write;
use std::future::{poll_fn, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// Above hyper's default limit for HTTP/2.
pub const LARGE: usize = 30_000;
const HEAD_BYTES_MAX: u32 = 80 << 10;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Server {
    Component,
    /// Speaks only HTTP/1.1, on a port that declares nothing.
    Http1,
    /// Speaks only HTTP/2, as the Service's `appProtocol` declares.
    H2c,
    /// The same, declared by the name of the Service's port.
    H2cByServicePort,
    /// The same, declared by the name of the container's port.
    H2cByContainerPort,
    /// As `Http1`, behind an HTTP port.
    Http1Port,
    /// As `H2c`, behind an HTTP port.
    H2cPort,
}

impl Server {
    pub fn has_http_port(self) -> bool {
        matches!(self, Self::Http1Port | Self::H2cPort)
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Location {
    SameNode,
    OtherNode,
    /// On a node of an earlier release, which has only the HTTP/2 tunnel.
    OlderNode,
    External,
}

pub fn boxed(body: Incoming) -> Body {
    body.map_err(Into::into).boxed_unsync()
}

pub fn lines(headers: &HeaderMap, prefix: &str) -> String {
    let mut text = String::new();
    for (name, value) in headers {
        writeln!(text, "{prefix}{name}: {}", value.to_str().unwrap()).unwrap();
    }
    text
}

/// Responds with the request that it received, each line after `> `. Some paths add to the response.
async fn respond(request: Request<Body>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let host = match head.uri.authority() {
        Some(authority) => authority.as_str(),
        None => head.headers["host"].to_str().unwrap(),
    };
    let scheme = head.uri.scheme_str().unwrap_or("http");
    let target = head.uri.path_and_query().unwrap();
    let mut text = format!("> {} {target}\n> at {scheme}://{host}\n", head.method);
    text += &lines(&head.headers, "> ");
    let body = body.collect().await.unwrap();
    text += &lines(&body.trailers().cloned().unwrap_or_default(), "> trailer ");
    writeln!(text, "> body {}", String::from_utf8_lossy(&body.to_bytes())).unwrap();

    let response = Response::builder();
    let mut body = full(text);
    let response = match head.uri.path() {
        "/hop" => response.header("connection", "x-hop").header("x-hop", "1"),
        "/cookies" => response
            .header("set-cookie", "a=1")
            .header("set-cookie", "b=2"),
        "/large" => response.header("x-large", "a".repeat(LARGE)),
        "/old" => response.version(Version::HTTP_10),
        "/trailers" => {
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
            body = streamed(body, trailers);
            response.header("trailer", "grpc-status")
        }
        "/head" => {
            body = full("");
            response.header("content-length", "1234")
        }
        "/unchanged" => {
            body = full("");
            response.status(304).header("etag", "\"1\"")
        }
        "/slow" => {
            tokio::time::sleep(Duration::from_secs(3600)).await;
            response
        }
        _ => response,
    };
    response.body(body).unwrap()
}

/// A body of unknown length that ends with trailers.
pub fn streamed(body: Body, trailers: HeaderMap) -> Body {
    let body = body.with_trailers(ready(Some(Ok(trailers))));
    http_body_util::StreamBody::new(http_body_util::BodyStream::new(body)).boxed_unsync()
}

struct Component;

#[async_trait]
impl HttpHandler for Component {
    async fn handle(&self, mut request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        restore_scheme(&mut request);
        Ok(respond(request).await)
    }
}

async fn serve(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, kind: Server) {
    let service = service_fn(|request: Request<Incoming>| async {
        Ok::<_, Infallible>(respond(request.map(boxed)).await)
    });
    let io = TokioIo::new(io);
    let _ = match kind {
        Server::Http1 | Server::Http1Port => {
            server::conn::http1::Builder::new()
                .serve_connection(io, service)
                .await
        }
        _ => {
            let mut builder = server::conn::http2::Builder::new(TokioExecutor::new());
            builder.max_header_list_size(HEAD_BYTES_MAX);
            builder.serve_connection(io, service).await
        }
    };
}

/// The other node's agent.
struct Agent(Arc<PodNet>, Location);

#[async_trait]
impl Connector for Agent {
    async fn upgrade(&self) -> io::Result<Option<Box<dyn Wire>>> {
        if self.1 == Location::OlderNode {
            return Ok(None);
        }
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(self.0.serve_tunnel(Box::new(far), CancellationToken::new()));
        Ok(Some(Box::new(near)))
    }

    async fn post(&self, mut wire: Request<Body>) -> Result<Response<Body>, WireError> {
        let other = self.0.clone();
        let service = service_fn(move |wire: Request<Incoming>| {
            let other = other.clone();
            async move {
                let response =
                    tunnel::serve(wire.map(boxed), |to, request| other.deliver(to, request));
                Ok::<_, Infallible>(response.await)
            }
        });
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut server = server::conn::http2::Builder::new(TokioExecutor::new());
        server.max_header_list_size(HEAD_BYTES_MAX);
        tokio::spawn(server.serve_connection(TokioIo::new(far), service));
        let mut client = client::conn::http2::Builder::new(TokioExecutor::new());
        client.max_header_list_size(HEAD_BYTES_MAX);
        let (mut sender, connection) = client.handshake(TokioIo::new(near)).await.unwrap();
        tokio::spawn(connection);
        *wire.uri_mut() = format!("https://n2{}", tunnel::PATH).parse().unwrap();
        let response = sender.send_request(wire).await;
        let response = response.map_err(|error| WireError::Broken(format!("{error:?}")))?;
        Ok(response.map(boxed))
    }
}

struct Transport(Option<Tunnel>);

#[async_trait]
impl RemoteTransport for Transport {
    async fn send(
        &self,
        _: &str,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        self.0.as_ref().unwrap().send(to, request).await
    }
}

fn node(name: &str, other: Option<Agent>) -> Arc<PodNet> {
    let tunnel = other.map(|agent| Tunnel::new(Arc::new(agent), Handle::current()));
    let config = PodNetConfig {
        node_name: name.into(),
        cluster_cidr: "10.128.0.0/9".parse().unwrap(),
        service_cidr: "10.96.0.0/16".parse().unwrap(),
    };
    let outside = EgressClient::new(OutsideConfig::default());
    let table = Arc::new(ServiceTable::new(name));
    Arc::new(PodNet::new(
        config,
        table,
        outside,
        Arc::new(Transport(tunnel)),
    ))
}

fn start_pod(net: &PodNet, at: SocketAddr, kind: Server) {
    let named = (kind == Server::H2cByContainerPort).then(|| NamedPort {
        name: "h2c".into(),
        protocol: Protocol::Tcp,
        port: at.port(),
    });
    let ports = named.into_iter().collect();
    let pod = PodIdentity::new(("shop", "web"), at.ip(), &BTreeMap::new(), ports);
    net.policies().enter(pod);
    if kind == Server::Component {
        return net.listen(at.ip(), at.port(), Arc::new(Component)).unwrap();
    }
    let port = net.bind_tcp(at.ip(), at).unwrap();
    port.listen(16);
    tokio::spawn(async move {
        loop {
            poll_fn(|cx| port.poll_acceptable(cx)).await;
            tokio::spawn(serve(port.accept().unwrap(), kind));
        }
    });
}

/// Returns the node that clients use.
pub async fn start(kind: Server, location: Location, node_port: Option<u16>) -> Arc<PodNet> {
    let second = node("n2", None);
    let first = node("n1", Some(Agent(second.clone(), location)));
    let (at, node): (SocketAddr, _) = match location {
        Location::SameNode => ("10.128.0.2:8080".parse().unwrap(), Some(("n1", &first))),
        Location::OtherNode | Location::OlderNode => {
            ("10.128.64.2:8080".parse().unwrap(), Some(("n2", &second)))
        }
        Location::External => {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let at = listener.local_addr().unwrap();
            tokio::spawn(async move {
                loop {
                    tokio::spawn(serve(listener.accept().await.unwrap().0, kind));
                }
            });
            (at, None)
        }
    };
    if let Some((_, net)) = node {
        start_pod(net, at, kind);
    }
    let name = if kind == Server::H2cByServicePort {
        "h2c"
    } else {
        "web"
    };
    let protocol = matches!(kind, Server::H2c | Server::H2cPort).then_some("kubernetes.io/h2c");
    let annotations = kind
        .has_http_port()
        .then(|| json!({"euston.dev/http-ports": name}));
    let service = json!({
        "metadata": {"namespace": "shop", "name": "web", "annotations": annotations},
        "spec": {"type": "NodePort", "clusterIP": "10.96.0.7",
            "ports": [{"name": name, "port": 80, "nodePort": node_port, "appProtocol": protocol}]},
    });
    let slice = json!({
        "metadata": {"namespace": "shop", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"name": name, "port": at.port()}],
        "endpoints": [{"addresses": [at.ip()], "nodeName": node.map(|(name, _)| name),
            "targetRef": node.map(|_| json!({"kind": "Pod"}))}],
    });
    first
        .table()
        .apply_service(&serde_json::from_value(service).unwrap());
    first
        .table()
        .apply_slice(&serde_json::from_value(slice).unwrap());
    first
}
