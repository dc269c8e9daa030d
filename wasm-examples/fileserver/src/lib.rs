//! Serves the files below `/`. On any path, `?header=NAME` returns that request header instead,
//! and `?get=URL` the status of an outgoing request.

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use web::{Reply, Request};

const TIMEOUT_MS: u64 = 5_000;

struct FileServer;

wasip2::http::proxy::export!(FileServer);

impl Guest for FileServer {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        reply(&Request::new(request)).send(out);
    }
}

fn reply(request: &Request) -> Reply {
    if let Some(name) = request.param("header") {
        return Reply::text(200, request.header(name).unwrap_or_default());
    }
    if let Some(url) = request.param("get") {
        return match web::get(url, TIMEOUT_MS) {
            Ok(response) => Reply::text(200, response.status.to_string()),
            Err(error) => Reply::text(502, error),
        };
    }
    match std::fs::read(&request.path) {
        Ok(body) => Reply {
            status: 200,
            content_type: "application/octet-stream",
            body,
        },
        Err(error) => Reply::text(404, format!("cannot read {}: {error}\n", request.path)),
    }
}
