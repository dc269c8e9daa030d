//! Computes a Deployment's writes and status from its ReplicaSets. Does no I/O.
//!
//! Follows `pkg/controller/deployment/{deployment_controller,sync,rolling,recreate}.go` of Kubernetes.

use std::time::Duration;

use euston_api::canary::{self, Reason, State};
use euston_api::labels::DEPLOYMENT_REVISION;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentStatus, ReplicaSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::check::{self, Mode, Observe};
use super::probation;
use super::revision::{self, annotation, by_creation};
use super::rolling::{self, size};
use super::startup::{self, Startup};
use super::status::{self, Conditions};
use crate::canary::Class;

/// The writes of one reconcile, in the order in which they are made; the status comes last.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// A ReplicaSet for a template that has none yet.
    pub(super) create: Option<ReplicaSet>,
    pub(super) updates: Vec<Update>,
    /// Old, empty ReplicaSets beyond the history limit.
    pub(super) deletes: Vec<ReplicaSet>,
    /// The revision to record on the Deployment, if it differs from the current one.
    pub(super) revision: Option<String>,
    pub(super) status: DeploymentStatus,
    /// The template to restore after a failed rollout check. It is written instead of the status.
    pub(super) roll_back: Option<PodTemplateSpec>,
    /// When the progress deadline passes, a rollout check is evaluated again, or a fallback is due.
    pub(super) look_again: Option<Duration>,
}

/// A changed ReplicaSet and, if its size changed, the event message.
#[derive(Debug)]
pub(super) struct Update {
    pub(super) rs: ReplicaSet,
    pub(super) event: Option<String>,
}

/// Decides for `deployment`, which owns `sets`. `old_pods_left(rs)` says whether pods of an old
/// ReplicaSet still exist, even terminating: a Recreate waits for them.
pub(super) fn plan(
    deployment: &Deployment,
    sets: Vec<ReplicaSet>,
    old_pods_left: impl Fn(&ReplicaSet) -> bool,
    observe: &dyn Observe,
    now: Timestamp,
) -> Plan {
    let mut planner = Planner::new(deployment, sets, now);
    if deployment.metadata.deletion_timestamp.is_some() {
        return planner.finish(false);
    }
    planner.note_startup(now);
    planner.note_pause();
    let paused = deployment.spec.paused == Some(true);
    if !paused && let Some(state) = planner.check(observe, now) {
        return planner.hold(&state);
    }
    if planner.fall_back(now) {
        return planner.finish(!paused);
    }
    if paused || planner.is_scaling() {
        planner.revise(false);
        planner.scale();
        if paused {
            planner.clean_up();
        }
        return planner.finish(false);
    }
    if rolling::is_rolling(deployment) {
        planner.roll()
    } else {
        planner.recreate(old_pods_left)
    }
    planner.finish(true)
}

