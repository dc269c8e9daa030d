//! The limits and subscriptions that a pod's annotations set, where Kubernetes has no field.

pub(crate) mod request_limits;
mod reuse;
pub(crate) mod subscriptions;
mod workers;

use euston_sandbox::Reuse;
use k8s_openapi::api::core::v1::Pod;
use request_limits::RequestLimits;
use std::num::NonZeroUsize;

/// The limits on the requests to a pod's containers, and on the reuse of their sandboxes.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub(crate) requests: RequestLimits,
    pub(crate) reuse: Reuse,
    /// Whether `reuse` applies to WASI 0.2 handlers too.
    pub(crate) reuse_p2: bool,
    pub(crate) workers: NonZeroUsize,
}

impl Limits {
    /// Parses the pod's annotations.
    ///
    /// # Errors
    /// A message for the pod's status, with the invalid value and its bounds.
    pub fn of(pod: &Pod) -> Result<Self, String> {
        Ok(Self {
            requests: RequestLimits::of(pod.metadata.annotations.as_ref())?,
            reuse: reuse::of(pod)?,
            reuse_p2: reuse::is_requested(pod),
            workers: workers::of(pod)?,
        })
    }
}
