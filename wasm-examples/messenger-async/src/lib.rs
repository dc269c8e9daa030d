//! Handles messages with `wasmcloud:messaging` 0.3. It has no other export.

use exports::wasmcloud::messaging::handler::{Guest, HandleMessageError};
use wasmcloud::messaging::consumer;
use wasmcloud::messaging::types::BrokerMessage;
use wit_bindgen::StreamReader;

wit_bindgen::generate!({
    inline: "package euston:messenger;
    world guest {
        import wasmcloud:messaging/consumer@0.3.0;
        export wasmcloud:messaging/handler@0.3.0;
    }
    package wasmcloud:messaging@0.3.0 {
        interface types {
            record broker-message { subject: string, body: stream<u8>, reply-to: option<string> }
            variant error {
                subject-invalid, access-denied, timeout, broker-unavailable, message-too-large, quota-exceeded, other(string),
            }
            variant handle-message-error { reject, retry, other(string) }
        }
        interface consumer {
            use types.{broker-message, error};
            request: async func(subject: string, body: stream<u8>, timeout-ms: option<u32>) -> result<broker-message, error>;
            publish: async func(msg: broker-message) -> result<_, error>;
        }
        interface handler {
            use types.{broker-message, handle-message-error};
            handle-message: async func(msg: broker-message) -> result<_, handle-message-error>;
        }
    }",
    generate_all,
});

struct Messenger;

export!(Messenger);

fn stream(bytes: Vec<u8>) -> StreamReader<u8> {
    let (mut writer, reader) = wit_stream::new();
    wit_bindgen::spawn_local(async move {
        writer.write_all(bytes).await;
    });
    reader
}

impl Guest for Messenger {
    /// Replies with the body, or fails for the body `fail`. A message on `ask.SUBJECT` gets the result of a request to `SUBJECT`.
    async fn handle_message(message: BrokerMessage) -> Result<(), HandleMessageError> {
        let mut body = message.body.collect().await;
        println!(
            "got {} {:.40}",
            message.subject,
            String::from_utf8_lossy(&body)
        );
        if body == b"fail" {
            return Err(HandleMessageError::Retry);
        }
        if let Some(subject) = message.subject.strip_prefix("ask.") {
            body = match consumer::request(subject.to_owned(), stream(body), None).await {
                Ok(reply) => reply.body.collect().await,
                Err(error) => format!("{error:?}").into_bytes(),
            };
        }
        let Some(subject) = message.reply_to else {
            return Ok(());
        };
        let reply = BrokerMessage {
            subject,
            body: stream(body),
            reply_to: None,
        };
        let sent = consumer::publish(reply).await;
        sent.map_err(|error| HandleMessageError::Other(format!("{error:?}")))
    }
}
