//! What a pod's worker publishes: its status, events and the locations of logs.

use super::{LogStatus, Worker};
use crate::checkpoint_queue::Kind;
use crate::pod::Now;
use crate::pod::bound::json_hash;
use crate::pod::conditions::{
    READY, RESIZE_IN_PROGRESS, RESIZE_PENDING, ReportedCondition, SCHEDULES,
};
use crate::pod::recover::essentials;
use crate::pod::state::{HoldReason, Stage};
use crate::pod::status::{StatusContext, status, waits_for};
use crate::standby;
use euston_api::release::DISCONNECTED;
use euston_client::{EventType, ObjectKey};
use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use std::sync::Arc;
use std::time::Duration;

/// How long a node trusts its own knowledge that a pod is ready. The API normally confirms it much
/// sooner.
const READY_EARLY_MAX: Duration = Duration::from_secs(5);

impl Worker {
    /// Reports each wait once, when it has just begun.
    pub(super) fn note_waits(&mut self, now: Now) {
        for index in 0..self.desire.containers.len() {
            let desired = &self.desire.containers[index];
            let Stage::Held(hold) = &self.observed.containers[index].stage else {
                continue;
            };
            if self.slots[index].noted == Some(hold.since) {
                continue;
            }
            let message = match hold.why {
                HoldReason::ImagePull if hold.reason(now.mono) == "ImagePullBackOff" => {
                    format!("Back-off pulling image {:?}", desired.image)
                }
                HoldReason::Crash => format!(
                    "Back-off restarting failed container {} in pod {}_{}({})",
                    desired.name, self.id.name, self.id.namespace, self.id.uid
                ),
                _ => continue,
            };
            self.slots[index].noted = Some(hold.since);
            self.event(EventType::Warning, "BackOff", message);
        }
    }

    /// Sends the status if it changed; returns when a status that is held back is due.
    pub(super) fn report(&mut self, now: Now) -> Option<Duration> {
        let around = StatusContext {
            host_ip: self.context.config.address.to_string(),
            node_stopping: self.node_stopping,
            generation: self.pod.metadata.generation,
            conditions: self.known_conditions(),
            schedules: self.schedules(),
            disconnected: self
                .slots
                .iter()
                .find_map(|slot| slot.triggers.as_ref()?.problem.clone()),
            resize_pending: self
                .deferred
                .as_ref()
                .map(|deferred| (deferred.reason, deferred.message.clone())),
            readiness_gates: self
                .pod
                .spec()
                .readiness_gates
                .iter()
                .flatten()
                .map(|gate| gate.condition_type.clone())
                .collect(),
        };
        let status = status(&self.desire, &self.observed, &around, now);
        let mut conditions = status.conditions.iter().flatten();
        let is_ready = conditions.any(|c| c.type_ == READY && c.status == "True");
        if let Some(until) = self.hold_for_return(is_ready, now.mono) {
            return Some(until);
        }
        let hash = json_hash(&status);
        if self.reported == Some(hash) {
            return None;
        }
        let nothing_yet = self
            .observed
            .containers
            .iter()
            .all(|view| matches!(view.stage, Stage::Waiting | Stage::Starting))
            && self.observed.ending.is_none();
        match self.hold_report {
            Some(until) if nothing_yet && now.mono < until => return Some(until),
            _ => self.hold_report = None,
        }
        let gone = |type_: &&'static str| {
            let has = |list: &[PodCondition]| list.iter().any(|c| c.type_ == **type_);
            has(&around.conditions) && !has(status.conditions.as_deref().unwrap_or_default())
        };
        let gone = [RESIZE_PENDING, RESIZE_IN_PROGRESS, SCHEDULES, DISCONNECTED]
            .into_iter()
            .filter(gone)
            .collect();
        let was_ready = self.conditions.iter().any(|c| c.is_true(READY));
        let condition = status.conditions.iter().flatten();
        self.conditions = condition.filter_map(ReportedCondition::of).collect();
        if !was_ready && is_ready && self.observed.ending.is_none() {
            self.serve_early();
        }
        self.save(&status);
        self.context.statuses.submit(&self.id, status, gone);
        self.reported = Some(hash);
        None
    }

    fn schedules(&self) -> Option<String> {
        let mut all = Vec::new();
        for (desired, slot) in self.desire.containers.iter().zip(&self.slots) {
            if let Some(running) = &slot.running {
                all.extend(running.live.application.schedules(&desired.name));
            }
        }
        (!all.is_empty()).then(|| serde_json::json!(all).to_string())
    }

    /// Hands a status to the checkpoint.
    pub(super) fn save(&self, status: &PodStatus) {
        if !self.context.config.checkpoint {
            return;
        }
        let progress = euston_json::to_vec(&essentials(status)).ok().map(Arc::from);
        let changed = self.published.send_if_modified(|published| {
            std::mem::replace(&mut published.progress, progress) != published.progress
        });
        if changed {
            let key = ObjectKey::of(&self.pod.metadata);
            self.context.checkpoint.changed(Kind::Pod, key);
        }
    }

    /// Sends the requests that this node holds for such a pod to it immediately, before the API
    /// reports it ready.
    fn serve_early(&self) {
        let set = standby::replica_set(&self.id.namespace, self.pod.shared_metadata());
        let (Some(set), Some(ip)) = (set, self.observed.ip) else {
            return;
        };
        let taken = self.context.net.table().ready_early(&set, ip);
        if !taken.is_empty() {
            let net = self.context.net.clone();
            tokio::spawn(async move {
                tokio::time::sleep(READY_EARLY_MAX).await;
                net.table().forget_early(&taken, ip);
            });
        }
    }

    /// The conditions as they should be in the API by now: those that were reported last, and those of
    /// others (readiness gates) as they came from there.
    fn known_conditions(&self) -> Vec<PodCondition> {
        let ours = self
            .conditions
            .iter()
            .map(|condition| condition.condition());
        let mut known: Vec<_> = ours.collect();
        for theirs in self.pod.others_conditions() {
            if !known.iter().any(|ours| ours.type_ == theirs.type_) {
                known.push(theirs.clone());
            }
        }
        known
    }

    pub(super) fn event(&self, type_: EventType, reason: &str, message: impl Into<String>) {
        self.context
            .events
            .event(&self.about(), type_, reason, message);
    }

    pub(super) fn publish(&self) {
        let now = self.context.clock.now();
        let logs = self
            .desire
            .containers
            .iter()
            .zip(&self.observed.containers)
            .zip(&self.slots)
            .map(|((desired, view), slot)| LogStatus {
                container: desired.name.clone(),
                restart: view.restarts,
                live: slot.running.as_ref().map(|running| running.log.clone()),
                waits_for: (!view.ran && slot.running.is_none())
                    .then(|| waits_for(&self.desire, desired, &self.observed, view, now))
                    .flatten(),
            })
            .collect();
        let names = self.desire.containers.iter().map(|desired| &desired.name);
        let live = names
            .zip(&self.slots)
            .filter_map(|(name, slot)| Some((name.clone(), slot.running.as_ref()?.live.clone())))
            .collect();
        self.published.send_modify(|published| {
            (published.logs, published.live) = (logs, live);
            (published.ip, published.started) = (self.observed.ip, Some(self.observed.started));
        });
    }
}
