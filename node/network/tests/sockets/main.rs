//! Connections, datagrams and names over two nodes, with the connection between them in memory.

// A test crate: the exemption of tests in clippy.toml does not reach its helpers.
#![allow(clippy::unwrap_used)]

mod dns;
mod servers;

use async_trait::async_trait;
use euston_network::netpolicy::PodIdentity;
use euston_network::sockets::{LookupError, PIPE_BYTES_MAX, Stream, TcpPort, UdpPort, Wire};
use euston_network::{
    Body, Caller, EgressClient, HttpHandler, NodePortEvent, NodePorts, NodePortsConfig,
    OutsideConfig, PodNet, PodNetConfig, RemoteTransport, SendOptions, ServiceTable, Undelivered,
    full,
};
use http::{Request, Response};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinHandle;

const LONG: Duration = Duration::from_secs(120);

/// To the other node, by a pipe that a test can cut.
#[derive(Default)]
struct Pipes {
    other: OnceLock<Arc<PodNet>>,
    links: Mutex<Vec<JoinHandle<()>>>,
}

impl Pipes {
    fn cut(&self) -> usize {
        let links = std::mem::take(&mut *self.links.lock());
        links.iter().for_each(JoinHandle::abort);
        links.len()
    }
}

struct Over(Arc<Pipes>);

#[async_trait]
impl RemoteTransport for Over {
    async fn send(
        &self,
        _: &str,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        self.0.other.get().unwrap().deliver_local(to, request).await
    }

    async fn dial(&self, _: &str) -> io::Result<Box<dyn Wire>> {
        let (near, far): (DuplexStream, DuplexStream) = tokio::io::duplex(32 << 10);
        let other = self.0.other.get().unwrap().clone();
        let link = tokio::spawn(other.serve_link(Box::new(far)));
        self.0.links.lock().push(link);
        Ok(Box::new(near))
    }
}

struct Cluster {
    one: Arc<PodNet>,
    two: Arc<PodNet>,
    pipes: Arc<Pipes>,
}

fn cluster() -> Cluster {
    let pipes = Arc::new(Pipes::default());
    let back = Arc::new(Pipes::default());
    let net = |name: &str, pipes: &Arc<Pipes>| {
        let config = PodNetConfig {
            node_name: name.into(),
            cluster_cidr: "10.128.0.0/9".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
        };
        let outside = EgressClient::new(OutsideConfig::default());
        let table = Arc::new(ServiceTable::new(name));
        let net = PodNet::new(config, table, outside, Arc::new(Over(pipes.clone())));
        net.set_node("n1", "10.128.0.0/18".parse().unwrap());
        net.set_node("n2", "10.128.64.0/18".parse().unwrap());
        Arc::new(net)
    };
    let (one, two) = (net("n1", &pipes), net("n2", &back));
    pipes.other.set(two.clone()).ok().unwrap();
    back.other.set(one.clone()).ok().unwrap();
    Cluster { one, two, pipes }
}

fn at(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn caller(ip: &str) -> Caller {
    Caller {
        namespace: "shop".into(),
        ip: ip.parse().unwrap(),
        hosts: [("oven".to_owned(), [10, 1, 2, 3].into())].into(),
    }
}

/// A pod on the first node.
const NEAR: &str = "10.128.0.2";
/// One on the second.
const FAR: &str = "10.128.64.2";

fn listen(net: &PodNet, pod: &str, port: u16) -> TcpPort {
    let bound = net.bind_tcp(
        pod.parse().unwrap(),
        SocketAddr::new([0, 0, 0, 0].into(), port),
    );
    let bound = bound.unwrap();
    bound.listen(16);
    bound
}

async fn accept(port: &TcpPort) -> Stream {
    let accepted = async {
        poll_fn(|cx| port.poll_acceptable(cx)).await;
        port.accept().unwrap()
    };
    tokio::time::timeout(LONG, accepted).await.unwrap()
}

async fn connect(cluster: &Cluster, to: &str) -> io::Result<Stream> {
    let caller = caller("10.128.0.9");
    let connecting = cluster.one.connect(&caller, None, at(to));
    tokio::time::timeout(LONG, connecting).await.unwrap()
}

async fn received(port: &UdpPort) -> (SocketAddr, bytes::Bytes) {
    let waiting = poll_fn(|cx| port.poll_receivable(cx));
    tokio::time::timeout(LONG, waiting).await.unwrap();
    port.receive().unwrap()
}

fn service(net: &PodNet, spec: Value, port: u16, pods: &[(&str, &str)]) {
    let object = json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec});
    let table = net.table();
    table.apply_service(&serde_json::from_value(object).unwrap());
    let endpoint = |(ip, node): &(&str, &str)| json!({"addresses": [ip], "nodeName": node, "hostname": "web-0", "targetRef": {"kind": "Pod"}});
    let endpoints: Vec<Value> = pods.iter().map(endpoint).collect();
    let object = json!({
        "metadata": {"namespace": "shop", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "endpoints": endpoints,
        "ports": [{"name": "a", "port": port}, {"name": "b", "port": port, "protocol": "UDP"}],
    });
    table.apply_slice(&serde_json::from_value(object).unwrap());
}

