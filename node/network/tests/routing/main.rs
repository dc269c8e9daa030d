//! The pod network with in-memory handlers: every route of a request, and endpoint changes that
//! must lose none.

// A test crate: the exemption of tests in clippy.toml does not reach its helpers.
#![allow(clippy::unwrap_used)]

mod overflow;

use async_trait::async_trait;
use euston_network::{
    Body, Caller, EgressClient, HttpHandler, NodePorts, NodePortsConfig, OutsideConfig, PodNet,
    PodNetConfig, RemoteTransport, SendError, SendOptions, ServiceTable, SetKey, Undelivered,
    WarmStandby, full, netpolicy::PodIdentity, tunnel,
};
use http::{Request, Response};
use http_body_util::{BodyExt, Limited};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Answers with its name and the request's body; refuses while it drains.
struct Echo {
    name: String,
    draining: AtomicBool,
    handled: AtomicUsize,
}

#[async_trait]
impl HttpHandler for Echo {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        if self.draining.load(Ordering::SeqCst) {
            return Err(Undelivered::Refused {
                request: Box::new(request),
                why: "draining",
            });
        }
        self.handled.fetch_add(1, Ordering::SeqCst);
        tokio::task::yield_now().await;
        let uri = request.uri().clone();
        let forwarded = request.headers().get("x-forwarded-for").cloned();
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let text = format!("{} {uri} {}", self.name, String::from_utf8_lossy(&body));
        let mut response = Response::new(full(text));
        if let Some(forwarded) = forwarded {
            response.headers_mut().insert("seen-for", forwarded);
        }
        Ok(response)
    }
}

fn echo(name: &str) -> Arc<Echo> {
    Arc::new(Echo {
        name: name.into(),
        draining: AtomicBool::new(false),
        handled: AtomicUsize::new(0),
    })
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

/// Another node, whose pods answer with their address.
struct OtherNode;

#[async_trait]
impl RemoteTransport for OtherNode {
    async fn send(
        &self,
        node: &str,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        tunnel::exchange(to, request, |wire| async move {
            let is_for_stand_in = wire.headers().contains_key("euston-tunnel-in-place-of");
            let end = if is_for_stand_in {
                ", in the place of a pod"
            } else {
                ""
            };
            Ok(Response::new(full(format!("{to} on {node}{end}"))))
        })
        .await
    }
}

fn net() -> Arc<PodNet> {
    net_with(Arc::new(OtherNode))
}

fn net_with(remote: Arc<dyn RemoteTransport>) -> Arc<PodNet> {
    let net = PodNet::new(
        PodNetConfig {
            node_name: "n1".into(),
            cluster_cidr: "10.128.0.0/9".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
        },
        Arc::new(ServiceTable::new("n1")),
        EgressClient::new(OutsideConfig::default()),
        remote,
    );
    net.set_node("n1", "10.128.0.0/18".parse().unwrap());
    net.set_node("n2", "10.128.64.0/18".parse().unwrap());
    // From an earlier layout of the pod network.
    net.set_node("n3", "10.64.0.0/18".parse().unwrap());
    Arc::new(net)
}

fn service(net: &PodNet, spec: Value) {
    let object = json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec});
    net.table()
        .apply_service(&serde_json::from_value(object).unwrap());
}

