//! Builds a pod's status: phase, conditions and container states, by the rules of
//! <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/>.

use super::Now;
use super::conditions::conditions;
use super::desired::{DesiredContainer, DesiredState, Role};
use super::plan::{Outcome, outcome};
use super::state::{ContainerView, EndCause, Observed, Setup, Stage, Terminated};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The inputs to a status besides the pod's own state.
#[derive(Debug, Clone, Default)]
pub(crate) struct StatusContext {
    pub(crate) host_ip: String,
    pub(crate) generation: Option<i64>,
    /// What the API holds now; the times of conditions that do not change come from there.
    pub(crate) conditions: Vec<core::PodCondition>,
    pub(crate) readiness_gates: Vec<String>,
    /// The node is about to stop.
    pub(crate) node_stopping: bool,
    /// The reason and message of a pending resize.
    pub(crate) resize_pending: Option<(&'static str, String)>,
    /// The cron triggers of its running containers, as JSON.
    pub(crate) schedules: Option<String>,
    /// Why an MQTT or Redis trigger is not subscribed.
    pub(crate) disconnected: Option<String>,
}

/// Puts the status together.
pub(crate) fn status(
    desire: &DesiredState,
    observed: &Observed,
    around: &StatusContext,
    now: Now,
) -> core::PodStatus {
    let phase = phase(desire, observed);
    // A rejected pod reports no containers. Clients would show their waiting reasons instead of why
    // the pod failed.
    let has_begun = |view: &ContainerView| !matches!(view.stage, Stage::Waiting);
    let is_turned_away = observed.ending.as_ref().is_some_and(|ending| {
        matches!(ending.cause, EndCause::Evicted(_) | EndCause::Rejected(..))
    }) && phase == "Failed"
        && !observed.containers.iter().any(has_begun);
    let of = |wanted: &dyn Fn(Role) -> bool| -> Option<Vec<core::ContainerStatus>> {
        let list: Vec<_> = desire
            .containers
            .iter()
            .zip(&observed.containers)
            .filter(|(desired, _)| !is_turned_away && wanted(desired.role))
            .map(|(desired, view)| container(desire, desired, observed, view, now))
            .collect();
        (!list.is_empty()).then_some(list)
    };
    let ip = observed.ip.map(|ip| ip.to_string());
    let (reason, message) = match observed.ending.as_ref().map(|ending| &ending.cause) {
        Some(EndCause::Deadline) => (Some("DeadlineExceeded"), Some(DEADLINE_MESSAGE)),
        Some(EndCause::Evicted(message)) => (Some("Evicted"), Some(message.as_str())),
        Some(EndCause::Rejected(reason, message)) => (Some(*reason), Some(message.as_str())),
        Some(EndCause::Shutdown) => (Some("Terminated"), Some(SHUTDOWN_MESSAGE)),
        Some(EndCause::Deleted) | None => (None, None),
    };
    core::PodStatus {
        phase: Some(phase.into()),
        reason: reason.map(str::to_owned),
        message: message.map(str::to_owned),
        conditions: Some(conditions(desire, observed, around, phase, now)),
        container_statuses: of(&|role| role == Role::Main),
        init_container_statuses: of(&|role| matches!(role, Role::Init | Role::Sidecar)),
        ephemeral_container_statuses: of(&|role| role == Role::Ephemeral),
        host_ip: Some(around.host_ip.clone()),
        host_ips: Some(vec![core::HostIP {
            ip: around.host_ip.clone(),
        }]),
        pod_ips: ip.clone().map(|ip| vec![core::PodIP { ip }]),
        pod_ip: ip,
        start_time: Some(Time(observed.started)),
        observed_generation: around.generation,
        ..core::PodStatus::default()
    }
}

/// Kubernetes' words for a pod that passed its `activeDeadlineSeconds`.
pub(crate) const DEADLINE_MESSAGE: &str =
    "Pod was active on the node longer than the specified deadline";

/// Kubernetes' words for a pod that ended with its node.
pub(super) const SHUTDOWN_MESSAGE: &str =
    "Pod was terminated in response to imminent node shutdown.";

/// The pod's phase. For a pod that was terminated, it follows from its containers' exit codes.
pub(crate) fn phase(desire: &DesiredState, observed: &Observed) -> &'static str {
    let over = observed.releasing || observed.released;
    if let Some(ending) = &observed.ending
        && over
    {
        let all_well = desire
            .containers
            .iter()
            .zip(&observed.containers)
            .all(|(desired, view)| {
                desired.role != Role::Main
                    || matches!(&view.stage, Stage::Exited(ended) if ended.exit_code == 0)
            });
        return if ending.cause == EndCause::Deleted && all_well {
            "Succeeded"
        } else {
            "Failed"
        };
    }
    match outcome(desire, observed) {
        // Sidecars still run: the pod is not over.
        Outcome::Succeeded | Outcome::Failed if !over => "Running",
        Outcome::Succeeded => "Succeeded",
        Outcome::Failed => "Failed",
        Outcome::Going => {
            let pending = !initialized(desire, observed)
                || desire
                    .containers
                    .iter()
                    .zip(&observed.containers)
                    .any(|(desired, view)| desired.role == Role::Main && !view.ran);
            if pending { "Pending" } else { "Running" }
        }
    }
}

