//! Makes a command that imports `euston:process` and declares a TCP port ready when it listens.

use super::Worker;
use super::results::OperationResult;
use crate::pod::state::Stage;
use euston_api::release::APPLICATION;
use euston_client::EventType;
use std::time::Duration;

/// After this time an event names the declared ports, and any port suffices: Kubernetes does not require them to be accurate.
const DECLARED_PORT_WAIT: Duration = Duration::from_secs(10);
/// After this further time a container is ready without a listener, as in Kubernetes. A chart may declare a port for a worker too.
/// `euston deploy` does not, so its containers wait without a limit: a server may still fail after a long start.
const ANY_PORT_WAIT: Duration = Duration::from_secs(50);

impl Worker {
    /// Called when a container has begun to run.
    pub(super) fn await_listener(&mut self, index: usize) {
        let (desired, slot) = (&self.desire.containers[index], &self.slots[index]);
        let application = slot.running.as_ref().map(|one| &one.live.application);
        let application = application.filter(|one| desired.declares_ports && one.is_process());
        let (Some(application), Stage::Running(run)) = (
            application.cloned(),
            &mut self.observed.containers[index].stage,
        ) else {
            return;
        };
        // A readiness probe decides alone.
        let is_required = !run.must_be_ready;
        run.awaits_listener = is_required;
        let (name, ports, generation) =
            (desired.name.clone(), desired.ports.clone(), slot.generation);
        let labels = self.pod.labels();
        let is_deployed = labels.is_some_and(|labels| labels.contains_key(APPLICATION));
        let limit = (is_required && !is_deployed).then_some(ANY_PORT_WAIT);
        let (events, about) = (self.context.events.clone(), self.about());
        self.op(async move {
            let declared = tokio::time::timeout(DECLARED_PORT_WAIT, application.listened(&ports));
            if declared.await.is_err() && is_required {
                let or_later = limit.map(|limit| format!(", or in {limit:?}"));
                let message = format!(
                    "Container {name} does not listen on its declared ports {ports:?}, so it becomes ready when it listens on any port{}",
                    or_later.unwrap_or_default()
                );
                events.event(&about, EventType::Warning, "NotListening", message);
            }
            let limit = limit.unwrap_or(Duration::MAX);
            let any = tokio::time::timeout(limit, application.listened(&[])).await;
            match any.unwrap_or(true) {
                true => OperationResult::Listening { index, generation },
                false => OperationResult::Nothing,
            }
        });
    }
}
