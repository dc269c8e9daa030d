//! Containers that take their requests through `euston:process/server`.

use crate::common::{LONG, Recorder, ended, example, get, read, runtime, spec, until};
use bytes::Bytes;
use euston_sandbox::{
    Container, ContainerSpec, Entry, Exec, Extensions, HandleError, Input, Queue, ResidentSpec,
};
use futures::StreamExt;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

struct Server {
    container: Container,
    output: Arc<Recorder>,
}

impl Server {
    async fn start(workers: usize, change: impl FnOnce(&mut ContainerSpec)) -> Self {
        let output = Arc::default();
        let mut spec = spec(
            &example("resident").await.expect("the guest"),
            Entry::Http,
            &output,
        );
        change(&mut spec);
        let mut resident = ResidentSpec::default();
        resident.workers = workers.try_into().expect("a worker");
        let started = runtime().start_resident(vec![(spec, Extensions::default())], resident);
        let container = started.expect("it starts");
        assert!(container.listened(&[]).await);
        Self { container, output }
    }

    fn send(&self, path: &'static str) -> JoinHandle<Result<String, HandleError>> {
        let container = self.container.clone();
        tokio::spawn(async move { Ok(read(container.handle(get(path)).await?).await.1) })
    }

    async fn get(&self, path: &'static str) -> Result<String, HandleError> {
        self.send(path).await.expect("no panic")
    }

    async fn hold(&self) -> JoinHandle<Result<String, HandleError>> {
        let held = self.send("/hold");
        self.output.printed("/hold\n").await;
        held
    }
}

#[tokio::test]
async fn one_sandbox_serves_every_request_and_is_drained_before_its_stop() {
    let server = Server::start(1, |_| {}).await;
    for count in 1..=300 {
        assert_eq!(server.get("/count").await.unwrap(), count.to_string());
    }
    let held = server.hold().await;
    let queued = server.send("/count");
    until("it waits", || server.container.is_occupied()).await;
    tokio::join!(biased; server.container.stop(LONG), async { held.abort() });
    assert_eq!(queued.await.unwrap().unwrap(), "301");
    assert!(
        server
            .output
            .stdout()
            .ends_with("cancelled\n/count\nstopping after 301\n")
    );
    assert_eq!(ended(&server.container).await.code, 0);
    assert_eq!(server.container.usage().memory_bytes, 0);
}

#[tokio::test]
async fn workers_share_a_queue_and_each_gets_the_stop_signal() {
    let server = Server::start(3, |_| {}).await;
    let held = server.hold().await;
    assert_eq!(server.get("/").await.unwrap(), "four");
    held.abort();
    server.container.stop(LONG).await;
    let printed = server.output.stdout();
    assert_eq!(printed.matches("stopping").count(), 3);
    assert!(
        (0..3).all(|index| printed.contains(&format!("worker {index}"))),
        "{printed}"
    );
}

#[tokio::test]
async fn the_end_of_one_worker_ends_the_container_and_its_requests() {
    for (path, code, text) in [
        ("/trap", 134, "unreachable"),
        ("/exit", 3, "exit code 3"),
        ("/flood", 134, "is full"),
    ] {
        let server = Server::start(2, |_| {}).await;
        let held = server.hold().await;
        let _unread = server.container.handle(get(path)).await;
        let error = held.await.unwrap().unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
        assert_eq!(ended(&server.container).await.code, code);
    }
}

#[tokio::test]
async fn a_deadline_fails_one_request_unless_the_worker_never_returns() {
    let server = Server::start(1, |spec| spec.request_timeout = Duration::from_secs(2)).await;
    assert_eq!(server.get("/count").await.unwrap(), "1");
    assert!(matches!(
        server.get("/hold").await,
        Err(HandleError::Timeout(_))
    ));
    assert_eq!(server.get("/count").await.unwrap(), "2");
    assert!(matches!(
        server.get("/spin").await,
        Err(HandleError::Timeout(_))
    ));
    let exit = ended(&server.container).await;
    assert!(
        exit.code == 137 && exit.message.contains("took no request"),
        "{exit}"
    );
}

#[tokio::test]
async fn requests_that_are_shed_or_abandoned_never_run() {
    let server = Server::start(1, |spec| {
        spec.max_concurrent_requests = 2;
        spec.queue = Some(Queue {
            length: 0,
            patience: LONG,
        });
    })
    .await;
    let held = server.hold().await;
    let abandoned = server.send("/count");
    until("it waits", || server.container.queued() == 1).await;
    assert!(matches!(
        server.get("/count").await,
        Err(HandleError::Busy { .. })
    ));
    abandoned.abort();
    until("it has left", || server.container.queued() == 0).await;
    held.abort();
    assert_eq!(server.get("/count").await.unwrap(), "1");
}

