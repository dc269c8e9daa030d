//! Workloads, judged by their pods and by their latest requests.

use std::collections::HashMap;

use euston_api::release::DISCONNECTED;
use euston_api::scaling::SCALE_TO_ZERO;
use euston_release::commands::RELEASE_COMMAND;
use jiff::Timestamp;

use super::Facts;
use super::usage::{Pods, Usage};
use crate::facts::{Node, Traffic};
use crate::objects::{Object, WORKLOADS};
use crate::report::Severity::{self, Failure, Warning};
use crate::report::{Problem, Subject};

/// How long a pod may be unready without a known cause, as in a cold start.
pub(super) const START_SECONDS: i64 = 10;
/// Fewer failed requests count only if they are at least half of all.
const FAILED_MIN: u64 = 3;
/// One failed request in this many is a failure, as for the alert `EustonWorkloadErrors`.
const FAILED_RATIO: u64 = 20;

pub(super) fn check(facts: &Facts, pods: &Pods<'_>, usage: &Usage, out: &mut Vec<Problem>) {
    for kind in WORKLOADS {
        for workload in facts.objects.of(kind) {
            let subject = workload.subject(kind);
            out.extend(availability(
                facts,
                &subject,
                workload,
                pods.get(&subject).map_or(&[], |pods| pods),
            ));
        }
    }
    for (subject, pods) in pods
        .iter()
        .filter(|(one, _)| !WORKLOADS.contains(&one.kind.as_str()))
    {
        if let Some(why) = pods
            .iter()
            .filter(|pod| !pod.is_ready())
            .find_map(|pod| blockage(pod))
        {
            // A Job's pods may wait for capacity.
            let is_down = subject.kind != "Job" && !pods.iter().any(|pod| pod.is_ready());
            out.push(subject.problem(
                Severity::failure_if(is_down),
                "PodBlocked",
                &why,
                &inspect(subject),
            ));
        }
    }
    for (subject, pods) in pods {
        let mut ready = pods.iter().filter(|pod| pod.is_ready());
        if let Some(cause) = ready.find_map(|pod| pod.condition(DISCONNECTED, "True")) {
            let remedy = "check the trigger's server, its address and its credentials";
            out.push(subject.problem(Failure, "TriggerDisconnected", &cause.message, remedy));
        }
    }
    for app in facts.objects.of("SpinApp") {
        if let Some(condition) = app.condition("Progressing", "False") {
            let (subject, is_down) = (
                app.subject("SpinApp"),
                app.condition("Available", "True").is_none(),
            );
            out.push(subject.problem(
                Severity::failure_if(is_down),
                "RolloutFailed",
                &condition.message,
                &inspect(&subject),
            ));
        }
    }
    check_jobs(facts, out);
    check_requests(facts, usage, out);
}

fn inspect(subject: &Subject) -> String {
    let arguments = subject.arguments();
    match subject.kind.as_str() {
        "Deployment" => format!(
            "`euston app logs {arguments}`; `euston app rollback {arguments}` undoes a release"
        ),
        "StatefulSet" | "DaemonSet" | "Job" => format!("`euston app logs {arguments}`"),
        _ => format!("`kubectl describe {arguments}`"),
    }
}

/// What keeps a pod from running.
pub(super) fn blockage(pod: &Object) -> Option<String> {
    let containers = pod
        .status
        .init_container_statuses
        .iter()
        .chain(&pod.status.container_statuses);
    let mut waiting = containers.filter_map(|container| container.state.waiting.as_ref());
    let cause = waiting.find(|state| {
        !matches!(
            state.reason.as_str(),
            "" | "ContainerCreating" | "PodInitializing"
        )
    });
    let cause = cause.or(pod.condition(DISCONNECTED, "True"));
    let cause = cause.or(pod.condition("PodScheduled", "False"))?;
    Some(format!(
        "pod {}: {}: {}",
        pod.metadata.name, cause.reason, cause.message
    ))
}

pub(super) fn unready_since(pod: &Object) -> Option<Timestamp> {
    let changed = pod
        .condition("Ready", "False")
        .and_then(|ready| ready.last_transition_time);
    changed.or(pod.metadata.creation_timestamp)
}

