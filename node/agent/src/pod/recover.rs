//! Recovers a pod's state from its status after the agent has restarted.

use super::Now;
use super::desired::{DesiredState, Role};
use super::state::{ContainerView, Observed, Stage, Terminated};
use k8s_openapi::api::core::v1 as core;
use std::time::Duration;

/// The exit code reported for containers that stopped with the agent.
const LOST_CODE: i32 = 137;
const LOST_REASON: &str = "ContainerStatusUnknown";
const LOST_MESSAGE: &str = "the container was terminated when the node's agent stopped";

/// The state to continue from. Containers that had terminated permanently stay so. Those that were running start again
/// whatever their restart policy, since they did not fail; init containers run again first, since the pod's sandbox is
/// a new one.
///
/// This counts as a restart only in pods that always restart. In a pod that runs to completion, the count is of failures,
/// and a Job would hold it against its `backoffLimit`.
pub(crate) fn recover(desire: &DesiredState, status: &core::PodStatus, now: Now) -> Observed {
    let mut observed = Observed::new(desire, now);
    if let Some(started) = &status.start_time {
        observed.started = started.0;
        let active = now.wall.duration_since(started.0);
        // If the clock was set back, the age is zero.
        observed.active_before = Duration::try_from(active).unwrap_or_default();
    }
    let find = |name: &str| {
        status
            .container_statuses
            .iter()
            .chain(&status.init_container_statuses)
            .chain(&status.ephemeral_container_statuses)
            .flatten()
            .find(|status| status.name == name)
    };
    let mut containers = desire.containers.iter();
    let completes = containers.any(|desired| desired.role == Role::Main && !desired.again(0));
    for (desired, view) in desire.containers.iter().zip(&mut observed.containers) {
        if let Some(status) = find(&desired.name) {
            *view = before(status);
        }
        let latest = match &view.stage {
            Stage::Exited(ended) => Some(ended),
            _ => view.last.as_ref(),
        };
        view.repeats =
            completes && latest.is_some_and(|end| end.reason == LOST_REASON || end.exit_code == 0);
        if let Stage::Exited(ended) = &view.stage
            && desired.role == Role::Main
            && (desired.again(ended.exit_code) || ended.reason == LOST_REASON)
        {
            view.last = Some(ended.clone());
            view.stage = Stage::Waiting;
        }
    }
    // Without a main container left to run, nothing has to be initialized again.
    let mains_done = desire
        .containers
        .iter()
        .zip(&observed.containers)
        .all(|(desired, view)| {
            desired.role != Role::Main || matches!(view.stage, Stage::Exited(_))
        });
    if !mains_done {
        for (desired, view) in desire.containers.iter().zip(&mut observed.containers) {
            if matches!(desired.role, Role::Init | Role::Sidecar)
                && let Stage::Exited(ended) = &view.stage
            {
                let failed_for_good = ended.exit_code != 0 && !desired.again(ended.exit_code);
                if !failed_for_good || ended.reason == LOST_REASON {
                    view.last = Some(ended.clone());
                    view.stage = Stage::Waiting;
                }
            }
        }
    }
    observed
}

fn before(status: &core::ContainerStatus) -> ContainerView {
    let mut view = ContainerView {
        restarts: status.restart_count,
        ..ContainerView::default()
    };
    let ended = |t: &core::ContainerStateTerminated| Terminated {
        exit_code: t.exit_code,
        reason: t.reason.clone().unwrap_or_default(),
        message: t.message.clone(),
        started: t.started_at.as_ref().map(|time| time.0),
        finished: t.finished_at.as_ref().map(|time| time.0),
        container_id: t.container_id.clone(),
        ran: Duration::ZERO,
    };
    let last = status
        .last_state
        .as_ref()
        .and_then(|state| state.terminated.as_ref());
    view.last = last.map(ended);
    view.image_id = Some(status.image_id.clone()).filter(|id| !id.is_empty());
    let state = status.state.as_ref();
    if let Some(running) = state.and_then(|state| state.running.as_ref()) {
        view.ran = true;
        view.container_id = status.container_id.clone();
        view.stage = Stage::Exited(Terminated {
            exit_code: LOST_CODE,
            reason: LOST_REASON.into(),
            message: Some(LOST_MESSAGE.into()),
            started: running.started_at.as_ref().map(|time| time.0),
            // When exactly is not known.
            finished: None,
            container_id: status.container_id.clone(),
            ran: Duration::ZERO,
        });
    } else if let Some(terminated) = state.and_then(|state| state.terminated.as_ref()) {
        view.ran = true;
        view.container_id = terminated.container_id.clone();
        view.stage = Stage::Exited(ended(terminated));
    } else {
        view.ran = last.is_some();
    }
    view
}

/// The part of a status that the checkpoint keeps: what [`recover`] reads, and the address.
pub(crate) fn essentials(status: &core::PodStatus) -> core::PodStatus {
    let container = |status: &core::ContainerStatus| {
        let state = status.state.as_ref();
        let has_ended = state.is_some_and(|state| state.terminated.is_some());
        core::ContainerStatus {
            name: status.name.clone(),
            restart_count: status.restart_count,
            state: state.filter(|state| state.waiting.is_none()).cloned(),
            last_state: status.last_state.clone(),
            image_id: match has_ended {
                true => status.image_id.clone(),
                false => String::new(),
            },
            ..core::ContainerStatus::default()
        }
    };
    let containers = |list: &Option<Vec<core::ContainerStatus>>| {
        list.as_ref()
            .map(|list| list.iter().map(container).collect())
    };
    core::PodStatus {
        // A pod that its node terminated must not start again. Any other phase follows from the containers, and leaving
        // it out gives the pod a worker, which reports a result that the API may not have yet.
        phase: status.phase.clone().filter(|_| status.reason.is_some()),
        pod_ip: status.pod_ip.clone(),
        start_time: status.start_time.clone(),
        container_statuses: containers(&status.container_statuses),
        init_container_statuses: containers(&status.init_container_statuses),
        ephemeral_container_statuses: containers(&status.ephemeral_container_statuses),
        ..core::PodStatus::default()
    }
}
