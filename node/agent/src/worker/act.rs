//! Performs a pod's planned actions. Slow ones become operations that end in an event.

use super::news::Done;
use super::standby;
use super::start::start_container;
use super::{LOG_CLOSE, Slot, Worker};
use crate::hooks::{self, Asked, Bad};
use crate::pod::plan::{Action, StopReason};
use crate::pod::probe::ProbeKind;
use crate::pod::state::{ContainerView, LifecycleEvent, Run};
use crate::setup;
use euston_client::EventType;
use std::time::{Duration, Instant};

/// What a container has left for its end when its preStop hook took the whole grace period, as in
/// Kubernetes.
const AFTER_HOOK: Duration = Duration::from_secs(2);

impl Worker {
    pub(super) fn act(&mut self, action: Action) {
        match action {
            Action::SetUp => {
                let (node, pod, dir, before) = (
                    self.node.clone(),
                    self.pod.clone(),
                    self.dir.clone(),
                    self.before.take(),
                );
                self.op(async move {
                    Done::News(match setup::set_up(&node, &pod, &dir, before).await {
                        Ok(ip) => LifecycleEvent::SetUp { ip },
                        Err(message) => LifecycleEvent::SetupFailed { message },
                    })
                });
            }
            Action::Start { index, attempt } => self.start(index, attempt),
            Action::Abort { index } => self.abort(index),
            Action::Probe { index, kind } => self.probe(index, kind),
            Action::Resize { index } => self.resize(index),
            Action::Stop { index, grace, why } => self.stop(index, grace, why),
            Action::Kill { index } => {
                if let Some(running) = &self.slots[index].running {
                    running.live.container.kill();
                }
            }
            Action::Withdraw { at_most } => {
                let standby = self.leave_stand_in();
                let (node, ip) = (self.node.clone(), self.observed.ip);
                if let Some(ip) = ip {
                    node.net.table().close_host_ports(ip);
                }
                self.op(async move {
                    let starting = standby.map(|standby| Box::pin(standby.start(&node)));
                    let withdrawing = async {
                        if let Some(ip) = ip
                            && node.net.table().takes_requests(ip)
                        {
                            let began = Instant::now();
                            node.net.table().withdrawn(ip, at_most).await;
                            let left = at_most.saturating_sub(began.elapsed());
                            tokio::time::sleep(node.withdraw_margin().min(left)).await;
                        }
                    };
                    tokio::join!(futures::future::OptionFuture::from(starting), withdrawing);
                    Done::News(LifecycleEvent::Withdrawn)
                });
            }
            Action::Release => {
                for slot in &mut self.slots {
                    slot.turn += 1;
                }
                match (self.address.take(), self.observed.ip) {
                    // A warm standby may keep the address.
                    (Some(shared), _) => drop(shared),
                    (None, Some(ip)) => self.node.release_address(ip),
                    (None, None) => {}
                }
                self.op(async { Done::News(LifecycleEvent::Released) });
            }
        }
    }

    /// Leaves a warm standby, if a Service has a use for one. Returns it if it still has to be started.
    fn leave_stand_in(&mut self) -> Option<standby::Granted> {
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
        let granted = standby::Granted::plan(&self.node, &self.pod, running, ip);
        self.address = match &granted {
            Some(granted) => Some(granted.address.clone()),
            None => standby::keep(&self.node, &self.pod, running, ip),
        };
        granted
    }

    fn start(&mut self, index: usize, attempt: i32) {
        self.slots[index].turn += 1;
        let turn = self.slots[index].turn;
        let (node, uid, pod, desire, dir) = (
            self.node.clone(),
            self.id.uid.clone(),
            self.pod.clone(),
            self.desire.clone(),
            self.dir.clone(),
        );
        let Some(ip) = self.observed.ip else { return };
        self.op(async move {
            let desired = &desire.containers[index];
            let started = start_container(&node, &uid, &pod, desired, &dir, ip, attempt).await;
            match started {
                Ok((running, image_id)) => Done::Started {
                    index,
                    turn,
                    attempt,
                    running: Box::new(running),
                    image_id,
                },
                Err((why, message)) => Done::StartFailed {
                    index,
                    turn,
                    why,
                    message,
                },
            }
        });
    }