fn availability(
    facts: &Facts,
    subject: &Subject,
    workload: &Object,
    pods: &[&Object],
) -> Option<Problem> {
    let desired = workload
        .spec
        .replicas
        .max(workload.status.desired_number_scheduled);
    let unready = || pods.iter().filter(|pod| !pod.is_ready());
    let ready = pods.len() - unready().count();
    let stuck = workload
        .condition("ReplicaFailure", "True")
        .or(workload.condition("Progressing", "False"));
    let cause = unready()
        .find_map(|pod| blockage(pod))
        .or(stuck.map(|one| one.message.clone()));
    // Pods that are replaced again and again are always young.
    let since = match workload.condition("Available", "False") {
        Some(condition) => condition.last_transition_time.filter(|_| ready < desired),
        None if pods.is_empty()
            && workload.status.observed_generation == workload.metadata.generation =>
        {
            workload.metadata.creation_timestamp
        }
        None => None,
    };
    let since = unready()
        .filter_map(|pod| unready_since(pod))
        .chain(since)
        .min();
    let is_late = facts.elapsed(since) > Some(START_SECONDS);
    let (severity, reason) = match (ready, cause.is_some() || is_late) {
        _ if desired == 0 => return None,
        (0, true) => (Failure, "Unavailable"),
        (0, false) if workload.metadata.annotations.contains_key(SCALE_TO_ZERO) => return None,
        (0, false) => (Warning, "Starting"),
        (_, true) if ready < desired => (Warning, "Degraded"),
        _ if cause.is_some() => (Warning, "RolloutFailed"),
        _ => return None,
    };
    let mut cause = cause.map(|cause| format!("; {cause}")).unwrap_or_default();
    let mut template = workload.spec.template.iter();
    if reason == "RolloutFailed"
        && template.any(|one| one.metadata.annotations.contains_key(RELEASE_COMMAND))
    {
        cause += "; the release command of the new pods has run";
    }
    let remedy = match unready().next() {
        _ if reason == "Starting" => format!("`kubectl rollout status {}`", subject.arguments()),
        Some(pod) if pod.status.phase == "Pending" => inspect(&pod.subject("Pod")),
        Some(_) => inspect(subject),
        None => format!("`kubectl describe {}`", subject.arguments()),
    };
    Some(subject.problem(
        severity,
        reason,
        &format!("{ready} of {desired} pods are ready{cause}"),
        &remedy,
    ))
}

/// Of a CronJob's Jobs, only the newest counts.
fn check_jobs(facts: &Facts, out: &mut Vec<Problem>) {
    let mut newest = HashMap::new();
    for job in facts.objects.of("Job") {
        let series = job
            .controller()
            .map(|owner| &owner.name)
            .ok_or(&job.metadata.name);
        let known = newest
            .entry((&job.metadata.namespace, series))
            .or_insert(job);
        *known = std::cmp::max_by_key(*known, job, |one| one.metadata.creation_timestamp);
    }
    for job in newest.into_values() {
        if let Some(failed) = job.condition("Failed", "True") {
            let subject = job.subject("Job");
            out.push(subject.problem(Warning, "JobFailed", &failed.message, &inspect(&subject)));
        }
    }
}

/// `None` if too few requests have failed.
pub(super) fn request_severity(failed: u64, total: u64) -> Option<Severity> {
    let is_reported = failed >= FAILED_MIN || (failed > 0 && 2 * failed >= total);
    is_reported.then(|| Severity::failure_if(failed.saturating_mul(FAILED_RATIO) >= total))
}

fn more_capacity(subject: &Subject) -> String {
    match subject.kind.as_str() {
        "Deployment" | "StatefulSet" => format!(
            "raise its limits, or `euston app scale {} REPLICAS`",
            subject.arguments()
        ),
        _ => "raise its CPU and memory limits".to_owned(),
    }
}

fn check_requests(facts: &Facts, usage: &Usage, out: &mut Vec<Problem>) {
    let mut sums = HashMap::<Subject, [u64; 5]>::new();
    let all = facts
        .nodes
        .iter()
        .filter_map(Node::reported)
        .flat_map(|report| &report.workloads);
    for Traffic {
        namespace,
        kind,
        name,
        requests,
        errors,
        shed,
        unanswered,
        outlier_failures,
    } in all
    {
        let subject = [Subject::new(namespace, kind, name)];
        let workloads = Some(usage.users(&subject[0])).filter(|users| !users.is_empty());
        for workload in workloads.unwrap_or(&subject) {
            let sums = sums.entry(workload.clone()).or_default().iter_mut();
            for (sum, count) in sums.zip([requests, errors, shed, unanswered, outlier_failures]) {
                *sum = sum.saturating_add(*count);
            }
        }
    }
    for (subject, [requests, errors, shed, unanswered, outlier_failures]) in sums {
        let remedy = || match subject.namespace.as_str() {
            // The sum of the workloads beyond a node's limit.
            "" => "`kubectl get events --all-namespaces`".to_owned(),
            _ => inspect(&subject),
        };
        let failed = errors.saturating_add(unanswered);
        let is_overloaded = shed > failed / 2;
        if outlier_failures > 0 {
            let (what, remedy) = match is_overloaded {
                true => ("is overloaded or failing", more_capacity(&subject)),
                false => ("keeps failing", remedy()),
            };
            let message = format!("a replica {what}, and requests avoid it");
            out.push(subject.problem(Warning, "ReplicaEjected", &message, &remedy));
        }
        let total = requests.max(failed);
        let Some(severity) = request_severity(failed, total) else {
            continue;
        };
        let (reason, what, remedy) = if is_overloaded {
            (
                "RequestsShed",
                "were shed, because it is overloaded",
                more_capacity(&subject),
            )
        } else if unanswered > errors {
            (
                "RequestsUnanswered",
                "got no response",
                format!(
                    "check the timeouts of its clients and routes, the links between nodes, and {}",
                    remedy()
                ),
            )
        } else {
            ("RequestsFailing", "failed", remedy())
        };
        out.push(subject.problem(
            severity,
            reason,
            &format!("{failed} of its last {total} requests {what}"),
            &remedy,
        ));
    }
}
