//! The gRPC service `GrpcEcho`. Its field numbers are those of the conformance suite's `grpcecho.proto`.

use crate::{Reply, Request, host, variable};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Response};

const SERVICE: &str = "/gateway_api_conformance.echo_basic.grpcecho.GrpcEcho/";
const OK: u16 = 0;
const UNIMPLEMENTED: u16 = 12;

pub fn is_call(request: &Request) -> bool {
    let content_type = request.headers().get("content-type");
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

pub async fn respond(mut request: Request) -> Reply {
    // The request message has no fields.
    while request.body_mut().frame().await.transpose()?.is_some() {}
    let (status, body) = match request.uri().path().strip_prefix(SERVICE) {
        Some("Echo" | "EchoTwo") => {
            let message = field(1, assertions(&request));
            let length = u32::try_from(message.len())?.to_be_bytes();
            // The first byte says that the message is not compressed.
            (OK, [&[0][..], &length, &message].concat())
        }
        _ => (UNIMPLEMENTED, Vec::new()),
    };
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(status));
    // A stream, because gRPC servers send no `Content-Length`.
    let frames = [Frame::data(body.into()), Frame::trailers(trailers)];
    let body = StreamBody::new(futures_util::stream::iter(frames.map(Ok)));
    let response = Response::builder().header("content-type", "application/grpc");
    Ok(response.body(body.boxed())?)
}

/// The message `Assertions`: the method, the headers, the authority, and the pod's namespace and name.
fn assertions(request: &Request) -> Vec<u8> {
    let mut message = field(1, request.uri().path());
    for (name, value) in request.headers() {
        message.extend(field(2, [field(1, name), field(2, value)].concat()));
    }
    message.extend(field(3, host(request)));
    let context = [
        field(1, variable("NAMESPACE")),
        field(4, variable("POD_NAME")),
    ];
    message.extend(field(4, context.concat()));
    message
}

/// A protobuf field that holds a string or a message. `number` must be below 16.
fn field(number: u8, value: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoded = vec![number << 3 | 2];
    let mut length = value.as_ref().len();
    while length >= 0x80 {
        encoded.push(length as u8 | 0x80);
        length >>= 7;
    }
    encoded.push(length as u8);
    encoded.extend(value.as_ref());
    encoded
}
