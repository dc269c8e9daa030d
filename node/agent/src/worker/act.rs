//! Performs a pod's planned actions. Slow ones become operations that end in an event.

use super::results::OperationResult;
use super::stop::withdrawn;
use super::{Slot, Worker};
use crate::hooks::{self, ProbeError, Target};
use crate::launch::{self, ContainerStart, GrantedStandby};
use crate::pod::plan::Action;
use crate::pod::probe::ProbeKind;
use crate::pod::state::{ContainerView, LifecycleEvent, Run};
use euston_client::EventType;

impl Worker {
    pub(super) fn act(&mut self, action: Action) {
        match action {
            Action::SetUp => {
                let (context, pod, dir, before) = (
                    self.context.clone(),
                    self.pod.clone(),
                    self.dir.clone(),
                    self.before.take(),
                );
                self.op(async move {
                    OperationResult::Event(
                        match launch::set_up(&context.launcher, &pod, &dir, before).await {
                            Ok(ip) => LifecycleEvent::SetUp { ip },
                            Err(message) => LifecycleEvent::SetupFailed { message },
                        },
                    )
                });
            }
            Action::Start { index, attempt } => self.start(index, attempt),
            Action::Abort { index } => self.abort(index),
            Action::Probe { index, kind } => self.probe(index, kind),
            Action::Resize { index } => self.resize(index),
            Action::Stop { index, grace, why } => self.stop(index, grace, why),
            Action::Kill { index } => {
                if let Some(running) = &self.slots[index].running {
                    running.live.application.kill();
                }
            }
            Action::Withdraw { at_most } => {
                let standby = self.leave_standby();
                let (context, ip) = (self.context.clone(), self.observed.ip);
                if let Some(ip) = ip {
                    context.net.table().close_host_ports(ip);
                }
                self.op(async move {
                    let starting =
                        standby.map(|standby| Box::pin(standby.start(&context.launcher)));
                    let withdrawing = async {
                        if let Some(ip) = ip {
                            withdrawn(&context, ip, at_most).await;
                        }
                    };
                    tokio::join!(futures::future::OptionFuture::from(starting), withdrawing);
                    OperationResult::Event(LifecycleEvent::Withdrawn)
                });
            }
            Action::Release => {
                for slot in &mut self.slots {
                    slot.generation += 1;
                }
                match (self.address.take(), self.observed.ip) {
                    // A warm standby may keep the address.
                    (Some(shared), _) => drop(shared),
                    (None, Some(ip)) => self.context.addresses.release(ip),
                    (None, None) => {}
                }
                self.op(async { OperationResult::Event(LifecycleEvent::Released) });
            }
        }
    }

    /// Leaves a warm standby, if a Service has a use for one. Returns it if it still has to be started.
    fn leave_standby(&mut self) -> Option<GrantedStandby> {
        let [
            Slot {
                running: Some(running),
                ..
            },
        ] = &self.slots[..]
        else {
            return None;
        };
        let view = self.observed.containers.first();
        let is_ready = view
            .and_then(ContainerView::running)
            .is_some_and(Run::ready);
        let ip = self.observed.ip.filter(|_| is_ready)?;
        let launcher = &self.context.launcher;
        let granted = launcher.plan_granted_standby(&self.pod, running, ip);
        self.address = match &granted {
            Some(granted) => Some(granted.address.clone()),
            None => launcher.keep_standby(&self.pod, running, ip, &self.context.checkpoint),
        };
        granted
    }

    fn start(&mut self, index: usize, attempt: i32) {
        self.slots[index].generation += 1;
        let generation = self.slots[index].generation;
        let (context, uid, pod, desire, dir) = (
            self.context.clone(),
            self.id.uid.clone(),
            self.pod.clone(),
            self.desire.clone(),
            self.dir.clone(),
        );
        let Some(ip) = self.observed.ip else { return };
        let is_returning = self.returning.is_some();
        let has_run = self.observed.containers[index].ran;
        self.op(async move {
            let start = ContainerStart {
                uid: &uid,
                pod: &pod,
                desired: &desire.containers[index],
                dir: &dir,
                ip,
                attempt,
                has_run,
                is_returning,
            };
            match context.launcher.start_container(start).await {
                Ok((running, image_id)) => OperationResult::Started {
                    index,
                    generation,
                    attempt,
                    running: Box::new(running),
                    image_id,
                },
                Err((why, message)) => OperationResult::StartFailed {
                    index,
                    generation,
                    why,
                    message,
                },
            }
        });
    }

    /// Cancels a start. If there is a container already, it is not subscribed yet or its postStart hook has not finished.
    fn abort(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        slot.generation += 1;
        slot.pending_start = None;
        if let Some(running) = slot.running.take() {
            let closed = running.discard();
            self.op(async move {
                closed.await;
                OperationResult::Nothing
            });
        }
    }

    fn probe(&self, index: usize, kind: ProbeKind) {
        let slot = &self.slots[index];
        let probe = self.desire.containers[index].probe(kind).cloned();
        let (Some(probe), Some(running)) = (probe, &slot.running) else {
            return;
        };
        let (context, ip, about) = (self.context.clone(), self.observed.ip, self.about());
        let (container, generation) = (running.live.clone(), slot.generation);
        if context.heartbeat.is_suspended(&self.id.uid) {
            // A suspended container cannot respond, which is not a failure.
            let ok = None;
            return self.op(async move {
                OperationResult::Probed {
                    index,
                    generation,
                    kind,
                    ok,
                }
            });
        }
        let needs_pod_address = kind == ProbeKind::Readiness
            && (container.application.is_process() || hooks::listeners::is_http_server(&self.pod));
        self.op(async move {
            let target = Target {
                net: &context.net,
                ip,
                container: &container,
            };
            let outcome = hooks::probe(target, &probe.check, probe.timeout).await;
            let misplaced = || hooks::listeners::misplaced(target, &probe.check);
            let misplaced = needs_pod_address.then(misplaced).flatten();
            let outcome = misplaced.map_or(outcome, Err);
            let name = kind.name();
            let (ok, message) = match outcome {
                Ok(()) => (Some(true), None),
                Err(ProbeError::Failed(why)) => {
                    (Some(false), Some(format!("{name} probe failed: {why}")))
                }
                Err(ProbeError::Errored(why)) => {
                    let message =
                        format!("{name} probe errored and resulted in unknown state: {why}");
                    (None, Some(message))
                }
            };
            // Do not report a container that exited during the probe.
            if let Some(message) = message
                && container.application.exit().is_none()
            {
                context
                    .events
                    .event(&about, EventType::Warning, "Unhealthy", message);
            }
            OperationResult::Probed {
                index,
                generation,
                kind,
                ok,
            }
        });
    }

    fn resize(&self, index: usize) {
        let resources = self.desire.containers[index].resources.clone();
        let Some(running) = &self.slots[index].running else {
            return;
        };
        let outcome = running.live.application.resize(resources.for_runtime());
        let outcome = outcome.map_err(|error| error.to_string());
        if outcome.is_ok() {
            let name = &self.desire.containers[index].name;
            let message = format!("Container {name} has its new resources");
            self.event(EventType::Normal, "ResizeCompleted", message);
        }
        let event = LifecycleEvent::Resized {
            index,
            resources,
            outcome,
        };
        self.op(async { OperationResult::Event(event) });
    }
}
