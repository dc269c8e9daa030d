//! The Deployment controller: creates and scales ReplicaSets.

mod check;
mod plan;
mod probation;
mod revision;
mod rolling;
mod startup;
mod status;

#[cfg(test)]
mod plan_tests;

pub(crate) use revision::{by_creation, is_restored, same_template};

pub(crate) use check::serves_instead;
pub(crate) use revision::DESIRED_REPLICAS;
pub(crate) use startup::awaits_first_pod;

use std::sync::Arc;
use std::time::Duration;

use euston_api::canary::{self, Counts, Reason};
use euston_api::owners;
use euston_api::release::APPLICATION;
use euston_api::selector::LabelSelector;
use euston_client::{
    Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, WriteFence, errors, reference,
};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::json;
use tokio::time::Instant;

use crate::Shared;
use crate::canary::{Class, Evidence};
use crate::claim::{claims, concerned, controller_key, settle};
use crate::error::{Attempt, Error, unless_gone};
use crate::exposure::{self, Outcome};
use crate::informers::{BY_CONTROLLER, orphans_of, ready_nodes};
use crate::pods;
use crate::run::{Reconcile, run_controller};
use crate::statuses::{leave_out_zeros, write_status};

/// Deployments reconciled at once.
const WORKERS: usize = 8;

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    /// Waits for the cache to show written ReplicaSets, so that no plan uses stale copies.
    fence: WriteFence<ObjectKey>,
    /// The same for Deployment statuses. A status based on a stale copy would conflict.
    statuses: WriteFence<ObjectKey>,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.deployments.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(deployment) = delta.latest() {
                queue.add(ObjectKey::of(&deployment.metadata));
            }
        }
    });
    shared.informers.replica_sets.on_change({
        let queue = queue.clone();
        let deployments = shared.informers.deployments.clone();
        move |delta| {
            let candidates = |namespace: &str| deployments.list_namespace(namespace);
            for key in concerned(delta, candidates, |d: &Deployment| &d.spec.selector) {
                queue.add(key);
            }
        }
    });
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let replica_sets = shared.informers.replica_sets.clone();
        move |delta| {
            // The Recreate strategy and a release's protections wait for the last old pod to terminate.
            if let Some(pod) = delta.old
                && delta.new.is_none_or(|pod| pods::is_finished(pod))
                && let Some(key) = deployment_of(pod, |key| replica_sets.get_key(key))
            {
                queue.add(key);
            }
        }
    });
    shared.rollouts.first_calls.on_change({
        let (queue, replica_sets) = (queue.clone(), shared.informers.replica_sets.clone());
        Box::new(move |key| {
            if let Some(rs) = replica_sets.get_key(key)
                && revision::annotation(&rs.metadata, probation::ANNOTATION).is_some()
                && let Some(key) = controller_key::<Deployment>(&rs.metadata)
            {
                queue.add(key);
            }
        })
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "deployment-controller", None),
        fence: WriteFence::default(),
        statuses: WriteFence::default(),
        shared: shared.clone(),
    };
    run_controller("deployment", queue, WORKERS, &shared, controller).await;
}

struct Observer<'a> {
    shared: &'a Shared,
    deployment: &'a Deployment,
}

impl check::Observe for Observer<'_> {
    fn evidence(&self, id: &str) -> [Evidence; 2] {
        let informers = &self.shared.informers;
        let services = crate::canary::services(&informers.services, self.deployment);
        let nodes = ready_nodes(&informers.nodes);
        self.shared
            .rollouts
            .evidence(id, &services, &nodes, Instant::now())
    }

    fn first_calls(&self, set: &str, class: Class, age_max: Duration) -> (Counts, Option<String>) {
        let namespace = self.deployment.metadata.namespace.as_deref();
        let key = ObjectKey::new(namespace.unwrap_or_default(), set);
        self.shared
            .rollouts
            .first_calls
            .count(&key, class, age_max, Instant::now())
    }
}

