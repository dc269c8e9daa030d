//! An OTLP/HTTP collector that keeps what it receives.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use euston_tests::wait::until;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use prost::Message;
use tokio::net::TcpListener;

/// The attributes of a span or log record and of its resource, and its fields as `name`, `body` and so on.
pub type Record = BTreeMap<String, String>;

pub struct Collector {
    pub url: String,
    records: Arc<Mutex<Vec<Record>>>,
}

impl Collector {
    /// It requires the header `x-key: a b`, and ends with the test's runtime.
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let records = Arc::<Mutex<Vec<Record>>>::default();
        let shared = records.clone();
        let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
            let records = shared.clone();
            async move {
                let (head, body) = request.into_parts();
                if !head.uri.path().starts_with("/v1/") {
                    return Ok(http::Response::builder()
                        .status(404)
                        .body(String::new())
                        .unwrap());
                }
                assert_eq!(head.headers["x-key"], "a b");
                assert_eq!(head.headers["content-type"], "application/x-protobuf");
                let body = body.collect().await.unwrap().to_bytes();
                records
                    .lock()
                    .unwrap()
                    .extend(decode(head.uri.path(), &body));
                Ok::<_, Infallible>(http::Response::new(String::new()))
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = hyper::server::conn::http1::Builder::new();
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        Self { url, records }
    }

    pub fn matching(&self, wanted: &[(&str, &str)]) -> Vec<Record> {
        let mut records = self.records.lock().unwrap().clone();
        records.retain(|one| {
            wanted
                .iter()
                .all(|(k, v)| one.get(*k).is_some_and(|got| got == v))
        });
        records
    }

    /// Waits for a record with these values.
    pub async fn find(&self, wanted: &[(&str, &str)]) -> Record {
        until(&format!("a record with {wanted:?}"), || async {
            let found = self.matching(wanted).pop();
            found.ok_or_else(|| format!("{:?}", self.matching(&wanted[..1])))
        })
        .await
    }

    /// The same for a child of a span.
    pub async fn child(&self, parent: &Record, wanted: &[(&str, &str)]) -> Record {
        let own = [("trace", &*parent["trace"]), ("parent", &*parent["id"])];
        self.find(&[&own, wanted].concat()).await
    }
}

fn text(value: Option<AnyValue>) -> String {
    match value.and_then(|value| value.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        other => panic!("{other:?}"),
    }
}

fn record(attributes: [&[KeyValue]; 2], fields: &[(&str, &str)]) -> Record {
    let attributes = attributes.concat().into_iter();
    let fields = fields.iter().map(|(k, v)| (k.to_string(), v.to_string()));
    attributes
        .map(|one| (one.key, text(one.value)))
        .chain(fields)
        .collect()
}

fn decode(path: &str, body: &[u8]) -> Vec<Record> {
    let hex = |id: &[u8]| String::from_iter(id.iter().map(|byte| format!("{byte:02x}")));
    let mut records = Vec::new();
    if path == "/v1/logs" {
        for group in ExportLogsServiceRequest::decode(body)
            .unwrap()
            .resource_logs
        {
            let resource = group.resource.unwrap().attributes;
            for log in group.scope_logs.into_iter().flat_map(|one| one.log_records) {
                records.push(record(
                    [&resource, &log.attributes],
                    &[("body", &text(log.body))],
                ));
            }
        }
        return records;
    }
    assert_eq!(path, "/v1/traces");
    for group in ExportTraceServiceRequest::decode(body)
        .unwrap()
        .resource_spans
    {
        let resource = group.resource.unwrap().attributes;
        for span in group.scope_spans.into_iter().flat_map(|one| one.spans) {
            assert!(span.start_time_unix_nano < span.end_time_unix_nano);
            let fields = [
                ("name", &*span.name),
                (
                    "kind",
                    span.kind().as_str_name().trim_start_matches("SPAN_KIND_"),
                ),
                ("trace", &hex(&span.trace_id)),
                ("id", &hex(&span.span_id)),
                ("parent", &hex(&span.parent_span_id)),
            ];
            records.push(record([&resource, &span.attributes], &fields));
        }
    }
    records
}
