//! One table of HTTP cases, run over every path from a client to a backend.

use crate::raw;
use crate::two_nodes::{self, LARGE, Location, Server, boxed, lines, streamed};
use euston_network::{
    Body, Caller, Certificates, Gateway, GatewayConfig, ListenPort, NodePortEvent, NodePorts,
    NodePortsConfig, PodNet, PortRef, Routes, SendOptions, empty, full,
};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const HOST: &str = "web.shop";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Entry {
    IngressHttp1,
    IngressTlsHttp2,
    NodePortHttp1,
    /// With `:scheme` `https`, as from a load balancer that terminates TLS.
    NodePortHttp2,
    Guest,
    SocketHttp1,
    SocketHttp2,
}

/// The request line, the fields, and lines that the transcript must have; with `!` before it, the start of one that it
/// must not have. The backend's view of the request is in the lines that begin with `> `.
type Case = (
    &'static str,
    &'static [(&'static str, &'static str)],
    &'static [&'static str],
);

const CASES: &[Case] = &[
    (
        "GET //a/%2F/../é?b=c&d",
        &[],
        &["HTTP/1.1 200", "> GET //a/%2F/../é?b=c&d"],
    ),
    (
        "PROPFIND /",
        &[("x-a", "1"), ("x-a", "2")],
        &["> PROPFIND /", "> x-a: 1", "> x-a: 2"],
    ),
    (
        "GET /",
        &[("cookie", "a=1"), ("cookie", "b=2")],
        &["> cookie: a=1; b=2"],
    ),
    ("GET /cookies", &[], &["set-cookie: a=1", "set-cookie: b=2"]),
    (
        "GET /",
        &[("connection", "x-hop"), ("x-hop", "1")],
        &["HTTP/1.1 200", "!> x-hop"],
    ),
    ("GET /hop", &[], &["HTTP/1.1 200", "!x-hop"]),
    (
        "GET /trailers",
        &[("te", "trailers")],
        &["> te: trailers", "trailer grpc-status: 0"],
    ),
    (
        "POST /",
        &[("trailer", "x-sum")],
        &["> body abc", "> trailer x-sum: 7"],
    ),
    ("POST /", &[("expect", "100-continue")], &["> body abc"]),
    (
        "POST /",
        &[("content-type", "application/grpc-web+proto")],
        &["> body abc"],
    ),
    ("HEAD /head", &[], &["HTTP/1.1 200", "content-length: 1234"]),
    (
        "GET /unchanged",
        &[],
        &["HTTP/1.1 304", "etag: \"1\"", "!content-length"],
    ),
    ("GET /old", &[], &["HTTP/1.1 200"]),
    ("GET /large", &[("x-large", "")], &["HTTP/1.1 200"]),
    (
        "GET /",
        &[
            ("euston-tunnel-tls", "1"),
            ("euston-tunnel-protocol", "h2c"),
        ],
        &["HTTP/1.1 200"],
    ),
];

const UNREQUESTED_TRAILERS: Case = ("GET /trailers", &[], &["trailer grpc-status: 0"]);

struct Cluster {
    net: Arc<PodNet>,
    gateway: Gateway,
    tls: TlsConnector,
    address: IpAddr,
    _node_ports: NodePorts,
}

const NODE_PORT: u16 = 31_777;