fn deployment_of(
    pod: &Pod,
    get: impl Fn(&ObjectKey) -> Option<Arc<ReplicaSet>>,
) -> Option<ObjectKey> {
    let meta = &pod.metadata;
    match controller_key::<ReplicaSet>(meta).and_then(|key| get(&key)) {
        Some(rs) => controller_key::<Deployment>(&rs.metadata),
        // An application waits for the pods of a deleted one with its name.
        None => Some(ObjectKey::new(
            meta.namespace.as_deref()?,
            meta.labels.as_ref()?.get(APPLICATION)?,
        )),
    }
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(deployment) = informers.deployments.get_key(key) else {
            self.fence.forget(key);
            self.statuses.forget(key);
            return Ok(Next::Done);
        };
        if let Some(wait) = self.statuses.behind(key, informers.deployments.revision()) {
            // The next event triggers another reconcile.
            return Ok(Next::After(wait));
        }
        let selector =
            LabelSelector::from_api(Some(&deployment.spec.selector)).map_err(|source| {
                Error::Selector {
                    object: format!("Deployment {key}"),
                    source,
                }
            })?;
        if selector.is_everything() {
            let message =
                "This deployment is selecting all pods. A non-empty selector is required.";
            self.recorder.event(
                &reference(&*deployment),
                EventType::Warning,
                "SelectingAll",
                message,
            );
            return Ok(Next::Done);
        }
        if let Some(wait) = self.fence.behind(key, informers.replica_sets.revision()) {
            return Ok(Next::After(wait));
        }
        let mut candidates = informers.replica_sets.by_index(
            BY_CONTROLLER,
            deployment.metadata.uid.as_deref().unwrap_or_default(),
        );
        candidates.extend(
            informers
                .replica_sets
                .by_index(BY_CONTROLLER, &orphans_of(&key.namespace)),
        );
        let claims = claims(&deployment.metadata, &selector, candidates);
        let sets = settle(&self.shared.client, &*deployment, claims).await?;
        let copies = sets.iter().map(|rs| (**rs).clone()).collect();
        let pods_left = |rs: &ReplicaSet| {
            let pods = informers.pods.by_index(
                BY_CONTROLLER,
                rs.metadata.uid.as_deref().unwrap_or_default(),
            );
            pods.iter().any(|pod| !pods::is_finished(pod))
        };
        let rollouts = &self.shared.rollouts;
        if check::Mode::of(&deployment) == check::Mode::On {
            rollouts.want();
        }
        let observe = Observer {
            shared: &self.shared,
            deployment: &deployment,
        };
        let now = self.shared.clock.now();
        let plan = plan::plan(&deployment, copies, pods_left, &observe, now);
        let (deployment, outcome) = Box::pin(self.expose(key, deployment, &sets, &plan)).await?;
        let retry = (outcome != Outcome::Ready).then_some(exposure::RETRY);
        let next = plan.look_again.into_iter().chain(retry).min();
        if outcome != Outcome::Blocked {
            Box::pin(self.carry_out(key, &deployment, plan)).await?;
        }
        Ok(next.map_or(Next::Done, Next::After))
    }
}

impl Controller {
    /// Prepares an application's Service and Ingress for the plan. Returns the Deployment as it is afterwards.
    async fn expose(
        &self,
        key: &ObjectKey,
        deployment: Arc<Deployment>,
        sets: &[Arc<ReplicaSet>],
        plan: &plan::Plan,
    ) -> Result<(Arc<Deployment>, Outcome), Error> {
        let (meta, template) = (&deployment.metadata, &deployment.spec.template);
        if euston_release::application(meta).is_none() || meta.deletion_timestamp.is_some() {
            return Ok((deployment, Outcome::Ready));
        }
        let planned = plan.updates.iter().map(|update| &update.rs);
        let (current, others): (Vec<_>, _) = planned
            .chain(sets.iter().map(Arc::as_ref))
            .partition(|rs| same_template(template, rs));
        let rollout = exposure::Rollout {
            deployment: &deployment,
            hash: revision::template_hash(template, None),
            current: current.into_iter().min_by(|a, b| by_creation(a, b)),
            latest: sets
                .iter()
                .map(Arc::as_ref)
                .max_by_key(|rs| revision::revision(&rs.metadata)),
            others,
        };
        let mut reconciler = exposure::Reconciler {
            shared: &self.shared,
            recorder: &self.recorder,
            fence: &self.statuses,
            key,
            deployment: (*deployment).clone(),
        };
        let outcome = reconciler.run(&rollout).await?;
        Ok((Arc::new(reconciler.deployment), outcome))
    }