    /// Cancels a start. If there is a container already, its postStart hook has not finished.
    fn abort(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        slot.turn += 1;
        slot.begins = None;
        if let Some(running) = slot.running.take() {
            self.unlisten(&running);
            running.live.container.kill();
            self.op(async move {
                running.log.close(LOG_CLOSE).await;
                Done::Nothing
            });
        }
    }

    fn probe(&self, index: usize, kind: ProbeKind) {
        let slot = &self.slots[index];
        let probe = self.desire.containers[index].probe(kind).cloned();
        let (Some(probe), Some(running)) = (probe, &slot.running) else {
            return;
        };
        let (node, ip, about) = (self.node.clone(), self.observed.ip, self.about());
        let programs = running.live.programs.clone();
        let (container, turn) = (running.live.container.clone(), slot.turn);
        if node.heartbeat.holds_still(&self.id.uid) {
            // A suspended container cannot respond, which is not a failure.
            let ok = None;
            return self.op(async move {
                Done::Probed {
                    index,
                    turn,
                    kind,
                    ok,
                }
            });
        }
        self.op(async move {
            let asked = Asked {
                net: &node.net,
                ip,
                container: &container,
                programs: programs.as_deref(),
            };
            let outcome = hooks::check(asked, &probe.check, probe.timeout).await;
            let name = kind.name();
            let (ok, message) = match outcome {
                Ok(()) => (Some(true), None),
                Err(Bad::Failed(why)) => (Some(false), Some(format!("{name} probe failed: {why}"))),
                Err(Bad::Errored(why)) => {
                    let message =
                        format!("{name} probe errored and resulted in unknown state: {why}");
                    (None, Some(message))
                }
            };
            // Do not report a container that exited during the probe.
            if let Some(message) = message
                && container.exit().is_none()
            {
                node.events
                    .event(&about, EventType::Warning, "Unhealthy", message);
            }
            Done::Probed {
                index,
                turn,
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
        let container = &running.live.container;
        let outcome = container
            .resize(
                resources.memory_limit(),
                resources.cpu_request(),
                resources.cpu_limit(),
            )
            .map_err(|error| error.to_string());
        if outcome.is_ok() {
            let name = &self.desire.containers[index].name;
            let message = format!("Container {name} has its new resources");
            self.event(EventType::Normal, "ResizeCompleted", message);
        }
        let news = LifecycleEvent::Resized {
            index,
            resources,
            outcome,
        };
        self.op(async { Done::News(news) });
    }

    fn stop(&mut self, index: usize, grace: Duration, why: StopReason) {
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
        let programs = running.live.programs.clone();
        let (container, listener) = (running.live.container.clone(), running.listener.clone());
        self.event(EventType::Normal, "Killing", message);
        let hook = desired.handlers.pre_stop.clone();
        let (node, ip, about) = (self.node.clone(), self.observed.ip, self.about());
        self.op(async move {
            if grace.is_zero() {
                container.kill();
                return Done::Nothing;
            }
            let began = Instant::now();
            let mut least = Duration::ZERO;
            if let Some(hook) = hook {
                let asked = Asked {
                    net: &node.net,
                    ip,
                    container: &container,
                    programs: programs.as_deref(),
                };
                if let Err(why) = hooks::run(asked, &hook, grace).await {
                    let message = format!("PreStopHook failed: {why}");
                    node.events
                        .event(&about, EventType::Warning, "FailedPreStopHook", message);
                }
                least = AFTER_HOOK;
            }
            let left = || grace.saturating_sub(began.elapsed()).max(least);
            if let Some((_, listener)) = &listener {
                listener.drain(left()).await;
            } else if let (StopReason::PodEnds, Some(ip)) = (why, ip) {
                node.net.quiet(ip, left()).await;
            }
            // The operation that waits for the container reports its exit.
            container.stop(left()).await;
            Done::Nothing
        });
    }
}
