//! The DaemonSet controller: runs one pod on every matching node.
//!
//! A reconcile makes one pass over the nodes and the set's pods. Pod and node updates are batched,
//! so that the cost of a set does not grow with nodes times pods.

mod fit;
mod plan;

#[cfg(test)]
mod plan_tests;
#[cfg(test)]
mod testing;

use std::sync::Arc;
use std::time::Duration;

use euston_api::labels::CONTROLLER_REVISION_HASH;
use euston_api::selector::LabelSelector;
use euston_client::{EventRecorder, EventType, Next, ObjectKey, WorkQueue, reference};
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetStatus};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::Shared;
use crate::claim::{claims, concerned, settle};
use crate::error::Error;
use crate::failed_pods::FailedPodBackoff;
use crate::history::{self, History, surplus};
use crate::informers::{BY_CONTROLLER, orphans_of};
use crate::podcontrol::{self, PodControl};
use crate::pods;
use crate::run::{Reconcile, run_controller};
use crate::statuses::{leave_out_zeros, write_status};
use fit::{Demands, Fit};
use plan::View;

/// DaemonSets reconciled at once.
const WORKERS: usize = 4;

/// How long pod and node changes that are not urgent are batched.
const SETTLE: Duration = Duration::from_millis(25);

/// The default revision history limit. The API server normally sets it.
const HISTORY: i32 = 10;

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    pods: PodControl,
    history: History,
    /// Per-node back-off for terminated pods, so that a node that rejects them causes no hot loop.
    setbacks: FailedPodBackoff,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    let recorder = EventRecorder::new(shared.client.clone(), "daemonset-controller", None);
    let pods = PodControl::new(&shared, recorder.clone());
    shared.informers.daemon_sets.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(set) = delta.latest() {
                queue.add(ObjectKey::of(&set.metadata));
            }
        }
    });
    shared.informers.nodes.on_change({
        let queue = queue.clone();
        let sets = shared.informers.daemon_sets.clone();
        move |delta| {
            // Most node updates are heartbeats and counters, which do not affect placement.
            if let (Some(old), Some(new)) = (delta.old, delta.new)
                && placement(old) == placement(new)
            {
                return;
            }
            for set in sets.list() {
                let demands = Demands::of(&set);
                let fit =
                    |node: Option<&Arc<Node>>| node.map_or(Fit::Refuses, |node| demands.on(node));
                if fit(delta.old) != fit(delta.new) {
                    queue.add_after(ObjectKey::of(&set.metadata), SETTLE);
                }
            }
        }
    });
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let sets = shared.informers.daemon_sets.clone();
        move |delta| {
            let candidates = |namespace: &str| sets.list_namespace(namespace);
            for key in concerned(delta, candidates, |set: &DaemonSet| &set.spec.selector) {
                queue.add_after(key, SETTLE);
            }
        }
    });
    history::miss::<DaemonSet>(&shared, &queue);
    let controller = Controller {
        recorder,
        pods,
        history: History::new(&shared),
        setbacks: FailedPodBackoff::default(),
        shared: shared.clone(),
    };
    run_controller("daemonset", queue, WORKERS, &shared, controller).await;
}

/// The fields of a node that affect placement.
fn placement(node: &Node) -> impl PartialEq + '_ {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    (node.metadata.labels.as_ref(), taints)
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(set) = informers.daemon_sets.get_key(key) else {
            self.pods.forget(key);
            self.history.forget(key);
            self.setbacks.forget(key);
            return Ok(Next::Done);
        };
        let selector = LabelSelector::from_api(Some(&set.spec.selector)).map_err(|source| {
            Error::Selector {
                object: format!("DaemonSet {key}"),
                source,
            }
        })?;
        let uid = set.metadata.uid.as_deref().unwrap_or_default();
        let behind = self.pods.behind(key, uid, &set.spec.selector).await?;
        if let Some(wait) = behind.or_else(|| self.history.behind(key)) {
            return Ok(Next::After(wait));
        }
        if set.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let owned = self.owned(&set, &selector).await?;
        let known = self.history.owned(&*set, &selector).await?;
        let newest = self.history.newest(key, &*set, &known).await?;
        let hash = hash_of(&newest.metadata);
        let nodes = informers.nodes.list();
        let demands = Demands::of(&set);
        let view = View {
            set: &set,
            hash,
            nodes: nodes
                .iter()
                .map(|node| (name_of(&node.metadata), demands.on(node)))
                .collect(),
            pods: &owned,
            is_doomed: &|pod| self.pods.is_doomed(pod),
            now: self.shared.clock.now(),
        };
        let plan = plan::plan(&view);
        let done = self.carry_out(key, &view, plan).await;
        let collisions = set.status.as_ref().and_then(|s| s.collision_count);
        let (status, settles) = plan::status(&view, collisions);
        self.write_status(&set, status).await?;
        let waits = done?;
        let is_live = |revision: &ControllerRevision| {
            let hash = hash_of(&revision.metadata);
            revision.metadata.name == newest.metadata.name
                || owned.iter().any(|pod| hash_of(&pod.metadata) == hash)
        };
        let limit = set.spec.revision_history_limit.unwrap_or(HISTORY);
        self.history
            .drop_old(surplus(&known, is_live, limit))
            .await?;
        let next = waits.into_iter().chain(settles).min();
        Ok(next.map_or(Next::Done, Next::After))
    }
}

