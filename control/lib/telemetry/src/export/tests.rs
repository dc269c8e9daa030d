//! The exporter against a collector on loopback.

use super::*;
use crate::Counts;
use crate::config::Config;
use crate::logs::Line;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use parking_lot::Mutex;
use prost::Message;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::net::TcpListener;
use tokio::time::sleep;
use tracing::subscriber::DefaultGuard;

const PATIENCE: Duration = Duration::from_secs(60);
const QUICK: Policy = Policy {
    attempts: 3,
    first: Duration::from_millis(1),
    ..RETRIES
};

/// `None` closes the connection without a response.
type Reply = Option<Response<Full<Bytes>>>;

fn reply(status: u16, retry_after: Option<&str>, body: Vec<u8>) -> Reply {
    let mut response = Response::builder().status(status);
    if let Some(seconds) = retry_after {
        response = response.header("retry-after", seconds);
    }
    Some(response.body(body.into()).unwrap())
}

fn partial(rejected_log_records: i64, message: &str) -> Reply {
    let partial_success = Some(ExportLogsPartialSuccess {
        rejected_log_records,
        error_message: message.into(),
    });
    reply(
        200,
        None,
        ExportLogsServiceResponse { partial_success }.encode_to_vec(),
    )
}

fn lines(body: &[u8]) -> Vec<String> {
    let resources = ExportLogsServiceRequest::decode(body)
        .unwrap()
        .resource_logs;
    let scopes = resources.into_iter().flat_map(|one| one.scope_logs);
    let records = scopes.flat_map(|one| one.log_records);
    let texts = records.map(|one| match one.body.unwrap().value {
        Some(Value::StringValue(text)) => text,
        other => panic!("{other:?}"),
    });
    texts.collect()
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

type Requests = Arc<Mutex<Vec<(Instant, Vec<String>)>>>;

struct Fixture {
    queue: Queue<Line>,
    requests: Requests,
    log: Log,
    _subscriber: DefaultGuard,
}

impl Fixture {
    /// The collector takes 50 ms for each request. It sends `replies`, and then accepts everything.
    async fn new(variables: &[(&str, &str)], replies: Vec<Reply>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Requests::default();
        let shared = (requests.clone(), Arc::new(Mutex::new(replies.into_iter())));
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let (requests, replies) = shared.clone();
            async move {
                let body = request.into_body().collect().await.unwrap().to_bytes();
                requests.lock().push((Instant::now(), lines(&body)));
                sleep(Duration::from_millis(50)).await;
                let next = replies.lock().next();
                let next = next.unwrap_or_else(|| reply(200, None, Vec::new()));
                next.ok_or_else(|| std::io::Error::other("no response"))
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = hyper::server::conn::http1::Builder::new();
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        let common = [
            ("EXPORTER_OTLP_ENDPOINT", &*url),
            ("BLRP_SCHEDULE_DELAY", "1"),
        ];
        let all = common.iter().chain(variables);
        let all = all.map(|(name, value)| (format!("OTEL_{name}"), value.to_string()));
        let signal = Config::parse(all.collect()).unwrap().logs.unwrap();
        let log = Log::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false);
        let subscriber = subscriber.with_writer(move || writer.clone()).finish();
        Self {
            queue: Queue::new(&signal),
            requests,
            log,
            _subscriber: tracing::subscriber::set_default(subscriber),
        }
    }

    fn push(&self, texts: impl IntoIterator<Item = impl ToString>) {
        for text in texts {
            let (at, stream, text) = (SystemTime::now(), "stdout", text.to_string());
            self.queue
                .push(Source::node("n"), Line { at, stream, text });
        }
    }

    /// Exports until `is_done`, and then shuts down.
    async fn export(&self, is_done: impl Fn(Counts) -> bool) -> Counts {
        let client = Client::new(&self.queue.signal, &|_| Err(String::new())).unwrap();
        let close = async {
            while !is_done(self.queue.tally.counts()) {
                sleep(Duration::from_millis(5)).await;
            }
            self.queue.control.close();
        };
        let process = Pairs::new();
        let run = Exporter::new(&self.queue, client, QUICK).run(&process);
        let ended = timeout(PATIENCE, async { tokio::join!(run, close) }).await;
        let counts = self.queue.tally.counts();
        assert!(ended.is_ok(), "{counts:?}");
        counts
    }

    fn received(&self) -> Vec<String> {
        let requests = self.requests.lock();
        requests.iter().flat_map(|one| one.1.clone()).collect()
    }

    fn warnings(&self, words: &str) -> usize {
        let log = String::from_utf8(self.log.0.lock().clone()).unwrap();
        let lines = log.lines().filter(|line| line.contains("WARN"));
        lines.filter(|line| line.contains(words)).count()
    }
}

fn settled(total: u64) -> impl Fn(Counts) -> bool {
    move |c| c.exported + c.queue_full + c.export_failed + c.rejected == total
}

const SINGLY: [(&str, &str); 1] = [("BLRP_MAX_EXPORT_BATCH_SIZE", "1")];

/// The exporters run in a child process, which has the variable. The parent's collector is their proxy.
#[tokio::test]
async fn exports_use_the_proxy_except_to_loopback() {
    const NAME: &str = "export::tests::exports_use_the_proxy_except_to_loopback";
    let local = Fixture::new(&[], Vec::new()).await;
    if std::env::var_os("EUSTON_TEST_CHILD").is_some() {
        let endpoint = [("EXPORTER_OTLP_ENDPOINT", "http://collector.invalid")];
        let remote = Fixture::new(&endpoint, Vec::new()).await;
        for (fixture, line) in [(&local, "direct"), (&remote, "proxied")] {
            fixture.push([line]);
            assert_eq!(fixture.export(settled(1)).await.exported, 1, "{line}");
        }
        return;
    }
    let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
    child.arg(NAME).env_clear().env("EUSTON_TEST_CHILD", "1");
    child.env("HTTP_PROXY", &local.queue.signal.endpoint);
    assert!(child.status().await.unwrap().success());
    assert_eq!(local.received(), ["proxied"]);
}

#[tokio::test]
async fn a_burst_of_10000_lines_reaches_a_slow_collector_in_order() {
    let fixture = Fixture::new(&[], Vec::new()).await;
    let burst: Vec<_> = (0..10_000).map(|number| number.to_string()).collect();
    fixture.push(&burst);
    assert_eq!(fixture.export(settled(10_000)).await.exported, 10_000);
    assert!(fixture.received() == burst);
    assert_eq!(fixture.warnings(""), 0);
}

#[tokio::test]
async fn requests_stay_below_1_mib_and_are_split_after_a_413() {
    let fixture = Fixture::new(&[], vec![reply(413, None, Vec::new())]).await;
    let burst: Vec<_> = (0..900).map(|number| format!("{number:3000}")).collect();
    fixture.push(&burst);
    assert_eq!(fixture.export(settled(900)).await.exported, 900);
    let refused = fixture.requests.lock().remove(0).1.len();
    assert!(refused * 3000 < 1 << 20, "{refused}");
    assert!(fixture.received() == burst);
    let requests = fixture.requests.lock();
    assert!(requests.iter().all(|one| one.1.len() <= refused / 2));
}

#[tokio::test]
async fn only_the_record_that_is_too_large_is_dropped() {
    let replies = [413, 413].map(|status| reply(status, None, Vec::new()));
    let fixture = Fixture::new(&[], replies.into()).await;
    fixture.push(["x".repeat(20_000), "small".into()]);
    let counts = fixture.export(settled(2)).await;
    assert_eq!((counts.export_failed, counts.exported), (1, 1));
    assert_eq!(fixture.warnings("413"), 1);
}

#[tokio::test]
async fn records_are_held_for_as_long_as_the_collector_requests() {
    let replies = vec![reply(429, Some("1"), Vec::new()), None];
    let fixture = Fixture::new(&SINGLY, replies).await;
    fixture.push(["a", "b"]);
    assert_eq!(fixture.export(settled(2)).await.exported, 2);
    assert_eq!(fixture.received(), ["a", "a", "a", "b"]);
    let requests = fixture.requests.lock();
    assert!(requests[1].0 - requests[0].0 >= Duration::from_secs(1));
    assert_eq!((fixture.warnings("429"), fixture.warnings("")), (1, 1));
}

#[tokio::test]
async fn a_batch_that_is_never_taken_is_dropped_and_the_next_one_still_waits() {
    let replies = [None, None, Some("1")].map(|wait| reply(503, wait, Vec::new()));
    let fixture = Fixture::new(&SINGLY, replies.into()).await;
    fixture.push(["a", "b"]);
    let counts = fixture.export(settled(2)).await;
    assert_eq!((counts.export_failed, counts.exported), (1, 1));
    assert_eq!(fixture.received(), ["a", "a", "a", "b"]);
    let requests = fixture.requests.lock();
    assert!(requests[3].0 - requests[2].0 >= Duration::from_secs(1));
    assert_eq!(fixture.warnings("dropping logs: their export failed"), 1);
}

#[tokio::test]
async fn shutdown_neither_waits_for_a_throttling_collector_nor_sends_to_it() {
    let fixture = Fixture::new(&SINGLY, vec![reply(429, Some("86400"), Vec::new())]).await;
    fixture.push(["a", "b"]);
    let counts = fixture.export(|_| fixture.warnings("429") > 0).await;
    assert_eq!(counts.export_failed, 2);
    assert_eq!(fixture.received(), ["a"]);
}

#[tokio::test]
async fn a_refused_batch_is_not_repeated_and_the_reason_is_logged() {
    let status = b"\x08\x03\x12\x07too old".to_vec();
    let fixture = Fixture::new(&SINGLY, vec![reply(400, None, status)]).await;
    fixture.push(["a", "b"]);
    assert_eq!(fixture.export(settled(2)).await.export_failed, 1);
    assert_eq!(fixture.received(), ["a", "b"]);
    assert_eq!(fixture.warnings("400 Bad Request: too old"), 1);
}

#[tokio::test]
async fn records_that_a_partial_success_rejects_are_counted_and_not_repeated() {
    let replies = vec![
        partial(2, "too long"),
        partial(99, ""),
        partial(0, "deprecated"),
    ];
    let fixture = Fixture::new(&[("BLRP_MAX_EXPORT_BATCH_SIZE", "3")], replies).await;
    fixture.push(0..9);
    let counts = fixture.export(settled(9)).await;
    assert_eq!((counts.rejected, counts.exported), (5, 4));
    assert_eq!(fixture.received().len(), 9);
    assert_eq!(
        (fixture.warnings("too long"), fixture.warnings("deprecated")),
        (1, 1)
    );
}

#[tokio::test]
async fn a_queue_is_limited_by_its_text_or_by_the_configured_size_and_warns_once() {
    let line = "x".repeat(16 << 10);
    let configured = [("BLRP_MAX_QUEUE_SIZE", "2050")];
    for (variables, capacity) in [(&[][..], 2048), (&configured[..], 2050)] {
        let fixture = Fixture::new(variables, Vec::new()).await;
        fixture.push(std::iter::repeat_n(&line, capacity + 3));
        assert_eq!(fixture.queue.tally.counts().queue_full, 3);
        assert_eq!(fixture.warnings("dropping logs: their queue is full"), 1);
        let taken = fixture.queue.take_batch().len();
        fixture.push(std::iter::repeat_n(&line, taken));
        assert_eq!(fixture.queue.len(), capacity);
    }
}
