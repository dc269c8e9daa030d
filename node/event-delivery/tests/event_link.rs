//! A node's end of the link, with a pod network of in-memory handlers. The test is the dispatcher.

// A test crate: the exemption of tests in clippy.toml does not reach its helpers.
#![allow(clippy::unwrap_used)]

use async_trait::async_trait;
use euston_events::link::{
    self, Deliver, Delivered, DispatcherFrame, DispatcherMessage, FromNode, NodeFrame, Outbox,
    Publish, Published, ToNode,
};
use euston_events::{BROKER_HOST, DELAY_ATTRIBUTE, Event, MESSAGE_BYTES_MAX, RefusalKind};
use euston_events_node::{Events, Links, Node};
use euston_interfaces::policy::Capabilities;
use euston_network::netpolicy::PodIdentity;
use euston_network::{
    Body, Caller, EgressClient, HttpHandler, OutsideConfig, PodNet, PodNetConfig, RemoteTransport,
    SendOptions, ServiceTable, Undelivered, full,
};
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const POD: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 128, 0, 2));
const BROKER: &str = "http://broker-ingress.knative-eventing/shop/default";
/// The clock is paused, so only a wait that would never end takes this long.
const FOREVER: Duration = Duration::from_secs(3600);

/// The other nodes (there are none), this node's state, and the handler of its pod.
struct Fixture;

#[async_trait]
impl RemoteTransport for Fixture {
    async fn send(
        &self,
        _: &str,
        _: SocketAddr,
        _: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        unreachable!()
    }
}

impl Node for Fixture {
    fn is_synced(&self) -> bool {
        true
    }

    fn denied(&self, namespace: &str) -> Option<Capabilities> {
        match namespace {
            "unknown" => None,
            "no-http" => Some(Capabilities::OUTGOING_HTTP),
            _ => Some(Capabilities::NONE),
        }
    }
}

/// The path is `/STATUS/BEHAVIOR`.
#[async_trait]
impl HttpHandler for Fixture {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        let (status, behavior) = request.uri().path()[1..].split_once('/').unwrap();
        let mut response = Response::new(full("x".repeat(5000)));
        *response.status_mut() = status.parse().unwrap();
        match behavior {
            "echo" => *response.headers_mut() = request.headers().clone(),
            "invalid" => drop(response.headers_mut().insert("ce-id", 1.into())),
            "slow" => sleep(Duration::from_secs(1)).await,
            "slower" => sleep(Duration::from_secs(4)).await,
            "stuck" => std::future::pending().await,
            _ => {}
        }
        Ok(response)
    }
}

#[derive(Clone)]
struct Site {
    net: Arc<PodNet>,
    events: Arc<Events>,
    stop: CancellationToken,
}

impl Site {
    fn new() -> Self {
        let config = PodNetConfig {
            node_name: "n1".into(),
            cluster_cidr: "10.128.0.0/9".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
        };
        let (table, outside) = (
            Arc::new(ServiceTable::new("n1")),
            EgressClient::new(OutsideConfig::default()),
        );
        let net = Arc::new(PodNet::new(config, table, outside, Arc::new(Fixture)));
        net.set_node("n1", "10.128.0.0/18".parse().unwrap());
        net.policies()
            .enter(PodIdentity::new(("shop", "web"), POD, [], Vec::new()));
        net.listen(POD, 80, Arc::new(Fixture)).unwrap();
        let events = Arc::new(Events::new(
            net.clone(),
            Links::default(),
            Arc::new(Fixture),
        ));
        Self {
            net,
            events,
            stop: CancellationToken::new(),
        }
    }

    fn link(&self) -> Dispatcher {
        let ((near, far), site) = (tokio::io::duplex(1 << 16), self.clone());
        tokio::spawn(async move { site.events.serve(Box::new(far), site.stop).await });
        let (outbox, (sender, frames)) = (Arc::<Outbox>::default(), mpsc::channel(16));
        let shared = outbox.clone();
        tokio::spawn(async move {
            let receive = |frame: FromNode| {
                frame
                    .frame
                    .into_iter()
                    .for_each(|frame| sender.try_send(frame).unwrap())
            };
            link::exchange(near, &shared, receive).await
        });
        Dispatcher { outbox, frames }
    }