fn ports() -> Value {
    json!([{"name": "a", "port": 80}, {"name": "b", "port": 80, "protocol": "UDP"}])
}

#[tokio::test]
async fn both_sides_say_all_that_they_have_to_say() {
    let cluster = cluster();
    for (net, pod) in [(&cluster.one, NEAR), (&cluster.two, FAR)] {
        let port = listen(net, pod, 80);
        let client = async {
            let mut client = connect(&cluster, &format!("{pod}:80")).await.unwrap();
            client.write_all(&vec![7; 1_000_000]).await.unwrap();
            client.shutdown().await.unwrap();
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.unwrap();
            answer
        };
        let server = async {
            let mut server = accept(&port).await;
            assert_eq!(server.peer().ip(), caller("10.128.0.9").ip);
            let mut all = Vec::new();
            server.read_to_end(&mut all).await.unwrap();
            let answer = format!("{} bytes", all.len());
            server.write_all(answer.as_bytes()).await.unwrap();
        };
        let both = async { tokio::join!(client, server).0 };
        let answer = tokio::time::timeout(LONG, both).await.unwrap();
        assert_eq!(answer, "1000000 bytes", "{pod}");
    }
}

#[tokio::test]
async fn a_server_that_closes_closes_connections_from_outside() {
    let cluster = cluster();
    let port = listen(&cluster.two, FAR, 80);
    let (mut client, far) = tokio::io::duplex(1000);
    let served = tokio::spawn(cluster.two.clone().serve_port(at("10.128.64.2:80"), far));
    let mut server = accept(&port).await;
    server.write_all(b"bye").await.unwrap();
    drop(server);
    let mut heard = String::new();
    let hearing = client.read_to_string(&mut heard);
    tokio::time::timeout(LONG, hearing).await.unwrap().unwrap();
    assert_eq!(heard, "bye");
    tokio::time::timeout(LONG, served).await.unwrap().unwrap();
}

#[tokio::test]
async fn one_who_does_not_read_holds_up_nobody_else() {
    let cluster = cluster();
    let port = listen(&cluster.two, FAR, 80);
    let to = format!("{FAR}:80");
    let (deaf, _kept) = (connect(&cluster, &to).await.unwrap(), accept(&port).await);
    let mut taken = 0;
    // At most the buffers of both ends, plus the link's credit.
    while tokio::time::timeout(
        Duration::from_millis(300),
        poll_fn(|cx| deaf.poll_writable(cx)),
    )
    .await
    .is_ok()
    {
        let room = deaf.room().unwrap();
        deaf.write(vec![7; room].into()).unwrap();
        taken += room;
        assert!(taken <= 4 * PIPE_BYTES_MAX, "{taken} bytes for nobody");
    }
    let (mut client, mut server) = (connect(&cluster, &to).await.unwrap(), accept(&port).await);
    client.write_all(b"hello").await.unwrap();
    let mut heard = [0; 5];
    let hearing = server.read_exact(&mut heard);
    tokio::time::timeout(LONG, hearing).await.unwrap().unwrap();
    assert_eq!(&heard, b"hello");
}

