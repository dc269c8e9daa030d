//! Reports the outcomes of a container's first calls, for the rollout check. Later calls only read a counter.

use euston_api::owners;
use euston_network::internal::{CallClass, EventDelivery, EventRole, FIRST_CALLS};
use euston_network::{Body, PodNet, SetKey};
use euston_sandbox::{HandleError, Probe};
use http::{Request, Response, StatusCode};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

pub(crate) struct Recorder {
    /// Weak, because the network holds the listener.
    net: Weak<PodNet>,
    set: Option<SetKey>,
    recorded: [AtomicUsize; 2],
}

impl Recorder {
    pub(crate) fn new(net: &Arc<PodNet>, pod: &ObjectMeta) -> Arc<Self> {
        let owner = owners::controller_of(pod).filter(|owner| owner.kind == "ReplicaSet");
        let namespace = pod.namespace.as_deref().unwrap_or_default();
        Arc::new(Self {
            net: Arc::downgrade(net),
            set: owner.map(|owner| (namespace.into(), owner.name.as_str().into())),
            recorded: Default::default(),
        })
    }

    fn is_open(&self, class: CallClass) -> bool {
        self.set.is_some() && self.recorded[class as usize].load(Relaxed) < FIRST_CALLS
    }

    fn record(&self, class: CallClass, event: Option<u64>, failure: Option<&str>) {
        if let (Some(set), Some(net)) = (&self.set, self.net.upgrade())
            && net.table().first_calls().record(set, class, event, failure)
        {
            self.recorded[class as usize].fetch_add(1, Relaxed);
        }
    }

    /// Records the result of a message or a cron run.
    pub(crate) fn job(&self, result: &Result<(), HandleError>) {
        let error = result.as_ref().err();
        if self.is_open(CallClass::Job) && error.is_none_or(is_caused_by_guest) {
            self.record(
                CallClass::Job,
                None,
                error.map(ToString::to_string).as_deref(),
            );
        }
    }

    /// `None` if the request is not recorded.
    pub(crate) fn begin(
        &self,
        request: &Request<Body>,
        delivery: Option<&EventDelivery>,
    ) -> Option<Box<Call<'_>>> {
        let class = match delivery.map(EventDelivery::role) {
            None => CallClass::Request,
            Some(Some(EventRole::Outgoing | EventRole::Draining)) => return None,
            Some(_) => CallClass::Job,
        };
        (self.is_open(class) && request.extensions().get::<Probe>().is_none()).then(|| {
            Box::new(Call {
                recorder: self,
                class,
                delivery: delivery.cloned(),
            })
        })
    }
}

fn is_caused_by_guest(error: &HandleError) -> bool {
    matches!(
        error,
        HandleError::Trap(_)
            | HandleError::OutOfMemory(_)
            | HandleError::Timeout(_)
            | HandleError::BadResponse(_)
    )
}

/// An HTTP request whose outcome is recorded.
pub(crate) struct Call<'a> {
    recorder: &'a Recorder,
    class: CallClass,
    /// `None` once it has ended.
    delivery: Option<EventDelivery>,
}

impl Call<'_> {
    pub(crate) fn end(&mut self, result: &Result<Response<Body>, HandleError>) {
        let event = self.delivery.take().and_then(|delivery| delivery.event());
        let failure = match result.as_ref().map(Response::status) {
            Ok(StatusCode::TOO_MANY_REQUESTS) => return,
            Ok(status) => self
                .class
                .is_failure(status)
                .then(|| format!("status {status}")),
            Err(error) if is_caused_by_guest(error) => Some(error.to_string()),
            Err(_) => return,
        };
        self.recorder.record(self.class, event, failure.as_deref());
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if let Some(delivery) = self.delivery.take().filter(EventDelivery::has_timed_out) {
            self.recorder
                .record(self.class, delivery.event(), Some("the delivery timed out"));
        }
    }
}