    fn send(&self, method: Method, url: &str, data: Vec<u8>) -> JoinHandle<Response<Body>> {
        let request = Request::builder().method(method).uri(url);
        let (mut request, net) = (request.body(full(data)).unwrap(), self.net.clone());
        *request.headers_mut() = Event::new("1", "/", "t").to_http().0;
        tokio::spawn(async move {
            net.send(&caller(), request, SendOptions::default())
                .await
                .unwrap()
        })
    }

    fn post(&self) -> JoinHandle<Response<Body>> {
        self.send(Method::POST, BROKER, Vec::new())
    }

    fn service(&self, metadata: Value, spec: Value) {
        let service = serde_json::from_value(json!({"metadata": metadata, "spec": spec}));
        self.net.table().apply_service(&service.unwrap());
    }
}

fn caller() -> Caller {
    Caller {
        namespace: "shop".into(),
        ip: POD,
        hosts: Arc::default(),
    }
}

struct Dispatcher {
    outbox: Arc<Outbox>,
    frames: mpsc::Receiver<NodeFrame>,
}

impl Dispatcher {
    async fn next(&mut self) -> Option<NodeFrame> {
        timeout(FOREVER, self.frames.recv()).await.unwrap()
    }

    /// Responds to the next publish.
    async fn respond(&mut self, refusal: Option<RefusalKind>) -> Publish {
        let Some(NodeFrame::Publish(publish)) = self.next().await else {
            panic!("no publish")
        };
        let (id, refusal) = (publish.id, refusal.map(|kind| kind.because("why")));
        self.outbox
            .send(&ToNode::from(DispatcherFrame::Published(Published {
                id,
                refusal,
            })));
        publish
    }

    fn start(&self, namespace: &str, url: &str) {
        self.outbox
            .send(&ToNode::from(DispatcherFrame::Deliver(Deliver {
                id: 7,
                namespace: namespace.into(),
                name: "orders".into(),
                broker: "default".into(),
                url: url.into(),
                event: Event::new("1", "/", "t"),
                timeout_millis: 5000,
                wants_reply: true,
            })));
    }

