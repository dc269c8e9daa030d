//! Sends and handles messages with `wasmcloud:messaging` 0.2.

use exports::wasmcloud::messaging::handler;
use wasip2::exports::http::incoming_handler;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use wasmcloud::messaging::consumer;
use wasmcloud::messaging::types::BrokerMessage;
use web::{Reply, Request};

wit_bindgen::generate!({
    inline: "package euston:messenger;
    world guest {
        import wasmcloud:messaging/consumer@0.2.0;
        export wasmcloud:messaging/handler@0.2.0;
    }
    package wasmcloud:messaging@0.2.0 {
        interface types {
            record broker-message { subject: string, body: list<u8>, reply-to: option<string> }
        }
        interface consumer {
            use types.{broker-message};
            request: func(subject: string, body: list<u8>, timeout-ms: u32) -> result<broker-message, string>;
            publish: func(msg: broker-message) -> result<_, string>;
        }
        interface handler {
            use types.{broker-message};
            handle-message: func(msg: broker-message) -> result<_, string>;
        }
    }",
    generate_all,
});

struct Messenger;

export!(Messenger);
wasip2::http::proxy::export!(Messenger);

fn publish(subject: &str, body: String) -> Result<(), String> {
    consumer::publish(&BrokerMessage {
        subject: subject.to_owned(),
        body: body.into_bytes(),
        reply_to: None,
    })
}

impl incoming_handler::Guest for Messenger {
    /// `?times=` repeats the body, and `?ms=` is the timeout of a request.
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let request = Request::new(request);
        let text = |name| request.param(name).unwrap_or_default();
        let body = text("body").repeat(text("times").parse().unwrap_or(1));
        let result = match request.path.as_str() {
            "/publish" => publish(text("subject"), body).map(|()| "published".to_owned()),
            "/request" => {
                let timeout_ms = text("ms").parse().unwrap_or(60_000);
                let reply = consumer::request(text("subject"), body.as_bytes(), timeout_ms);
                reply.map(|reply| String::from_utf8_lossy(&reply.body).into_owned())
            }
            _ => Ok("ok".to_owned()),
        };
        match result {
            Ok(text) => Reply::text(200, text).send(out),
            Err(error) => Reply::text(502, error).send(out),
        }
    }
}

impl handler::Guest for Messenger {
    /// Replies with the pod's name and the body, or fails for the body `fail`.
    fn handle_message(message: BrokerMessage) -> Result<(), String> {
        let body = String::from_utf8_lossy(&message.body);
        println!("got {} {body:.40}", message.subject);
        match message.reply_to {
            _ if body == "fail" => Err("asked to".to_owned()),
            Some(subject) => publish(&subject, format!("{} {body}", web::pod_name())),
            None => Ok(()),
        }
    }
}
