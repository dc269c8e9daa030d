//! A server and a command for WASI 0.3; README.md lists its paths.
//!
//! Handlers are `async`: one sandbox answers several requests at once, and what a handler leaves in
//! memory is still there for the next one, until the node replaces the sandbox.

mod shared;

use std::sync::atomic::{AtomicU32, Ordering};
use wasip3::clocks::monotonic_clock;
use wasip3::http::client;
use wasip3::http::types::{ErrorCode, Fields, Method, Request, Response, Scheme, Trailers};
use wasip3::wit_bindgen::{self, FutureReader, StreamReader, StreamResult, StreamWriter};
use wasip3::{wit_future, wit_stream};

/// The longest pause that a caller can ask for.
const MS_MAX: u64 = 60_000;
/// Bytes that are read from a body at once.
const CHUNK: usize = 64 << 10;

/// Requests that this sandbox has been given.
static REQUESTS: AtomicU32 = AtomicU32::new(0);
/// Those that it is working on.
static AT_ONCE: AtomicU32 = AtomicU32::new(0);

type TrailersLater = FutureReader<Result<Option<Trailers>, ErrorCode>>;

struct Streams;

wasip3::http::service::export!(Streams);
wasip3::cli::command::export!(Streams);

impl wasip3::exports::http::handler::Guest for Streams {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let number = REQUESTS.fetch_add(1, Ordering::Relaxed) + 1;
        let at_once = AT_ONCE.fetch_add(1, Ordering::Relaxed) + 1;
        let answer = answer(request, number, at_once).await;
        AT_ONCE.fetch_sub(1, Ordering::Relaxed);
        answer
    }
}

impl wasip3::exports::cli::run::Guest for Streams {
    /// Prints its arguments, one a line: through a stream, and one through Rust's `println`, which
    /// speaks WASI 0.2. Fails for `fail`.
    async fn run() -> Result<(), ()> {
        let words: Vec<String> = std::env::args().skip(1).collect();
        println!("{} words", words.len());
        let (mut lines, reader) = wit_stream::new();
        let printed = wasip3::cli::stdout::write_via_stream(reader);
        for word in &words {
            lines.write_all(format!("{word}\n").into_bytes()).await;
        }
        drop(lines);
        printed.await.map_err(drop)?;
        if words.iter().any(|word| word == "fail") {
            return Err(());
        }
        Ok(())
    }
}

async fn answer(request: Request, number: u32, at_once: u32) -> Result<Response, ErrorCode> {
    let target = request.get_path_with_query().unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let param = |name: &str| {
        query
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .find_map(|(key, value)| (key == name).then(|| value.to_owned()))
    };
    let count = |name, otherwise| {
        param(name)
            .and_then(|n| n.parse().ok())
            .unwrap_or(otherwise)
    };
    let ms = count("ms", 100).min(MS_MAX);
    let then_panic = param("then").as_deref() == Some("panic");
    match path {
        "/" => text(
            200,
            format!("request {number} of this sandbox, {at_once} at once\n"),
        ),
        "/healthz" => text(200, "ok\n".to_owned()),
        "/slow" => {
            monotonic_clock::wait_for(ms * 1_000_000).await;
            text(
                200,
                format!("slept {ms} ms as request {number}, {at_once} at once\n"),
            )
        }
        "/count" => match shared::one_more(&param("key").unwrap_or_default()) {
            Ok(sum) => text(200, format!("{sum}\n")),
            Err(error) => text(500, format!("{error:?}\n")),
        },
        "/echo" => echo(request),
        "/pass" => {
            let headers = Fields::new();
            let (body, trailers) = consume(request);
            Ok(Response::new(headers, Some(body), trailers).0)
        }
        "/upload" => upload(request).await,
        "/bytes" => Ok(bytes(count("n", 1 << 20), then_panic)),
        "/events" => events(number, count("n", 10), ms, then_panic),
        "/fetch" => {
            // Some clients escape what need not be.
            let url = param("url").unwrap_or_default();
            fetch(&url.replace("%3A", ":").replace("%2F", "/")).await
        }
        "/work" => {
            if param("ms").is_some() {
                monotonic_clock::wait_for(ms * 1_000_000).await;
            }
            let hash = (0..count("n", 0)).fold(1_u64, |hash, n| (hash ^ n).wrapping_mul(hash | 3));
            text(200, format!("{hash}\n"))
        }
        "/spin" => loop {
            std::hint::black_box(number);
        },
        "/hang" => std::future::pending().await,
        "/alloc" => {
            let memory = vec![1_u8; usize::try_from(count("mib", 64)).unwrap_or(0) << 20];
            text(
                200,
                format!("{} MiB\n", std::hint::black_box(&memory).len() >> 20),
            )
        }
        "/panic" => panic!("asked to"),
        "/refuse" => Err(ErrorCode::InternalError(Some("asked to".to_owned()))),
        _ => text(404, format!("no such path: {path}\n")),
    }
}

/// The body of a request, and its trailers, which come when the body has been read.
fn consume(request: Request) -> (StreamReader<u8>, TrailersLater) {
    let (_, read) = wit_future::new(|| Ok(()));
    Request::consume_body(request, read)
}

fn headers(content_type: &str) -> Result<Fields, ErrorCode> {
    let entries = [("content-type".to_owned(), content_type.as_bytes().to_vec())];
    Fields::from_list(&entries).map_err(|error| ErrorCode::InternalError(Some(error.to_string())))
}

