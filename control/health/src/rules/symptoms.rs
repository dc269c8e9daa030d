//! General rules for objects of any kind: deletions and conditions that do not progress, and warnings that recur.
//!
//! They run last, and add at most one problem for an object and all that it controls.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use euston_api::time::human_duration;

use super::Facts;
use crate::candidates::{Candidate, Event, has_rule};
use crate::objects::{CLAIM, WORKLOADS};
use crate::report::Severity::{self, Failure, Warning};
use crate::report::{Problem, Subject};

/// How long a condition must be false, or a warning must last.
const LASTING_SECONDS: i64 = 30;
/// A controller that is still working reports `Unknown`.
const UNKNOWN_SECONDS: i64 = 300;
/// Twice the default grace period of the pods that a deletion may wait for.
const DELETION_SECONDS: i64 = 60;
const OCCURRENCES_MIN: i64 = 3;
/// Controllers retry at least every two minutes.
const RETRY_SECONDS: i64 = 130;
/// After 25 Events about an object, recorders write only one in five minutes. Some of the 25 have other reasons.
const THROTTLED_COUNT: i64 = 20;
const THROTTLED_SECONDS: i64 = 300 + RETRY_SECONDS;

/// The conditions that are true for a working object, and the severity if they are false.
const EXPECTED: [(&str, Severity); 6] = [
    ("Ready", Failure),
    ("Available", Failure),
    ("Established", Failure),
    ("Accepted", Warning),
    ("AbleToScale", Warning),
    ("ScalingActive", Warning),
];
/// Advice that each deployment repeats, and what the rule `PodBlocked` reads from the pod itself.
const IGNORED_REASONS: [&str; 4] = [
    "AuthenticationKept",
    "IgnoredSetting",
    "SharedKeyValueStore",
    "FailedScheduling",
];

pub(super) const RECURRING: &str = "WarningRecurring";

/// By a problem's subject and reason, the group and resource that a user must be allowed to list.
pub(super) type Resources = HashMap<(Subject, String), (String, String)>;

pub(super) fn check(facts: &Facts, out: &mut Vec<Problem>) -> Resources {
    let (mut explained, mut deleting) = (explained(facts, out), HashSet::new());
    let (serving, mut resources) = (facts.serving_nodes(), Resources::new());
    let mut all = Vec::from_iter(&facts.candidates);
    // What an object controls is nearer to the cause.
    all.sort_by_cached_key(|one| (Reverse(one.owners.len()), one.subject()));
    for one in all {
        let (subject, node) = (one.subject(), one.object.spec.node_name.as_str());
        if one.kind == "Pod" && node.is_some_and(|node| !serving.contains(node)) {
            continue;
        }
        let chain = || one.owners.iter().chain([&subject]);
        let (problem, known) = match one.object.metadata.deletion_timestamp {
            Some(_) => (deletion(facts, one), &mut deleting),
            None => (
                condition(facts, one).or_else(|| warning(facts, one)),
                &mut explained,
            ),
        };
        let is_known = chain().any(|link| known.contains(link));
        if is_known || problem.is_some() {
            known.extend(chain().cloned());
        }
        if let Some(mut problem) = problem.filter(|_| !is_known) {
            let workloads =
                chain().filter(|link| link.kind == "Job" || WORKLOADS.contains(&&*link.kind));
            problem.applications = workloads
                .map(|link| format!("{}/{}", link.kind, link.name))
                .collect();
            resources.insert(
                (subject, problem.reason.clone()),
                (one.group.clone(), one.resource.clone()),
            );
            out.push(problem);
        }
    }
    resources
}

/// The subjects of the specific rules' problems, and their controllers.
fn explained(facts: &Facts, problems: &[Problem]) -> HashSet<Subject> {
    let subjects: HashSet<_> = problems.iter().map(|one| &one.subject).collect();
    let mut all: HashSet<_> = subjects.iter().copied().cloned().collect();
    for kind in WORKLOADS {
        for one in facts.objects.of(kind) {
            if let Some(owner) = one.controller()
                && subjects.contains(&one.subject(kind))
            {
                all.insert(Subject::new(
                    &one.metadata.namespace,
                    &owner.kind,
                    &owner.name,
                ));
            }
        }
    }
    all
}

