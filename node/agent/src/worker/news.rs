//! Turns the results of a worker's operations into events for the plan.

use super::start::Running;
use super::termination_message::TerminationMessage;
use super::{LOG_CLOSE, Worker};
use crate::hooks::{self, Asked};
use crate::pod::probe::ProbeKind;
use crate::pod::state::{EndCause, HoldReason, LifecycleEvent};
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

/// The result of an operation. One with an old `turn` belongs to a cancelled start.
pub(super) enum Done {
    News(LifecycleEvent),
    Started {
        index: usize,
        turn: u32,
        attempt: i32,
        running: Box<Running>,
        image_id: String,
    },
    /// The postStart hook.
    Hooked {
        index: usize,
        turn: u32,
        outcome: Result<(), String>,
    },
    StartFailed {
        index: usize,
        turn: u32,
        why: HoldReason,
        message: String,
    },
    Probed {
        index: usize,
        turn: u32,
        kind: ProbeKind,
        /// `None` if the probe could not run.
        ok: Option<bool>,
    },
    Exited {
        index: usize,
        turn: u32,
        exit: Exit,
    },
    /// A volume has passed its limit.
    Full(String),
    Nothing,
}

impl Worker {
    pub(super) async fn take(&mut self, done: Done) {
        match done {
            Done::Nothing => {}
            Done::Full(message) => {
                self.event(EventType::Warning, "Evicted", message.clone());
                let (cause, now) = (EndCause::Evicted(message), self.node.now());
                self.observed.end(cause, Duration::ZERO, now);
            }
            Done::News(news) => {
                match &news {
                    LifecycleEvent::SetUp { ip } => self.watch_volumes(*ip),
                    LifecycleEvent::SetupFailed { message } => {
                        self.event(EventType::Warning, "FailedMount", message.clone());
                    }
                    _ => {}
                }
                self.hear(news);
            }
            Done::Started {
                index,
                turn,
                attempt,
                running,
                image_id,
            } => {
                if self.slots[index].turn != turn {
                    // The start was cancelled meanwhile.
                    self.unlisten(&running);
                    running.live.container.kill();
                    running.log.close(LOG_CLOSE).await;
                    return;
                }
                self.started(index, attempt, *running, image_id);
            }
            Done::Hooked {
                index,
                turn,
                outcome,
            } => {
                if self.slots[index].turn != turn {
                    return;
                }
                self.begins(index);
                if let Err(why) = outcome {
                    let message = format!("PostStartHook failed: {why}");
                    let reason = "FailedPostStartHook";
                    self.event(EventType::Warning, reason, message.clone());
                    let slot = &mut self.slots[index];
                    // A container that has exited meanwhile keeps its own exit status.
                    if let Some(running) = &slot.running
                        && running.live.container.exit().is_none()
                    {
                        slot.fault = Some(message);
                        running.live.container.kill();
                    }
                }
            }
            Done::StartFailed {
                index,
                turn,
                why,
                message,
            } => {
                if self.slots[index].turn == turn {
                    self.event(EventType::Warning, "Failed", message.clone());
                    self.hear(LifecycleEvent::StartFailed {
                        index,
                        why,
                        message,
                    });
                }
            }
            Done::Probed {
                index,
                turn,
                kind,
                ok,
            } => {
                if self.slots[index].turn == turn {
                    self.hear(LifecycleEvent::Probed {
                        index,
                        kind,
                        ok,
                        seed: rand::random(),
                    });
                }
            }
            Done::Exited { index, turn, exit } => {
                if self.slots[index].turn == turn || self.observed.releasing {
                    self.exited(index, exit).await;
                }
            }
        }
    }

    fn hear(&mut self, news: LifecycleEvent) {
        let (desire, now) = (self.desire.clone(), self.node.now());
        self.observed.apply(&desire, news, now);
        self.show();
    }

    fn started(&mut self, index: usize, attempt: i32, running: Running, image_id: String) {
        let name = self.desire.containers[index].name.clone();
        let message = format!("Started container {name}");
        self.event(EventType::Normal, "Started", message);
        let container = running.live.container.clone();
        let programs = running.live.programs.clone();
        let slot = &mut self.slots[index];
        let turn = slot.turn;
        slot.fault = None;
        slot.running = Some(running);
        if attempt == 0 && index + 1 == self.slots.len() {
            let took = self.node.now().mono.saturating_sub(self.observed.since);
            self.node.counters.pod_started(took);
        }
        let slot = &mut self.slots[index];
        slot.begins = Some(LifecycleEvent::Started {
            index,
            image_id,
            container_id: format!("wasmtime://{}/{name}/{attempt}", self.id.uid),
        });
        let waiting = container.clone();
        self.op(async move {
            let exit = waiting.wait().await;
            Done::Exited { index, turn, exit }
        });
        let Some(hook) = self.desire.containers[index].handlers.post_start.clone() else {
            return self.begins(index);
        };
        // The container is shown as running when the hook is done.
        self.show();
        let (node, ip) = (self.node.clone(), self.observed.ip);
        self.op(async move {
            let asked = Asked {
                net: &node.net,
                ip,
                container: &container,
                programs: programs.as_deref(),
            };
            let outcome = hooks::run(asked, &hook, POST_START_MAX).await;
            Done::Hooked {
                index,
                turn,
                outcome,
            }
        });
    }

    /// Reports a container as running, once.
    fn begins(&mut self, index: usize) {
        if let Some(news) = self.slots[index].begins.take() {
            self.hear(news);
        }
    }

    async fn exited(&mut self, index: usize, exit: Exit) {
        self.begins(index);
        let running = self.slots[index].running.take();
        let mut said = None;
        if let Some(running) = running {
            self.unlisten(&running);
            running.log.close(LOG_CLOSE).await;
            if let Some(last_words) = &running.last_words {
                said = TerminationMessage::read(last_words, exit.code).await;
            }
            let log = running.log.log().clone();
            self.op(async move {
                layer::remove(&log.dir, log.restart).await;
                Done::Nothing
            });
        }
        let fault = self.slots[index].fault.take();
        self.hear(exited(index, exit, fault, said));
    }

    pub(super) fn unlisten(&self, running: &Running) {
        if let (Some(ip), Some((ports, _))) = (self.observed.ip, &running.listener) {
            ports
                .iter()
                .for_each(|port| self.node.net.unlisten(ip, *port));
        }
    }

    fn watch_volumes(&self, ip: IpAddr) {
        if let Some(limits) = Limits::of(Some(self.pod.spec())) {
            let dir = self.dir.clone();
            self.op(async move { Done::Full(limits.passed(&dir).await) });
        }
        let (node, uid) = (&self.node, &self.id.uid);
        node.volume_manager
            .keep(node, uid, &self.pod, ip, Part::Others, true);
    }
}

/// The event for a container's exit. `fault` is why the agent stopped it, and `said` its
/// termination message.
fn exited(index: usize, exit: Exit, fault: Option<String>, said: Option<String>) -> LifecycleEvent {
    let (mut exit_code, mut reason) = (
        exit.code,
        match &exit.reason {
            ExitReason::Completed => "Completed",
            ExitReason::OomKilled => "OOMKilled",
            _ => "Error",
        },
    );
    let mut message = said.unwrap_or(exit.message);
    if let Some(fault) = fault {
        if exit_code == 0 {
            // It drained cleanly, but was stopped for a fault, so restart policies must see a
            // failure.
            (exit_code, reason) = (137, "Error");
        }
        message = fault;
    }
    LifecycleEvent::Exited {
        index,
        exit_code,
        reason: reason.into(),
        message: Some(message).filter(|message| !message.is_empty()),
    }
}
