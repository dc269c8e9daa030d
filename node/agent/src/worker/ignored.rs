//! Warns about annotations that apply to none of a pod's programs. The API server cannot, because that depends on the images.

use super::Worker;
use crate::pod::desired::Role;
use euston_api::release::{DELIVERY_PATHS, SANDBOX_WORKERS};
use euston_api::scaling::{REQUESTS_AT_ONCE, SANDBOX_REQUESTS};
use euston_client::EventType;
use euston_runtime::Application;

/// Knative's controller sets timeouts on every pod with this label.
const KNATIVE_REVISION: &str = "serving.knative.dev/revision";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Program {
    Handler,
    /// It takes its requests from `euston:process/server`.
    Resident,
    /// It may listen on a socket.
    Command,
}

impl Program {
    fn of(application: &Application) -> Self {
        match (application.has_handlers(), application.is_resident()) {
            (true, true) => Self::Resident,
            (true, false) => Self::Handler,
            (false, _) => Self::Command,
        }
    }
}

fn warning(key: &str, programs: &[Program]) -> Option<String> {
    use Program::{Handler, Resident};
    let (users, effect): (&[Program], _) = match key {
        "euston.dev/request-timeout-seconds"
        | "euston.dev/response-start-timeout-seconds"
        | "euston.dev/idle-timeout-seconds"
        | "euston.dev/response-size-limit" => (
            &[Handler, Resident],
            "does not limit a command or a server on a socket",
        ),
        DELIVERY_PATHS => (
            &[Handler, Resident],
            "does not protect a server on a socket: any client can reach these paths",
        ),
        REQUESTS_AT_ONCE => (
            &[Handler, Resident],
            "limits a server on a socket only if it scales to zero",
        ),
        SANDBOX_REQUESTS | "euston.dev/sandbox-requests-at-once" => (
            &[Handler],
            "has no effect on a program that keeps running between requests",
        ),
        SANDBOX_WORKERS => (
            &[Resident],
            "applies only to a server in process mode; add replicas instead",
        ),
        _ => return None,
    };
    let is_used = programs.iter().any(|program| users.contains(program));
    (!is_used).then(|| format!("the annotation {key} {effect}"))
}

impl Worker {
    /// Does nothing until all of the pod's containers run.
    pub(super) fn warn_of_ignored_annotations(&self) {
        let all = self.desire.containers.iter().zip(&self.slots);
        let programs: Option<Vec<_>> = all
            .filter(|(desired, _)| matches!(desired.role, Role::Main | Role::Sidecar))
            .map(|(_, slot)| Some(Program::of(&slot.running.as_ref()?.live.application)))
            .collect();
        let meta = self.pod.shared_metadata();
        let is_knative = meta
            .labels
            .iter()
            .any(|all| all.contains_key(KNATIVE_REVISION));
        let Some(programs) = programs else { return };
        for (key, _) in meta.annotations.iter().flatten() {
            if let Some(message) = warning(key, &programs)
                && !(is_knative && key.ends_with("-timeout-seconds"))
            {
                self.event(EventType::Warning, "IgnoredSetting", message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Program::{Command, Handler, Resident};
    use super::*;

    #[test]
    fn an_annotation_causes_a_warning_unless_a_container_uses_it() {
        let pods: [&[Program]; 4] = [&[Handler], &[Resident], &[Command], &[Command, Handler]];
        for (key, expect) in [
            (DELIVERY_PATHS, [false, false, true, false]),
            (
                "euston.dev/idle-timeout-seconds",
                [false, false, true, false],
            ),
            (SANDBOX_REQUESTS, [false, true, true, false]),
            (SANDBOX_WORKERS, [true, false, true, true]),
            ("euston.dev/keyvalue", [false; 4]),
        ] {
            assert_eq!(pods.map(|pod| warning(key, pod).is_some()), expect, "{key}");
        }
    }
}
