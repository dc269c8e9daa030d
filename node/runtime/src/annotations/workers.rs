//! The annotation with the number of a resident container's sandboxes.

use euston_api::release::SANDBOX_WORKERS as WORKERS;
use k8s_openapi::api::core::v1::Pod;
use std::num::NonZeroUsize;

const WORKERS_MAX: usize = 32;

/// # Errors
/// A message for the pod's status, with the value and its bounds.
pub(crate) fn of(pod: &Pod) -> Result<NonZeroUsize, String> {
    let annotations = pod.metadata.annotations.as_ref();
    let Some(text) = annotations.and_then(|all| all.get(WORKERS)) else {
        return Ok(NonZeroUsize::MIN);
    };
    let count = text.parse::<NonZeroUsize>().ok();
    count.filter(|count| count.get() <= WORKERS_MAX).ok_or_else(|| {
        format!("the annotation {WORKERS} is {text:?}; it has to be a number from 1 to {WORKERS_MAX}")
    })
}
