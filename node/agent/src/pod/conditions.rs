//! The pod conditions that the node reports.

use super::Now;
use super::desired::{DesiredContainer, DesiredState, Role};
use super::state::{ContainerView, EndCause, Observed, Resize, Setup};
use super::status::{SHUTDOWN_MESSAGE, StatusContext, incomplete, is_ready};
use euston_api::release::DISCONNECTED;
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

/// The conditions that this node owns, in the order in which they come true.
const SCHEDULED: &str = "PodScheduled";
const READY_TO_START: &str = "PodReadyToStartContainers";
const INITIALIZED: &str = "Initialized";
const CONTAINERS_READY: &str = "ContainersReady";
pub(crate) const READY: &str = "Ready";
/// Conditions that are present only while they are true.
pub(crate) const RESIZE_PENDING: &str = "PodResizePending";
pub(crate) const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";
const DISRUPTION_TARGET: &str = "DisruptionTarget";
pub(crate) const SCHEDULES: &str = euston_runtime::schedule::CONDITION;

/// Why a pod with ready containers is not ready: it leaves the endpoints before its node stops.
pub(crate) const NODE_STOPPING: &str = "NodeShuttingDown";

/// The conditions that this node always reports.
const ALWAYS: [&str; 5] = [
    SCHEDULED,
    READY_TO_START,
    INITIALIZED,
    CONTAINERS_READY,
    READY,
];
/// The conditions that it reports only at times. Other components may write them too.
const AT_TIMES: [&str; 5] = [
    DISCONNECTED,
    RESIZE_PENDING,
    RESIZE_IN_PROGRESS,
    DISRUPTION_TARGET,
    SCHEDULES,
];

/// Whether only this node writes conditions of this type.
pub(crate) fn is_always_ours(type_: &str) -> bool {
    ALWAYS.contains(&type_)
}

/// A compact record of a reported condition, enough to keep its transition time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReportedCondition {
    type_: &'static str,
    is: bool,
    since: Option<Timestamp>,
}

impl ReportedCondition {
    /// `None` for a type that this node never writes.
    pub(crate) fn of(condition: &core::PodCondition) -> Option<Self> {
        let mut types = ALWAYS.into_iter().chain(AT_TIMES);
        Some(Self {
            type_: types.find(|type_| *type_ == condition.type_)?,
            is: condition.status == "True",
            since: condition.last_transition_time.as_ref().map(|time| time.0),
        })
    }

    /// Whether the condition has this type and is true.
    pub(crate) fn is_true(self, type_: &str) -> bool {
        self.is && self.type_ == type_
    }

    /// The condition, without its reason and message.
    pub(crate) fn condition(self) -> core::PodCondition {
        core::PodCondition {
            type_: self.type_.to_owned(),
            status: if self.is { "True" } else { "False" }.to_owned(),
            last_transition_time: self.since.map(Time),
            ..core::PodCondition::default()
        }
    }
}

/// The conditions of the pod as it is. Times of those that have not changed are kept.
pub(super) fn conditions(
    desire: &DesiredState,
    observed: &Observed,
    around: &StatusContext,
    phase: &str,
    now: Now,
) -> Vec<core::PodCondition> {
    let ended_reason = match phase {
        "Succeeded" => Some("PodCompleted"),
        "Failed" => Some("PodFailed"),
        _ => None,
    };
    let set_up = observed.setup == Setup::Done && !observed.releasing;
    let waiting: Vec<&str> = incomplete(desire, observed)
        .map(|c| c.name.as_str())
        .collect();
    let unready: Vec<&str> = desire
        .containers
        .iter()
        .zip(&observed.containers)
        .filter(|(desired, view)| {
            matches!(desired.role, Role::Main | Role::Sidecar) && !is_ready(view)
        })
        .map(|(desired, _)| desired.name.as_str())
        .collect();
    let initialized = if waiting.is_empty() {
        (true, (phase == "Succeeded").then_some("PodCompleted"), None)
    } else {
        let message = format!("containers with incomplete status: [{}]", waiting.join(" "));
        (false, Some("ContainersNotInitialized"), Some(message))
    };
    let containers_ready = match ended_reason {
        Some(reason) => (false, Some(reason), None),
        None if unready.is_empty() => (true, None, None),
        None => {
            let message = format!("containers with unready status: [{}]", unready.join(" "));
            (false, Some("ContainersNotReady"), Some(message))
        }
    };
    let closed_gate = around.readiness_gates.iter().find(|gate| {
        !around
            .conditions
            .iter()
            .any(|condition| condition.type_ == **gate && condition.status == "True")
    });
    let ready = match (&containers_ready, closed_gate) {
        ((true, ..), Some(gate)) => {
            let message = format!("the condition {gate:?} of a readiness gate is not True");
            (false, Some("ReadinessGatesNotReady"), Some(message))
        }
        ((true, ..), None) if around.node_stopping => (false, Some(NODE_STOPPING), None),
        (containers, _) => containers.clone(),
    };
    let mut conditions = vec![
        (SCHEDULED, (true, None, None)),
        (READY_TO_START, (set_up, None, None)),
        (INITIALIZED, initialized),
        (READY, ready),
        (CONTAINERS_READY, containers_ready),
    ];
    if let Some((reason, message)) = &around.resize_pending {
        let pending = (true, Some(*reason), Some(message.clone()));
        conditions.push((RESIZE_PENDING, pending));
    }
    conditions.extend(resizing(desire, observed).map(|is| (RESIZE_IN_PROGRESS, is)));
    conditions.extend((around.schedules.clone()).map(|list| (SCHEDULES, (true, None, Some(list)))));
    conditions.extend(
        (around.disconnected.clone())
            .map(|why| (DISCONNECTED, (true, Some("NotSubscribed"), Some(why)))),
    );
    let disruption = match observed.ending.as_ref().map(|ending| &ending.cause) {
        Some(EndCause::Evicted(message)) => Some(message.clone()),
        Some(EndCause::Shutdown) => Some(SHUTDOWN_MESSAGE.to_owned()),
        _ => None,
    };
    if let Some(message) = disruption {
        let by_us = (true, Some("TerminationByKubelet"), Some(message));
        conditions.push((DISRUPTION_TARGET, by_us));
    }
    conditions
        .into_iter()
        .map(|(type_, (is, reason, message))| {
            let status = if is { "True" } else { "False" };
            let since = around
                .conditions
                .iter()
                .find(|old| old.type_ == type_ && old.status == status)
                .and_then(|old| old.last_transition_time.clone());
            core::PodCondition {
                type_: type_.into(),
                status: status.into(),
                reason: reason.map(str::to_owned),
                message,
                last_transition_time: Some(since.unwrap_or(Time(now.wall))),
                observed_generation: around.generation,
                ..core::PodCondition::default()
            }
        })
        .collect()
}

type Condition = (bool, Option<&'static str>, Option<String>);

/// The condition for a resize that some container has not applied yet, if any.
fn resizing(desire: &DesiredState, observed: &Observed) -> Option<Condition> {
    let of = |(desired, view): (&DesiredContainer, &ContainerView)| {
        let begun = view.begun.as_ref()?;
        let run = view.running()?;
        if begun.resources.wanted == desired.resources.wanted {
            return None;
        }
        Some(match &run.resize {
            Some(Resize::Failed { message, .. }) => (true, Some("Error"), Some(message.clone())),
            _ => (true, None, None),
        })
    };
    desire
        .containers
        .iter()
        .zip(&observed.containers)
        .filter_map(of)
        .max_by_key(|(_, reason, _)| reason.is_some())
}
