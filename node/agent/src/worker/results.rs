//! Turns the results of a worker's operations into events for the plan.

use super::Worker;
use crate::hooks::{self, Target};
use crate::launch::{LOG_CLOSE, Running};
use crate::pod::probe::ProbeKind;
use crate::pod::state::{EndCause, HoldReason, LifecycleEvent, Stage};
use crate::volumes::layer;
use crate::volumes::limits::Limits;
use crate::volumes::populate::Part;
use euston_client::EventType;
use euston_sandbox::{Exit, ExitReason};
use std::net::IpAddr;
use std::time::Duration;

/// The timeout of a postStart hook. It has no grace period, and Kubernetes lets it run forever; one
/// that takes this long is stuck.
const POST_START_MAX: Duration = Duration::from_secs(3600);

/// 128 + SIGKILL.
const CODE_KILLED: i32 = 137;

/// The result of an operation. One with an old `generation` belongs to a cancelled start.
pub(super) enum OperationResult {
    Event(LifecycleEvent),
    Started {
        index: usize,
        generation: u32,
        attempt: i32,
        running: Box<Running>,
        image_id: String,
    },
    PostStartEnded {
        index: usize,
        generation: u32,
        outcome: Result<(), String>,
    },
    StartFailed {
        index: usize,
        generation: u32,
        why: HoldReason,
        message: String,
    },
    Probed {
        index: usize,
        generation: u32,
        kind: ProbeKind,
        /// `None` if the probe could not run.
        ok: Option<bool>,
    },
    Exited {
        index: usize,
        generation: u32,
        exit: Exit,
    },
    TriggersChanged {
        index: usize,
        generation: u32,
    },
    Listening {
        index: usize,
        generation: u32,
    },
    /// A volume has passed its limit.
    VolumeFull(String),
    Nothing,
}

impl Worker {
    pub(super) async fn take_result(&mut self, result: OperationResult) {
        match result {
            OperationResult::Nothing => {}
            OperationResult::TriggersChanged { index, generation } => {
                if self.slots[index].generation == generation {
                    self.follow_triggers(index);
                }
            }
            OperationResult::Listening { index, generation } => {
                if self.slots[index].generation == generation
                    && let Stage::Running(run) = &mut self.observed.containers[index].stage
                {
                    run.listens(self.context.clock.now().mono);
                }
            }
            OperationResult::VolumeFull(message) => {
                self.event(EventType::Warning, "Evicted", message.clone());
                let (cause, now) = (EndCause::Evicted(message), self.context.clock.now());
                self.observed.end(cause, Duration::ZERO, now);
            }
            OperationResult::Event(event) => {
                match &event {
                    LifecycleEvent::SetUp { ip } => self.watch_volumes(*ip),
                    LifecycleEvent::SetupFailed { message } => {
                        self.event(EventType::Warning, "FailedMount", message.clone());
                    }
                    _ => {}
                }
                self.apply_event(event);
            }
            OperationResult::Started {
                index,
                generation,
                attempt,
                running,
                image_id,
            } => {
                if self.slots[index].generation != generation {
                    // The start was cancelled meanwhile.
                    return running.discard().await;
                }
                self.started(index, attempt, *running, image_id);
            }
            OperationResult::PostStartEnded {
                index,
                generation,
                outcome,
            } => {
                if self.slots[index].generation != generation {
                    return;
                }
                self.report_started(index);
                if let Err(why) = outcome {
                    let message = format!("PostStartHook failed: {why}");
                    let reason = "FailedPostStartHook";
                    self.event(EventType::Warning, reason, message.clone());
                    let slot = &mut self.slots[index];
                    // A container that has exited meanwhile keeps its own exit status.
                    if let Some(running) = &slot.running
                        && running.live.application.exit().is_none()
                    {
                        slot.fault = Some(message);
                        running.live.application.kill();
                    }
                }
            }
            OperationResult::StartFailed {
                index,
                generation,
                why,
                message,
            } => {
                if self.slots[index].generation == generation {
                    let reason = match why {
                        HoldReason::NodeCrash => "HeldBack",
                        _ => "Failed",
                    };
                    self.event(EventType::Warning, reason, message.clone());
                    self.apply_event(LifecycleEvent::StartFailed {
                        index,
                        why,
                        message,
                    });
                }
            }
            OperationResult::Probed {
                index,
                generation,
                kind,
                ok,
            } => {
                if self.slots[index].generation == generation {
                    self.apply_event(LifecycleEvent::Probed {
                        index,
                        kind,
                        ok,
                        seed: rand::random(),
                    });
                }
            }
            OperationResult::Exited {
                index,
                generation,
                exit,
            } => {
                if self.slots[index].generation == generation || self.observed.releasing {
                    self.exited(index, exit).await;
                }
            }
        }
    }

    fn apply_event(&mut self, event: LifecycleEvent) {
        let (desire, now) = (self.desire.clone(), self.context.clock.now());
        self.observed.apply(&desire, event, now);
        self.publish();
    }