struct Planner<'a> {
    deployment: &'a Deployment,
    before: Vec<ReplicaSet>,
    old: Vec<ReplicaSet>,
    new: Option<ReplicaSet>,
    /// For the ReplicaSet that this plan creates.
    startup: Option<Startup>,
    conditions: Conditions,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn new(deployment: &'a Deployment, mut sets: Vec<ReplicaSet>, now: Timestamp) -> Self {
        sets.sort_by(by_creation);
        let before = sets.clone();
        // If several have this template, take the oldest, so that the choice is stable.
        let position = sets
            .iter()
            .position(|rs| revision::same_template(&deployment.spec.template, rs));
        let new = position.map(|position| sets.remove(position));
        let conditions = Conditions::of(deployment, now);
        Self {
            deployment,
            before,
            old: sets,
            new,
            startup: None,
            conditions,
            plan: Plan::default(),
        }
    }

    fn sets(&self) -> impl Iterator<Item = &ReplicaSet> {
        self.old.iter().chain(&self.new)
    }

    /// The deployment's size changed since its ReplicaSets were last sized. A Recreate that has
    /// several active sets (its strategy changed in mid-update) is rolled out instead.
    fn is_scaling(&self) -> bool {
        let active: Vec<&ReplicaSet> = self.sets().filter(|rs| size(rs) > 0).collect();
        rolling::is_scaling(self.deployment, &active)
            && (rolling::is_rolling(self.deployment) || active.len() <= 1)
    }

    fn note_startup(&mut self, now: Timestamp) {
        self.old.iter_mut().for_each(startup::clear_if_started);
        let number = |rs: &ReplicaSet| revision::revision(&rs.metadata);
        let latest = self.old.iter().map(number).max();
        if self.new.as_ref().is_none_or(|rs| Some(number(rs)) < latest) {
            startup::mark_replaced(&mut self.old, self.conditions.reason(status::PROGRESSING));
            self.startup = startup::begin(self.deployment, &self.old, now);
            if let Some(new) = &mut self.new {
                startup::store(new, self.startup.as_ref());
            }
        }
        self.new.iter_mut().for_each(startup::clear_if_started);
    }

    /// Runs the last working revision beside one that does not start; see [`startup`]. Returns whether it does.
    fn fall_back(&mut self, now: Timestamp) -> bool {
        let deployment = self.deployment;
        let (desired, surge) = (rolling::desired(deployment), rolling::max_surge(deployment));
        let Some(new) = &mut self.new else {
            return false;
        };
        let found = startup::evaluate(deployment, new, now);
        let exists = |name: &str| self.old.iter().any(|rs| check::name(rs) == name);
        let Some((fallback, wait)) = found.filter(|(name, _)| surge > 0 && exists(name)) else {
            return false;
        };
        if !wait.is_zero() {
            self.plan.look_again = Some(wait);
            return false;
        }
        resize(new, surge.min(desired), deployment);
        self.resize_old(desired, &fallback);
        self.revise(false);
        true
    }

    /// Gives the old ReplicaSets `total` pods; see [`check::old_sizes`].
    fn resize_old(&mut self, total: i32, stable: &str) {
        // Pods that never started must not take the place of working ones.
        for rs in &mut self.old {
            if startup::load(rs).is_some() && check::name(rs) != stable {
                rs.spec.replicas = Some(0);
            }
        }
        let sizes = check::old_sizes(total, &self.old, stable);
        for (rs, target) in self.old.iter_mut().zip(sizes) {
            if target > 0 || size(rs) > 0 {
                resize(rs, target, self.deployment);
            }
        }
    }

    /// Pausing and resuming restart the progress deadline, unless it was missed already.
    fn note_pause(&mut self) {
        if !status::has_deadline(self.deployment) {
            return;
        }
        let paused = self.deployment.spec.paused == Some(true);
        match self.conditions.reason(status::PROGRESSING) {
            Some(status::TIMED_OUT) => {}
            Some(status::PAUSED) if !paused => {
                self.conditions.set(
                    status::PROGRESSING,
                    "Unknown",
                    status::RESUMED,
                    "Deployment is resumed",
                );
            }
            Some(status::PAUSED) => {}
            _ if paused => {
                self.conditions.set(
                    status::PROGRESSING,
                    "Unknown",
                    status::PAUSED,
                    "Deployment is paused",
                );
            }
            _ => {}
        }
    }

    /// Gives the newest ReplicaSet the highest revision, creating it if `create` and there is none.
    fn revise(&mut self, create: bool) {
        let next = self
            .old
            .iter()
            .map(|rs| revision::revision(&rs.metadata))
            .max()
            .unwrap_or_default()
            + 1;
        if let Some(rs) = &mut self.new {
            revision::annotate(rs, self.deployment, next);
            rs.spec.min_ready_seconds = self.deployment.spec.min_ready_seconds;
            if status::has_deadline(self.deployment)
                && self.conditions.get(status::PROGRESSING).is_none()
            {
                let name = rs.metadata.name.as_deref().unwrap_or_default();
                let message = format!("Found new replica set \"{name}\"");
                self.conditions
                    .set(status::PROGRESSING, "True", status::FOUND, message);
            }
        } else if create {
            let replicas = rolling::new_size(self.deployment, rolling::taken(&self.old), 0);
            let mut rs = revision::new_replica_set(self.deployment, next, replicas);
            startup::store(&mut rs, self.startup.as_ref());
            if status::has_deadline(self.deployment) {
                let name = rs.metadata.name.as_deref().unwrap_or_default();
                let message = format!("Created new replica set \"{name}\"");
                self.conditions
                    .set(status::PROGRESSING, "True", status::CREATED, message);
            }
            self.plan.create = Some(rs.clone());
            self.new = Some(rs);
        }
        let noted = self
            .new
            .as_ref()
            .and_then(|rs| annotation(&rs.metadata, DEPLOYMENT_REVISION));
        if let Some(noted) = noted
            && annotation(&self.deployment.metadata, DEPLOYMENT_REVISION) != Some(noted)
        {
            self.plan.revision = Some(noted.to_owned());
        }
    }

    /// Begins or evaluates the rollout check. Returns its state if the rollout must not continue.
    fn check(&mut self, observe: &dyn Observe, now: Timestamp) -> Option<State> {
        let (deployment, mode) = (self.deployment, Mode::of(self.deployment));
        if mode == Mode::Off && self.sets().all(|rs| crate::canary::state(rs).is_none()) {
            self.conditions.remove(canary::CONDITION);
            return None;
        }
        let number = |rs: &ReplicaSet| revision::revision(&rs.metadata);
        let begins = self.new.as_ref().map(number) < self.old.iter().map(number).max();
        self.revise(false);
        check::retire(&mut self.old, self.new.as_ref());
        let mut state = self.new.as_ref().and_then(check::current);
        state = state.filter(|state| mode == Mode::On && check::is_valid(state, &self.old));
        if mode == Mode::On
            && state.is_none()
            && rolling::desired(deployment) > 0
            && self.new.as_ref().is_none_or(|rs| size(rs) == 0)
            && !check::is_manual_rollback(&self.old)
            && let Some(stable) = check::stable(&self.old).map(str::to_owned)
        {
            self.revise(true);
            state = self.new.as_ref().map(|rs| check::begin(rs, stable));
        } else if mode == Mode::On
            && begins
            && self.new.as_ref().is_none_or(|rs| size(rs) == 0)
            && let Some(stable) = probation::stable(&self.old).map(str::to_owned)
        {
            self.revise(true);
            state = self.new.as_mut().map(|rs| {
                probation::begin(rs, Class::ALL.into(), now);
                State {
                    reason: Reason::NoTraffic,
                    message: probation::message(number(rs)),
                    ..check::begin(rs, stable)
                }
            });
        }
        if let Some(new) = &mut self.new {
            if let Some(state) = state.as_mut().filter(|one| one.reason == Reason::Checking) {
                self.plan.look_again =
                    check::evaluate(state, deployment, &self.old, new, observe, now);
            }
            if let Some(state) = state.as_mut().filter(|one| one.reason.is_accepted()) {
                probation::evaluate(state, &self.old, new, observe, now);
            }
            check::store(new, state.as_ref());
            if self.plan.create.is_some() {
                self.plan.create = Some(new.clone());
            }
        }
        check::set_condition(&mut self.conditions, mode, &self.old, self.new.as_ref());
        state.filter(|state| !state.reason.is_accepted())
    }

    /// Keeps the old pods at the desired count, beside one canary while the check runs.
    fn hold(mut self, state: &State) -> Plan {
        let deployment = self.deployment;
        let desired = rolling::desired(deployment);
        // A release that fails after its rollout keeps its pods until the previous one serves again.
        let is_replaced = desired == 0 || check::stable(&self.old).is_some();
        let kept = self.new.as_ref().filter(|_| !is_replaced).map_or(0, size);
        let room = desired.saturating_add(rolling::max_surge(deployment)) - kept;
        self.resize_old(room.max(1).min(desired), &state.stable);
        if let Some(new) = &mut self.new {
            let target = match state.reason {
                Reason::Checking => 1,
                _ => kept,
            };
            resize(new, target, deployment);
            if self.plan.create.is_some() {
                self.plan.create = Some(new.clone());
            }
        }
        if state.reason == Reason::RolledBack {
            self.plan.roll_back =
                check::template_to_restore(deployment, &self.old, state).filter(|_| is_replaced);
            // This is the only reason for which `kubectl rollout status` reports a failure.
            let (type_, reason) = (status::PROGRESSING, status::TIMED_OUT);
            self.conditions.set(type_, "False", reason, &state.message);
            return self.finish(false);
        }
        self.finish(true)
    }

    fn roll(&mut self) {
        self.revise(true);
        if self.grow_new() {
            return;
        }
        let sizes = rolling::shrink_old(self.deployment, &self.old, self.new.as_ref());
        let mut shrunk = false;
        for (rs, target) in self.old.iter_mut().zip(sizes) {
            if size(rs) != target {
                resize(rs, target, self.deployment);
                shrunk = true;
            }
        }
        if !shrunk {
            self.clean_up_when_complete();
        }
    }

    fn recreate(&mut self, old_pods_left: impl Fn(&ReplicaSet) -> bool) {
        self.revise(false);
        let mut shrunk = false;
        for rs in self.old.iter_mut().filter(|rs| size(rs) > 0) {
            resize(rs, 0, self.deployment);
            shrunk = true;
        }
        let reported =
            |rs: &ReplicaSet| rs.status.as_ref().is_some_and(|status| status.replicas > 0);
        if shrunk || self.old.iter().any(|rs| reported(rs) || old_pods_left(rs)) {
            return;
        }
        if self.new.is_none() {
            self.revise(true);
        }
        if !self.grow_new() {
            self.clean_up_when_complete();
        }
    }

    /// Scales the newest ReplicaSet as far as the strategy allows.
    fn grow_new(&mut self) -> bool {
        let old = rolling::taken(&self.old);
        let Some(rs) = &mut self.new else {
            return false;
        };
        let all = old.saturating_add(size(rs));
        let desired = rolling::desired(self.deployment);
        let target = if size(rs) > desired {
            desired
        } else {
            rolling::new_size(self.deployment, all, size(rs))
        };
        let changes = size(rs) != target;
        if changes || self.plan.create.is_none() {
            resize(rs, target, self.deployment);
        }
        changes
    }

    /// Applies a change of the replica count. During a rollout, ReplicaSets scale proportionally.
    fn scale(&mut self) {
        let desired = rolling::desired(self.deployment);
        let count_active = self.sets().filter(|rs| size(rs) > 0).count();
        if count_active <= 1 {
            // Scale the active ReplicaSet, or the newest one if none is active.
            let target = if let Some(old) = self.old.iter().position(|rs| size(rs) > 0) {
                self.old.get_mut(old)
            } else if self.new.is_some() {
                self.new.as_mut()
            } else {
                self.old.last_mut()
            };
            if let Some(rs) = target {
                resize(rs, desired, self.deployment);
            }
        } else if rolling::is_saturated(self.deployment, self.new.as_ref()) {
            for rs in self.old.iter_mut().filter(|rs| size(rs) > 0) {
                resize(rs, 0, self.deployment);
            }
        } else if rolling::is_rolling(self.deployment) {
            let active: Vec<&ReplicaSet> = self.sets().filter(|rs| size(rs) > 0).collect();
            let sizes = rolling::scale_proportionally(self.deployment, &active);
            let deployment = self.deployment;
            let active = self
                .old
                .iter_mut()
                .chain(&mut self.new)
                .filter(|rs| size(rs) > 0);
            for (rs, target) in active.zip(sizes) {
                resize(rs, target, deployment);
            }
        }
    }

    fn clean_up_when_complete(&mut self) {
        let (status, _) = status::calculate(
            self.deployment,
            &self.old,
            self.new.as_ref(),
            self.conditions.clone(),
        );
        if self.plan.create.is_none() && status::is_complete(self.deployment, &status) {
            self.clean_up();
        }
    }

    /// Deletes the oldest empty ReplicaSets beyond the history limit.
    fn clean_up(&mut self) {
        let Some(limit) = self
            .deployment
            .spec
            .revision_history_limit
            .filter(|limit| *limit != i32::MAX)
        else {
            return;
        };
        let mut kept: Vec<&ReplicaSet> = self
            .old
            .iter()
            .filter(|rs| rs.metadata.deletion_timestamp.is_none())
            .collect();
        kept.sort_by(|a, b| {
            revision::revision(&a.metadata)
                .cmp(&revision::revision(&b.metadata))
                .then_with(|| by_creation(a, b))
        });
        let surplus = kept
            .len()
            .saturating_sub(usize::try_from(limit).unwrap_or_default());
        let empty = |rs: &ReplicaSet| {
            let reported = rs.status.as_ref();
            size(rs) == 0
                && reported.is_none_or(|status| status.replicas == 0)
                && reported.and_then(|status| status.observed_generation) >= rs.metadata.generation
        };
        let fallback = self.new.as_ref().and_then(|rs| startup::load(rs)?.fallback);
        let deletes: Vec<ReplicaSet> = kept
            .into_iter()
            .take(surplus)
            .filter(|rs| empty(rs) && rs.metadata.name != fallback)
            .cloned()
            .collect();
        self.plan.deletes.extend(deletes);
    }

    fn finish(mut self, rollout: bool) -> Plan {
        let created = self
            .plan
            .create
            .as_ref()
            .and_then(|rs| rs.metadata.name.clone());
        for rs in self.old.iter().chain(&self.new) {
            if rs.metadata.uid.is_none() && rs.metadata.name == created {
                continue;
            }
            let Some(before) = self
                .before
                .iter()
                .find(|before| before.metadata.uid == rs.metadata.uid)
            else {
                continue;
            };
            if before == rs {
                continue;
            }
            let (from, to) = (size(before), size(rs));
            let event = (from != to).then(|| {
                let direction = if to > from { "up" } else { "down" };
                let name = rs.metadata.name.as_deref().unwrap_or_default();
                format!("Scaled {direction} replica set {name} from {from} to {to}")
            });
            self.plan.updates.push(Update {
                rs: rs.clone(),
                event,
            });
        }
        let (mut status, mut conditions) = status::calculate(
            self.deployment,
            &self.old,
            self.new.as_ref(),
            self.conditions,
        );
        if rollout {
            let deadline = status::progress(
                self.deployment,
                &self.old,
                self.new.as_ref(),
                &mut status,
                &mut conditions,
            );
            self.plan.look_again = self.plan.look_again.into_iter().chain(deadline).min();
        }
        self.plan.status = status::finish(status, conditions);
        self.plan
    }
}

fn resize(rs: &mut ReplicaSet, replicas: i32, deployment: &Deployment) {
    if size(rs) != replicas {
        rs.spec.replicas = Some(replicas);
    }
    revision::note_replicas(rs, deployment);
}
