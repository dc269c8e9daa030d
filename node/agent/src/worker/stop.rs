//! Stops one container: its traffic moves away, its preStop hook runs, and it gets the stop signal.

use super::results::OperationResult;
use super::{Worker, WorkerContext};
use crate::hooks::{self, Target};
use crate::pod::plan::{StopReason, WITHDRAW_MAX};
use crate::pod::state::Stage;
use euston_client::EventType;
use euston_network::{Drain, PodNet};
use euston_runtime::Application;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// What a container has left for its end when its preStop hook took the whole grace period, as in
/// Kubernetes.
const AFTER_HOOK: Duration = Duration::from_secs(2);

/// Waits until Services no longer send requests to a pod.
pub(super) async fn withdrawn(context: &WorkerContext, ip: IpAddr, at_most: Duration) {
    if context.net.table().takes_requests(ip) {
        let began = Instant::now();
        context.net.table().withdrawn(ip, at_most).await;
        let left = at_most.saturating_sub(began.elapsed());
        tokio::time::sleep(context.heartbeat.withdraw_margin().min(left)).await;
    }
}

/// Waits for the traffic on the sockets of a pod that ends or moves to the node's next process. A guest that handles the stop
/// signal ends its connections itself.
pub(super) async fn drain_sockets(
    net: &PodNet,
    ip: IpAddr,
    application: &Application,
    until: Drain,
    grace: Duration,
) {
    match application.handles_stop() {
        true => net.drain(ip, Drain::Responses, grace / 2).await,
        false => net.drain(ip, until, grace).await,
    }
}

impl Worker {
    pub(super) fn stop(&mut self, index: usize, grace: Duration, why: StopReason) {
        let slot = &mut self.slots[index];
        let Some(running) = &slot.running else {
            return;
        };
        let desired = &self.desire.containers[index];
        let name = &desired.name;
        let message = match why {
            StopReason::Unhealthy(kind) => {
                slot.fault = Some("stopped because its liveness or startup probe failed".into());
                let kind = kind.name().to_ascii_lowercase();
                format!("Container {name} failed {kind} probe, will be restarted")
            }
            StopReason::Changed => {
                format!("Container {name} definition changed, will be restarted")
            }
            StopReason::Resized => format!("Container {name} resize requires restart"),
            StopReason::PodRestarts => {
                format!("Stopping container {name}: all containers of the pod are restarted")
            }
            StopReason::PodEnds | StopReason::NoLongerNeeded => {
                format!("Stopping container {name}")
            }
        };
        let container = running.live.clone();
        // A pod that ends has left its Services already.
        let withdraws = why != StopReason::PodEnds && container.application.handles_stop();
        if let Stage::Stopping(run) = &mut self.observed.containers[index].stage {
            run.is_withdrawn = withdraws;
        }
        self.event(EventType::Normal, "Killing", message);
        let hook = desired.handlers.pre_stop.clone();
        let (context, ip, about) = (self.context.clone(), self.observed.ip, self.about());
        self.op(async move {
            let application = &container.application;
            if grace.is_zero() {
                application.kill();
                return OperationResult::Nothing;
            }
            application.unsubscribe();
            let began = Instant::now();
            if let Some(ip) = ip.filter(|_| withdraws) {
                withdrawn(&context, ip, WITHDRAW_MAX.min(grace / 2)).await;
            }
            let mut least = Duration::ZERO;
            if let Some(hook) = hook {
                let target = Target {
                    net: &context.net,
                    ip,
                    container: &container,
                };
                let namespace = about.namespace.as_deref().unwrap_or_default();
                if let Err(why) = hooks::run(target, namespace, &hook, grace).await {
                    let message = format!("PreStopHook failed: {why}");
                    context
                        .events
                        .event(&about, EventType::Warning, "FailedPreStopHook", message);
                }
                least = AFTER_HOOK;
            }
            let left = || grace.saturating_sub(began.elapsed()).max(least);
            if application.listener().is_some() {
                application.drain(left()).await;
            } else if let (StopReason::PodEnds, Some(ip)) = (why, ip) {
                drain_sockets(&context.net, ip, application, Drain::Connections, left()).await;
            }
            // The operation that waits for the container reports its exit.
            application.stop(left()).await;
            OperationResult::Nothing
        });
    }
}
