//! Records a server's first calls, which judge a release that had no traffic during its rollout.

use crate::body::Body;
use crate::event::EventDelivery;
use crate::handler::Undelivered;
use crate::message::effective_status;
use crate::netpolicy::PodIdentity;
use crate::table::{CallClass, FIRST_CALLS, FirstCalls};
use http::{Request, Response, StatusCode};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The number of recorded calls of each class.
#[derive(Default)]
pub(crate) struct Recorder([AtomicUsize; 2]);

/// A call's class and its event.
type Call = (CallClass, Option<u64>);

impl Recorder {
    /// `None` if the request is not recorded.
    pub(crate) fn begin(&self, request: &Request<Body>) -> Option<Call> {
        let delivery = request.extensions().get::<EventDelivery>();
        let class = CallClass::of(delivery.map(|one| one.role().unwrap_or_default()))?;
        let is_open = self.0[class as usize].load(Relaxed) < FIRST_CALLS;
        is_open.then(|| (class, delivery.and_then(EventDelivery::event)))
    }

    pub(crate) fn end(
        &self,
        (class, event): Call,
        outcome: &Result<Response<Body>, Undelivered>,
        pod: &PodIdentity,
        calls: &FirstCalls,
    ) {
        let failure = match outcome.as_ref().map(effective_status) {
            Ok(StatusCode::TOO_MANY_REQUESTS) | Err(Undelivered::Refused { .. }) => return,
            Ok(status) => class.is_failure(status).then(|| format!("status {status}")),
            Err(Undelivered::Failed(error)) => Some(error.to_string()),
        };
        let set = pod
            .replica_set()
            .map(|name| (pod.namespace.clone(), name.into()));
        if set.is_none_or(|set| calls.record(&set, class, event, failure.as_deref())) {
            self.0[class as usize].fetch_add(1, Relaxed);
        }
    }
}