/// For kubectl in a shell. The names of some kinds may contain any text.
fn arguments(one: &Candidate) -> String {
    let meta = &one.object.metadata;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte);
    let name = if meta.name.bytes().all(is_plain) {
        &meta.name
    } else {
        "NAME"
    };
    let resource = format!("{}.{}", one.resource, one.group);
    let resource = resource.trim_end_matches('.');
    match &*meta.namespace {
        "" => format!("{resource}/{name}"),
        namespace => format!("-n {namespace} {resource}/{name}"),
    }
}

fn deletion(facts: &Facts, one: &Candidate) -> Option<Problem> {
    let meta = &one.object.metadata;
    let age = facts.elapsed(meta.deletion_timestamp)?;
    // A namespace's conditions name what remains, and what has failed.
    let obstacles = one
        .object
        .conditions()
        .filter(|it| one.kind == "Namespace" && it.status == "True");
    let obstacle = obstacles.min_by_key(|it| !it.r#type.ends_with("Failure"));
    let has_failed = obstacle
        .as_ref()
        .is_some_and(|it| it.r#type.ends_with("Failure"));
    if age
        < if has_failed {
            LASTING_SECONDS
        } else {
            DELETION_SECONDS
        }
    {
        return None;
    }
    let arguments = arguments(one);
    let inspect = format!("repair or delete what it waits for; see `kubectl describe {arguments}`");
    // Removing one of these by hand would delete what is still in use, or leave its data behind.
    let is_built_in = |name: &String| {
        !name.contains('/') || name.contains("kubernetes.io/") || name.contains("euston.dev/")
    };
    let finalizers = format!(": it has the finalizers {}", meta.finalizers.join(", "));
    let (cause, remedy) = match obstacle {
        Some(obstacle) => (format!(": {}", obstacle.message), inspect),
        None if meta.finalizers.is_empty() => (String::new(), inspect),
        None if meta.finalizers.iter().any(is_built_in) => (finalizers, inspect),
        None => (
            finalizers,
            format!(
                "start their controller; if it was uninstalled, remove them with `kubectl edit {arguments}`"
            ),
        ),
    };
    let message = format!(
        "its deletion has not finished after {}{cause}",
        human_duration(age)
    );
    Some(one.subject().problem(
        Severity::failure_if(has_failed),
        "DeletionStuck",
        &message,
        &remedy,
    ))
}

fn condition(facts: &Facts, one: &Candidate) -> Option<Problem> {
    if one.is_summarized || one.object.spec.suspend == true || has_rule(&one.group, &one.resource) {
        return None;
    }
    let unmet = one.object.conditions().filter_map(|it| {
        let expected = EXPECTED.iter().find(|row| row.0 == it.r#type);
        let (severity, seconds) = match (&*it.r#type, &*it.status) {
            // An autoscaler's target is scaled to zero.
            _ if it.reason == "ScalingDisabled" => return None,
            ("ReplicaFailure", "True") => (Warning, LASTING_SECONDS),
            ("Ready", "Unknown") => (Warning, UNKNOWN_SECONDS),
            (_, "False") => (expected?.1, LASTING_SECONDS),
            _ => return None,
        };
        let age = facts.elapsed(
            it.last_transition_time
                .max(one.object.metadata.creation_timestamp),
        )?;
        (age >= seconds).then_some((severity, age, it))
    });
    let (severity, age, it) = unmet.min_by_key(|found| found.0)?;
    let message = format!(
        "{} has been {} for {}: {}: {}",
        it.r#type,
        it.status,
        human_duration(age),
        it.reason,
        it.message
    );
    let remedy = format!(
        "remove the cause, or delete it if it is unused; see `kubectl describe {}`",
        arguments(one)
    );
    Some(one.subject().problem(
        severity,
        "ConditionUnmet",
        message.trim_end_matches([':', ' ']),
        &remedy,
    ))
}

/// What an object's status says about its warnings. Events never report a repair.
#[derive(Clone, Copy, PartialEq)]
enum Progress {
    /// They still apply, even if they are not repeated.
    NotStarted,
    Resolved,
    Unknown,
}

fn progress(one: &Candidate) -> Progress {
    let (spec, status) = (&one.object.spec, &one.object.status);
    let count = |field: &str| status[field].as_u64().unwrap_or_default();
    let has_ended = || {
        one.object
            .conditions()
            .any(|it| it.status == "True" && ["Complete", "Failed"].contains(&&*it.r#type))
    };
    match (&*one.group, &*one.kind, status["phase"].as_str()) {
        _ if spec.suspend == true => Progress::Resolved,
        ("batch", "Job", _) if count("active") > 0 || has_ended() => Progress::Resolved,
        ("batch", "Job", _) if count("succeeded") == 0 && count("failed") == 0 => {
            Progress::NotStarted
        }
        ("apps", "ReplicaSet" | "StatefulSet", _) if spec.replicas == count("replicas") => {
            Progress::Resolved
        }
        ("", "Pod", Some("Succeeded" | "Failed")) | ("", CLAIM, Some("Bound")) => {
            Progress::Resolved
        }
        ("", "Pod", Some("Pending")) if is_initializing(one) => Progress::Unknown,
        ("", _, Some("Pending" | "Lost" | "Failed")) => Progress::NotStarted,
        _ => Progress::Unknown,
    }
}

fn is_initializing(pod: &Candidate) -> bool {
    let all = pod.object.status["initContainerStatuses"].as_array();
    all.into_iter()
        .flatten()
        .any(|one| one["state"]["running"].is_object())
}

/// Whether an Event has recurred for a while, its next occurrence is not overdue, and its object has not recovered since.
fn recurs(facts: &Facts, one: &Candidate, event: &Event) -> bool {
    let Some((first, last)) = event.period() else {
        return false;
    };
    let (span, count) = (last.as_second() - first.as_second(), event.count());
    if count < OCCURRENCES_MIN || span < LASTING_SECONDS {
        return false;
    }
    // A server dates the Event's creation, so the reporter's clock only has to measure the span. That does not work for an
    // Event that expired and was created again.
    let silence = facts
        .elapsed(event.metadata.creation_timestamp)
        .map(|age| age - span);
    let silence = silence.filter(|seconds| *seconds > -LASTING_SECONDS);
    let silence_max = match count {
        THROTTLED_COUNT.. => THROTTLED_SECONDS,
        // Exponential backoff, or a fixed period.
        _ => (2 * span / (count - 1)).clamp(span.min(RETRY_SECONDS), THROTTLED_SECONDS),
    };
    let has_recovered = one.object.conditions().any(|it| {
        it.status == "True"
            && it.last_transition_time >= Some(last)
            && EXPECTED.iter().any(|row| row.0 == it.r#type)
    });
    !has_recovered
        && silence
            .or(facts.elapsed(Some(last)))
            .is_some_and(|seconds| seconds <= silence_max)
}

fn warning(facts: &Facts, one: &Candidate) -> Option<Problem> {
    let progress = progress(one);
    let lasting = one.warnings.iter().filter(|event| match progress {
        _ if IGNORED_REASONS.contains(&&*event.reason)
            || event.message.starts_with("Startup probe") =>
        {
            false
        }
        Progress::NotStarted => {
            facts.elapsed(event.metadata.creation_timestamp) >= Some(LASTING_SECONDS)
        }
        Progress::Resolved => false,
        Progress::Unknown => recurs(facts, one, event),
    });
    let event = lasting.max_by_key(|event| event.period().map(|(_, last)| last))?;
    let text = event
        .message
        .trim_start_matches("(combined from similar events): ");
    // A claim that no pod uses breaks nothing, and neither does one pod of a workload.
    let is_job = one.kind == "Job" || one.owners.first().is_some_and(|owner| owner.kind == "Job");
    let severity = Severity::failure_if(progress == Progress::NotStarted && is_job);
    let remedy = format!(
        "remove the cause; `kubectl describe {}` lists its Events",
        arguments(one)
    );
    Some(one.subject().problem(
        severity,
        RECURRING,
        &format!("{}: {text}", event.reason),
        &remedy,
    ))
}
