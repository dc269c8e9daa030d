//! Guests that listen behind a Service: HTTP ports, draining, and scaling from zero.

use super::{Cluster, FAR, LONG, NEAR, accept, at, cluster, connect, listen, node_port, service};
use euston_network::netpolicy::PodIdentity;
use euston_network::sockets::{Stream, TcpPort};
use euston_network::traffic::Workload;
use euston_network::{Drain, NodePorts};
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const SERVICE: &str = "10.96.0.7:80";
const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: any\r\n\r\n";
const OK: &[u8] = b"HTTP/1.1 204 No Content\r\n\r\n";
const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\n\r\n";

fn spec(node_port: u16) -> Value {
    let port = json!({"name": "a", "port": 80, "nodePort": node_port, "appProtocol": "http"});
    json!({"type": "NodePort", "clusterIP": "10.96.0.7", "ports": [port]})
}

fn annotate(cluster: &Cluster, node_port: u16, annotations: Value) {
    let metadata = json!({"namespace": "shop", "name": "web", "annotations": annotations});
    let service = json!({"metadata": metadata, "spec": spec(node_port)});
    cluster
        .one
        .table()
        .apply_service(&serde_json::from_value(service).unwrap());
}

fn http_service(cluster: &Cluster, pods: &[(&str, &str)]) {
    service(&cluster.one, spec(0), 53, pods);
    annotate(cluster, 0, json!({"euston.dev/http-ports": "other, 80"}));
}

/// A cluster with one server, and a pod's connection to its HTTP port.
async fn one_server() -> (Cluster, TcpPort, Stream) {
    let cluster = cluster();
    let port = listen(&cluster.one, NEAR, 53);
    http_service(&cluster, &[(NEAR, "n1")]);
    let client = connect(&cluster, SERVICE).await.unwrap();
    (cluster, port, client)
}

async fn head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(timeout(LONG, stream.read_u8()).await.unwrap().unwrap());
    }
    String::from_utf8(head).unwrap()
}

async fn status(client: &mut (impl AsyncRead + Unpin)) -> u16 {
    head(client).await[9..12].parse().unwrap()
}

async fn respond(server: &mut Stream, response: &[u8]) {
    head(server).await;
    server.write_all(response).await.unwrap();
}

async fn is_pending(future: impl Future) -> bool {
    timeout(LONG / 10, future).await.is_err()
}

