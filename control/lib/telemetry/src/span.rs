//! Spans, named as in the semantic conventions. A request carries its parent in the W3C `traceparent` header.

use crate::client::Client;
use crate::config::{Pairs, Signal};
use crate::export::{self, Running};
use crate::queue::{Queue, Record};
use crate::{Counts, Error, Source};
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanKind, Status, TraceContextExt, Tracer as _, TracerProvider,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_http::HeaderInjector;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider, SpanData};
use prost::Message;
use std::borrow::Cow;
use std::sync::OnceLock;
use std::time::SystemTime;

/// Longer attributes are truncated and longer trace headers ignored, which bounds the memory of the queue.
const TEXT_BYTES_MAX: usize = 1024;
const METHODS: [&str; 9] = [
    "GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH",
];

static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
static TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
static TRACING: OnceLock<Tracing> = OnceLock::new();

struct Tracing {
    /// Samples and creates spans. It has no processor, because the SDK's processors have one resource and hide their drops.
    tracer: SdkTracer,
    queue: Queue<SpanData>,
}

/// Whether spans are exported.
#[inline]
pub fn is_tracing() -> bool {
    TRACING.get().is_some()
}

pub(crate) fn counts() -> Option<Counts> {
    Some(TRACING.get()?.queue.tally.counts())
}

pub(crate) fn start(signal: &Signal, client: Client, resource: &Pairs) -> Result<Running, Error> {
    if is_tracing() {
        return Err(export::failed("it is running already"));
    }
    let tracing = TRACING.get_or_init(|| Tracing {
        tracer: SdkTracerProvider::builder().build().tracer("euston"),
        queue: Queue::new(signal),
    });
    export::spawn(&tracing.queue, client, resource)
}

impl Record for SpanData {
    /// The number of spans bounds their memory, because attributes are truncated.
    fn bytes(&self) -> usize {
        0
    }

    fn encode(resource: &Resource, spans: Vec<Self>) -> Vec<u8> {
        let resource_spans = group_spans_by_resource_and_scope(spans, &resource.into());
        ExportTraceServiceRequest { resource_spans }.encode_to_vec()
    }
}

/// An operation in progress, which ends when this is dropped. The default records nothing.
#[derive(Default)]
pub struct Span(Option<Box<Active>>);

struct Active {
    span: opentelemetry_sdk::trace::Span,
    /// `None` if the span is not sampled.
    source: Option<Source>,
    is_client: bool,
    /// The `traceparent` that this span replaced in its request.
    replaced: Option<HeaderValue>,
}

/// A span as the parent of others.
#[derive(Debug, Clone)]
pub struct Parent {
    context: Context,
    source: Option<Source>,
}

impl Span {
    /// A request that is received. It becomes a child of its `traceparent`, which is replaced with this span.
    pub fn server<B>(request: &mut Request<B>, tls: bool, source: &dyn Fn() -> Source) -> Self {
        let mut span = Self::http(SpanKind::Server, request, source);
        span.set("url.scheme", if tls { "https" } else { "http" });
        span.set("url.path", request.uri().path());
        span
    }

    /// The same for a request that is sent. The query and credentials of its URL are not recorded.
    pub fn client<B>(request: &mut Request<B>, source: &dyn Fn() -> Source) -> Self {
        let mut span = Self::http(SpanKind::Client, request, source);
        let uri = request.uri();
        if span.recording().is_some() {
            let scheme = uri.scheme_str().unwrap_or("http");
            let host = uri.authority().and_then(|a| a.as_str().rsplit('@').next());
            let url = format!("{scheme}://{}{}", host.unwrap_or_default(), uri.path());
            span.set("url.full", &url);
            let port = uri.port_u16();
            let port = port.unwrap_or(if scheme == "https" { 443 } else { 80 });
            span.add(KeyValue::new("server.port", i64::from(port)));
        }
        span
    }

    /// A step in handling the request with these headers.
    pub fn internal(name: &'static str, headers: &HeaderMap, source: &dyn Fn() -> Source) -> Self {
        Self::begin(name.into(), SpanKind::Internal, &extract(headers), source)
    }

    fn http<B>(kind: SpanKind, request: &mut Request<B>, source: &dyn Fn() -> Source) -> Self {
        let known = METHODS.into_iter().find(|one| *one == request.method());
        let parent = extract(request.headers());
        let mut span = Self::begin(known.unwrap_or("HTTP").into(), kind, &parent, source);
        span.set("http.request.method", known.unwrap_or("_OTHER"));
        span.set("server.address", request.uri().host().unwrap_or_default());
        if let (Some(parent), Some(active)) = (span.parent(), &mut span.0) {
            active.replaced = request.headers().get(&TRACEPARENT).cloned();
            parent.inject(request.headers_mut());
        }
        span
    }

