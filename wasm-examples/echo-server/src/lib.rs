//! A backend that describes each request in its response. It has the interface of the echo server in the Gateway API's
//! conformance suite, and listens on sockets, so that a test sees what the gateway sent. See ../README.md.

mod echo;
mod grpc;
mod socket;
mod websocket;

use futures_util::future::try_join;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Response, StatusCode, Version};
use std::convert::Infallible;
use std::error::Error;
use wasip3::wit_bindgen::spawn_local;

type Request = hyper::Request<Incoming>;
type Reply = Result<Response<BoxBody<Bytes, Infallible>>, Box<dyn Error>>;

struct EchoServer;

wasip3::cli::command::export!(EchoServer);

impl wasip3::exports::cli::run::Guest for EchoServer {
    async fn run() -> Result<(), ()> {
        let main = if variable("GRPC_ECHO_SERVER").is_empty() {
            Version::HTTP_11
        } else {
            Version::HTTP_2
        };
        let served = try_join(serve(3000, main), serve(3001, Version::HTTP_2)).await;
        served
            .map(drop)
            .map_err(|error| eprintln!("echo-server: {error}"))
    }
}

#[derive(Clone)]
struct Executor;

impl<F: Future + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        spawn_local(future);
    }
}

/// A port accepts only one version of HTTP, so that a gateway which selects the wrong one fails.
async fn serve(port: u16, version: Version) -> Result<(), String> {
    let mut connections =
        socket::listen(port).map_err(|error| format!("listen on port {port}: {error:?}"))?;
    println!("listening on port {port} for {version:?}");
    while let Some(connection) = connections.next().await {
        spawn_local(async move {
            let io = socket::adapt(connection);
            let service = service_fn(async |request| {
                let reply = respond(request).await;
                reply
                    .or_else(|error| text(StatusCode::BAD_REQUEST, format!("{error}\n")))
                    .map_err(|error| error.to_string())
            });
            let served = if version == Version::HTTP_2 {
                let server = http2::Builder::new(Executor);
                server.serve_connection(io, service).await
            } else {
                let server = http1::Builder::new();
                server.serve_connection(io, service).with_upgrades().await
            };
            if let Err(error) = served {
                eprintln!("connection on port {port}: {error}");
            }
        });
    }
    Ok(())
}

async fn respond(request: Request) -> Reply {
    // The suite's tests of mirroring search the log for this wording.
    println!(
        "Echoing back request made to {} to client",
        target(&request)
    );
    let path = request.uri().path();
    if let Some(status) = path.strip_prefix("/status/") {
        text(status.parse()?, String::new())
    } else if path == "/ws" {
        websocket::accept(request)
    } else if grpc::is_call(&request) {
        grpc::respond(request).await
    } else {
        echo::respond(request).await
    }
}

fn text(status: StatusCode, body: String) -> Reply {
    let body = Full::from(body).boxed();
    Ok(Response::builder().status(status).body(body)?)
}

/// The path and the query.
fn target(request: &Request) -> &str {
    let target = request.uri().path_and_query();
    target.map_or("", |target| target.as_str())
}

/// The `:authority` of HTTP/2, or else the `Host` header.
fn host(request: &Request) -> &str {
    let authority = request.uri().authority().map(|name| name.as_str());
    authority
        .or_else(|| request.headers().get("host")?.to_str().ok())
        .unwrap_or_default()
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}
