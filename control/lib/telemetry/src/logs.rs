//! Lines of pod logs.

use crate::client::Client;
use crate::config::{Pairs, Signal};
use crate::export::{self, Running};
use crate::queue::{Queue, Record};
use crate::{Counts, Error, Source};
use opentelemetry::KeyValue;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, any_value::Value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource;
use opentelemetry_proto::transform::common::tonic::{Attributes, ResourceAttributesWithSchema};
use opentelemetry_sdk::Resource;
use prost::Message;
use std::sync::OnceLock;
use std::time::SystemTime;

static QUEUE: OnceLock<Queue<Line>> = OnceLock::new();

#[derive(Clone)]
pub(crate) struct Line {
    pub(crate) at: SystemTime,
    pub(crate) stream: &'static str,
    pub(crate) text: String,
}

/// Whether [`log`] has an effect.
pub fn exports_logs() -> bool {
    QUEUE.get().is_some()
}

/// Queues a line of `stream`, which is `stdout` or `stderr`. The caller limits its length. Invalid UTF-8 becomes U+FFFD.
pub fn log(source: &Source, at: SystemTime, stream: &'static str, line: &[u8]) {
    if let Some(queue) = QUEUE.get() {
        let text = String::from_utf8_lossy(line).into_owned();
        queue.push(source.clone(), Line { at, stream, text });
    }
}

pub(crate) fn counts() -> Option<Counts> {
    Some(QUEUE.get()?.tally.counts())
}

pub(crate) fn start(signal: &Signal, client: Client, resource: &Pairs) -> Result<Running, Error> {
    if exports_logs() {
        return Err(export::failed("it is running already"));
    }
    export::spawn(QUEUE.get_or_init(|| Queue::new(signal)), client, resource)
}

impl Record for Line {
    fn bytes(&self) -> usize {
        self.text.len()
    }

    fn encode(resource: &Resource, lines: Vec<Self>) -> Vec<u8> {
        let record = |line: Self| {
            let since_epoch = line.at.duration_since(SystemTime::UNIX_EPOCH);
            let nanos = since_epoch.unwrap_or_default().as_nanos() as u64;
            let value = Some(Value::StringValue(line.text));
            LogRecord {
                time_unix_nano: nanos,
                observed_time_unix_nano: nanos,
                body: Some(AnyValue { value }),
                attributes: Attributes::from([KeyValue::new("log.iostream", line.stream)]).0,
                ..LogRecord::default()
            }
        };
        let scope = ScopeLogs {
            scope: Some(InstrumentationScope {
                name: "euston".into(),
                ..InstrumentationScope::default()
            }),
            log_records: lines.into_iter().map(record).collect(),
            ..ScopeLogs::default()
        };
        let resource_logs = vec![ResourceLogs {
            resource: Some(resource::v1::Resource {
                attributes: ResourceAttributesWithSchema::from(resource).attributes.0,
                ..resource::v1::Resource::default()
            }),
            scope_logs: vec![scope],
            ..ResourceLogs::default()
        }];
        ExportLogsServiceRequest { resource_logs }.encode_to_vec()
    }
}
