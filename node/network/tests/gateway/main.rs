//! The gateway on real connections: forwarding, rejections and protocol upgrades.

// A test crate: the exemption of tests in clippy.toml does not reach its helpers.
#![allow(clippy::unwrap_used)]

mod connections;
mod paths;
mod protections;
mod rules;
mod two_nodes;

use async_trait::async_trait;
use euston_network::{
    Body, Certificates, EgressClient, Gateway, GatewayConfig, HttpHandler, ListenPort,
    OutsideConfig, PodNet, PodNetConfig, RemoteTransport, Routes, ServiceTable, Undelivered, full,
};
use http::{Request, Response};
use http_body_util::{BodyExt, Limited};
use serde_json::{Value, json};
use std::fmt::Write;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// Echoes the request's URI, headers and body.
struct Mirror;

#[async_trait]
impl HttpHandler for Mirror {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        let mut text = format!("{} {}\n", request.method(), request.uri());
        for (name, value) in request.headers() {
            writeln!(text, "{name}: {}", value.to_str().unwrap()).unwrap();
        }
        let body = request.into_body().collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        text.push_str(&String::from_utf8_lossy(&body));
        Ok(Response::new(full(text)))
    }
}

/// Responds with a body that exceeds its size limit.
struct TooMuch;

#[async_trait]
impl HttpHandler for TooMuch {
    async fn handle(&self, _: Request<Body>) -> Result<Response<Body>, Undelivered> {
        let body = Limited::new(full("too much"), 3);
        Ok(Response::new(body.boxed_unsync()))
    }
}

struct Nowhere;

#[async_trait]
impl RemoteTransport for Nowhere {
    async fn send(
        &self,
        _: &str,
        _: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        Err(Undelivered::Refused {
            request: Box::new(request),
            why: "there is one node",
        })
    }
}

struct Shop {
    net: Arc<PodNet>,
    gateway: Gateway,
    routes: Arc<Routes>,
    http: SocketAddr,
}