    fn begin(
        name: Cow<'static, str>,
        kind: SpanKind,
        parent: &Context,
        source: &dyn Fn() -> Source,
    ) -> Self {
        Self(TRACING.get().map(|tracing| {
            let is_client = kind == SpanKind::Client;
            let builder = SpanBuilder::from_name(name).with_kind(kind);
            let span = tracing.tracer.build_with_context(builder, parent);
            Box::new(Active {
                source: span.is_recording().then(source),
                span,
                is_client,
                replaced: None,
            })
        }))
    }

    #[inline]
    fn recording(&mut self) -> Option<&mut Active> {
        self.0.as_deref_mut().filter(|one| one.source.is_some())
    }

    fn add(&mut self, attribute: KeyValue) {
        if let Some(active) = self.recording() {
            active.span.set_attribute(attribute);
        }
    }

    /// Sets an attribute.
    pub fn set(&mut self, key: &'static str, value: &str) {
        if self.recording().is_some() {
            self.add(KeyValue::new(key, truncate(value).to_owned()));
        }
    }

    /// Records the status of the response. 4xx is an error only for a client.
    #[inline]
    pub fn respond(&mut self, status: StatusCode) {
        let Some(active) = self.recording() else {
            return;
        };
        if status.is_server_error() || active.is_client && status.is_client_error() {
            self.fail(status.as_str());
        }
        let code = i64::from(status.as_u16());
        self.add(KeyValue::new("http.response.status_code", code));
    }

    /// Records that the operation failed. `error_type` is one of a few fixed words.
    pub fn fail(&mut self, error_type: &str) {
        self.set("error.type", error_type);
        if let Some(active) = self.recording() {
            active.span.set_status(Status::error(""));
        }
    }

    /// Drops the span of a request that will be retried, and restores the request's `traceparent`.
    pub fn discard(mut self, headers: &mut HeaderMap) {
        if let Some(active) = self.0.take() {
            match active.replaced {
                Some(replaced) => headers.insert(&TRACEPARENT, replaced),
                None => headers.remove(&TRACEPARENT),
            };
        }
    }

    /// `None` if tracing is off.
    pub fn parent(&self) -> Option<Parent> {
        let active = self.0.as_ref()?;
        let context = Context::new().with_remote_span_context(active.span.span_context().clone());
        let source = active.source.clone();
        Some(Parent { context, source })
    }
}

impl Drop for Span {
    #[inline]
    fn drop(&mut self) {
        if let Some(active) = self.0.take() {
            active.end();
        }
    }
}

impl Active {
    fn end(self) {
        if let Some(source) = self.source
            && let Some(mut data) = self.span.exported_data()
            && let Some(tracing) = TRACING.get()
        {
            data.end_time = SystemTime::now().max(data.start_time);
            tracing.queue.push(source, data);
        }
    }
}

impl Parent {
    /// Makes the request with these headers a child.
    pub fn inject(&self, headers: &mut HeaderMap) {
        // A header map panics when it exceeds its maximum size.
        if headers.try_reserve(2).is_err() {
            return;
        }
        TraceContextPropagator::new().inject_context(&self.context, &mut HeaderInjector(headers));
        if headers.get(&TRACESTATE).is_some_and(HeaderValue::is_empty) {
            headers.remove(&TRACESTATE);
        }
    }

    /// A call to a database or key-value store. `collection` is a bucket.
    pub fn store(&self, system: &str, operation: &str, collection: Option<&str>) -> Span {
        let Some(source) = &self.source else {
            return Span::default();
        };
        let name = match collection {
            Some(collection) => format!("{operation} {}", truncate(collection)),
            None => operation.to_owned(),
        };
        let mut span = Span::begin(name.into(), SpanKind::Client, &self.context, &|| {
            source.clone()
        });
        span.set("db.system.name", system);
        span.set("db.operation.name", operation);
        if let Some(collection) = collection {
            span.set("db.collection.name", collection);
        }
        span
    }
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

fn extract(headers: &HeaderMap) -> Context {
    struct Bounded<'a>(&'a HeaderMap);

    impl Extractor for Bounded<'_> {
        fn get(&self, key: &str) -> Option<&str> {
            let value = self.0.get(key)?.to_str().ok();
            value.filter(|value| value.len() <= TEXT_BYTES_MAX)
        }

        fn keys(&self) -> Vec<&str> {
            self.0.keys().map(HeaderName::as_str).collect()
        }
    }

    TraceContextPropagator::new().extract_with_context(&Context::new(), &Bounded(headers))
}
