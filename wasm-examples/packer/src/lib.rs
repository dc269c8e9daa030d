//! The worker of Kate's cookie shop: it gets each order as a CloudEvent, and logs it.

use serde::Deserialize;
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use web::{Reply, Request};

const ORDER_BYTES_MAX: u64 = 4 << 10;

struct Packer;

wasip2::http::proxy::export!(Packer);

#[derive(Deserialize)]
struct Order {
    cookie: String,
}

impl Guest for Packer {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        reply(&Request::new(request)).send(out);
    }
}

/// A Broker sends the event's attributes as `ce-` headers, and its data as the body.
fn reply(request: &Request) -> Reply {
    let Some(id) = request.header("ce-id") else {
        return Reply::text(400, "a CloudEvent is expected\n");
    };
    let body = match request.read(ORDER_BYTES_MAX) {
        Ok(body) => body,
        // The Broker retries after 5xx.
        Err(error) => return Reply::text(500, format!("{error}\n")),
    };
    match serde_json::from_slice::<Order>(&body) {
        Ok(order) => {
            println!("packed order {id:?}: {:?}", order.cookie);
            Reply::text(202, "")
        }
        // After 400, the event becomes a dead letter at once.
        Err(error) => Reply::text(400, format!("invalid order: {error}\n")),
    }
}