/// Whether every init container has done its part. One that has done so once counts, also when the
/// main containers have already begun.
fn initialized(desire: &DesiredState, observed: &Observed) -> bool {
    incomplete(desire, observed).next().is_none()
}

pub(super) fn incomplete<'a>(
    desire: &'a DesiredState,
    observed: &'a Observed,
) -> impl Iterator<Item = &'a DesiredContainer> {
    desire
        .containers
        .iter()
        .zip(&observed.containers)
        .filter(|(desired, view)| match desired.role {
            Role::Main | Role::Ephemeral => false,
            Role::Init => !matches!(&view.stage, Stage::Exited(ended) if ended.exit_code == 0),
            Role::Sidecar => !view.running().is_some_and(|run| run.started()) && !view.ran,
        })
        .map(|(desired, _)| desired)
}

pub(super) fn is_ready(view: &ContainerView) -> bool {
    matches!(&view.stage, Stage::Running(run) | Stage::Stopping(run) if run.ready())
}

/// The reason in a waiting container's state.
pub(crate) fn waits_for(
    desire: &DesiredState,
    desired: &DesiredContainer,
    observed: &Observed,
    view: &ContainerView,
    now: Now,
) -> Option<&'static str> {
    Some(match (&view.stage, desired.role) {
        (Stage::Held(hold), _) => hold.reason(now.mono),
        (Stage::Waiting, Role::Main) if !initialized(desire, observed) => "PodInitializing",
        (Stage::Waiting | Stage::Starting, Role::Init | Role::Sidecar) => "PodInitializing",
        (Stage::Waiting | Stage::Starting, _) => "ContainerCreating",
        _ => return None,
    })
}

fn container(
    desire: &DesiredState,
    desired: &DesiredContainer,
    observed: &Observed,
    view: &ContainerView,
    now: Now,
) -> core::ContainerStatus {
    let message = match (&view.stage, &observed.setup) {
        (Stage::Held(hold), _) => Some(hold.message.clone()),
        (Stage::Waiting, Setup::Failed { message, .. }) => Some(message.clone()),
        _ => None,
    };
    let waits = waits_for(desire, desired, observed, view, now);
    let ended = match &view.stage {
        Stage::Exited(ended) => Some((ended, &view.last)),
        Stage::Held(hold) if hold.shows_end(now.mono) => {
            view.last.as_ref().map(|ended| (ended, &hold.before))
        }
        _ => None,
    };
    let (state, last) = match ended {
        Some((ended, before)) => (terminated(ended), before),
        None => (
            core::ContainerState {
                waiting: waits.map(|reason| core::ContainerStateWaiting {
                    reason: Some(reason.into()),
                    message,
                }),
                running: view.running().map(|run| core::ContainerStateRunning {
                    started_at: Some(Time(run.since.wall)),
                }),
                terminated: None,
            },
            &view.last,
        ),
    };
    let started = view.running().is_some_and(|run| run.started());
    let begun = view.begun.as_ref().map(|begun| &begun.resources);
    let resources = &begun.unwrap_or(&desired.resources).wanted;
    let has_any = resources.limits.is_some() || resources.requests.is_some();
    core::ContainerStatus {
        resources: has_any.then(|| resources.clone()),
        allocated_resources: desired.resources.wanted.requests.clone(),
        name: desired.name.clone(),
        image: desired.image.clone(),
        image_id: view.image_id.clone().unwrap_or_default(),
        container_id: view.container_id.clone(),
        ready: match desired.role {
            Role::Init => matches!(&view.stage, Stage::Exited(ended) if ended.exit_code == 0),
            Role::Ephemeral => false,
            _ => is_ready(view),
        },
        started: Some(started),
        restart_count: view.restarts,
        last_state: last.as_ref().map(terminated),
        state: Some(state),
        ..core::ContainerStatus::default()
    }
}

fn terminated(ended: &Terminated) -> core::ContainerState {
    core::ContainerState {
        terminated: Some(core::ContainerStateTerminated {
            exit_code: ended.exit_code,
            reason: Some(ended.reason.clone()),
            message: ended.message.clone().filter(|message| !message.is_empty()),
            started_at: ended.started.map(Time),
            finished_at: ended.finished.map(Time),
            container_id: ended.container_id.clone(),
            signal: None,
        }),
        ..core::ContainerState::default()
    }
}