fn endpoints(net: &PodNet, list: &[(&str, &str)]) {
    let endpoints: Vec<Value> = list
        .iter()
        .map(
            |(ip, node)| json!({"addresses": [ip], "nodeName": node, "targetRef": {"kind": "Pod"}}),
        )
        .collect();
    let object = json!({
        "metadata": {"namespace": "shop", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "endpoints": endpoints, "ports": [{"port": 8080}],
    });
    net.table()
        .apply_slice(&serde_json::from_value(object).unwrap());
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

async fn get(net: &PodNet, uri: &str) -> Result<String, SendError> {
    let response = ask(net, uri).await?;
    let body = response.into_body().collect().await.unwrap().to_bytes();
    Ok(String::from_utf8_lossy(&body).into_owned())
}

async fn ask(net: &PodNet, uri: &str) -> Result<Response<Body>, SendError> {
    let caller = Caller {
        namespace: "shop".into(),
        ip: ip("10.128.0.9"),
        hosts: [("cookies.example".to_owned(), ip("10.128.0.2"))].into(),
    };
    let request = Request::post(uri).body(full("hi")).unwrap();
    net.send(&caller, request, SendOptions::default()).await
}

#[tokio::test]
async fn requests_find_their_way() {
    let net = net();
    service(
        &net,
        json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}),
    );
    endpoints(&net, &[("10.128.0.2", "n1")]);
    net.listen(ip("10.128.0.2"), 8080, echo("two")).unwrap();
    net.listen(ip("10.128.0.9"), 7000, echo("self")).unwrap();
    assert!(net.listen(ip("10.128.0.9"), 7000, echo("again")).is_err());
    for (uri, expect) in [
        ("http://web/a?b=c", Ok("two http://web/a?b=c hi")),
        ("http://10.96.0.7/", Ok("two http://10.96.0.7/ hi")),
        (
            "http://10.128.0.2:8080/",
            Ok("two http://10.128.0.2:8080/ hi"),
        ),
        (
            "http://Cookies.example:8080/",
            Ok("two http://Cookies.example:8080/ hi"),
        ),
        (
            "http://localhost:7000/",
            Ok("self http://localhost:7000/ hi"),
        ),
        (
            "http://127.0.0.1:7000/",
            Ok("self http://127.0.0.1:7000/ hi"),
        ),
        ("http://10.128.64.5:81/", Ok("10.128.64.5:81 on n2")),
        ("http://10.64.0.5:81/", Ok("10.64.0.5:81 on n3")),
        (
            "http://localhost:7001/",
            Err("connection to 10.128.0.9:7001 refused: no container of a pod listens there"),
        ),
        (
            "http://web:81/",
            Err("connection to shop/web:81 refused: the Service has no such port"),
        ),
        (
            "http://10.200.0.1/",
            Err("connection to 10.200.0.1:80 refused: no node has pods in this range"),
        ),
        (
            "http://10.96.9.9/",
            Err("connection to 10.96.9.9:80 refused: no Service has this address"),
        ),
        ("http://nobody/", Err("no such host: nobody")),
        (
            "http://169.254.169.254/",
            Err(
                "sending to 169.254.169.254 is not allowed: link-local addresses, including cloud metadata, are blocked",
            ),
        ),
    ] {
        let got = get(&net, uri).await.map_err(|error| error.to_string());
        assert_eq!(got.as_deref().map_err(String::as_str), expect, "{uri}");
    }
    let denied = get(&net, "https://web:80/").await.unwrap_err();
    assert!(matches!(denied, SendError::Denied { .. }), "{denied}");
    endpoints(&net, &[]);
    assert!(matches!(
        get(&net, "http://web/").await,
        Err(SendError::NoEndpoints { .. })
    ));
}

#[tokio::test]
async fn headless_names_reach_pods_on_their_own_ports() {
    let net = net();
    service(&net, json!({"clusterIP": "None", "ports": [{"port": 80}]}));
    endpoints(&net, &[("10.128.0.2", "n1")]);
    net.listen(ip("10.128.0.2"), 9000, echo("two")).unwrap();
    assert_eq!(
        get(&net, "http://web:9000/").await.unwrap(),
        "two http://web:9000/ hi"
    );
}

