//! Stops a pod's containers when the namespace's capability policy no longer allows them.

use super::Worker;
use super::results::OperationResult;
use euston_client::EventType;
use std::time::Duration;

/// The time that requests in flight get when the policy stops a container. The pod's own grace period and preStop hook
/// do not apply, because a tenant could use them to keep a revoked capability.
const DRAIN_MAX: Duration = Duration::from_secs(2);

impl Worker {
    /// Stops the containers that the current policy forbids. The pod's restart policy applies to them.
    pub(super) fn enforce_capabilities(&mut self) {
        for index in 0..self.slots.len() {
            let slot = &mut self.slots[index];
            let Some(running) = slot.running.as_mut().filter(|running| !running.revoked) else {
                continue;
            };
            let Some(why) = running.live.application.violation() else {
                continue;
            };
            running.revoked = true;
            let application = running.live.application.clone();
            if application.exit().is_some() {
                continue;
            }
            slot.fault = Some(format!("stopped because it {why}"));
            let name = &self.desire.containers[index].name;
            let message = format!("Stopping container {name}: it {why}");
            self.event(EventType::Warning, "CapabilityRevoked", message);
            self.op(async move {
                application.stop(DRAIN_MAX).await;
                OperationResult::Nothing
            });
        }
    }
}