fn name_of(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}

/// The hash that a revision and its pods share.
fn hash_of(meta: &ObjectMeta) -> &str {
    let labels = meta.labels.as_ref();
    labels
        .and_then(|labels| labels.get(CONTROLLER_REVISION_HASH))
        .map(String::as_str)
        .unwrap_or_default()
}

impl Controller {
    async fn owned(
        &self,
        set: &DaemonSet,
        selector: &LabelSelector,
    ) -> Result<Vec<Arc<Pod>>, Error> {
        let informer = &self.shared.informers.pods;
        let uid = set.metadata.uid.as_deref().unwrap_or_default();
        let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
        let mut candidates = informer.by_index(BY_CONTROLLER, uid);
        candidates.extend(informer.by_index(BY_CONTROLLER, &orphans_of(namespace)));
        let claims = claims(&set.metadata, selector, candidates);
        settle(&self.shared.client, set, claims).await
    }

    /// Applies a plan. Returns the delay after which postponed writes should be retried.
    async fn carry_out(
        &self,
        key: &ObjectKey,
        view: &View<'_>,
        plan: plan::Plan,
    ) -> Result<Option<Duration>, Error> {
        let about = reference(view.set);
        let mut wait: Option<Duration> = None;
        let mut delete = Vec::with_capacity(plan.delete.len());
        for pod in plan.delete {
            let node = fit::node_of(&pod).unwrap_or_default();
            if pods::is_finished(&pod) {
                if let Some(delay) = self.setbacks.note(key, node, &pod, view.now) {
                    wait = Some(wait.map_or(delay, |wait| delay.min(wait)));
                    continue;
                }
                let (type_, reason, state, fate) = match pods::phase(&pod) {
                    "Succeeded" => (
                        EventType::Normal,
                        "SucceededDaemonPod",
                        "succeeded",
                        "delete",
                    ),
                    _ => (EventType::Warning, "FailedDaemonPod", "failed", "kill"),
                };
                let (namespace, name) = (&key.namespace, name_of(&pod.metadata));
                let message = format!(
                    "Found {state} daemon pod {namespace}/{name} on node {node}, will try to {fate} it"
                );
                self.recorder.event(&about, type_, reason, message);
            }
            delete.push(pod);
        }
        let deleted = self.pods.delete(&about, delete).await;
        let mut bodies = Vec::with_capacity(plan.create.len().min(podcontrol::BURST_MAX));
        for node in plan.create.iter().take(podcontrol::BURST_MAX) {
            bodies.push(podcontrol::encode(&fit::pod(view.set, node, view.hash))?);
        }
        let created = self
            .pods
            .create(key, &about, bodies.len(), |i| bodies[i].clone())
            .await;
        deleted.and(created).map_err(|(_, error)| error)?;
        Ok(wait)
    }

    async fn write_status(
        &self,
        set: &DaemonSet,
        mut status: DaemonSetStatus,
    ) -> Result<(), Error> {
        let old = set.status.as_ref();
        if old.is_some_and(|old| plan::same_status(old, &status)) {
            return Ok(());
        }
        leave_out_zeros([
            &mut status.number_available,
            &mut status.number_unavailable,
            &mut status.updated_number_scheduled,
        ]);
        let wanted = DaemonSet {
            status: Some(status),
            ..set.clone()
        };
        write_status(&self.shared.client, &wanted).await?;
        Ok(())
    }
}
