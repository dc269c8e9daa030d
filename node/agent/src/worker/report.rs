//! What a pod's worker tells others: its status, events, and where logs are.

use super::{ShownLog, Worker};
use crate::checkpoint::Kind;
use crate::network::warm_standby;
use crate::pod::Now;
use crate::pod::bound::json_hash;
use crate::pod::conditions::{READY, RESIZE_IN_PROGRESS, RESIZE_PENDING, Told};
use crate::pod::recover::essentials;
use crate::pod::state::{HoldReason, Stage};
use crate::pod::status::{Surroundings, status, waits_for};
use euston_client::{EventType, ObjectKey};
use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use std::sync::Arc;
use std::time::Duration;

/// How long a node trusts its own knowledge that a pod is ready. The API normally confirms it much
/// sooner.
const TOLD_WITHIN: Duration = Duration::from_secs(5);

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
        let around = Surroundings {
            host_ip: self.node.host_ip.clone(),
            node_stopping: self.node_stopping,
            generation: self.pod.metadata.generation,
            conditions: self.known_conditions(),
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
        let gone = [RESIZE_PENDING, RESIZE_IN_PROGRESS]
            .into_iter()
            .filter(gone)
            .collect();
        let is_ready = |told: &[Told]| told.iter().any(|told| told.says(READY));
        let was_ready = is_ready(&self.conditions);
        let told = status.conditions.iter().flatten();
        self.conditions = told.filter_map(Told::of).collect();
        if !was_ready && is_ready(&self.conditions) && self.observed.ending.is_none() {
            self.serve_early();
        }
        self.save(&status);
        self.node.statuses.submit(&self.id, status, gone);
        self.reported = Some(hash);
        None
    }

    /// Hands a status to the checkpoint.
    pub(super) fn save(&self, status: &PodStatus) {
        if !self.node.config.checkpoint {
            return;
        }
        let progress = euston_json::to_vec(&essentials(status)).ok().map(Arc::from);
        let changed = self.shown.send_if_modified(|shown| {
            std::mem::replace(&mut shown.progress, progress) != shown.progress
        });
        if changed {
            let key = ObjectKey::of(&self.pod.metadata);
            self.node.checkpoint.changed(Kind::Pod, key);
        }
    }

    /// Sends the requests that this node holds for such a pod to it immediately, before the API
    /// reports it ready.
    fn serve_early(&self) {
        let set = warm_standby::replica_set(&self.id.namespace, self.pod.shared_metadata());
        let (Some(set), Some(ip)) = (set, self.observed.ip) else {
            return;
        };
        let taken = self.node.net.table().ready_early(&set, ip);
        if !taken.is_empty() {
            let net = self.node.net.clone();
            tokio::spawn(async move {
                tokio::time::sleep(TOLD_WITHIN).await;
                net.table().forget_early(&taken, ip);
            });
        }
    }

    /// The conditions as they should be in the API by now: those that were reported last, and those of
    /// others (readiness gates) as they came from there.
    fn known_conditions(&self) -> Vec<PodCondition> {
        let ours = self.conditions.iter().map(|told| told.condition());
        let mut known: Vec<_> = ours.collect();
        for theirs in self.pod.others_conditions() {
            if !known.iter().any(|ours| ours.type_ == theirs.type_) {
                known.push(theirs.clone());
            }
        }
        known
    }

    pub(super) fn event(&self, type_: EventType, reason: &str, message: impl Into<String>) {
        self.node
            .events
            .event(&self.about(), type_, reason, message);
    }

    pub(super) fn show(&self) {
        let now = self.node.now();
        let logs = self
            .desire
            .containers
            .iter()
            .zip(&self.observed.containers)
            .zip(&self.slots)
            .map(|((desired, view), slot)| ShownLog {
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
        self.shown.send_modify(|shown| {
            (shown.logs, shown.live) = (logs, live);
            (shown.ip, shown.started) = (self.observed.ip, Some(self.observed.started));
        });
    }
}
