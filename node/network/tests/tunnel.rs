//! Requests over a tunnel between two nodes, on in-memory connections and a paused clock.

// A test crate: the exemption of tests in clippy.toml does not reach its helpers.
#![allow(clippy::unwrap_used)]

use async_trait::async_trait;
use bytes::Bytes;
use euston_network::netpolicy::{Peer, PodIdentity};
use euston_network::sockets::Wire;
use euston_network::tunnel::{self, Connector, Tunnel, WireError};
use euston_network::{
    Body, BoxError, EgressClient, HttpHandler, OutsideConfig, PodNet, PodNetConfig,
    RemoteTransport, SendError, ServiceTable, Undelivered, empty, full, sent_by,
};
use futures::channel::mpsc;
use futures::future::join_all;
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const POD: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(10, 128, 64, 2), 80));
const SECOND: Duration = Duration::from_secs(1);

/// A pod whose behaviour the path selects. By default it echoes the body.
#[derive(Default)]
struct Pod {
    /// Has one more reference for each request or response in progress.
    active: Arc<()>,
    produced: Arc<AtomicUsize>,
}

#[async_trait]
impl HttpHandler for Pod {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        let (active, produced) = (self.active.clone(), self.produced.clone());
        let body = match request.uri().path() {
            "/refuse" => {
                let (request, why) = (Box::new(request), "draining");
                return Err(Undelivered::Refused { request, why });
            }
            "/panic" => panic!("a handler panics"),
            "/slow" => {
                sleep(20 * SECOND).await;
                full("late")
            }
            "/endless" => frames(stream::repeat_with(move || {
                let _active = &active;
                produced.fetch_add(1000, SeqCst);
                Ok(Frame::data(vec![7; 1000].into()))
            })),
            "/events" => frames(stream::pending()),
            "/download" => {
                let data = Bytes::from_static(&[7; 64 << 10]);
                frames(stream::repeat_with(move || Ok(Frame::data(data.clone()))))
            }
            "/broken" => frames(stream::iter([
                Ok(Frame::data("half".into())),
                Err("failed".into()),
            ])),
            "/large-head" => {
                let response = Response::builder().header("x-large", "a".repeat(500_000));
                return Ok(response.body(empty()).unwrap());
            }
            _ => request.into_body(),
        };
        Ok(Response::new(body))
    }
}

type Item = Result<Frame<Bytes>, BoxError>;

fn frames(items: impl futures::Stream<Item = Item> + Send + 'static) -> Body {
    StreamBody::new(items).boxed_unsync()
}

/// The called node, and the state of the network to it.
struct Agent {
    net: Arc<PodNet>,
    links: Mutex<Vec<JoinHandle<()>>>,
    shutdown: CancellationToken,
    is_old: AtomicBool,
    is_down: AtomicBool,
    /// Its connections stay open, but nothing arrives from it.
    is_paused: Arc<AtomicBool>,
    upgrades: AtomicUsize,
    posts: AtomicUsize,
    /// The writes of both sides.
    writes: Arc<AtomicUsize>,
}