#[tokio::test]
async fn a_broken_link_breaks_its_connections_and_the_next_one_makes_a_new_one() {
    let cluster = cluster();
    let port = listen(&cluster.two, FAR, 80);
    let to = format!("{FAR}:80");
    let (mut client, mut server) = (connect(&cluster, &to).await.unwrap(), accept(&port).await);
    assert_eq!(cluster.pipes.cut(), 1, "one link for all");
    for end in [&mut client, &mut server] {
        let read = tokio::time::timeout(LONG, end.read_u8()).await.unwrap();
        assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
    // The same when the node is reported as lost.
    let mut client = loop {
        if let Ok(client) = connect(&cluster, &to).await {
            break client;
        }
    };
    cluster.one.cut_off("n2");
    let read = tokio::time::timeout(LONG, client.read_u8()).await.unwrap();
    assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset);
    drop(accept(&port).await);
    let mut client = loop {
        // A link that was just cut may not have been detected yet.
        if let Ok(client) = connect(&cluster, &to).await {
            break client;
        }
    };
    let mut server = accept(&port).await;
    client.write_all(b"again").await.unwrap();
    client.shutdown().await.unwrap();
    let mut heard = String::new();
    server.read_to_string(&mut heard).await.unwrap();
    assert_eq!(heard, "again");
}

#[tokio::test]
async fn services_lead_to_who_listens_and_others_are_refused() {
    let cluster = cluster();
    let near = listen(&cluster.one, NEAR, 8080);
    let far = listen(&cluster.two, FAR, 8080);
    let spec = json!({"clusterIP": "10.96.0.7", "ports": ports()});
    // The third does not listen: it is passed over.
    let pods = [(NEAR, "n1"), (FAR, "n2"), ("10.128.0.5", "n1")];
    service(&cluster.one, spec, 8080, &pods);
    let mut kept = Vec::new();
    for _ in 0..6 {
        let client = connect(&cluster, "10.96.0.7:80").await.unwrap();
        assert_eq!(
            client.peer(),
            at("10.96.0.7:80"),
            "the address it asked for"
        );
        kept.push(client);
    }
    accept(&near).await;
    accept(&far).await;
    for to in [
        "10.96.0.7:81",
        "10.96.0.8:80",
        "10.128.0.2:1",
        "10.128.64.2:1",
        "127.0.0.1:1",
    ] {
        let error = connect(&cluster, to).await.err().unwrap();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{to}");
    }
    for (to, expect) in [
        ("169.254.169.254:80", ErrorKind::PermissionDenied),
        ("10.200.0.1:80", ErrorKind::HostUnreachable),
    ] {
        assert_eq!(
            connect(&cluster, to).await.err().unwrap().kind(),
            expect,
            "{to}"
        );
    }
}

struct Oven;

#[async_trait]
impl HttpHandler for Oven {
    async fn handle(&self, _: Request<Body>) -> Result<Response<Body>, Undelivered> {
        Ok(Response::new(full("hot")))
    }
}

#[tokio::test]
async fn requests_and_connections_fit_each_other() {
    let cluster = cluster();
    cluster
        .two
        .listen(FAR.parse().unwrap(), 80, Arc::new(Oven))
        .unwrap();
    let mut client = connect(&cluster, &format!("{FAR}:80")).await.unwrap();
    let get = b"GET / HTTP/1.1\r\nhost: oven\r\nconnection: close\r\n\r\n";
    client.write_all(get).await.unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(
        answer.starts_with("HTTP/1.1 200") && answer.ends_with("hot"),
        "{answer}"
    );

    let port = listen(&cluster.two, FAR, 81);
    assert!(
        cluster
            .two
            .listen(FAR.parse().unwrap(), 81, Arc::new(Oven))
            .is_err()
    );
    assert!(
        cluster
            .two
            .bind_tcp(FAR.parse().unwrap(), at("0.0.0.0:80"))
            .is_err()
    );
    assert!(cluster.two.is_listening(at("10.128.64.2:81")));
    let server = tokio::spawn(async move {
        let mut server = accept(&port).await;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(server.read_u8().await.unwrap());
        }
        let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nwarm";
        server.write_all(answer).await.unwrap();
        String::from_utf8(head).unwrap()
    });
    let request = Request::get(format!("http://{FAR}:81/shelf")).body(euston_network::empty());
    let options = SendOptions::default();
    let caller = caller("10.128.0.9");
    let answer = cluster
        .one
        .send(&caller, request.unwrap(), options)
        .await
        .unwrap();
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(body, "warm");
    let head = server.await.unwrap();
    assert!(head.starts_with("GET /shelf HTTP/1.1\r\n"), "{head}");
}

