//! A pod's lifecycle as pure functions: the desired state ([`desired`]), the observed state
//! ([`state`]), the next actions ([`plan`]), and the status for the API ([`status`]). Nothing here
//! reads a clock, sends a request or starts a task.

pub(crate) mod backoff;
pub(crate) mod bound;
pub(crate) mod conditions;
pub(crate) mod desired;
pub(crate) mod handlers;
pub(crate) mod plan;
pub(crate) mod probe;
pub(crate) mod recover;
pub(crate) mod resources;
pub(crate) mod restart;
pub(crate) mod state;
pub(crate) mod status;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;

/// The current time on two clocks. Waits use the monotonic one, because the wall clock may jump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Now {
    /// Since the agent started.
    pub(crate) mono: Duration,
    /// For timestamps in the API.
    pub(crate) wall: Timestamp,
}

pub(crate) fn spec_of(pod: &Pod) -> &PodSpec {
    static NONE: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);
    pod.spec.as_ref().unwrap_or(&NONE)
}

pub(crate) fn namespace(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

#[cfg(test)]
impl Now {
    pub(crate) fn at(seconds: u64) -> Self {
        Self {
            mono: Duration::from_secs(seconds),
            wall: Timestamp::from_second(1_800_000_000 + seconds as i64).unwrap(),
        }
    }
}