#[tokio::test]
async fn endpoints_that_somebody_wrote_may_be_pods() {
    let net = net();
    service(
        &net,
        json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}),
    );
    net.listen(ip("10.128.0.2"), 8080, echo("two")).unwrap();
    for (pod, expect) in [
        ("10.128.0.2", "two http://web/ hi"),
        ("10.128.64.2", "10.128.64.2:8080 on n2"),
    ] {
        let slice = json!({
            "metadata": {"namespace": "shop", "name": "by-hand", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4", "endpoints": [{"addresses": [pod]}], "ports": [{"port": 8080}],
        });
        net.table()
            .apply_slice(&serde_json::from_value(slice).unwrap());
        assert_eq!(get(&net, "http://web/").await.unwrap(), expect);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endpoints_roll_under_load_and_no_request_is_lost() {
    let net = net();
    service(
        &net,
        json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}),
    );
    let name = |n: usize| format!("10.128.0.{}", 10 + n);
    let mut pods = Vec::new();
    for n in 0..3 {
        let pod = echo(&name(n));
        net.listen(ip(&name(n)), 8080, pod.clone()).unwrap();
        pods.push((n, pod));
    }
    let list = |pods: &[(usize, Arc<Echo>)]| -> Vec<String> {
        pods.iter().map(|(n, _)| name(*n)).collect()
    };
    let publish = |names: &[String]| {
        let all: Vec<_> = names.iter().map(|name| (name.as_str(), "n1")).collect();
        endpoints(&net, &all);
    };
    publish(&list(&pods));
    let stop = Arc::new(AtomicBool::new(false));
    let clients: Vec<_> = (0..8)
        .map(|_| {
            let (net, stop) = (net.clone(), stop.clone());
            tokio::spawn(async move {
                let mut sent = 0;
                while !stop.load(Ordering::SeqCst) {
                    get(&net, "http://web/").await.unwrap();
                    sent += 1;
                }
                sent
            })
        })
        .collect();
    for n in 3..60 {
        // A new pod joins; an old one refuses first and only then leaves the table, and its listener
        // goes at once: the harshest order of events.
        let pod = echo(&name(n));
        net.listen(ip(&name(n)), 8080, pod.clone()).unwrap();
        let (old, leaving) = pods.remove(0);
        pods.push((n, pod.clone()));
        leaving.draining.store(true, Ordering::SeqCst);
        net.unlisten(ip(&name(old)), 8080);
        tokio::task::yield_now().await;
        publish(&list(&pods));
        while pod.handled.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
    }
    stop.store(true, Ordering::SeqCst);
    let mut total = 0;
    for client in clients {
        total += client.await.unwrap();
    }
    assert!(total > 100, "{total} requests");
}

#[tokio::test]
async fn a_request_that_all_refuse_waits_for_the_next_endpoint() {
    let net = net();
    service(
        &net,
        json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}),
    );
    endpoints(&net, &[("10.128.0.2", "n1")]);
    let asked = tokio::spawn({
        let net = net.clone();
        async move { get(&net, "http://web/").await }
    });
    tokio::task::yield_now().await;
    net.listen(ip("10.128.0.3"), 8080, echo("three")).unwrap();
    endpoints(&net, &[("10.128.0.3", "n1")]);
    assert_eq!(asked.await.unwrap().unwrap(), "three http://web/ hi");
}

/// A Service that scales with its requests, backed by this ReplicaSet.
fn sleeper(net: &PodNet, replica_set: &str) {
    let object = json!({
        "metadata": {"namespace": "shop", "name": "web", "annotations": {
            "euston.dev/scaled-by": "deployment/web", "euston.dev/answered-by": replica_set}},
        "spec": {"clusterIP": "10.96.0.7", "ports": [{"port": 80}]},
    });
    net.table()
        .apply_service(&serde_json::from_value(object).unwrap());
}

fn stand_in(name: &str, port: u16) -> WarmStandby {
    let labels = [("app".to_owned(), "web".to_owned())].into();
    let labels: std::collections::BTreeMap<String, String> = labels;
    WarmStandby {
        handler: echo(name),
        pod: Arc::new(PodIdentity::new(
            ("shop", "web-1-x"),
            ip("10.128.0.2"),
            &labels,
            Vec::new(),
        )),
        port,
    }
}