    fn started(&mut self, index: usize, attempt: i32, running: Running, image_id: String) {
        let name = self.desire.containers[index].name.clone();
        let message = format!("Started container {name}");
        self.event(EventType::Normal, "Started", message);
        let container = running.live.clone();
        let slot = &mut self.slots[index];
        let generation = slot.generation;
        slot.fault = None;
        slot.running = Some(running);
        if attempt == 0 {
            self.warn_of_ignored_annotations();
        }
        if attempt == 0 && index + 1 == self.slots.len() {
            let took = self
                .context
                .clock
                .now()
                .mono
                .saturating_sub(self.observed.since);
            self.context.counters.pod_started(took);
        }
        let slot = &mut self.slots[index];
        slot.pending_start = Some(LifecycleEvent::Started {
            index,
            image_id,
            container_id: format!("wasmtime://{}/{name}/{attempt}", self.id.uid),
        });
        let waiting = container.application.clone();
        self.op(async move {
            let exit = waiting.wait().await;
            OperationResult::Exited {
                index,
                generation,
                exit,
            }
        });
        let hook = self.desire.containers[index].handlers.post_start.clone();
        if hook.is_none() && !container.application.subscribes() {
            return self.report_started(index);
        }
        // The container is shown as running when it is subscribed and the hook is done.
        self.publish();
        let (context, ip) = (self.context.clone(), self.observed.ip);
        let namespace = self.pod.metadata.namespace.clone().unwrap_or_default();
        self.op(async move {
            container.application.subscribed().await;
            let target = Target {
                net: &context.net,
                ip,
                container: &container,
            };
            let outcome = match hook {
                Some(hook) => hooks::run(target, &namespace, &hook, POST_START_MAX).await,
                None => Ok(()),
            };
            OperationResult::PostStartEnded {
                index,
                generation,
                outcome,
            }
        });
    }

    /// Reports a container as running, once.
    fn report_started(&mut self, index: usize) {
        if let Some(event) = self.slots[index].pending_start.take() {
            self.apply_event(event);
            self.follow_triggers(index);
            self.await_listener(index);
        }
    }

    /// Reads the state of a container's MQTT and Redis triggers, and waits for its next change.
    fn follow_triggers(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        let application = slot.running.as_ref().map(|one| &one.live.application);
        slot.triggers = application
            .and_then(|one| one.trigger_status())
            .map(Box::new);
        let (Some(application), Some(status)) = (application.cloned(), slot.triggers.clone())
        else {
            return;
        };
        if let Stage::Running(run) = &mut self.observed.containers[index].stage {
            run.awaits_subscription = !status.has_subscribed;
        }
        let generation = slot.generation;
        self.op(async move {
            application.triggers_changed(&status).await;
            OperationResult::TriggersChanged { index, generation }
        });
    }

    async fn exited(&mut self, index: usize, mut exit: Exit) {
        self.report_started(index);
        let running = self.slots[index].running.take();
        let chose_code = (running.as_ref())
            .is_some_and(|one| one.live.application.handles_stop() && !one.revoked);
        let mut termination_message = None;
        if let Some(running) = running {
            running.live.application.close_ports();
            running.log.close(LOG_CLOSE).await;
            if let Some(file) = &running.termination_message {
                termination_message = file.read(exit.code).await;
            }
            let log = running.log.log().clone();
            self.op(async move {
                layer::remove(&log.dir, log.restart).await;
                OperationResult::Nothing
            });
        }
        let fault = self.slots[index].fault.take();
        // It ended cleanly, but was stopped for a fault, so restart policies must see a failure.
        if fault.is_some() && exit.code == 0 {
            let desired = &self.desire.containers[index];
            if !chose_code {
                (exit.code, exit.reason) = (CODE_KILLED, ExitReason::Error);
            } else if !desired.again(0) && desired.again(CODE_KILLED) {
                self.observed.containers[index].again = true;
            }
        }
        self.apply_event(exited(index, exit, fault.or(termination_message)));
    }

    fn watch_volumes(&self, ip: IpAddr) {
        if let Some(limits) = Limits::of(Some(self.pod.spec())) {
            let dir = self.dir.clone();
            self.op(async move { OperationResult::VolumeFull(limits.passed(&dir).await) });
        }
        let volumes = &self.context.volumes;
        volumes.track(&self.id.uid, &self.pod, ip, Part::Others, true);
    }
}

/// The event for a container's exit. `message` replaces that of `exit`.
fn exited(index: usize, exit: Exit, message: Option<String>) -> LifecycleEvent {
    let reason = match &exit.reason {
        ExitReason::Completed => "Completed",
        ExitReason::OomKilled => "OOMKilled",
        _ => "Error",
    };
    LifecycleEvent::Exited {
        index,
        exit_code: exit.code,
        reason: reason.into(),
        message: Some(message.unwrap_or(exit.message)).filter(|message| !message.is_empty()),
    }
}