#[tokio::test]
async fn policies_hold_for_connections_that_are_open_and_for_new_ones() {
    let cluster = cluster();
    let enter = |net: &PodNet, ip: &str, app: &str| {
        let labels = BTreeMap::from([("app".to_owned(), app.to_owned())]);
        let pod = PodIdentity::new(("shop", app), ip.parse().unwrap(), &labels, Vec::new());
        net.policies().enter(pod);
    };
    enter(&cluster.one, "10.128.0.9", "client");
    let policy = json!({
        "metadata": {"namespace": "shop", "name": "friends"},
        "spec": {"podSelector": {"matchLabels": {"app": "oven"}}, "policyTypes": ["Ingress"],
            "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "friend"}}}]}]},
    });
    let policy = serde_json::from_value(policy).unwrap();
    for (net, pod) in [(&cluster.one, NEAR), (&cluster.two, FAR)] {
        enter(net, pod, "oven");
        let port = listen(net, pod, 80);
        let to = format!("{pod}:80");
        let (mut client, mut server) = (connect(&cluster, &to).await.unwrap(), accept(&port).await);
        net.policies().apply(&policy).unwrap();
        for end in [&mut client, &mut server] {
            let read = tokio::time::timeout(LONG, end.read_u8()).await.unwrap();
            assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset, "{to}");
        }
        let denied = connect(&cluster, &to).await.err().unwrap();
        assert_eq!(denied.kind(), ErrorKind::PermissionDenied, "{to}");
        enter(&cluster.one, "10.128.0.9", "friend");
        connect(&cluster, &to).await.unwrap();
        enter(&cluster.one, "10.128.0.9", "client");
    }
}

#[tokio::test(start_paused = true)]
async fn a_listener_is_not_idle_while_it_works_on_a_request() {
    let cluster = cluster();
    let port = listen(&cluster.one, NEAR, 81);
    let request = Request::get("http://oven/").body(euston_network::empty());
    let response = async {
        let sent = cluster
            .one
            .deliver_local(at("10.128.0.2:81"), request.unwrap());
        sent.await.ok().unwrap().into_body().collect().await
    };
    let server = async {
        let mut server = accept(&port).await;
        let mut idle = Box::pin(cluster.one.quiet(NEAR.parse().unwrap(), LONG));
        for part in ["HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n", "warm"] {
            let waited = tokio::time::timeout(LONG / 10, &mut idle).await;
            assert!(waited.is_err(), "idle before {part:?}");
            server.write_all(part.as_bytes()).await.unwrap();
        }
        tokio::time::timeout(LONG / 10, idle).await.unwrap();
    };
    let (body, ()) = tokio::join!(response, server);
    assert_eq!(body.unwrap().to_bytes(), "warm");
}

#[tokio::test]
async fn datagrams_find_their_way_and_answers_come_from_who_was_asked() {
    let cluster = cluster();
    let spec = json!({"clusterIP": "10.96.0.7", "ports": ports()});
    service(&cluster.one, spec, 53, &[(FAR, "n2")]);
    let any = at("0.0.0.0:0");
    let client = cluster.one.bind_udp(&caller("10.128.0.9"), any).unwrap();
    let near = cluster
        .one
        .bind_udp(&caller(NEAR), at("0.0.0.0:53"))
        .unwrap();
    let far = cluster
        .two
        .bind_udp(&caller(FAR), at("0.0.0.0:53"))
        .unwrap();
    for (server, to) in [
        (&near, "10.128.0.2:53"),
        (&far, "10.128.64.2:53"),
        (&far, "10.96.0.7:80"),
    ] {
        client.send(at(to), "ping".into()).unwrap();
        let (from, bytes) = received(server).await;
        assert_eq!(
            (from.ip(), &*bytes),
            (caller("10.128.0.9").ip, &b"ping"[..])
        );
        server.send(from, "pong".into()).unwrap();
        let (from, bytes) = received(&client).await;
        assert_eq!((from, &*bytes), (at(to), &b"pong"[..]));
    }
    assert!(
        client
            .send(at("10.128.0.2:53"), vec![0; 65_508].into())
            .is_err()
    );
    assert!(client.send(at("169.254.169.254:53"), "x".into()).is_err());
}

#[tokio::test]
async fn names_have_the_addresses_that_they_have_in_kubernetes() {
    let cluster = cluster();
    let spec = json!({"clusterIP": "None", "ports": ports()});
    service(&cluster.one, spec, 80, &[(FAR, "n2")]);
    let unknown = |name: &str| Err(LookupError::NoSuchName(name.to_owned()));
    for (name, expect) in [
        ("web", Ok(FAR)),
        ("web-0.web.shop.svc.cluster.local", Ok(FAR)),
        ("10-128-0-2.shop.pod.cluster.local", Ok(NEAR)),
        ("localhost", Ok("127.0.0.1 ::1")),
        ("oven", Ok("10.1.2.3")),
        ("nobody", unknown("nobody")),
        ("web-7.web.shop.svc", unknown("web-7.web.shop.svc")),
        ("", Err(LookupError::Invalid)),
    ] {
        let found = cluster.one.lookup(&caller("10.128.0.9"), name).await;
        let expect = expect.map(|ips| ips.split(' ').map(|ip| ip.parse().unwrap()).collect());
        assert_eq!(found, expect, "{name}");
    }
}