    async fn result(&mut self) -> Delivered {
        match self.next().await {
            Some(NodeFrame::Delivered(delivered)) => delivered,
            _ => panic!("no result"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_publish_waits_for_a_leader_and_is_repeated_on_the_next() {
    let site = Site::new();
    let response = site.post();
    sleep(Duration::from_secs(3)).await;
    let mut old = site.link();
    old.respond(Some(RefusalKind::Unavailable)).await;
    assert!(old.next().await.is_some());
    let mut new = site.link();
    old.outbox.close();
    let publish = new.respond(None).await;
    assert_eq!(
        [publish.from_namespace, publish.namespace, publish.broker],
        ["shop", "shop", "default"]
    );
    assert_eq!(response.await.unwrap().status(), 202);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_event_goes_only_to_a_dispatcher_that_reads_delays() {
    let site = Site::new();
    let mut dispatcher = site.link();
    let post = || {
        let (mut request, net) = (
            Request::post(BROKER).body(full("")).unwrap(),
            site.net.clone(),
        );
        let mut event = Event::new("1", "/", "t");
        event.set(DELAY_ATTRIBUTE, "60");
        *request.headers_mut() = event.to_http().0;
        tokio::spawn(async move {
            net.send(&caller(), request, SendOptions::default())
                .await
                .unwrap()
        })
    };
    assert_eq!(post().await.unwrap().status(), 503);
    assert!(dispatcher.frames.is_empty());
    let (response, mut greeting) = (post(), DispatcherMessage::default());
    sleep(Duration::from_secs(1)).await;
    greeting.reads_delays = true;
    dispatcher.outbox.send(&greeting);
    dispatcher.respond(None).await;
    assert_eq!(response.await.unwrap().status(), 202);
}

#[tokio::test(start_paused = true)]
async fn each_refusal_has_its_status_and_only_a_broker_that_exists_is_counted() {
    use RefusalKind::{Forbidden, Full, NotFound, Unavailable};
    let site = Site::new();
    for (method, url, bytes, status) in [
        (Method::OPTIONS, BROKER, 0, 200),
        (Method::GET, BROKER, 0, 405),
        (Method::POST, &*format!("http://{BROKER_HOST}/shop"), 0, 404),
        (Method::POST, &*format!("{BROKER},a=b"), 0, 404),
        (Method::POST, BROKER, 1 << 20, 413),
        (Method::POST, BROKER, MESSAGE_BYTES_MAX + 1, 413),
        (Method::POST, BROKER, 0, 503),
    ] {
        let response = site
            .send(method.clone(), url, vec![0; bytes])
            .await
            .unwrap();
        assert_eq!(response.status(), status, "{method} {url}");
        let allow = response.headers().get("allow");
        assert_eq!(
            allow.is_some_and(|allow| allow == "POST, OPTIONS"),
            method != Method::POST
        );
    }
    let mut dispatcher = site.link();
    for (refusals, status, is_counted) in [
        (&[NotFound][..], 404, false),
        (&[Unavailable, Forbidden], 403, false),
        (&[Unavailable, Full], 503, false),
        (&[Full], 429, true),
    ] {
        let response = site.post();
        for refusal in refusals {
            dispatcher.respond(Some(*refusal)).await;
        }
        let (head, body) = response.await.unwrap().into_parts();
        assert_eq!(head.status, status);
        assert_eq!(
            head.headers.contains_key("retry-after"),
            refusals.contains(&Full)
        );
        assert_eq!(body.collect().await.unwrap().to_bytes(), "why\n");
        assert_eq!(
            site.net.traffic_totals().workloads.len(),
            usize::from(is_counted)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_socket_reaches_brokers_unless_a_service_has_their_name() {
    let (site, caller) = (Site::new(), caller());
    let mut dispatcher = site.link();
    let ip = site.net.lookup(&caller, BROKER_HOST).await.unwrap()[0];
    assert!(
        site.net
            .connect(&caller, None, (ip, 81).into())
            .await
            .is_err()
    );
    let mut stream = site
        .net
        .connect(&caller, None, (ip, 80).into())
        .await
        .unwrap();
    let request = "POST /shop/default HTTP/1.1\r\nhost: a\r\nce-specversion: 1.0\r\nce-id: 1\r\nce-source: /\r\nce-type: t\r\n\r\n";
    let mut response = [0; 1024];
    stream.write_all(request.as_bytes()).await.unwrap();
    assert_eq!(dispatcher.respond(None).await.from_namespace, "shop");
    let length = AsyncReadExt::read(&mut stream, &mut response)
        .await
        .unwrap();
    assert!(response[..length].starts_with(b"HTTP/1.1 202"));

    let policy = json!({"metadata": {"namespace": "shop", "name": "closed"}, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}});
    site.net
        .policies()
        .apply(&serde_json::from_value(policy).unwrap())
        .unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let length = AsyncReadExt::read(&mut stream, &mut response)
        .await
        .unwrap();
    assert!(response[..length].starts_with(b"HTTP/1.1 403"));

    let name = json!({"namespace": "knative-eventing", "name": "broker-ingress"});
    site.service(
        name,
        json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}),
    );
    let found = site.net.lookup(&caller, BROKER_HOST).await.unwrap();
    assert_eq!(found, [IpAddr::from([10, 96, 0, 7])]);
}

#[tokio::test(start_paused = true)]
async fn a_result_tells_replies_failures_and_postponed_attempts_apart() {
    let site = Site::new();
    let scaled = json!({"euston.dev/scaled-by": "deployment/idle"});
    let spec = |ip| json!({"clusterIP": ip, "ports": [{"port": 80}]});
    site.service(
        json!({"namespace": "shop", "name": "idle", "annotations": scaled}),
        spec("10.96.0.7"),
    );
    site.service(
        json!({"namespace": "shop", "name": "empty"}),
        spec("10.96.0.8"),
    );
    let mut dispatcher = site.link();
    for (namespace, url, status, is_postponed, detail) in [
        ("shop", "http://10.128.0.2/200/", 200, false, ""),
        ("shop", "http://10.128.0.2/202/echo", 202, false, ""),
        (
            "shop",
            "http://10.128.0.2/500/echo",
            500,
            false,
            &*"x".repeat(1024),
        ),
        (
            "shop",
            "http://10.128.0.2/200/invalid",
            0,
            false,
            "invalid reply",
        ),
        ("shop", "http://10.128.0.2/200/stuck", 0, false, "timed out"),
        ("shop", "http://idle", 0, true, "waiting for a pod"),
        ("shop", "http://empty", 0, true, "no ready endpoint"),
        (
            "shop",
            "ftp://10.128.0.2/200/",
            0,
            false,
            "not an http or https URL",
        ),
        (
            "no-http",
            "http://10.128.0.2/200/",
            0,
            false,
            "does not allow outgoing-http",
        ),
        ("unknown", "http://10.128.0.2/200/", 0, true, "starting"),
    ] {
        dispatcher.start(namespace, url);
        let result = dispatcher.result().await;
        assert_eq!(
            (result.id, result.status, result.is_postponed, result.reply),
            (7, status, is_postponed, None),
            "{url}"
        );
        let text = String::from_utf8_lossy(&result.detail);
        assert!(text.contains(detail) && text.len() <= 1024, "{url}: {text}");
    }
    dispatcher.start("shop", "http://10.128.0.2/200/echo");
    assert_eq!(dispatcher.result().await.reply.unwrap().data.len(), 5000);

    // A newer link does not get the publish of a delivery.
    let _newer = site.link();
    dispatcher.start("team", BROKER);
    let publish = dispatcher.respond(None).await;
    assert_eq!(
        (&*publish.from_namespace, publish.delivery),
        ("team", Some(7))
    );
    assert_eq!(dispatcher.result().await.status, 202);
}

#[tokio::test(start_paused = true)]
async fn an_ip_block_that_excludes_pods_excludes_deliveries() {
    let site = Site::new();
    let outside = json!({"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.128.0.0/9"]}});
    let policy = json!({"metadata": {"namespace": "shop", "name": "public"}, "spec": {"podSelector": {}, "ingress": [{"from": [outside]}]}});
    site.net
        .policies()
        .apply(&serde_json::from_value(policy).unwrap())
        .unwrap();
    let mut dispatcher = site.link();
    for url in ["http://10.128.0.2/200/", BROKER] {
        dispatcher.start("team", url);
        let detail = dispatcher.result().await.detail;
        assert!(
            String::from_utf8_lossy(&detail).contains("NetworkPolicies public"),
            "{detail:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_finishes_its_deliveries_and_postpones_new_ones() {
    let site = Site::new();
    let mut dispatcher = site.link();
    dispatcher.start("shop", "http://10.128.0.2/204/slow");
    dispatcher.start("shop", "http://10.128.0.2/200/stuck");
    sleep(Duration::from_millis(10)).await;
    site.stop.cancel();
    sleep(Duration::from_millis(10)).await;
    dispatcher.start("shop", "http://10.128.0.2/200/");
    assert!(dispatcher.result().await.is_postponed);
    assert_eq!(dispatcher.result().await.status, 204);
    assert!(dispatcher.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_replaced_process_reports_deliveries_that_outlast_a_stop() {
    let site = Site::new();
    let mut dispatcher = site.link();
    dispatcher.start("shop", "http://10.128.0.2/204/slower");
    sleep(Duration::from_millis(10)).await;
    site.events.hand_over(Duration::from_secs(30));
    site.stop.cancel();
    assert_eq!(dispatcher.result().await.status, 204);
    assert!(dispatcher.next().await.is_none());
}
