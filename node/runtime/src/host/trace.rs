//! Makes the span of a request available to the sandbox that handles it.

use euston_network::Body;
use euston_sandbox::{RequestSpan, Traced};
use euston_telemetry::Parent;
use http::{HeaderMap, Request};
use std::sync::Arc;

/// Converts the extension that the pod network sets to the one that the sandbox reads.
pub(crate) fn attach(request: &mut Request<Body>) {
    if euston_telemetry::is_tracing()
        && let Some(parent) = request.extensions_mut().remove()
    {
        request
            .extensions_mut()
            .insert(Traced(Arc::new(GuestSpan(parent))));
    }
}

struct GuestSpan(Parent);

impl RequestSpan for GuestSpan {
    fn inject(&self, headers: &mut HeaderMap) {
        self.0.inject(headers);
    }

    fn store_call(
        &self,
        system: &'static str,
        operation: &str,
        bucket: Option<&str>,
    ) -> Box<dyn FnOnce(bool) + Send> {
        let mut span = self.0.store(system, operation, bucket);
        Box::new(move |failed| {
            if failed {
                span.fail("_OTHER");
            }
        })
    }
}