#[tokio::test]
async fn who_had_the_last_pod_answers_until_there_is_another() {
    let net = net();
    let set: SetKey = ("shop".into(), "web-1".into());
    let standbys = || net.table().standbys();
    assert!(!standbys().wanted(&set));
    sleeper(&net, "web-1");
    assert!(standbys().wanted(&set));
    endpoints(&net, &[("10.128.0.2", "n1")]);
    let pod = echo("pod");
    net.listen(ip("10.128.0.2"), 8080, pod.clone()).unwrap();
    standbys().put(&set, stand_in("stand-in", 8080));
    assert!(get(&net, "http://web/").await.unwrap().starts_with("pod "));

    endpoints(&net, &[]);
    let held = net.table().held();
    for _ in 0..3 {
        assert!(
            get(&net, "http://web/")
                .await
                .unwrap()
                .starts_with("stand-in ")
        );
    }
    assert!(held.has_changed().unwrap(), "nobody was told to make a pod");
    let load = |net: &PodNet| net.table().loads()[0].1;
    assert_eq!((load(&net).held, load(&net).requests), (1, 4));
    // The new pod takes over as soon as it is an endpoint.
    endpoints(&net, &[("10.128.0.2", "n1")]);
    assert!(get(&net, "http://web/").await.unwrap().starts_with("pod "));
    assert_eq!(load(&net).held, 0);

    // Policies apply to a standby as they do to the pod.
    endpoints(&net, &[]);
    let policy = json!({"metadata": {"namespace": "shop", "name": "closed"},
        "spec": {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Ingress"]}});
    let policy = serde_json::from_value(policy).unwrap();
    net.policies().apply(&policy).unwrap();
    let denied = get(&net, "http://web/").await.unwrap_err();
    assert!(matches!(denied, SendError::Denied { .. }), "{denied}");
    net.policies().remove("shop", "closed");

    // After a template change, the old standby no longer serves, and the request waits for a pod.
    sleeper(&net, "web-2");
    assert!(!standbys().wanted(&set));
    let (waiting, ()) = tokio::join!(get(&net, "http://web/"), async {
        while load(&net).held == 0 {
            tokio::task::yield_now().await;
        }
        endpoints(&net, &[("10.128.0.2", "n1")]);
    });
    assert!(waiting.unwrap().starts_with("pod "));
}

#[tokio::test]
async fn handlers_whose_clients_have_left_are_load_of_their_service() {
    struct Working(AtomicUsize);
    #[async_trait]
    impl HttpHandler for Working {
        async fn handle(&self, _: Request<Body>) -> Result<Response<Body>, Undelivered> {
            std::future::pending().await
        }
        fn unattended(&self) -> usize {
            self.0.load(Ordering::SeqCst)
        }
    }
    let (net, pod) = (net(), Arc::new(Working(2.into())));
    sleeper(&net, "web-1");
    endpoints(&net, &[("10.128.0.2", "n1")]);
    // The second pod is no endpoint.
    for address in [ip("10.128.0.2"), ip("10.128.0.3")] {
        let labels = std::collections::BTreeMap::<String, String>::new();
        let identity = PodIdentity::new(("shop", "web-1-x"), address, &labels, Vec::new());
        net.policies().enter(identity);
        net.listen(address, 8080, pod.clone()).unwrap();
    }
    for count in [2, 2, 1, 0] {
        pod.0.store(count, Ordering::SeqCst);
        let load = net.loads()[0].1;
        assert_eq!((load.active, load.requests), (count, 0));
    }
    let standby = WarmStandby {
        handler: Arc::new(Working(3.into())),
        ..stand_in("standby", 8080)
    };
    let set: SetKey = ("shop".into(), "web-1".into());
    net.table().standbys().put(&set, standby);
    assert_eq!(net.loads()[0].1.active, 3);
}

#[tokio::test]
async fn a_request_that_a_terminating_pod_serves_asks_for_a_new_pod() {
    let net = net();
    sleeper(&net, "web-1");
    net.listen(ip("10.128.0.2"), 8080, echo("pod")).unwrap();
    endpoints(&net, &[("10.128.0.2", "n1")]);
    get(&net, "http://web/").await.unwrap();
    let slice = json!({
        "metadata": {"namespace": "shop", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"port": 8080}],
        "endpoints": [{"addresses": ["10.128.0.2"], "nodeName": "n1", "targetRef": {"kind": "Pod"},
            "conditions": {"ready": false, "serving": true, "terminating": true}}],
    });
    let table = net.table();
    table.apply_slice(&serde_json::from_value(slice).unwrap());
    let held = || table.loads()[0].1.held;
    assert_eq!(held(), 0, "no request has come since the scale-down");
    let told = table.held();
    assert!(get(&net, "http://web/").await.unwrap().starts_with("pod "));
    assert!(told.has_changed().unwrap(), "the autoscaler was not told");
    assert_eq!(held(), 1);
    endpoints(&net, &[]);
    assert_eq!(held(), 1, "the demand ended with the old pod");
    endpoints(&net, &[("10.128.0.3", "n1")]);
    assert_eq!(held(), 0);
}

#[tokio::test]
async fn who_stands_in_answers_to_the_end_though_another_comes() {
    let net = net();
    let set: SetKey = ("shop".into(), "web-1".into());
    sleeper(&net, "web-1");
    endpoints(&net, &[("10.128.0.2", "n1")]);
    let old = stand_in("stand-in", 8080);
    let handler = Arc::downgrade(&old.handler);
    net.table().standbys().put(&set, old);
    endpoints(&net, &[]);
    let answer = ask(&net, "http://web/").await.unwrap();
    sleeper(&net, "web-2");
    assert!(handler.strong_count() > 0, "it ended while it answered");
    drop(answer);
    assert_eq!(handler.strong_count(), 0);
}

#[tokio::test]
async fn a_pod_next_door_answers_before_the_api_tells_of_it() {
    let net = net();
    let set: SetKey = ("shop".into(), "web-1".into());
    sleeper(&net, "web-1");
    endpoints(&net, &[("10.128.0.2", "n1")]);
    endpoints(&net, &[]);
    let next = ip("10.128.0.4");
    assert!(
        net.table().ready_early(&set, next).is_empty(),
        "nobody waits"
    );
    let asked = get(&net, "http://web/");
    let (answer, taken) = tokio::join!(asked, async {
        while net.table().loads().is_empty() {
            tokio::task::yield_now().await;
        }
        net.listen(next, 8080, echo("next")).unwrap();
        net.table().ready_early(&set, next)
    });
    assert!(answer.unwrap().starts_with("next "));
    assert_eq!(taken.len(), 1);
    // The API's endpoints replace the early one.
    let table = net.table();
    let there = |ip| table.takes_requests(ip);
    assert!(there(next));
    endpoints(&net, &[("10.128.0.4", "n1"), ("10.128.0.5", "n1")]);
    endpoints(&net, &[("10.128.0.5", "n1")]);
    assert!(!there(next));
    table.forget_early(&taken, next);
    assert!(there(ip("10.128.0.5")));
}

#[tokio::test]
async fn the_node_that_had_the_last_pod_is_asked_too() {
    let net = net();
    sleeper(&net, "web-1");
    endpoints(&net, &[("10.128.64.2", "n2")]);
    endpoints(&net, &[]);
    assert_eq!(
        get(&net, "http://web/").await.unwrap(),
        "10.128.64.2:8080 on n2, in the place of a pod"
    );
}

async fn raw(to: SocketAddr, request: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(to).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn node_ports_open_serve_and_close_with_their_services() {
    let net = net();
    let (events, mut heard) = tokio::sync::mpsc::channel(16);
    // No other test uses this address, so a free port stays free.
    let address = ip("127.80.0.1");
    let port = std::net::TcpListener::bind((address, 0))
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let config = NodePortsConfig {
        addresses: vec![address],
        connections_max: 16,
        not: Vec::new(),
    };
    let node_ports = NodePorts::start(config, net.clone(), events);
    service(
        &net,
        json!({"type": "NodePort", "clusterIP": "10.96.0.7", "ports": [{"port": 80, "nodePort": port}]}),
    );
    let event = heard.recv().await.unwrap();
    assert!(
        matches!(event, euston_network::NodePortEvent::Opened(p) if p == port),
        "{event:?}"
    );
    let to = SocketAddr::new(address, port);
    let ask = "POST /x HTTP/1.1\r\nhost: shop.example\r\nconnection: close\r\nx-forwarded-for: 192.0.2.1\r\ncontent-length: 2\r\n\r\nhi";
    let answer = raw(to, ask).await;
    assert!(answer.starts_with("HTTP/1.1 503 "), "{answer}");
    assert!(answer.contains("retry-after: 1"), "{answer}");
    endpoints(&net, &[("10.128.0.2", "n1")]);
    net.listen(ip("10.128.0.2"), 8080, echo("two")).unwrap();
    let answer = raw(to, ask).await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    assert!(
        answer.contains("seen-for: 192.0.2.1, 127.0.0.1"),
        "{answer}"
    );
    assert!(answer.ends_with("two http://shop.example/x hi"), "{answer}");
    let answer = raw(to, "GET / HTTP/1.1\r\nconnection: close\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
    // A client outside the load balancer's source ranges is rejected, on its node port too.
    let balancer = |range: &str| {
        json!({"type": "LoadBalancer", "clusterIP": "10.96.0.7", "ports": [{"port": port, "nodePort": port}],
            "loadBalancerSourceRanges": [range]})
    };
    service(&net, balancer("192.0.2.0/24"));
    let mut stream = tokio::net::TcpStream::connect(to).await.unwrap();
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    service(&net, balancer(" 127.0.0.0/8"));
    assert!(raw(to, ask).await.starts_with("HTTP/1.1 200 "));
    for (name, head) in [
        ("two hosts", "GET / HTTP/1.1\r\nhost: a\r\nhost: b\r\n"),
        ("two targets", "GET http://a/ HTTP/1.1\r\nhost: b\r\n"),
        (
            "two lengths",
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\ncontent-length: 2\r\n",
        ),
        (
            "no chunks",
            "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: gzip\r\n",
        ),
    ] {
        let answer = raw(to, &format!("{head}connection: close\r\n\r\n")).await;
        assert!(answer.starts_with("HTTP/1.1 400 "), "{name}: {answer}");
    }
    // The response head is sent even if the body fails immediately.
    net.unlisten(ip("10.128.0.2"), 8080);
    net.listen(ip("10.128.0.2"), 8080, Arc::new(TooMuch))
        .unwrap();
    let answer = raw(to, "GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer:?}");
    net.table().remove_service("shop", "web");
    let event = heard.recv().await.unwrap();
    assert!(
        matches!(event, euston_network::NodePortEvent::Closed(p) if p == port),
        "{event:?}"
    );
    node_ports.shutdown(Duration::from_secs(10)).await;
    assert!(tokio::net::TcpStream::connect(to).await.is_err());
}

/// Responds with a status: 200 after 50 ms, others at once, and 0 never.
struct Replica {
    status: AtomicUsize,
    handled: AtomicUsize,
}

#[async_trait]
impl HttpHandler for Replica {
    async fn handle(&self, _: Request<Body>) -> Result<Response<Body>, Undelivered> {
        self.handled.fetch_add(1, Ordering::SeqCst);
        let status = self.status.load(Ordering::SeqCst) as u16;
        match status {
            0 => std::future::pending().await,
            200 => tokio::time::sleep(Duration::from_millis(50)).await,
            _ => {}
        }
        Ok(Response::builder()
            .status(status)
            .header("retry-after", 1)
            .body(full(""))
            .unwrap())
    }
}

fn replicas(statuses: [usize; 3]) -> (Arc<PodNet>, [Arc<Replica>; 3]) {
    let (net, pods) = (net(), ["10.128.0.2", "10.128.0.3", "10.128.0.4"]);
    service(
        &net,
        json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}),
    );
    endpoints(&net, &pods.map(|pod| (pod, "n1")));
    let replicas = statuses.map(|status| {
        Arc::new(Replica {
            status: status.into(),
            handled: 0.into(),
        })
    });
    for (pod, replica) in pods.into_iter().zip(&replicas) {
        net.listen(ip(pod), 8080, replica.clone()).unwrap();
    }
    (net, replicas)
}

/// How many of 1,600 requests each replica gets from clients that wait a second.
async fn distribution(net: &PodNet, replicas: &[Arc<Replica>; 3], clients: usize) -> [usize; 3] {
    let client = async |_| {
        for _ in 0..1600 / clients {
            let _ = tokio::time::timeout(Duration::from_secs(1), ask(net, "http://web/")).await;
        }
    };
    futures::future::join_all((0..clients).map(client)).await;
    replicas
        .each_ref()
        .map(|replica| replica.handled.swap(0, Ordering::SeqCst))
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_fails_sheds_or_hangs_is_avoided_until_it_recovers() {
    for (status, clients) in [(500, 16), (500, 1), (503, 16), (0, 16), (0, 1)] {
        let (net, replicas) = replicas([status, 200, 200]);
        let [bad, one, other] = distribution(&net, &replicas, clients).await;
        assert!(
            bad < 32 && one.abs_diff(other) < 200,
            "{status}, {clients} clients: {bad}, {one}, {other}"
        );
        assert!(
            net.traffic_totals()
                .workloads
                .values()
                .any(|counts| counts.outlier_failures > 0)
        );
        replicas[0].status.store(200, Ordering::SeqCst);
        let [recovered, ..] = distribution(&net, &replicas, 1).await;
        assert!(recovered > 400, "{status}: {recovered}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_replica_that_is_worse_than_another_is_avoided() {
    for (statuses, expect) in [
        ([500, 500, 500], [true; 3]),
        ([503, 503, 503], [true; 3]),
        ([500, 503, 503], [false, true, true]),
        ([500, 500, 200], [false, false, true]),
    ] {
        // The first replica fails before the others.
        let (net, replicas) = replicas([statuses[0], 200, 200]);
        distribution(&net, &replicas, 16).await;
        for (replica, status) in replicas.iter().zip(statuses) {
            replica.status.store(status, Ordering::SeqCst);
        }
        let counts = distribution(&net, &replicas, 16).await;
        assert_eq!(
            counts.map(|count| count > 32),
            expect,
            "{statuses:?}: {counts:?}"
        );
    }
}

#[tokio::test]
async fn a_request_that_an_external_endpoint_refuses_goes_to_another() {
    let net = net();
    let listener = tokio::net::TcpListener::bind("127.80.0.2:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let echo =
                hyper::service::service_fn(async |request: Request<hyper::body::Incoming>| {
                    std::io::Result::Ok(Response::new(request.into_body()))
                });
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(hyper_util::rt::TokioIo::new(stream), echo),
            );
        }
    });
    // Bound, but not listening.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed
        .bind(SocketAddr::new(ip("127.80.0.3"), port))
        .unwrap();
    service(
        &net,
        json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}),
    );
    let publish = |addresses: &[&str]| {
        let endpoints = Value::from_iter(addresses.iter().map(|ip| json!({"addresses": [ip]})));
        let slice = json!({
            "metadata": {"namespace": "shop", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4", "endpoints": endpoints, "ports": [{"port": port}],
        });
        net.table()
            .apply_slice(&serde_json::from_value(slice).unwrap());
    };
    publish(&["127.80.0.2", "127.80.0.3"]);
    for _ in 0..20 {
        assert_eq!(get(&net, "http://web/").await.unwrap(), "hi");
    }
    publish(&["127.80.0.3"]);
    assert!(matches!(
        get(&net, "http://web/").await,
        Err(SendError::Refused { .. })
    ));
}
