//! Tests on paused time, in which the test plays the API server.

use bytes::Bytes;
use euston_api::keyvalue::{
    BATCH_MEDIA_TYPE, BATCH_PATH, Batch, BatchResponse, CallFailure, CallOutcome, CallResult, Get,
    MEDIA_TYPE, Pair, Set, path,
};
use euston_link::Lockstep;
use futures::FutureExt;
use http::{Request, Response};
use http_body_util::BodyExt;
use kube::client::Body;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::batcher::{BATCHED_BYTES_MAX, DELAY_MAX, SUSPENSION};
use super::links::{AGE_MAX, DIAL_INTERVAL, PATIENCE};
use super::*;

type Guest = JoinHandle<Result<CallResponse, CallError>>;

struct Fixture {
    calls: Arc<Calls>,
    requests: mpsc::Receiver<Received>,
}

/// A request. Dropping it breaks the connection.
struct Received {
    path: String,
    body: Bytes,
    reply: oneshot::Sender<Response<Body>>,
}

impl Fixture {
    fn new() -> Self {
        let (sender, requests) = mpsc::channel(1_000);
        let service = tower::service_fn(move |request: Request<Body>| {
            let sender = sender.clone();
            async move {
                let path = request.uri().path().to_owned();
                let body = request.into_body().collect().await.unwrap().to_bytes();
                let (reply, response) = oneshot::channel();
                let _ = sender.send(Received { path, body, reply }).await;
                response.await
            }
        });
        let calls = Calls::new(kube::Client::new(service, "default"));
        Fixture { calls, requests }
    }

    /// Starts a call. Tests tell calls apart by their buckets.
    fn start(&self, namespace: &'static str, bucket: &'static str, verb: Verb) -> Guest {
        let calls = self.calls.clone();
        tokio::spawn(async move { calls.call(namespace, bucket, verb).await })
    }

    fn get(&self, bucket: &'static str) -> Guest {
        self.start("a", bucket, Verb::Get(Get::default()))
    }

    fn set(&self, bucket: &'static str) -> Guest {
        self.start("a", bucket, set(1))
    }

    async fn next(&mut self) -> Received {
        let request = timeout(CALL_TIMEOUT, self.requests.recv()).await;
        request.expect("a request").unwrap()
    }

    async fn batch(&mut self, buckets: &[&str]) -> Received {
        let request = self.next().await;
        assert_eq!(request.buckets(), buckets);
        request
    }

    async fn single(&mut self, bucket: &str) -> Received {
        let request = self.next().await;
        assert_eq!(request.path, path("a", bucket));
        request
    }

    /// Returns the servers' ends of the links that the node opens, with the servers' numbers.
    fn offer_links(&self) -> mpsc::Receiver<(Lockstep, usize)> {
        let (sender, links) = mpsc::channel(10);
        self.calls.use_links(Box::new(move |server| {
            let (near, far) = tokio::io::duplex(4096);
            let accepted = sender.try_send((Lockstep::new(far), server)).ok();
            let link = accepted.map(|()| Lockstep::new(near));
            sleep(DELAY_MAX / 2).map(|()| Ok(link)).boxed()
        }));
        links
    }

    async fn assert_posted(&mut self, guest: Guest) {
        self.batch(&["b"]).await.results(200, &[ok(1)]);
        assert_eq!(number(guest).await, 1);
        // Until a new link is open.
        sleep(DELAY_MAX).await;
    }

    async fn assert_no_request(&mut self) {
        let request = timeout(CALL_TIMEOUT * 2, self.requests.recv()).await;
        assert!(request.is_err(), "an unexpected request");
    }
}

impl Received {
    fn buckets(&self) -> Vec<String> {
        assert_eq!(self.path, BATCH_PATH);
        let calls = Batch::decode(self.body.clone()).unwrap().calls;
        calls.into_iter().map(|call| call.bucket).collect()
    }

    fn respond(self, status: u16, media_type: &str, body: Vec<u8>) {
        let response = Response::builder()
            .status(status)
            .header("content-type", media_type);
        let _ = self.reply.send(response.body(Body::from(body)).unwrap());
    }

    fn results(self, status: u16, outcomes: &[Option<CallOutcome>]) {
        let results = outcomes.iter().cloned();
        let results = results.map(|outcome| CallResult { outcome }).collect();
        let body = BatchResponse { results }.encode_to_vec();
        self.respond(status, BATCH_MEDIA_TYPE, body);
    }

    fn answer(self, number: i64) {
        self.respond(200, MEDIA_TYPE, answer(number).encode_to_vec());
    }