/// Adds a Service with one endpoint.
fn add_service(net: &PodNet, (name, address): (&str, &str), endpoint: SocketAddr, is_pod: bool) {
    let service = json!({"metadata": {"namespace": "shop", "name": name},
        "spec": {"clusterIP": address, "ports": [{"port": 80}]}});
    net.table()
        .apply_service(&serde_json::from_value(service).unwrap());
    let target = is_pod.then(|| json!({"kind": "Pod"}));
    let slice = json!({
        "metadata": {"namespace": "shop", "name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4", "ports": [{"port": endpoint.port()}],
        "endpoints": [{"addresses": [endpoint.ip()], "nodeName": "n1", "targetRef": target}],
    });
    net.table()
        .apply_slice(&serde_json::from_value(slice).unwrap());
}

/// A gateway whose Ingress leads every host to the Service `web`, whose only endpoint is at this address.
async fn shop(endpoint: SocketAddr, is_pod: bool) -> Shop {
    shop_with(endpoint, is_pod, 16, Handle::current()).await
}

async fn shop_with(
    endpoint: SocketAddr,
    is_pod: bool,
    connections_max: usize,
    overflow: Handle,
) -> Shop {
    let net = Arc::new(PodNet::new(
        PodNetConfig {
            node_name: "n1".into(),
            cluster_cidr: "10.128.0.0/9".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
        },
        Arc::new(ServiceTable::new("n1")),
        EgressClient::new(OutsideConfig::default()),
        Arc::new(Nowhere),
    ));
    add_service(&net, ("web", "10.96.0.7"), endpoint, is_pod);
    let routes = Arc::new(Routes::default());
    let ingress = json!({"metadata": {"namespace": "shop", "name": "web"},
        "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}});
    routes.apply(&serde_json::from_value(ingress).unwrap());
    let made = rcgen::generate_simple_self_signed(["x".to_owned()]).unwrap();
    let shown = Certificates::new(&made.cert.pem(), &made.signing_key.serialize_pem()).unwrap();
    let address = [127, 0, 0, 1].into();
    let config = GatewayConfig {
        addresses: vec![address],
        // Any port that is free.
        http: ListenPort::Fixed(0),
        https: ListenPort::Off,
        connections_max,
    };
    let gateway = Gateway::with_overflow(
        config,
        net.clone(),
        routes.clone(),
        Arc::new(shown),
        overflow,
    )
    .await
    .unwrap();
    let http = SocketAddr::new(address, gateway.http().unwrap());
    Shop {
        net,
        gateway,
        routes,
        http,
    }
}

async fn pod() -> Shop {
    let at: SocketAddr = "10.128.0.2:8080".parse().unwrap();
    let shop = shop(at, true).await;
    shop.net
        .listen(at.ip(), at.port(), Arc::new(Mirror))
        .unwrap();
    shop
}

/// All that comes back until the connection closes.
async fn raw(to: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(to).await.unwrap();
    // The server may close before it has read everything.
    let _ = stream.write_all(request.as_bytes()).await;
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test]
async fn pods_learn_who_their_client_is_and_not_what_it_claims() {
    let shop = pod().await;
    let answer = raw(
        shop.http,
        "GET /a//b?c=d HTTP/1.1\r\nhost: Shop.example:81\r\nconnection: close, x-secret, x-forwarded-for\r\n\
         x-secret: 1\r\nx-forwarded-for: 6.6.6.6\r\nx-real-ip: 6.6.6.6\r\nforwarded: for=6.6.6.6\r\n\
         x-forwarded-proto: https\r\nx-kept: 2\r\n\r\n",
    )
    .await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    let port = shop.http.port();
    for line in [
        "GET http://Shop.example:81/a//b?c=d",
        "x-forwarded-for: 127.0.0.1",
        "x-real-ip: 127.0.0.1",
        "x-forwarded-host: Shop.example:81",
        "x-forwarded-proto: http",
        &format!("x-forwarded-port: {port}"),
        "forwarded: for=127.0.0.1;host=\"Shop.example:81\";proto=http",
        "x-kept: 2",
    ] {
        assert!(answer.lines().any(|one| one == line), "{line}: {answer}");
    }
    assert!(
        !answer.contains("6.6.6.6") && !answer.contains("x-secret"),
        "{answer}"
    );
}

#[tokio::test]
async fn an_answer_that_breaks_off_at_once_has_a_head() {
    let at: SocketAddr = "10.128.0.2:8080".parse().unwrap();
    let shop = shop(at, true).await;
    shop.net
        .listen(at.ip(), at.port(), Arc::new(TooMuch))
        .unwrap();
    let answer = raw(shop.http, "GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer:?}");
    assert!(answer.ends_with("\r\n\r\n"), "{answer:?}");
}

#[tokio::test]
async fn what_smuggles_or_floods_is_refused() {
    let shop = pod().await;
    let many = "x-a: b\r\n".repeat(200);
    let large = format!("x-a: {}\r\n", "b".repeat(100_000));
    for (name, head, status) in [
        ("no host", "GET / HTTP/1.1\r\n", 400),
        ("two hosts", "GET / HTTP/1.1\r\nhost: a\r\nhost: b\r\n", 400),
        ("two targets", "GET http://a/ HTTP/1.1\r\nhost: b\r\n", 400),
        ("a user", "GET / HTTP/1.1\r\nhost: a@b\r\n", 400),
        (
            "two lengths",
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\ncontent-length: 2\r\n",
            400,
        ),
        (
            "an odd length",
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: +1\r\n",
            400,
        ),
        (
            "no chunks",
            "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: gzip\r\n",
            400,
        ),
        (
            "a space before the colon",
            "GET / HTTP/1.1\r\nhost : a\r\n",
            400,
        ),
        (
            "a folded header",
            "GET / HTTP/1.1\r\nhost: a\r\nx: y\r\n z\r\n",
            400,
        ),
        (
            "many headers",
            &format!("GET / HTTP/1.1\r\nhost: a\r\n{many}"),
            431,
        ),
        (
            "large headers",
            &format!("GET / HTTP/1.1\r\nhost: a\r\n{large}"),
            431,
        ),
    ] {
        let answer = raw(shop.http, &format!("{head}\r\n")).await;
        let expect = format!("HTTP/1.1 {status} ");
        assert!(answer.starts_with(&expect), "{name}: {answer}");
        assert_eq!(answer.matches("HTTP/1.1 ").count(), 1, "{name}: {answer}");
    }
    // This is one request by `Content-Length` and two by the chunks. The second must get no
    // response.
    let smuggled = "GET /admin HTTP/1.1\r\nhost: a\r\n\r\n";
    let length = smuggled.len() + 5;
    let request = format!(
        "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n{smuggled}"
    );
    let answer = raw(shop.http, &request).await;
    assert_eq!(answer.matches("HTTP/1.1 200 ").count(), 1, "{answer}");
    assert!(!answer.contains("/admin"), "{answer}");
}

/// An HTTP/2 frame (RFC 9113, 4.1) whose header declares `length` bytes.
fn frame(length: usize, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(length).unwrap().to_be_bytes();
    let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
    [&head[..], payload].concat()
}

#[tokio::test]
async fn who_abuses_frames_loses_the_connection() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const CONTINUATION: u8 = 9;
    let shop = pod().await;
    // GET http://a/, by the numbers of HPACK's static table.
    let ask = [0x82, 0x86, 0x84, 0x41, 1, b'a'];
    let open = |number: u32| frame(ask.len(), HEADERS, 4 | 1, 2 * number + 1, &ask);
    let header = [0, 1, b'x', 1, b'y'];
    let more = frame(header.len(), CONTINUATION, 0, 1, &header);
    let endless = [frame(ask.len(), HEADERS, 1, 1, &ask), more.repeat(100_000)].concat();
    let taken_back = (0..5_000).flat_map(|number| {
        let reset = frame(4, RESET, 0, 2 * number + 1, &[0, 0, 0, 8]);
        [open(number), reset].concat()
    });
    let large = frame(1 << 20, HEADERS, 4, 1, &vec![0; 1 << 20]);
    for (name, frames) in [
        ("a large frame", large),
        ("headers without end (CVE-2024-27316)", endless),
        ("requests taken back (CVE-2023-44487)", taken_back.collect()),
    ] {
        let mut stream = TcpStream::connect(shop.http).await.unwrap();
        let begin = frame(0, SETTINGS, 0, 0, &[]);
        let all = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &begin, &frames].concat();
        let ended = async {
            // The server may close before it has read everything.
            let _ = stream.write_all(&all).await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        };
        // Shorter than the idle timeout.
        let ended = tokio::time::timeout(Duration::from_secs(45), ended).await;
        assert!(ended.is_ok(), "{name}: the connection goes on");
        let answer = raw(
            shop.http,
            "GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n",
        );
        let answer = answer.await;
        assert!(answer.starts_with("HTTP/1.1 200 "), "{name}: {answer}");
    }
}

async fn turn_into_echo(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap().to_lowercase();
    assert!(
        head.contains("upgrade: echo") && head.contains("connection: upgrade"),
        "{head}"
    );
    let answer = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n";
    stream.write_all(answer.as_bytes()).await.unwrap();
    let (mut read, mut write) = tokio::io::split(stream);
    let _ = tokio::io::copy(&mut read, &mut write).await;
}

/// An external server that upgrades every connection to an echo protocol.
async fn echo() -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(turn_into_echo(stream));
        }
    });
    address
}