/// Serves the node ports of the first node, on a port that is free now.
async fn node_port(cluster: &Cluster, spec: impl Fn(u16) -> Value) -> (NodePorts, SocketAddr) {
    let address = IpAddr::from([127, 0, 0, 1]);
    let (events, mut heard) = tokio::sync::mpsc::channel(16);
    let config = NodePortsConfig {
        addresses: vec![address],
        connections_max: 16,
        not: Vec::new(),
    };
    let ports = NodePorts::start(config, cluster.one.clone(), events);
    loop {
        // Another process may take the port meanwhile; then try another.
        let free = std::net::UdpSocket::bind((address, 0)).unwrap();
        let port = free.local_addr().unwrap().port();
        drop(free);
        service(&cluster.one, spec(port), 53, &[(NEAR, "n1")]);
        loop {
            match heard.recv().await.unwrap() {
                NodePortEvent::Opened(opened) if opened == port => {
                    return (ports, SocketAddr::new(address, port));
                }
                NodePortEvent::Failed { .. } => break,
                _ => {}
            }
        }
    }
}

#[tokio::test]
async fn datagrams_come_in_by_a_node_port_and_answers_leave_by_it() {
    let cluster = cluster();
    let spec = |port: u16| {
        let port = json!({"name": "b", "port": 53, "nodePort": port, "protocol": "UDP"});
        json!({"type": "NodePort", "clusterIP": "10.96.0.7", "ports": [port]})
    };
    let (ports, to) = node_port(&cluster, spec).await;
    for (net, pod, node) in [(&cluster.one, NEAR, "n1"), (&cluster.two, FAR, "n2")] {
        service(&cluster.one, spec(to.port()), 53, &[(pod, node)]);
        let server = net.bind_udp(&caller(pod), at("0.0.0.0:53")).unwrap();
        let client = UdpSocket::bind((to.ip(), 0)).await.unwrap();
        client.connect(to).await.unwrap();
        for _ in 0..2 {
            client.send(b"ping").await.unwrap();
            let (from, bytes) = received(&server).await;
            assert_eq!(
                (from, &*bytes),
                (client.local_addr().unwrap(), &b"ping"[..])
            );
            server.send(from, "pong".into()).unwrap();
            let mut answer = [0; 8];
            // The socket is connected, so it receives only from the port that it sent to.
            let length = tokio::time::timeout(LONG, client.recv(&mut answer)).await;
            assert_eq!(&answer[..length.unwrap().unwrap()], b"pong", "{pod}");
        }
    }
    ports.shutdown(LONG).await;
}

#[tokio::test]
async fn who_may_not_talk_to_a_listener_sees_the_node_port_close() {
    let cluster = cluster();
    let spec = |port: u16| {
        let port = json!({"name": "a", "port": 53, "nodePort": port});
        json!({"type": "NodePort", "clusterIP": "10.96.0.7", "ports": [port]})
    };
    let (ports, to) = node_port(&cluster, spec).await;
    let pod = PodIdentity::new(
        ("shop", "db"),
        NEAR.parse().unwrap(),
        &BTreeMap::new(),
        Vec::new(),
    );
    cluster.one.policies().enter(pod);
    let listener = listen(&cluster.one, NEAR, 53);
    let mut client = TcpStream::connect(to).await.unwrap();
    accept(&listener).await;
    let policy =
        json!({"metadata": {"namespace": "shop", "name": "closed"}, "spec": {"podSelector": {}}});
    let policy = serde_json::from_value(policy).unwrap();
    cluster.one.policies().apply(&policy).unwrap();
    let mut second = TcpStream::connect(to).await.unwrap();
    for client in [&mut client, &mut second] {
        let mut heard = Vec::new();
        let hearing = client.read_to_end(&mut heard);
        // Either a clean close or a reset is fine, as long as there is no data.
        let _ = tokio::time::timeout(LONG, hearing).await.unwrap();
        assert_eq!(heard, b"");
    }
    ports.shutdown(LONG).await;
}