    async fn carry_out(
        &self,
        key: &ObjectKey,
        deployment: &Deployment,
        plan: plan::Plan,
    ) -> Result<(), Error> {
        let about = reference(deployment);
        let sets: Api<ReplicaSet> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        if let Some(rs) = &plan.create {
            match self.create(key, deployment, &sets, rs).await? {
                Created::Now => {}
                // The plan did not include this ReplicaSet. Wait for the cache to show it.
                Created::Before => return Ok(()),
            }
        }
        for update in &plan.updates {
            let name = update.rs.metadata.name.as_deref().unwrap_or_default();
            let written = sets
                .replace(name, &PostParams::default(), &update.rs)
                .await
                .attempting(|| format!("update ReplicaSet {}/{name}", key.namespace))?;
            self.fence.wrote(key.clone(), &written.metadata);
            if let Some(event) = &update.event {
                self.recorder.event(
                    &about,
                    EventType::Normal,
                    "ScalingReplicaSet",
                    event.as_str(),
                );
            }
        }
        for rs in &plan.deletes {
            let name = rs.metadata.name.as_deref().unwrap_or_default();
            let preconditions = Preconditions {
                uid: rs.metadata.uid.clone(),
                resource_version: rs.metadata.resource_version.clone(),
            };
            let params = DeleteParams::background().preconditions(preconditions);
            unless_gone(sets.delete(name, &params).await)
                .attempting(|| format!("delete old ReplicaSet {}/{name}", key.namespace))?;
        }
        self.write_deployment(key, deployment, plan).await
    }

    async fn write_deployment(
        &self,
        key: &ObjectKey,
        deployment: &Deployment,
        plan: plan::Plan,
    ) -> Result<(), Error> {
        let api: Api<Deployment> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let mut wanted = deployment.clone();
        if let Some(template) = plan.roll_back {
            wanted.spec.template = template;
            let written = api
                .replace(&key.name, &PostParams::default(), &wanted)
                .await;
            let written = written.attempting(|| format!("roll back Deployment {key}"))?;
            self.statuses.wrote(key.clone(), &written.metadata);
            return Ok(());
        }
        if let Some(revision) = plan.revision {
            let patch = json!({"metadata": {
                "resourceVersion": deployment.metadata.resource_version,
                "annotations": {euston_api::labels::DEPLOYMENT_REVISION: revision},
            }});
            // Use the status subresource. An ordinary annotation update would increment the
            // generation.
            wanted = api
                .patch_status(&key.name, &PatchParams::default(), &Patch::Merge(patch))
                .await
                .attempting(|| format!("record the revision of Deployment {key}"))?;
        }
        if deployment
            .status
            .as_ref()
            .is_some_and(|old| status::same(old, &plan.status))
        {
            return Ok(());
        }
        let mut status = plan.status;
        leave_out_zeros([
            &mut status.replicas,
            &mut status.updated_replicas,
            &mut status.ready_replicas,
            &mut status.available_replicas,
            &mut status.unavailable_replicas,
        ]);
        wanted.status = Some(status);
        if let Some(written) = write_status(&self.shared.client, &wanted).await? {
            self.statuses.wrote(key.clone(), &written.metadata);
            self.announce_check(deployment, &wanted);
        }
        Ok(())
    }

    /// Acts on a change of the rollout check's condition.
    fn announce_check(&self, before: &Deployment, after: &Deployment) {
        let now = check::condition(after);
        let Some((reason, message)) = now.filter(|_| now != check::condition(before)) else {
            return;
        };
        let (type_, event) = match reason {
            canary::ROLLED_BACK => (EventType::Warning, canary::ROLLED_BACK),
            canary::UNSUPPORTED => (EventType::Warning, "RolloutCheckUnsupported"),
            _ if reason == Reason::Passed.as_str() => (EventType::Normal, "RolloutCheckPassed"),
            _ if reason == Reason::NoTraffic.as_str() => {
                // One request after each of several rollouts must not add up to traffic.
                let services = crate::canary::services(&self.shared.informers.services, after);
                return self.shared.rollouts.forget_activity(&services);
            }
            _ => return,
        };
        self.recorder
            .event(&reference(after), type_, event, message);
    }