#[tokio::test]
async fn connections_become_other_protocols_until_the_gateway_closes() {
    changes_protocol(shop(echo().await, false).await).await;
}

#[tokio::test]
async fn guests_that_listen_speak_other_protocols_too() {
    let at: SocketAddr = "10.128.0.2:8080".parse().unwrap();
    let shop = shop(at, true).await;
    shop.net.set_node("n1", "10.128.0.0/18".parse().unwrap());
    let port = shop.net.bind_tcp(at.ip(), at).unwrap();
    port.listen(16);
    tokio::spawn(async move {
        poll_fn(|cx| port.poll_acceptable(cx)).await;
        turn_into_echo(port.accept().unwrap()).await;
    });
    changes_protocol(shop).await;
}

async fn changes_protocol(shop: Shop) {
    let mut stream = TcpStream::connect(shop.http).await.unwrap();
    let ask =
        "GET /chat HTTP/1.1\r\nhost: a\r\nconnection: keep-alive, Upgrade\r\nupgrade: echo\r\n\r\n";
    stream.write_all(ask.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap();
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    for word in ["tea", "cake"] {
        stream.write_all(word.as_bytes()).await.unwrap();
        let mut back = vec![0; word.len()];
        stream.read_exact(&mut back).await.unwrap();
        assert_eq!(back, word.as_bytes());
    }
    shop.gateway.shutdown(Duration::from_secs(10)).await;
    assert_eq!(stream.read(&mut [0; 8]).await.unwrap_or(0), 0);
}

#[tokio::test]
async fn policies_are_asked_for_clients_from_outside() {
    let shop = pod().await;
    let ask = "GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let policies = shop.net.policies();
    let pod = euston_network::netpolicy::PodIdentity::new(
        ("shop", "web"),
        "10.128.0.2".parse().unwrap(),
        &std::collections::BTreeMap::new(),
        Vec::new(),
    );
    policies.enter(pod);
    let apply = |ingress: Value| {
        let policy = json!({"metadata": {"namespace": "shop", "name": "p"},
            "spec": {"podSelector": {}, "ingress": ingress}});
        policies
            .apply(&serde_json::from_value(policy).unwrap())
            .unwrap();
    };
    for (ingress, status) in [
        (json!([]), 403),
        (
            json!([{"from": [{"ipBlock": {"cidr": "127.0.0.0/8"}}]}]),
            200,
        ),
        (
            json!([{"from": [{"ipBlock": {"cidr": "127.0.0.0/8", "except": ["127.0.0.1/32"]}}]}]),
            403,
        ),
        (json!([{"ports": [{"port": 8080}]}]), 200),
        (json!([{"ports": [{"port": 80}]}]), 403),
    ] {
        apply(ingress.clone());
        let answer = raw(shop.http, ask).await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")),
            "{ingress}: {answer}"
        );
    }
}
