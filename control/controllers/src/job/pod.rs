//! A pod's Job finalizer, annotations and restart count.

use k8s_openapi::api::core::v1::Pod;

use crate::pods;

/// Finalizer that keeps a pod until its Job has counted it.
pub(super) const TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// Annotation and label with the index that a pod of an Indexed Job is for.
pub(super) const COMPLETION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// Annotation: how many pods of the index failed before this one.
pub(super) const INDEX_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// Annotation: how many more failed and were ignored by the pod failure policy.
pub(super) const INDEX_IGNORED: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// Whether the pod still has the tracking finalizer.
pub(super) fn is_tracked(pod: &Pod) -> bool {
    let finalizers = pod.metadata.finalizers.iter().flatten();
    finalizers
        .into_iter()
        .any(|finalizer| finalizer == TRACKING)
}

fn number(pod: &Pod, annotation: &str) -> Option<i32> {
    let text = pod.metadata.annotations.as_ref()?.get(annotation)?;
    text.parse().ok().filter(|&number| number >= 0)
}

pub(super) fn index(pod: &Pod) -> Option<i32> {
    number(pod, COMPLETION_INDEX)
}

/// Pods of the same index that failed before this one: those that counted, and those ignored.
pub(super) fn earlier_failures(pod: &Pod) -> (i32, i32) {
    let count = |annotation| number(pod, annotation).unwrap_or_default();
    (count(INDEX_FAILURES), count(INDEX_IGNORED))
}

/// The restarts of all containers, including init containers.
pub(super) fn restarts(pod: &Pod) -> i32 {
    let init = pod
        .status
        .as_ref()
        .and_then(|status| status.init_container_statuses.as_ref());
    let init = init
        .into_iter()
        .flatten()
        .map(|container| container.restart_count);
    init.fold(pods::restarts(pod), i32::saturating_add)
}