#[tokio::test]
async fn a_body_larger_than_the_memory_limit_streams_both_ways() {
    let server = Server::start(1, |spec| spec.memory_limit_bytes = Some(4 << 20)).await;
    let chunk = |index: usize| vec![index as u8; index * 997];
    let frames = futures::stream::iter(0..200).then(move |index| async move {
        tokio::task::yield_now().await;
        Ok(Frame::data(Bytes::from(chunk(index))))
    });
    let request = get("/echo").map(|_| StreamBody::new(frames).boxed_unsync());
    let response = server.container.handle(request).await.unwrap();
    let echoed = response.into_body().collect().await.unwrap().to_bytes();
    assert!(echoed == Vec::from_iter((0..200).map(chunk)).concat());
}

#[tokio::test]
async fn heads_pass_unchanged_and_a_wrong_length_is_an_error() {
    let server = Server::start(1, |_| {}).await;
    let mut request = get("/head");
    request
        .headers_mut()
        .insert("traceparent", "t".try_into().unwrap());
    let (_, text) = read(server.container.handle(request).await.unwrap()).await;
    assert_eq!(text, "\nhost:guest\ntraceparent:t\n\ntraceparent:t\n");
    assert_eq!(server.get("/head").await.unwrap(), "\nhost:guest\n\n");
    assert_eq!(server.get("/length/4").await.unwrap(), "four");
    for path in ["/length/3", "/length/5", "/length/x"] {
        assert!(
            matches!(server.get(path).await, Err(HandleError::BadResponse(_))),
            "{path}"
        );
    }
    let mut request = get("/length/9");
    *request.method_mut() = http::Method::HEAD;
    let response = server.container.handle(request).await.unwrap();
    assert_eq!(response.headers()["content-length"], "9");
    assert_eq!(read(response).await.1, "");
}

#[tokio::test]
async fn exec_gets_its_whole_command_line_and_can_turn_echo_off() {
    let server = Server::start(1, |_| {}).await;
    let input = Input::terminal(&b"secret\n"[..]);
    let echo = input.echo().unwrap();
    assert!(echo.is_on());
    let (args, output) = (vec!["ask".into()], server.output.clone());
    let command = server
        .container
        .exec(Exec {
            args,
            input,
            output,
        })
        .unwrap();
    assert_eq!(ended(&command).await.code, 0);
    server.output.printed("7 bytes").await;
    assert!(!echo.is_on());
}

#[tokio::test]
async fn a_slow_client_holds_no_worker() {
    let server = Server::start(1, |_| {}).await;
    let half = Bytes::from_iter((0..2 << 20).map(|at: u32| (at % 251) as u8));
    let (sender, mut frames) = tokio::sync::mpsc::channel(1);
    let frames = futures::stream::poll_fn(move |cx| frames.poll_recv(cx));
    let mut request = get("/echo").map(|_| StreamBody::new(frames).boxed_unsync());
    let length = (2 * half.len()).into();
    request.headers_mut().insert("content-length", length);
    let container = server.container.clone();
    let response = tokio::spawn(async move { container.handle(request).await });
    for part in [half.clone(), Bytes::new(), Bytes::new()] {
        sender.send(Ok(Frame::data(part))).await.unwrap();
    }
    assert_eq!(server.get("/count").await.unwrap(), "1");
    assert!(!server.output.stdout().contains("/echo"));
    sender.send(Ok(Frame::data(half.clone()))).await.unwrap();
    drop(sender);
    let response = response.await.unwrap().unwrap();
    assert_eq!(server.get("/count").await.unwrap(), "2");
    server.container.stop(LONG).await;
    let echoed = response.into_body().collect().await.unwrap().to_bytes();
    assert!(echoed == [half.clone(), half].concat());
}

#[tokio::test]
async fn a_batch_of_responses_is_sent_although_the_next_request_never_ends() {
    for last in ["/spin", "/hold", "/trap"] {
        let server = Server::start(1, |_| {}).await;
        let requests = futures::stream::repeat("/count")
            .take(1000)
            .chain(futures::stream::iter([last; 8]));
        let responses = requests
            .map(|path| server.container.handle(get(path)))
            .buffer_unordered(32);
        let mut responses = std::pin::pin!(responses);
        let mut received = 0;
        let is_complete = |received| {
            let printed = server.output.stdout();
            printed.contains(last) && printed.matches("/count").count() == received
        };
        let all = async {
            while received < 900 || !is_complete(received) {
                let next = tokio::time::timeout(Duration::from_millis(20), responses.next()).await;
                received += usize::from(next.is_ok_and(|one| one.expect("a request").is_ok()));
            }
        };
        tokio::time::timeout(LONG, all).await.expect(last);
    }
}