    async fn create(
        &self,
        key: &ObjectKey,
        deployment: &Deployment,
        sets: &Api<ReplicaSet>,
        rs: &ReplicaSet,
    ) -> Result<Created, Error> {
        let name = rs.metadata.name.as_deref().unwrap_or_default();
        let attempt = || format!("create ReplicaSet {}/{name}", key.namespace);
        match sets.create(&PostParams::default(), rs).await {
            Ok(created) => {
                self.fence.wrote(key.clone(), &created.metadata);
                if rolling::size(rs) > 0 {
                    let message = format!(
                        "Scaled up replica set {name} from 0 to {}",
                        rolling::size(rs)
                    );
                    self.recorder.event(
                        &reference(deployment),
                        EventType::Normal,
                        "ScalingReplicaSet",
                        message,
                    );
                }
                Ok(Created::Now)
            }
            Err(error) if errors::is_already_exists(&error) => {
                let existing = sets.get_opt(name).await.attempting(attempt)?;
                let ours = existing.as_ref().is_some_and(|existing| {
                    owners::is_controlled_by(
                        &existing.metadata,
                        deployment.metadata.uid.as_deref().unwrap_or_default(),
                    ) && revision::same_template(&deployment.spec.template, existing)
                });
                if let Some(existing) = existing.filter(|_| ours) {
                    self.fence.wrote(key.clone(), &existing.metadata);
                    return Ok(Created::Before);
                }
                // Hash collision with another template. Incrementing the count changes the name.
                let mut collided = deployment.clone();
                let status = collided.status.get_or_insert_default();
                status.collision_count =
                    Some(status.collision_count.unwrap_or_default().saturating_add(1));
                let api: Api<Deployment> =
                    Api::namespaced(self.shared.client.clone(), &key.namespace);
                api.replace_status(&key.name, &PostParams::default(), &collided)
                    .await
                    .attempting(|| format!("count a hash collision of Deployment {key}"))?;
                Err(Error::NotYet(format!(
                    "ReplicaSet {}/{name} has another owner; retrying with another name",
                    key.namespace
                )))
            }
            Err(error) if errors::is_namespace_terminating(&error) => Ok(Created::Before),
            Err(error) => {
                self.report_failed_create(key, deployment, name, &error)
                    .await;
                Err(error).attempting(attempt)
            }
        }
    }

    /// Reports in an event and a condition why the ReplicaSet could not be created.
    async fn report_failed_create(
        &self,
        key: &ObjectKey,
        deployment: &Deployment,
        name: &str,
        error: &kube::Error,
    ) {
        let reason = errors::status(error)
            .map_or_else(|| error.to_string(), |status| status.message.clone());
        let message = format!("Failed to create new replica set \"{name}\": {reason}");
        self.recorder.event(
            &reference(deployment),
            EventType::Warning,
            "ReplicaSetCreateError",
            message.as_str(),
        );
        if !status::has_deadline(deployment) {
            return;
        }
        let mut conditions = status::Conditions::of(deployment, self.shared.clock.now());
        conditions.set(
            status::PROGRESSING,
            "False",
            "ReplicaSetCreateError",
            message,
        );
        let wanted_status =
            status::finish(deployment.status.clone().unwrap_or_default(), conditions);
        if deployment
            .status
            .as_ref()
            .is_some_and(|old| status::same(old, &wanted_status))
        {
            return;
        }
        let mut wanted = deployment.clone();
        wanted.status = Some(wanted_status);
        let api: Api<Deployment> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        // Best effort: the event is already recorded, and the reconcile is retried.
        if let Err(error) = api
            .replace_status(&key.name, &PostParams::default(), &wanted)
            .await
        {
            tracing::debug!(deployment = %key, %error, "cannot record the failure in the Deployment's status");
        }
    }
}

enum Created {
    /// Created by this call.
    Now,
    /// Created earlier but not in the cache yet, or not created because the namespace is
    /// terminating.
    Before,
}