#[tokio::test(start_paused = true)]
async fn only_the_annotation_makes_the_node_read_http() {
    let (cluster, port, mut client) = one_server().await;
    client.write_all(b"PING\r\n\r\n").await.unwrap();
    assert_eq!(status(&mut client).await, 400);
    for annotations in [json!({}), json!({"euston.dev/http-ports": ",53"})] {
        annotate(&cluster, 0, annotations);
        let mut client = connect(&cluster, SERVICE).await.unwrap();
        client.write_all(b"PING\r\n\r\n").await.unwrap();
        assert_eq!(head(&mut accept(&port).await).await, "PING\r\n\r\n");
    }
    http_service(&cluster, &[]);
    let refused = connect(&cluster, SERVICE).await.err().unwrap();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

#[tokio::test(start_paused = true)]
async fn a_server_sees_its_client_on_a_connection_that_is_reused_until_it_is_idle() {
    let (_cluster, port, mut client) = one_server().await;
    client.write_all(&GET.repeat(3)).await.unwrap();
    let mut server = accept(&port).await;
    assert_eq!(server.peer().ip(), client.local().ip());
    for _ in 0..3 {
        respond(&mut server, OK).await;
        assert_eq!(status(&mut client).await, 204);
    }
    let closed = timeout(Duration::from_secs(1), server.read_u8()).await;
    assert_eq!(
        closed.unwrap().unwrap_err().kind(),
        ErrorKind::UnexpectedEof
    );
}

#[tokio::test(start_paused = true)]
async fn a_request_is_repeated_only_if_the_server_has_not_read_it() {
    let (_cluster, port, mut client) = one_server().await;
    client.write_all(&GET.repeat(3)).await.unwrap();
    for reads_next in [false, true] {
        let mut server = accept(&port).await;
        respond(&mut server, OK).await;
        assert_eq!(status(&mut client).await, 204);
        std::future::poll_fn(|cx| server.poll_readable(cx)).await;
        if reads_next {
            head(&mut server).await;
        }
    }
    assert_eq!(status(&mut client).await, 502);
}

#[tokio::test(start_paused = true)]
async fn a_client_cancels_its_request_by_closing_but_not_by_ending_its_input() {
    let (_cluster, port, mut client) = one_server().await;
    client.write_all(GET).await.unwrap();
    client.finish();
    let mut server = accept(&port).await;
    head(&mut server).await;
    assert!(is_pending(server.read_u8()).await);
    drop(client);
    assert!(!is_pending(server.read_u8()).await);
}

#[tokio::test(start_paused = true)]
async fn a_draining_pod_finishes_its_request_and_the_connection_continues_with_another() {
    let (cluster, old, mut client) = one_server().await;
    client.write_all(&GET.repeat(5)).await.unwrap();
    let mut server = accept(&old).await;
    let mut drained = Box::pin(
        cluster
            .one
            .drain(NEAR.parse().unwrap(), Drain::Responses, LONG),
    );
    assert!(is_pending(&mut drained).await);
    let new = listen(&cluster.two, FAR, 53);
    http_service(&cluster, &[(NEAR, "n1"), (FAR, "n2")]);
    respond(&mut server, OK).await;
    assert!(!is_pending(drained).await);
    assert_eq!(status(&mut client).await, 204);
    let mut server = accept(&new).await;
    for _ in 0..4 {
        respond(&mut server, OK).await;
        assert_eq!(status(&mut client).await, 204);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_not_idle_while_a_connection_waits_for_its_reply() {
    let cluster = cluster();
    for (net, pod) in [(&cluster.one, NEAR), (&cluster.two, FAR)] {
        let port = listen(net, pod, 53);
        let drained = || net.drain(pod.parse().unwrap(), Drain::Connections, LONG);
        for (request, is_opaque) in [
            (GET, false),
            (b"\x16\x03\x01", true),
            (b"PRI * HTTP/2.0", true),
        ] {
            let mut client = connect(&cluster, &format!("{pod}:53")).await.unwrap();
            let mut server = accept(&port).await;
            assert!(!is_pending(drained()).await);
            client.write_all(request).await.unwrap();
            client.finish();
            server.read_u8().await.unwrap();
            assert!(is_pending(drained()).await, "{pod} {request:?}");
            server.write_all(b"reply").await.unwrap();
            assert_eq!(is_pending(drained()).await, is_opaque, "{pod} {request:?}");
            drop(server);
            assert!(!is_pending(drained()).await, "{pod} {request:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_http_port_does_not_reach_a_server_on_loopback() {
    let (cluster, port, mut client) = one_server().await;
    drop(port);
    let port = cluster
        .one
        .bind_tcp(NEAR.parse().unwrap(), at("127.0.0.1:53"))
        .unwrap();
    port.listen(1);
    client.write_all(GET).await.unwrap();
    assert_eq!(status(&mut client).await, 503);
}

fn enter(cluster: &Cluster, ip: &str, app: &str) {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": format!("{app}-7"), "uid": "1", "controller": true});
    let metadata = json!({"namespace": "shop", "labels": {"app": app, "pod-template-hash": "7"}, "ownerReferences": [owner]});
    let metadata = serde_json::from_value(metadata).unwrap();
    let workload = Workload::of_pod(&metadata);
    let pod = PodIdentity::new(
        ("shop", ip),
        ip.parse().unwrap(),
        metadata.labels.iter().flatten(),
        Vec::new(),
    );
    cluster.one.policies().enter(pod.with_workload(workload));
}

#[tokio::test(start_paused = true)]
async fn policies_see_the_calling_pod_in_each_request_and_upgrade() {
    let (cluster, port, _) = one_server().await;
    enter(&cluster, NEAR, "web");
    let policy = json!({"metadata": {"namespace": "shop", "name": "friends"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "friend"}}}]}]}});
    cluster
        .one
        .policies()
        .apply(&serde_json::from_value(policy).unwrap())
        .unwrap();
    for end in ["\r\n", UPGRADE] {
        let request = format!("GET / HTTP/1.1\r\nhost: any\r\n{end}");
        enter(&cluster, "10.128.0.9", "friend");
        let mut client = connect(&cluster, SERVICE).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        respond(&mut accept(&port).await, OK).await;
        assert_eq!(status(&mut client).await, 204);
        enter(&cluster, "10.128.0.9", "other");
        client.write_all(request.as_bytes()).await.unwrap();
        assert_eq!(status(&mut client).await, 403);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_calls_count_for_the_release_with_their_grpc_status() {
    let (cluster, port, mut client) = one_server().await;
    enter(&cluster, NEAR, "web");
    client.write_all(&GET.repeat(3)).await.unwrap();
    let mut server = accept(&port).await;
    for code in [0, 5, 13] {
        let response =
            format!("HTTP/1.1 200 OK\r\ngrpc-status: {code}\r\ncontent-length: 0\r\n\r\n");
        respond(&mut server, response.as_bytes()).await;
        assert_eq!(status(&mut client).await, 200);
    }
    let outcomes = cluster.one.table().first_calls().changes(&mut 0).remove(0);
    assert_eq!(outcomes.replica_set, "web-7");
    assert_eq!(outcomes.requests, [(0, false), (0, false), (0, true)]);
}

/// Returns the node port of a Service without pods.
async fn scaled_to_zero(cluster: &Cluster, http_ports: &str) -> (NodePorts, SocketAddr) {
    let (ports, to) = node_port(cluster, spec).await;
    cluster.one.table().remove_slice("shop", "web-1");
    annotate(
        cluster,
        to.port(),
        json!({"euston.dev/scaled-by": "deployment/web", "euston.dev/http-ports": http_ports}),
    );
    (ports, to)
}

/// Adds a pod when a client is held, and returns the pod's end of the connection.
async fn wake(cluster: &Cluster) -> Stream {
    let held = async {
        while cluster.one.loads().iter().all(|(_, load)| load.held == 0) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(LONG, held).await.unwrap();
    let port = listen(&cluster.two, FAR, 53);
    let slice = json!({
        "metadata": {"namespace": "shop", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"name": "a", "port": 53}],
        "endpoints": [{"addresses": [FAR], "nodeName": "n2", "targetRef": {"kind": "Pod"}}],
    });
    cluster
        .one
        .table()
        .apply_slice(&serde_json::from_value(slice).unwrap());
    accept(&port).await
}

#[tokio::test]
async fn any_protocol_wakes_a_service_through_its_node_port_and_keeps_it_awake() {
    for opening in ["PING\r\n", "GET key\r\n", ""] {
        let cluster = cluster();
        let (_ports, to) = scaled_to_zero(&cluster, "").await;
        let mut client = TcpStream::connect(to).await.unwrap();
        client.write_all(opening.as_bytes()).await.unwrap();
        let mut server = wake(&cluster).await;
        client.write_all(b"end\r\n\r\n").await.unwrap();
        assert_eq!(head(&mut server).await, format!("{opening}end\r\n\r\n"));
        assert_eq!(cluster.one.loads()[0].1.active, 1);
    }
}

#[tokio::test]
async fn an_upgrade_wakes_a_service_and_passes_on_each_path() {
    for (http_ports, is_pod) in [("a", true), ("a", false), ("", false)] {
        let cluster = cluster();
        let (_ports, to) = scaled_to_zero(&cluster, http_ports).await;
        let mut client: Box<dyn euston_network::sockets::Wire> = match is_pod {
            true => Box::new(connect(&cluster, SERVICE).await.unwrap()),
            false => Box::new(TcpStream::connect(to).await.unwrap()),
        };
        let request = format!("GET / HTTP/1.1\r\nhost: any\r\n{UPGRADE}");
        client.write_all(request.as_bytes()).await.unwrap();
        let mut server = wake(&cluster).await;
        assert!(head(&mut server).await.contains("upgrade: websocket"));
        let response = format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}hello\r\n\r\n");
        server.write_all(response.as_bytes()).await.unwrap();
        assert_eq!(status(&mut client).await, 101);
        assert_eq!(head(&mut client).await, "hello\r\n\r\n");
        client.write_all(b"bye\r\n\r\n").await.unwrap();
        drop(client);
        assert_eq!(head(&mut server).await, "bye\r\n\r\n");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_gets_the_undeclared_trailers_of_each_pipelined_response() {
    let (_cluster, port, mut client) = one_server().await;
    let sizes = [1, 200_000, 5, 70_000, 70_000, 1];
    client.write_all(&GET.repeat(sizes.len())).await.unwrap();
    tokio::spawn(async move {
        for size in sizes {
            let (fields, text) = (
                "connection: close\r\ntransfer-encoding: chunked",
                "z".repeat(size),
            );
            let response = format!(
                "HTTP/1.1 200 OK\r\n{fields}\r\n\r\n{size:x}\r\n{text}\r\n0\r\nsum: {size}\r\n\r\n"
            );
            respond(&mut accept(&port).await, response.as_bytes()).await;
        }
    });
    for size in sizes {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(status(&mut client).await, 200);
        let body = head(&mut client).await;
        assert_eq!(body.matches('z').count(), size);
        assert!(
            body.ends_with(&format!("z\r\n0\r\nsum: {size}\r\n\r\n")),
            "{size}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_a_pod_that_starts_again_only_without_another() {
    let (cluster, _port, mut client) = one_server().await;
    let (first, second) = ("10.128.0.3", "10.128.0.4");
    for pod in [first, second] {
        cluster.one.migration().expect(pod.parse().unwrap());
    }
    let far = listen(&cluster.two, FAR, 53);
    http_service(&cluster, &[(first, "n1"), (second, "n1"), (FAR, "n2")]);
    client.write_all(&GET.repeat(6)).await.unwrap();
    let served = async {
        let mut server = accept(&far).await;
        for _ in 0..6 {
            respond(&mut server, OK).await;
            assert_eq!(status(&mut client).await, 204);
        }
    };
    assert!(!is_pending(served).await);
    http_service(&cluster, &[(first, "n1"), (second, "n1")]);
    client.write_all(GET).await.unwrap();
    assert!(is_pending(client.read_u8()).await);
}