fn text(status: u16, body: String) -> Result<Response, ErrorCode> {
    let response = stream("text/plain; charset=utf-8", async move |mut out| {
        out.write_all(body.into_bytes()).await;
    })?;
    response
        .set_status_code(status)
        .map_err(|()| ErrorCode::InternalError(Some(format!("status {status}"))))?;
    Ok(response)
}

/// A response whose body `write` produces after the head has gone.
fn stream(
    content_type: &str,
    write: impl AsyncFnOnce(StreamWriter<u8>) + 'static,
) -> Result<Response, ErrorCode> {
    let (writer, body) = wit_stream::new();
    let (_, no_trailers) = wit_future::new(|| Ok(None));
    let (response, _) = Response::new(headers(content_type)?, Some(body), no_trailers);
    wit_bindgen::spawn_local(async move { write(writer).await });
    Ok(response)
}

/// Sends a body back as it comes in, in capitals, and says in a trailer how long it was.
fn echo(request: Request) -> Result<Response, ErrorCode> {
    let (mut input, _) = consume(request);
    let (mut output, body) = wit_stream::new();
    let (trailers_later, trailers) = wit_future::new(|| Ok(None));
    let headers = headers("text/plain")?;
    // HTTP/1.1 has only trailers that were announced.
    let announced = headers.append("trailer", b"x-length");
    announced.map_err(|error| ErrorCode::InternalError(Some(error.to_string())))?;
    let (response, _) = Response::new(headers, Some(body), trailers);
    wit_bindgen::spawn_local(async move {
        let mut total = 0;
        loop {
            let (result, mut chunk) = input.read(Vec::with_capacity(CHUNK)).await;
            total += chunk.len();
            chunk.make_ascii_uppercase();
            if !chunk.is_empty() && !output.write_all(chunk).await.is_empty() {
                break;
            }
            if result == StreamResult::Dropped {
                break;
            }
        }
        drop(output);
        let entries = [("x-length".to_owned(), total.to_string().into_bytes())];
        // It is not an error if the reader is gone.
        let _ = trailers_later
            .write(Ok(Fields::from_list(&entries).ok()))
            .await;
    });
    Ok(response)
}

/// Reads a body to its end, and says how long it was and what its trailers are.
async fn upload(request: Request) -> Result<Response, ErrorCode> {
    let (mut input, trailers) = consume(request);
    let mut total = 0;
    let mut chunk = Vec::with_capacity(CHUNK);
    loop {
        let result;
        chunk.clear();
        (result, chunk) = input.read(chunk).await;
        total += chunk.len();
        if result == StreamResult::Dropped {
            break;
        }
    }
    let trailers = trailers.await?.map(|trailers| trailers.copy_all());
    let trailers: Vec<String> = trailers
        .unwrap_or_default()
        .iter()
        .map(|(name, value)| format!("{name}: {}\n", String::from_utf8_lossy(value)))
        .collect();
    text(200, format!("{total} bytes\n{}", trailers.concat()))
}

/// Sends `n` bytes with a content-length, and then optionally panics.
fn bytes(n: u64, then_panic: bool) -> Response {
    let entries = [("content-length".to_owned(), n.to_string().into_bytes())];
    let (mut writer, body) = wit_stream::new();
    let (_, no_trailers) = wit_future::new(|| Ok(None));
    let headers = Fields::from_list(&entries).unwrap_or_else(|_| Fields::new());
    let (response, _) = Response::new(headers, Some(body), no_trailers);
    wit_bindgen::spawn_local(async move {
        let mut left = n;
        while left > 0 {
            let part = left.min(1 << 20);
            left -= part;
            let part = vec![b'x'; usize::try_from(part).unwrap_or(0)];
            if !writer.write_all(part).await.is_empty() {
                return;
            }
        }
        drop(writer);
        assert!(!then_panic, "asked to, after the answer");
    });
    response
}

/// Server-sent events with pauses between them; optionally panics before the end.
fn events(request: u32, n: u64, ms: u64, then_panic: bool) -> Result<Response, ErrorCode> {
    stream("text/event-stream", async move |mut out| {
        for event in 1..=n {
            let event = format!("id: {event}\ndata: {event} of {n} for request {request}\n\n");
            if !out.write_all(event.into_bytes()).await.is_empty() {
                return;
            }
            monotonic_clock::wait_for(ms * 1_000_000).await;
        }
        assert!(!then_panic, "asked to, after {n} events");
    })
}

/// What another server answers, passed on as it comes.
async fn fetch(url: &str) -> Result<Response, ErrorCode> {
    let Some((authority, path)) = url
        .strip_prefix("http://")
        .map(|rest| rest.split_at(rest.find('/').unwrap_or(rest.len())))
    else {
        return text(400, format!("{url:?} is not an http URL\n"));
    };
    let (_, no_trailers) = wit_future::new(|| Ok(None));
    let (request, _) = Request::new(Fields::new(), None, no_trailers, None);
    let path = if path.is_empty() { "/" } else { path };
    let said = request
        .set_method(&Method::Get)
        .and_then(|()| request.set_scheme(Some(&Scheme::Http)))
        .and_then(|()| request.set_authority(Some(authority)))
        .and_then(|()| request.set_path_with_query(Some(path)));
    if said.is_err() {
        return text(400, format!("{url:?} is not allowed\n"));
    }
    let response = match client::send(request).await {
        Ok(response) => response,
        Err(error) => return text(502, format!("GET {url}: {error:?}\n")),
    };
    let status = response.get_status_code();
    let (_, read) = wit_future::new(|| Ok(()));
    let (body, trailers) = Response::consume_body(response, read);
    let (answer, _) = Response::new(Fields::new(), Some(body), trailers);
    let _ = answer.set_status_code(status);
    Ok(answer)
}