struct Socket(DuplexStream, Arc<AtomicUsize>, Arc<AtomicBool>);

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.2.load(SeqCst) {
            true => Poll::Pending,
            false => Pin::new(&mut self.0).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.1.fetch_add(1, SeqCst);
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[async_trait]
impl Connector for Agent {
    async fn upgrade(&self) -> io::Result<Option<Box<dyn Wire>>> {
        self.upgrades.fetch_add(1, SeqCst);
        if self.is_down.load(SeqCst) {
            std::future::pending::<()>().await;
        }
        if self.is_old.load(SeqCst) {
            return Ok(None);
        }
        let (near, far) = tokio::io::duplex(20_000);
        let far = Socket(far, self.writes.clone(), Arc::default());
        let serving = self.net.serve_tunnel(Box::new(far), self.shutdown.clone());
        self.links.lock().push(tokio::spawn(serving));
        Ok(Some(Box::new(Socket(
            near,
            self.writes.clone(),
            self.is_paused.clone(),
        ))))
    }

    async fn post(&self, request: Request<Body>) -> Result<Response<Body>, WireError> {
        self.posts.fetch_add(1, SeqCst);
        Ok(tunnel::serve(request, |to, request| self.net.deliver(to, request)).await)
    }
}

struct NoOtherNodes;

#[async_trait]
impl RemoteTransport for NoOtherNodes {
    async fn send(
        &self,
        node: &str,
        _: SocketAddr,
        _: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        panic!("a request was forwarded to {node}")
    }
}

fn start() -> (Tunnel, Arc<Agent>, Arc<Pod>) {
    let config = PodNetConfig {
        node_name: "n2".into(),
        cluster_cidr: "10.128.0.0/9".parse().unwrap(),
        service_cidr: "10.96.0.0/16".parse().unwrap(),
    };
    let outside = EgressClient::new(OutsideConfig::default());
    let net = PodNet::new(
        config,
        Arc::new(ServiceTable::new("n2")),
        outside,
        Arc::new(NoOtherNodes),
    );
    let pod = Arc::new(Pod::default());
    net.listen(POD.ip(), POD.port(), pod.clone()).unwrap();
    let agent = Arc::new(Agent {
        net: Arc::new(net),
        links: Mutex::default(),
        shutdown: CancellationToken::new(),
        is_old: false.into(),
        is_down: false.into(),
        is_paused: Arc::default(),
        upgrades: 0.into(),
        posts: 0.into(),
        writes: Arc::default(),
    });
    (Tunnel::new(agent.clone(), Handle::current()), agent, pod)
}

fn request(line: &str, body: Body) -> Request<Body> {
    let (method, path) = line.split_once(' ').unwrap();
    let request = Request::builder()
        .method(method)
        .uri(format!("http://web{path}"));
    request.body(body).unwrap()
}

/// Sends a request, and describes the result.
async fn outcome(tunnel: &Tunnel, request: Request<Body>) -> String {
    let text = async |body: Body| match body.collect().await {
        Ok(body) => String::from_utf8(body.to_bytes().into()).unwrap(),
        Err(error) => format!("broken body: {error}"),
    };
    let exchange = async {
        match tunnel.send(POD, request).await {
            Ok(response) => text(response.into_body()).await,
            Err(Undelivered::Refused { request, .. }) => {
                format!("retry {}", text(request.into_body()).await)
            }
            Err(Undelivered::Failed(SendError::Denied { .. })) => "denied".into(),
            Err(Undelivered::Failed(_)) => "failed".into(),
        }
    };
    timeout(300 * SECOND, exchange).await.unwrap()
}

async fn call(tunnel: &Tunnel, line: &str) -> String {
    outcome(tunnel, request(line, full("abc"))).await
}

/// Runs `action` after a second.
async fn soon(action: impl FnOnce()) {
    sleep(SECOND).await;
    action();
}

#[tokio::test(start_paused = true)]
async fn concurrent_requests_share_one_link_and_their_writes() {
    let (tunnel, agent, _) = start();
    let tunnel = Arc::new(tunnel);
    let calls = (0..32).map(|number: u32| {
        let tunnel = tunnel.clone();
        tokio::spawn(async move {
            let body = number.to_string();
            assert_eq!(
                outcome(&tunnel, request("POST /", full(body.clone()))).await,
                body
            );
        })
    });
    for ended in join_all(calls).await {
        ended.unwrap();
    }
    assert_eq!(
        (agent.upgrades.load(SeqCst), agent.posts.load(SeqCst)),
        (1, 0)
    );
    let writes = agent.writes.load(SeqCst);
    assert!(writes <= 6, "{writes}");
}

#[tokio::test(start_paused = true)]
async fn both_bodies_stream_at_the_same_time_and_end_with_trailers() {
    let (tunnel, ..) = start();
    let (sender, items) = mpsc::unbounded();
    let response = tunnel.send(POD, request("POST /", frames(items))).await;
    let mut body = response.unwrap().into_body();
    let mut next = async || {
        timeout(SECOND, body.frame())
            .await
            .unwrap()
            .map(Result::unwrap)
    };
    for message in ["a", "b"] {
        sender
            .unbounded_send(Ok(Frame::data(message.into())))
            .unwrap();
        assert_eq!(next().await.unwrap().into_data().unwrap(), message);
    }
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from(0))]);
    sender
        .unbounded_send(Ok(Frame::trailers(trailers.clone())))
        .unwrap();
    assert_eq!(next().await.unwrap().into_trailers().unwrap(), trailers);
    assert!(next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn bodies_of_any_shape_arrive_intact_while_others_are_cancelled() {
    let text: Bytes = (0..3_000_000_u32).map(|at| (at % 251) as u8).collect();
    for seed in 0..8 {
        let (tunnel, agent, _) = start();
        let exchange = async |number: u64| {
            let mut rng = StdRng::seed_from_u64(seed * 100 + number);
            let length = [0, 1, 65_535, 65_536, 65_537, 300_000, 2_500_000][rng.random_range(0..7)];
            let sent = text.slice(number as usize..).slice(..length);
            let piece = rng.random_range(500..200_000);
            let pieces: Vec<_> = sent
                .chunks(piece)
                .map(|piece| sent.slice_ref(piece))
                .collect();
            let pause = Duration::from_millis(rng.random_range(0..3));
            let pieces = stream::iter(pieces).then(move |piece| async move {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                Ok(Frame::data(piece))
            });
            let body = if rng.random() {
                full(sent.clone())
            } else {
                frames(pieces)
            };
            let hint = body.size_hint().exact();
            let response = tunnel.send(POD, request("POST /", body)).await;
            let mut body = response.unwrap().into_body();
            assert!(
                length == 0 || body.size_hint().exact() == hint,
                "seed {seed}"
            );
            if rng.random_ratio(1, 4) {
                return drop(body.frame().await);
            }
            sleep(Duration::from_millis(rng.random_range(0..50))).await;
            assert!(
                body.collect().await.unwrap().to_bytes() == sent,
                "seed {seed}"
            );
        };
        timeout(50 * SECOND, join_all((0..24).map(exchange)))
            .await
            .unwrap();
        // Only a link without streams closes.
        sleep(80 * SECOND).await;
        assert!(agent.links.lock()[0].is_finished(), "seed {seed}");
        assert_eq!(call(&tunnel, "POST /").await, "abc");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_stalls_holds_one_window_and_blocks_no_other_request() {
    let (tunnel, _, pod) = start();
    let response = tunnel.send(POD, request("GET /endless", empty())).await;
    let mut body = response.unwrap().into_body();
    sleep(SECOND).await;
    assert!(pod.produced.load(SeqCst) < 70_000);
    let mut read = 0;
    while read < 8 << 20 {
        read += body
            .frame()
            .await
            .unwrap()
            .unwrap()
            .into_data()
            .unwrap()
            .len();
    }
    sleep(100 * SECOND).await;
    let buffered = pod.produced.load(SeqCst) - read;
    assert!((500_000..1_100_000).contains(&buffered), "{buffered}");
    assert_eq!(call(&tunnel, "POST /").await, "abc");
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_cancels_the_handler_and_both_bodies() {
    let (tunnel, _, pod) = start();
    let (sender, items) = mpsc::unbounded();
    let pending = timeout(
        2 * SECOND,
        tunnel.send(POD, request("POST /slow", frames(items))),
    );
    let streaming = tunnel.send(POD, request("GET /endless", empty()));
    let active = || Arc::strong_count(&pod.active) - 1;
    let (pending, streaming, ()) =
        tokio::join!(pending, streaming, soon(|| assert_eq!(active(), 2)));
    assert!(pending.is_err());
    drop(streaming);
    sleep(SECOND).await;
    assert_eq!(active(), 0);
    assert!(sender.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_failure_ends_only_its_own_request() {
    let (tunnel, agent, _) = start();
    let interrupted = "broken body: the exchange with the other node was interrupted";
    for (line, expect) in [
        ("POST /refuse", "retry abc"),
        ("POST /panic", "failed"),
        ("GET /large-head", "failed"),
        ("GET /broken", interrupted),
    ] {
        assert_eq!(call(&tunnel, line).await, expect, "{line}");
    }
    let data = || Ok(Frame::data("abc".into()));
    for (line, body, expect) in [
        ("POST /refuse", frames(stream::iter([data()])), "retry abc"),
        (
            "POST /",
            frames(stream::iter([data(), Err("failed".into())])),
            interrupted,
        ),
    ] {
        assert_eq!(
            outcome(&tunnel, request(line, body)).await,
            expect,
            "{line}"
        );
    }
    let no_host = Request::get("/").body(empty()).unwrap();
    assert_eq!(outcome(&tunnel, no_host).await, "failed");
    assert_eq!(call(&tunnel, "POST /").await, "abc");
    assert_eq!(agent.upgrades.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_refused_upload_of_any_size_and_pace_can_go_to_another_endpoint() {
    let (tunnel, _agent, _) = start();
    for length in [3, 65_536, 65_537, 1_000_000] {
        let text = String::from_iter(('a'..='z').cycle().take(length));
        let parts = |size| {
            let parts = text.as_bytes().chunks(size).map(Bytes::copy_from_slice);
            stream::iter(Vec::from_iter(parts.map(Frame::data).map(Ok)))
        };
        let slow = parts(30_000).then(|part| async move {
            sleep(SECOND).await;
            part
        });
        for body in [
            full(text.clone()),
            frames(parts(1024)),
            frames(parts(50_000)),
            frames(slow),
        ] {
            let outcome = outcome(&tunnel, request("POST /refuse", body)).await;
            assert!(
                outcome == format!("retry {text}"),
                "{length}: {outcome:.20}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn policies_see_the_senders_labels_and_end_an_exchange_in_progress() {
    let (tunnel, agent, _) = start();
    let policies = agent.net.policies();
    policies.enter(PodIdentity::new(
        ("shop", "web"),
        POD.ip(),
        &BTreeMap::new(),
        Vec::new(),
    ));
    let allow = |app: &str| {
        let policy = json!({"metadata": {"namespace": "shop", "name": "p"},
            "spec": {"podSelector": {}, "policyTypes": ["Ingress"],
                "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": app}}}]}]}});
        policies
            .apply(&serde_json::from_value(policy).unwrap())
            .unwrap();
    };
    let from = |app: &str, line: &str| {
        let labels = BTreeMap::from([("app".to_owned(), app.to_owned())]);
        let pod = PodIdentity::new(
            ("shop", "client"),
            [10, 128, 0, 2].into(),
            &labels,
            Vec::new(),
        );
        let mut request = request(line, full("abc"));
        sent_by(&mut request, Peer::Pod(Arc::new(pod)));
        request
    };
    allow("a");
    for (app, expect) in [("a", "abc"), ("b", "denied"), ("a", "abc")] {
        assert_eq!(outcome(&tunnel, from(app, "GET /")).await, expect, "{app}");
    }
    assert_eq!(call(&tunnel, "GET /").await, "denied");
    let (revoked, ()) = tokio::join!(
        outcome(&tunnel, from("a", "GET /slow")),
        soon(|| allow("b"))
    );
    assert_eq!(revoked, "denied");
}

#[tokio::test(start_paused = true)]
async fn when_the_node_is_gone_only_safe_requests_are_sent_again() {
    for (fault, seconds) in [("dies", 1..2), ("pauses", 15..21), ("is lost", 1..2)] {
        let (tunnel, agent, _) = start();
        let began = Instant::now();
        let inject = soon(|| match fault {
            "dies" => agent.links.lock()[0].abort(),
            "pauses" => agent.is_paused.store(true, SeqCst),
            _ => tunnel.close(),
        });
        let (get, post, ()) = tokio::join!(
            call(&tunnel, "GET /slow"),
            call(&tunnel, "POST /slow"),
            inject
        );
        assert_eq!([get, post], ["retry abc", "failed"], "{fault}");
        assert!(seconds.contains(&began.elapsed().as_secs()), "{fault}");
        agent.is_paused.store(false, SeqCst);
        let expect = if fault == "is lost" {
            "retry abc"
        } else {
            "abc"
        };
        assert_eq!(call(&tunnel, "POST /").await, expect, "{fault}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_to_an_unreachable_node_share_one_timeout_and_come_back_whole() {
    let (tunnel, agent, _) = start();
    agent.is_down.store(true, SeqCst);
    let (began, long) = (Instant::now(), "a".repeat(100_000));
    let calls = (0..5).map(|_| outcome(&tunnel, request("POST /", full(long.clone()))));
    assert!(join_all(calls).await == vec![format!("retry {long}"); 5]);
    assert_eq!(
        (began.elapsed().as_secs(), agent.upgrades.load(SeqCst)),
        (10, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_of_an_earlier_release_gets_http2_until_it_is_upgraded() {
    let (tunnel, agent, _) = start();
    let counts = || (agent.upgrades.load(SeqCst), agent.posts.load(SeqCst));
    agent.is_old.store(true, SeqCst);
    for _ in 0..3 {
        assert_eq!(call(&tunnel, "POST /").await, "abc");
    }
    assert_eq!(counts(), (1, 3));
    agent.is_old.store(false, SeqCst);
    sleep(31 * SECOND).await;
    assert_eq!(call(&tunnel, "POST /").await, "abc");
    assert_eq!(counts(), (2, 3));
}

#[tokio::test(start_paused = true)]
async fn a_full_link_is_followed_by_another_and_a_large_head_uses_http2() {
    let (tunnel, agent, _) = start();
    let calls = join_all((0..1030).map(|_| call(&tunnel, "POST /slow"))).await;
    assert!(calls.iter().all(|body| body == "late"));
    assert_eq!(agent.upgrades.load(SeqCst), 2);
    let pieces = ["a", "b", "c"].map(|piece| Ok(Frame::data(piece.into())));
    let mut large = request("POST /", frames(stream::iter(pieces)));
    large
        .headers_mut()
        .insert("x-large", "a".repeat(90_000).try_into().unwrap());
    assert_eq!(outcome(&tunnel, large).await, "abc");
    assert_eq!(agent.posts.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn callers_that_stop_polling_block_no_other_request() {
    let (tunnel, _agent, _) = start();
    assert_eq!(call(&tunnel, "POST /").await, "abc");
    // Together they exceed the link's send buffer several times.
    let large = || Box::pin(tunnel.send(POD, request("POST /slow", full(vec![0; 60_000]))));
    let mut stalled: Vec<_> = (0..40).map(|_| large()).collect();
    for call in &mut stalled {
        assert!(futures::poll!(call).is_pending());
    }
    assert_eq!(call(&tunnel, "POST /").await, "abc");
    sleep(SECOND).await;
    let body = "x".repeat(60_000);
    assert_eq!(
        outcome(&tunnel, request("POST /", full(body.clone()))).await,
        body
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_completes_accepted_requests_and_refuses_those_in_flight() {
    let (tunnel, agent, _) = start();
    let crossing = async {
        sleep(SECOND).await;
        // The client learns of the shutdown only after it has sent the request.
        agent.is_paused.store(true, SeqCst);
        agent.shutdown.cancel();
        sleep(SECOND).await;
        let resume = soon(|| agent.is_paused.store(false, SeqCst));
        tokio::join!(call(&tunnel, "POST /"), resume).0
    };
    let (accepted, crossing) = tokio::join!(call(&tunnel, "POST /slow"), crossing);
    assert_eq!([accepted, crossing], ["late", "retry abc"]);
    sleep(SECOND / 10).await;
    assert!(agent.links.lock()[0].is_finished());
}

fn from_namespace(namespace: &str, line: &str, body: Body) -> Request<Body> {
    let pod = PodIdentity::new(
        (namespace, "client"),
        [10, 128, 0, 2].into(),
        &BTreeMap::new(),
        Vec::new(),
    );
    let mut request = request(line, body);
    sent_by(&mut request, Peer::Pod(Arc::new(pod)));
    request
}

async fn assert_another_namespace_is_served(tunnel: &Tunnel) {
    let body = "x".repeat(300_000);
    assert!(
        outcome(
            tunnel,
            from_namespace("quiet", "POST /", full(body.clone()))
        )
        .await
            == body
    );
}

#[tokio::test(start_paused = true)]
async fn an_application_gets_only_its_share_of_streams_and_unread_responses() {
    for (line, is_old, expect) in [
        ("GET /events", false, 16_384..26_000),
        ("GET /download", false, 2_024..3_000),
        ("GET /events", true, 750..751),
    ] {
        let (tunnel, agent, _) = start();
        agent.is_old.store(is_old, SeqCst);
        let open = async || {
            tunnel
                .send(POD, from_namespace("greedy", line, empty()))
                .await
                .unwrap()
        };
        let mut held = Vec::new();
        while held.len() < expect.end && open().await.status() == 200 {
            let responses = join_all((0..30).map(|_| open())).await;
            held.extend(
                responses
                    .into_iter()
                    .filter(|response| response.status() == 200),
            );
        }
        assert!(expect.contains(&held.len()), "{line}: {}", held.len());
        assert!(open().await.headers().contains_key("retry-after"));
        assert_another_namespace_is_served(&tunnel).await;
        drop(held);
        assert_eq!(open().await.status(), 200, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn bodies_that_arrive_beyond_the_share_of_unread_bytes_are_interrupted() {
    let (tunnel, ..) = start();
    let mut echoes = Vec::new();
    for _ in 0..3_100 {
        let (sender, items) = mpsc::unbounded();
        let response = tunnel
            .send(POD, from_namespace("greedy", "POST /", frames(items)))
            .await;
        echoes.push((sender, response.unwrap().into_body()));
    }
    for (sender, _) in &echoes {
        sender
            .unbounded_send(Ok(Frame::data(Bytes::from_static(&[7; 64 << 10]))))
            .unwrap();
    }
    sleep(SECOND).await;
    assert_another_namespace_is_served(&tunnel).await;
    let read = join_all(echoes.iter_mut().map(|(_, body)| body.frame())).await;
    assert_eq!(read.iter().flatten().flatten().count(), 3_072);
}

#[test]
fn a_batch_outlasts_the_runtimes_checks_for_io() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .event_interval(1)
        .enable_time()
        .start_paused(true)
        .build();
    runtime.unwrap().block_on(async {
        let (tunnel, agent, _) = start();
        let tunnel = Arc::new(tunnel);
        let _open = tunnel.send(POD, request("GET /events", empty())).await;
        agent.writes.store(0, SeqCst);
        // One request arrives in each pass through the run queue.
        let calls = tokio::spawn(async move {
            let mut calls = Vec::new();
            for _ in 0..32 {
                let tunnel = tunnel.clone();
                calls.push(tokio::spawn(async move { call(&tunnel, "POST /").await }));
                tokio::task::yield_now().await;
            }
            join_all(calls).await
        });
        assert!(
            calls
                .await
                .unwrap()
                .into_iter()
                .all(|body| body.unwrap() == "abc")
        );
        let writes = agent.writes.load(SeqCst);
        assert!(writes <= 6, "{writes}");
    });
}
