//! Failing probes and recent crashes. Each workload gets at most one warning of each kind.

use std::collections::HashMap;

use euston_api::time::human_duration;

use super::Facts;
use super::applications::{START_SECONDS, unready_since};
use super::usage::Pods;
use crate::candidates::Event;
use crate::objects::{Container, Object, Termination};
use crate::report::Severity::Warning;
use crate::report::{PROBE_FAILING, Problem};

/// How long a crash is reported. Nodes reset a container's back-off after the same time.
const RECENT_SECONDS: i64 = 600;
/// The reason of a container that stopped with its node.
const NODE_STOPPED: &str = "ContainerStatusUnknown";
/// How Go and Rust begin the report of a crash, which a backtrace follows.
const CRASH_MARKERS: [&str; 3] = ["panic: ", "fatal error: ", " panicked at "];

fn containers(pod: &Object) -> impl Iterator<Item = &Container> {
    let status = &pod.status;
    status
        .init_container_statuses
        .iter()
        .chain(&status.container_statuses)
}

/// The exit after which it was or will be restarted, and its age in seconds.
fn recent_exit<'a>(facts: &Facts, container: &'a Container) -> Option<(i64, &'a Termination)> {
    let exit = container.last_state.terminated.as_ref()?;
    let age = facts.elapsed(exit.finished_at)?;
    (age < RECENT_SECONDS && exit.reason != NODE_STOPPED).then_some((age, exit))
}

/// How a container of the pod has recently ended by itself.
pub(super) fn crash(facts: &Facts, pod: &Object) -> Option<String> {
    let (_, exit) = containers(pod).find_map(|one| recent_exit(facts, one))?;
    let (name, code) = (&pod.metadata.name, exit.exit_code);
    let text = format!(
        "pod {name} exited with code {code}: {}",
        summary(&exit.message)
    );
    Some(text.trim_end_matches([':', ' ']).to_owned())
}

/// The latest failure of a probe that keeps the pod unready, or has restarted it.
fn failed_probe<'a>(facts: &Facts, pod: &Object, events: &'a [Event]) -> Option<&'a Event> {
    let is_unready = containers(pod).any(|one| one.state.running.is_some() && !one.ready)
        && facts.elapsed(unready_since(pod)) > Some(START_SECONDS);
    let has_exited = containers(pod).any(|one| recent_exit(facts, one).is_some());
    let last = |event: &Event| event.period().map(|(_, last)| last);
    let current = events.iter().filter(|event| {
        let has_effect = match &event.message {
            text if text.contains("Liveness probe") => has_exited,
            text if text.contains("Startup probe") => has_exited && !pod.is_ready() || is_unready,
            _ => is_unready,
        };
        event.reason == "Unhealthy"
            && has_effect
            && facts.elapsed(last(event)) < Some(RECENT_SECONDS)
    });
    current.max_by_key(|event| last(event))
}

pub(super) fn check_probes(facts: &Facts, pods: &Pods<'_>, out: &mut Vec<Problem>) {
    let candidates = facts.candidates.iter();
    let events: HashMap<_, _> = candidates
        .map(|one| (&one.object.metadata.uid, &one.warnings))
        .collect();
    for (subject, pods) in pods {
        out.extend(pods.iter().find_map(|pod| {
            let event = failed_probe(facts, pod, events.get(&pod.metadata.uid)?)?;
            let message = format!("pod {}: {}", pod.metadata.name, event.message);
            let arguments = pod.subject("Pod").arguments();
            let remedy =
                format!("correct the probe or the program; see `kubectl describe {arguments}`");
            Some(subject.problem(Warning, PROBE_FAILING, &message, &remedy))
        }));
    }
}

pub(super) fn check_exits(facts: &Facts, pods: &Pods<'_>, out: &mut Vec<Problem>) {
    for (subject, pods) in pods {
        let exits = pods.iter().flat_map(|pod| {
            containers(pod).filter_map(move |one| Some((recent_exit(facts, one)?, pod, &one.name)))
        });
        let crashes = exits.filter(|((_, exit), ..)| exit.exit_code != 0);
        let Some(((age, exit), pod, container)) = crashes.min_by_key(|((age, _), ..)| *age) else {
            continue;
        };
        let message = format!(
            "pod {}: {container} exited {} ago with code {} ({}): {}",
            pod.metadata.name,
            human_duration(age),
            exit.exit_code,
            exit.reason,
            summary(&exit.message)
        );
        let arguments = pod.subject("Pod").arguments();
        let remedy = format!("`kubectl logs --previous {arguments}` shows its last output");
        out.push(subject.problem(
            Warning,
            "ContainerCrashed",
            message.trim_end_matches([':', ' ']),
            &remedy,
        ));
    }
}

/// The line of a termination message that names a panic or the last exception, or else the last one.
fn summary(message: &str) -> String {
    let lines = || message.trim().lines().map(str::trim);
    let mut crash =
        lines().skip_while(|line| !CRASH_MARKERS.iter().any(|mark| line.contains(mark)));
    match (crash.next(), crash.next()) {
        (Some(place), Some(text)) if place.ends_with(':') => format!("{place} {text}"),
        (first, _) => first
            .or(lines().rfind(|line| is_exception(line)))
            .or(lines().next_back())
            .unwrap_or_default()
            .to_owned(),
    }
}

/// Whether the line starts as Python and Node.js print an exception.
fn is_exception(line: &str) -> bool {
    let line = line.strip_prefix("Uncaught ").unwrap_or(line);
    let class = line.split([':', ' ']).next().unwrap_or_default();
    line.contains(": ")
        && (class.ends_with("Error")
            || class.ends_with("Exception")
            || class.contains(".exceptions."))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_summary_has_the_cause_and_not_what_follows_it() {
        for (before, cause, after) in [
            (
                "start\n",
                "TypeError: x is undefined",
                "\n    at index.js:3",
            ),
            ("", "Error [ERR_SOCKET]: closed", "\n    at index.js:3"),
            (
                "KeyError: 'A'\n  raise X\n",
                "django.core.exceptions.ImproperlyConfigured: set A",
                "\natexit ran",
            ),
            ("Error: earlier\n", "panic: nil map", "\ngoroutine 1"),
            ("Error log is empty\n", "exiting", "\n"),
        ] {
            assert_eq!(super::summary(&[before, cause, after].concat()), cause);
        }
    }
}