/// `address` is a loopback address that no other test uses.
async fn cluster(kind: Server, location: Location, address: IpAddr) -> Cluster {
    let net = two_nodes::start(kind, location, Some(NODE_PORT)).await;
    let routes = Arc::new(Routes::default());
    let ingress = json!({"metadata": {"namespace": "shop", "name": "web"},
        "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}});
    routes.apply(&serde_json::from_value(ingress).unwrap());
    let made = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
    let shown = Certificates::new(&made.cert.pem(), &made.signing_key.serialize_pem()).unwrap();
    let config = GatewayConfig {
        addresses: vec![address],
        http: ListenPort::Fixed(0),
        https: ListenPort::Fixed(0),
        connections_max: 256,
    };
    let gateway = Gateway::start(config, net.clone(), routes, Arc::new(shown));
    let mut tls = euston_tls::client_config(&made.cert.pem(), None).unwrap();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let config = NodePortsConfig {
        addresses: vec![address],
        connections_max: 256,
        not: Vec::new(),
    };
    let (events, mut received) = tokio::sync::mpsc::channel(16);
    let node_ports = NodePorts::start(config, net.clone(), events);
    let event = received.recv().await;
    assert!(matches!(event, Some(NodePortEvent::Opened(_))), "{event:?}");
    Cluster {
        gateway: gateway.await.unwrap(),
        tls: TlsConnector::from(Arc::new(tls)),
        net,
        address,
        _node_ports: node_ports,
    }
}

async fn over_http1(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    mut request: Request<Body>,
) -> Result<Response<Body>, String> {
    *request.uri_mut() = request.uri().path_and_query().unwrap().clone().into();
    request
        .headers_mut()
        .insert("host", HeaderValue::from_static(HOST));
    let (mut sender, connection) = http1::handshake(TokioIo::new(io)).await.unwrap();
    tokio::spawn(connection);
    let response = sender.send_request(request).await;
    Ok(response.map_err(|error| format!("{error:?}"))?.map(boxed))
}

async fn over_http2(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    mut request: Request<Body>,
) -> Result<Response<Body>, String> {
    *request.uri_mut() = request
        .uri()
        .to_string()
        .replacen("http", "https", 1)
        .parse()
        .unwrap();
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.max_header_list_size(1 << 20);
    let (mut sender, connection) = builder.handshake(TokioIo::new(io)).await.unwrap();
    tokio::spawn(connection);
    let response = sender.send_request(request).await;
    let mut response = response.map_err(|error| format!("{error:?}"))?;
    *response.version_mut() = http::Version::HTTP_11;
    Ok(response.map(boxed))
}

impl Cluster {
    async fn send(&self, entry: Entry, request: Request<Body>) -> Result<Response<Body>, String> {
        let connect = async |port| TcpStream::connect((self.address, port)).await.unwrap();
        let caller = Caller {
            namespace: "shop".into(),
            ip: [10, 128, 0, 9].into(),
            hosts: [].into(),
        };
        let socket = async || {
            self.net
                .connect(&caller, None, ([10, 96, 0, 7], 80).into())
                .await
                .unwrap()
        };
        match entry {
            Entry::SocketHttp1 => over_http1(socket().await, request).await,
            Entry::SocketHttp2 => over_http2(socket().await, request).await,
            Entry::IngressHttp1 => {
                over_http1(connect(self.gateway.http().unwrap()).await, request).await
            }
            Entry::IngressTlsHttp2 => {
                let io = connect(self.gateway.https().unwrap()).await;
                let io = self
                    .tls
                    .connect(HOST.try_into().unwrap(), io)
                    .await
                    .unwrap();
                over_http2(io, request).await
            }
            Entry::NodePortHttp1 => over_http1(connect(NODE_PORT).await, request).await,
            Entry::NodePortHttp2 => over_http2(connect(NODE_PORT).await, request).await,
            Entry::Guest => {
                let response = self
                    .net
                    .send(&caller, request, SendOptions::default())
                    .await;
                response.map_err(|error| error.to_string())
            }
        }
    }

    async fn transcript(&self, entry: Entry, (line, fields, _): &Case) -> Result<String, String> {
        let (method, target) = line.split_once(' ').unwrap();
        let mut request = Request::builder()
            .method(method)
            .uri(format!("http://{HOST}{target}"));
        let mut body = if method == "POST" {
            full("abc")
        } else {
            empty()
        };
        for (name, value) in *fields {
            request = match *name {
                "x-large" => request.header(*name, "a".repeat(LARGE)),
                _ => request.header(*name, *value),
            };
            if *name == "trailer" {
                let mut trailers = HeaderMap::new();
                trailers.insert(*value, HeaderValue::from_static("7"));
                body = streamed(body, trailers);
            }
        }
        let (head, body) = self
            .send(entry, request.body(body).unwrap())
            .await?
            .into_parts();
        let body = body.collect().await.map_err(|error| format!("{error:?}"))?;
        let mut text = format!("{:?} {}\n", head.version, head.status.as_u16());
        text += &lines(&head.headers, "");
        text += &lines(&body.trailers().cloned().unwrap_or_default(), "trailer ");
        Ok(text + &String::from_utf8_lossy(&body.to_bytes()))
    }
}

/// What is wrong with a transcript.
fn faults(transcript: &str, expect: &[&str], origin: &str) -> Vec<String> {
    let is_met = |wanted: &&str| match wanted.strip_prefix('!') {
        Some(start) => !transcript.lines().any(|line| line.starts_with(start)),
        None => transcript.lines().any(|line| line == *wanted),
    };
    let origin = transcript.contains("> at ").then_some(origin);
    let unmet = expect
        .iter()
        .copied()
        .chain(origin)
        .filter(|wanted| !is_met(wanted));
    unmet.map(str::to_owned).collect()
}

#[tokio::test]
async fn http_is_the_same_on_every_path() {
    let servers = [
        Server::Component,
        Server::Http1,
        Server::H2c,
        Server::H2cByServicePort,
        Server::H2cByContainerPort,
        Server::Http1Port,
        Server::H2cPort,
    ];
    let locations = [
        Location::SameNode,
        Location::OtherNode,
        Location::OlderNode,
        Location::External,
    ];
    let backends = servers
        .into_iter()
        .flat_map(|kind| locations.map(|at| (kind, at)));
    let mut failures = Vec::new();
    for ((kind, location), number) in backends.zip(1..) {
        let needs_pod = matches!(kind, Server::Component | Server::H2cByContainerPort);
        if needs_pod && location == Location::External {
            continue;
        }
        let cluster = cluster(kind, location, [127, 19, 6, number].into()).await;
        let mut entries = vec![Entry::IngressHttp1, Entry::IngressTlsHttp2, Entry::Guest];
        // To other backends, a node port forwards the connection unchanged.
        if kind == Server::Component || kind.has_http_port() {
            entries.extend([Entry::NodePortHttp1, Entry::NodePortHttp2]);
        }
        if kind.has_http_port() {
            entries.extend([Entry::SocketHttp1, Entry::SocketHttp2]);
        }
        let cases = || {
            CASES
                .iter()
                .chain((kind == Server::H2cPort).then_some(&UNREQUESTED_TRAILERS))
        };
        for (entry, case) in entries
            .iter()
            .flat_map(|entry| cases().map(move |case| (*entry, case)))
        {
            let (line, fields, expect) = case;
            // A guest is a client and not an intermediary, and `wasi:http` hides connections and versions from it.
            let is_for_intermediaries = ["/hop", "/old"].iter().any(|path| line.ends_with(path))
                || fields
                    .iter()
                    .any(|(name, _)| ["cookie", "connection"].contains(name));
            if entry == Entry::Guest && is_for_intermediaries {
                continue;
            }
            let https = kind == Server::Component && entry == Entry::IngressTlsHttp2;
            let origin = format!("> at {}://{HOST}", if https { "https" } else { "http" });
            let exchange =
                tokio::time::timeout(Duration::from_secs(60), cluster.transcript(entry, case));
            let faults = match exchange.await.unwrap() {
                Ok(text) if kind.has_http_port() && text.contains("> connection: close") => {
                    vec!["the connection is not reused".to_owned()]
                }
                Ok(text) if entry == Entry::Guest => {
                    faults(&text.replacen("HTTP/2.0", "HTTP/1.1", 1), expect, &origin)
                }
                Ok(text) => faults(&text, expect, &origin),
                Err(error) => vec![error],
            };
            if !faults.is_empty() {
                failures.push(format!(
                    "{entry:?} to {kind:?} at {location:?}, {line} {fields:?}: {faults:?}"
                ));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test]
async fn requests_that_cannot_be_forwarded_get_the_nodes_own_response() {
    let cluster = cluster(
        Server::Component,
        Location::OtherNode,
        [127, 19, 7, 1].into(),
    )
    .await;
    for port in [cluster.gateway.http().unwrap(), NODE_PORT] {
        for (line, more, expect) in [
            ("OPTIONS *", "\r\n", "HTTP/1.1 200 "),
            ("GET *", "\r\n", "HTTP/1.1 400 "),
            ("CONNECT a:80", "\r\n", "HTTP/1.1 501 "),
            (
                "POST /",
                "transfer-encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
                "HTTP/1.1 501 ",
            ),
        ] {
            let request = format!("{line} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{more}");
            let response = raw(SocketAddr::new(cluster.address, port), &request).await;
            let is_own = response.starts_with(expect) && !response.contains("> at");
            assert!(is_own, "{line} at {port}: {response}");
        }
    }
}

#[tokio::test]
async fn a_node_port_keeps_every_forwarded_address_and_a_tunnel_the_trailers_of_a_short_body() {
    let cluster = cluster(
        Server::Component,
        Location::OtherNode,
        [127, 19, 7, 2].into(),
    )
    .await;
    let fields = &[
        ("x-forwarded-for", "1.1.1.1"),
        ("x-forwarded-for", "2.2.2.2"),
        ("content-length", "3"),
        ("trailer", "x-sum"),
    ];
    let text = cluster
        .transcript(Entry::NodePortHttp2, &("POST /", fields, &[]))
        .await
        .unwrap();
    assert!(
        text.contains("> x-forwarded-for: 1.1.1.1, 2.2.2.2, 127."),
        "{text}"
    );
    assert!(text.contains("> trailer x-sum: 7"), "{text}");
}

#[tokio::test]
async fn a_split_tells_its_target_which_pod_called() {
    let cluster = cluster(
        Server::Component,
        Location::OtherNode,
        [127, 19, 7, 3].into(),
    )
    .await;
    let split = json!({
        "metadata": {"namespace": "shop", "name": "route", "annotations": {"euston.dev/split": "web=100"}},
        "spec": {"clusterIP": "10.96.0.8", "ports": [{"port": 80}]},
    });
    cluster
        .net
        .table()
        .apply_service(&serde_json::from_value(split).unwrap());
    let request = Request::get("http://route/").header("forwarded", "for=192.0.2.1");
    let response = cluster
        .send(Entry::Guest, request.body(empty()).unwrap())
        .await;
    let body = response
        .unwrap()
        .into_body()
        .collect()
        .await
        .unwrap()
        .to_bytes();
    let text = String::from_utf8_lossy(&body);
    let expect = "> forwarded: for=192.0.2.1, for=10.128.0.9;host=\"route\";proto=http";
    assert!(text.contains(expect), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_pod_may_take_an_hour_on_any_node() {
    for location in [Location::SameNode, Location::OtherNode] {
        for kind in [Server::Component, Server::Http1] {
            let net = two_nodes::start(kind, location, None).await;
            let request = Request::get("http://web.shop/slow").body(empty()).unwrap();
            let to = ("shop", "web", &PortRef::Number(80));
            let response = net.send_ingress(to, [192, 0, 2, 1].into(), request).await;
            assert_eq!(response.unwrap().status(), 200, "{kind:?} at {location:?}");
        }
    }
}
