//! A pod that ran in the node's previous process. While it starts again, it stays in its Services and its requests wait.

use super::Worker;
use crate::pod::desired::{DesiredState, Role};
use crate::pod::probe::ProbeKind;
use crate::pod::state::{Observed, Setup, Stage};
use crate::succession::{RETURN_MAX, Returning};
use std::time::Duration;

/// The state of such a pod, until it is ready or has failed.
pub(super) struct Return {
    pod: Returning,
    /// Until then the API keeps showing the pod as ready; zero for one that was not.
    until: Duration,
}

impl Return {
    pub(super) fn new(pod: Returning, desire: &DesiredState, now: Duration) -> Box<Self> {
        let probes = desire.containers.iter().flat_map(|container| {
            [ProbeKind::Startup, ProbeKind::Readiness].map(|kind| container.probe(kind))
        });
        let probing = probes.flatten().map(|p| p.delay + p.period * p.successes);
        let until = match pod.starting {
            Some(_) => now + RETURN_MAX + probing.sum::<Duration>(),
            None => Duration::ZERO,
        };
        Box::new(Self { pod, until })
    }
}

/// Whether the pod will not serve again soon.
fn has_failed(desire: &DesiredState, observed: &Observed) -> bool {
    let mut containers = desire.containers.iter().zip(&observed.containers);
    observed.ending.is_some()
        || matches!(observed.setup, Setup::Failed { .. })
        || containers.any(|(desired, view)| match &view.stage {
            _ if desired.role == Role::Ephemeral => false,
            Stage::Waiting | Stage::Starting => false,
            Stage::Running(run) => run.readiness.verdict() == Some(false),
            Stage::Exited(ended) => desired.role != Role::Init || ended.exit_code != 0,
            Stage::Stopping(_) | Stage::Held(_) => true,
        })
}

impl Worker {
    /// If a status must not be reported because the pod is only starting again, until when.
    pub(super) fn hold_for_return(&mut self, is_ready: bool, now: Duration) -> Option<Duration> {
        let state = self.returning.as_mut()?;
        if self.node_stopping || has_failed(&self.desire, &self.observed) {
            self.context.net.migration().forget(state.pod.ip);
            self.returning = None;
            return None;
        }
        let mut containers = self.desire.containers.iter().zip(&self.observed.containers);
        if containers.all(|(desired, view)| desired.role != Role::Main || view.running().is_some())
        {
            state.pod.starting = None;
        }
        let until = state.until;
        if is_ready {
            self.returning = None;
        }
        (!is_ready && now < until).then_some(until)
    }
}
