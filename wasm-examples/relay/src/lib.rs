//! Forwards CloudEvents, as a producer or a subscriber in tests; README.md lists its paths.

use std::time::{SystemTime, UNIX_EPOCH};
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use web::{Reply, Request};

const BODY_BYTES_MAX: u64 = 8 << 20;
const TIMEOUT_MS: u64 = 120_000;

struct Relay;

wasip2::http::proxy::export!(Relay);

impl Guest for Relay {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let started = SystemTime::now().duration_since(UNIX_EPOCH);
        let request = Request::new(request);
        if request.method != "POST" {
            return web::health().send(out);
        }
        let body = match request.read(BODY_BYTES_MAX) {
            Ok(body) => body,
            Err(error) => return Reply::text(400, format!("{error}\n")).send(out),
        };
        let mut headers = event_headers(request.headers());
        let url = match (request.query.strip_prefix("to="), web::env("TARGET")) {
            (Some(url), _) if request.path == "/send" => url.to_owned(),
            (_, Some(target)) => {
                let micros = started.unwrap_or_default().as_micros();
                headers.push(("x-started-micros".to_owned(), micros.to_string().into()));
                headers.push(("x-pod".to_owned(), web::pod_name().into()));
                let separator = if request.query.is_empty() { "" } else { "?" };
                format!("{target}{}{separator}{}", request.path, request.query)
            }
            (_, None) => {
                let [id, type_] =
                    ["ce-id", "ce-type"].map(|name| request.header(name).unwrap_or_default());
                println!("{id} {type_} {}", String::from_utf8_lossy(&body));
                return Reply::text(202, "").send(out);
            }
        };
        match web::post(&url, &headers, &body, TIMEOUT_MS) {
            Ok(response) => {
                let mut reply = Reply::text(response.status, "");
                reply.body = response.body;
                reply.send_with(event_headers(response.headers), out);
            }
            Err(error) => Reply::text(502, format!("{error}\n")).send(out),
        }
    }
}

fn event_headers(mut headers: Vec<(String, Vec<u8>)>) -> Vec<(String, Vec<u8>)> {
    let others = [
        "content-type",
        "euston-delivery",
        "idempotency-key",
        "prefer",
        "retry-after",
        "traceparent",
    ];
    headers.retain(|(name, _)| name.starts_with("ce-") || others.contains(&name.as_str()));
    headers
}