    fn reject(self, status: u16) {
        self.respond(status, "application/json", br#"{"message":"no"}"#.into());
    }
}

fn set(bytes: usize) -> Verb {
    let (key, value) = ("k".to_owned(), vec![0; bytes].into());
    let pairs = vec![Pair { key, value }];
    Verb::Set(Set { pairs })
}

fn answer(number: i64) -> CallResponse {
    CallResponse {
        number,
        ..CallResponse::default()
    }
}

fn ok(number: i64) -> Option<CallOutcome> {
    Some(CallOutcome::Response(answer(number)))
}

fn failed(code: u32) -> Option<CallOutcome> {
    let message = "no".to_owned();
    Some(CallOutcome::Failure(CallFailure { code, message }))
}

async fn number(guest: Guest) -> i64 {
    guest.await.unwrap().unwrap().number
}

async fn error(guest: Guest) -> String {
    guest.await.unwrap().unwrap_err().to_string()
}

#[tokio::test(start_paused = true)]
async fn a_lone_call_leaves_at_once_and_later_ones_share_the_next_batch() {
    let mut node = Fixture::new();
    let began = Instant::now();
    let first = node.get("x");
    let in_flight = node.batch(&["x"]).await;
    assert_eq!(began.elapsed(), Duration::ZERO);
    let second = node.get("y");
    sleep(DELAY_MAX / 5).await;
    let third = node.start("other", "z", Verb::Get(Get::default()));
    sleep(DELAY_MAX / 5).await;
    in_flight.results(200, &[ok(1)]);
    node.batch(&["y", "z"]).await.results(200, &[ok(2), ok(3)]);
    assert!(began.elapsed() < DELAY_MAX);
    for (guest, expect) in [(first, 1), (second, 2), (third, 3)] {
        assert_eq!(number(guest).await, expect);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_write_delays_neither_reads_nor_other_namespaces() {
    let mut node = Fixture::new();
    let began = Instant::now();
    let slow = node.set("slow");
    let in_flight = node.batch(&["slow"]).await;
    let read = node.get("read");
    node.batch(&["read"]).await.results(200, &[ok(1)]);
    let other = node.start("other", "write", set(1));
    node.batch(&["write"]).await.results(200, &[ok(2)]);
    assert_eq!((number(read).await, number(other).await), (1, 2));
    assert_eq!(began.elapsed(), Duration::ZERO);

    // The next write of its own namespace waits, but not for long.
    let next = node.set("next");
    node.batch(&["next"]).await.results(200, &[ok(3)]);
    assert_eq!((number(next).await, began.elapsed()), (3, DELAY_MAX));
    in_flight.results(200, &[ok(4)]);
    assert_eq!(number(slow).await, 4);
}

#[tokio::test(start_paused = true)]
async fn each_write_of_a_batch_has_its_own_outcome() {
    let mut node = Fixture::new();
    let buckets = ["done", "denied", "lost", "busy", "omitted", "newer"];
    let [done, denied, lost, busy, omitted, newer] = buckets.map(|bucket| node.set(bucket));
    let omit = Some(CallOutcome::Omitted(()));
    let outcomes = [ok(1), failed(403), failed(503), failed(429), omit, None];
    node.batch(&buckets).await.results(503, &outcomes);
    node.single("omitted").await.answer(2);
    node.batch(&["busy"]).await.results(200, &[ok(3)]);
    node.assert_no_request().await;
    for (guest, expect) in [(done, 1), (omitted, 2), (busy, 3)] {
        assert_eq!(number(guest).await, expect);
    }
    assert_eq!(error(denied).await, "no");
    for guest in [lost, newer] {
        let why = error(guest).await;
        assert!(why.ends_with("may or may not have been applied"), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_reached_no_server_is_retried_for_the_time_of_a_restart() {
    let refuse = |_: Request<Body>| async {
        Err::<Response<Body>, _>(euston_client::errors::Unsent("refused".into()))
    };
    let calls = Calls::new(kube::Client::new(tower::service_fn(refuse), "default"));
    let began = Instant::now();
    let outcome = calls.call("a", "b", set(1)).await;
    assert!(
        matches!(outcome, Err(CallError::NotApplied(_))),
        "{outcome:?}"
    );
    assert_eq!(began.elapsed().as_secs(), UNREACHABLE_MAX.as_secs());
}

#[tokio::test(start_paused = true)]
async fn after_an_unknown_outcome_reads_are_retried_and_writes_are_not() {
    let faults: [fn(Received); 5] = [
        drop,
        |request| request.reject(503),
        |request| request.respond(200, "text/html", Vec::new()),
        |request| request.respond(200, BATCH_MEDIA_TYPE, vec![0xff]),
        |request| request.results(200, &[ok(1), ok(2)]),
    ];
    for fault in faults {
        let mut node = Fixture::new();
        let read = node.get("x");
        fault(node.batch(&["x"]).await);
        node.batch(&["x"]).await.results(200, &[ok(7)]);
        assert_eq!(number(read).await, 7);
        let write = node.set("x");
        fault(node.batch(&["x"]).await);
        node.assert_no_request().await;
        let result = write.await.unwrap();
        assert!(matches!(result, Err(CallError::MaybeApplied(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_without_a_response_may_have_been_applied() {
    let mut node = Fixture::new();
    let write = node.set("x");
    let in_flight = node.batch(&["x"]).await;
    node.assert_no_request().await;
    let expect = CallError::MaybeApplied(request::timeout_message());
    assert_eq!(write.await.unwrap(), Err(expect));
    assert!(in_flight.reply.is_closed());
    assert_eq!(node.calls.slots.free(), CALLS_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_server_without_batches_gets_single_calls_for_a_while() {
    for status in [403, 404] {
        let mut node = Fixture::new();
        let first = node.set("x");
        node.batch(&["x"]).await.reject(status);
        node.single("x").await.answer(1);
        let second = node.get("y");
        node.single("y").await.answer(2);
        sleep(SUSPENSION).await;
        let third = node.get("z");
        // An overloaded server does not suspend batches.
        node.batch(&["z"]).await.reject(429);
        node.batch(&["z"]).await.results(200, &[ok(3)]);
        for (guest, expect) in [(first, 1), (second, 2), (third, 3)] {
            assert_eq!(number(guest).await, expect);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn large_calls_are_sent_alone_and_oversized_ones_not_at_all() {
    let mut node = Fixture::new();
    let oversized = node.start("a", "x", set(2 << 20));
    let large = node.start("a", "y", set(BATCHED_BYTES_MAX));
    node.single("y").await.answer(1);
    assert_eq!(number(large).await, 1);
    assert!(error(oversized).await.contains("has 2097152 bytes"));
    node.assert_no_request().await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_is_not_sent_or_keeps_its_slot_while_in_flight() {
    let mut node = Fixture::new();
    let sent = [(); 63].map(|()| node.set("x"));
    let in_flight = node.batch(&["x"; 63]).await;
    let queued = node.set("x");
    sleep(DELAY_MAX / 5).await;
    sent.iter().chain([&queued]).for_each(JoinHandle::abort);
    let _later = [node.set("x"), node.set("x")];
    let _next = node.batch(&["x"]).await;
    sleep(DELAY_MAX * 10).await;
    assert!(node.requests.is_empty());
    drop(in_flight);
    node.batch(&["x"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_stalled_runtime_holds_up_no_call_from_another() {
    let mut node = Fixture::new();
    let stalled = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let calls = node.calls.clone();
    let mut call = Box::pin(calls.call("a", "stalled", Verb::Get(Get::default())));
    {
        let _context = stalled.enter();
        assert!(call.as_mut().now_or_never().is_none());
    }
    let read = node.get("x");
    node.batch(&["x"]).await.results(200, &[ok(1)]);
    assert_eq!(number(read).await, 1);
    stalled.shutdown_background();
}

#[tokio::test(start_paused = true)]
async fn a_bucket_with_unanswered_calls_leaves_slots_to_others() {
    let mut node = Fixture::new();
    let _flood = [(); 2 * CALLS_MAX].map(|()| node.set("x"));
    let _unanswered = node.batch(&["x"; 64]).await;
    sleep(DELAY_MAX * 10).await;
    let quiet = node.start("b", "y", set(1));
    node.batch(&["y"]).await.results(200, &[ok(1)]);
    assert_eq!(number(quiet).await, 1);
}

#[tokio::test(start_paused = true)]
async fn reads_use_a_link_until_it_is_old_and_writes_never_do() {
    let mut node = Fixture::new();
    let mut links = node.offer_links();
    node.assert_posted(node.get("b")).await;
    let (mut link, _) = links.try_recv().unwrap();
    for expect in [2, 3] {
        node.assert_posted(node.set("b")).await;
        let guest = node.get("b");
        let frame = timeout(PATIENCE, link.receive(4096))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(Batch::decode(frame).unwrap().calls.len(), 1);
        let results = vec![CallResult {
            outcome: ok(expect),
        }];
        link.send(&BatchResponse { results }.encode_to_vec())
            .await
            .unwrap();
        assert_eq!(number(guest).await, expect);
    }
    sleep(AGE_MAX).await;
    node.assert_posted(node.get("b")).await;
    assert!(link.receive(4096).await.is_err() && links.try_recv().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_read_on_a_failing_link_is_posted_and_the_next_server_gets_a_link() {
    let mut node = Fixture::new();
    let (mut links, mut servers) = (node.offer_links(), Vec::new());
    for failure in ["closed", "garbled", "silent"] {
        node.assert_posted(node.get("b")).await;
        let (mut link, server) = links.try_recv().unwrap();
        servers.push(server);
        match failure {
            "closed" => drop(link),
            "garbled" => link.send(b"").await.unwrap(),
            _ => {}
        }
        let began = Instant::now();
        node.assert_posted(node.get("b")).await;
        assert_eq!(began.elapsed() >= PATIENCE, failure == "silent");
        assert!(links.is_empty());
        sleep(DIAL_INTERVAL).await;
    }
    assert_eq!(servers, Vec::from_iter(servers[0]..servers[0] + 3));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_read_closes_its_link_so_that_no_other_gets_its_result() {
    let mut node = Fixture::new();
    let mut links = node.offer_links();
    node.assert_posted(node.get("b")).await;
    let ((mut link, _), guest) = (links.try_recv().unwrap(), node.get("b"));
    timeout(PATIENCE, link.receive(4096))
        .await
        .unwrap()
        .unwrap();
    guest.abort();
    assert!(
        timeout(PATIENCE, link.receive(4096))
            .await
            .unwrap()
            .is_err()
    );
    node.assert_posted(node.get("b")).await;
}
