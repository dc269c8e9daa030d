//! The HorizontalPodAutoscaler controller. Scales any resource that has a `scale` subresource,
//! including custom resources.

mod behavior;
mod plan;
#[cfg(test)]
mod plan_tests;
mod proposal;
mod recommendation;
mod source;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ahash::RandomState;
use euston_api::selector::LabelSelector;
use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, errors, reference};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus};
use k8s_openapi::api::core::v1::Pod;
use kube::api::PostParams;
use kube::core::{DynamicObject, GroupVersionKind};
use kube::discovery::pinned_kind;
use parking_lot::Mutex;

use crate::Shared;
use crate::error::{Attempt, Error, explain};
use crate::run::{Reconcile, run_controller};
use crate::statuses::write_status;
use behavior::{Behavior, Memory};
use plan::{ABLE, ACTIVE, Decision, set};
use proposal::Target;
use recommendation::{MetricQuery, wish};

const WORKERS: usize = 4;

/// How often each autoscaler is evaluated.
const PERIOD: Duration = Duration::from_secs(15);

/// An empty selector is rejected because it would match all pods.
const NO_SELECTOR: &str = "the HPA target's scale is missing a selector";

/// By namespace and name.
type Selectors = HashMap<Arc<str>, BTreeMap<Arc<str>, LabelSelector>, RandomState>;

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    /// Bounded by the number of autoscalers, and each by what fits into the longest window.
    memories: Mutex<HashMap<ObjectKey, Memory, RandomState>>,
    /// The pod selector that each autoscaler last used. Bounded by the number of autoscalers.
    selectors: Mutex<Selectors>,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.autoscalers.on_change({
        let queue = queue.clone();
        move |delta| {
            let spec = |scaler: &Arc<HorizontalPodAutoscaler>| scaler.spec.clone();
            // A status update must not trigger an early evaluation.
            if delta.old.map(spec) != delta.new.map(spec)
                && let Some(scaler) = delta.latest()
            {
                queue.add(ObjectKey::of(&scaler.metadata));
            }
        }
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "horizontal-pod-autoscaler", None),
        memories: Mutex::default(),
        selectors: Mutex::default(),
        shared: shared.clone(),
    };
    run_controller("autoscaler", queue, WORKERS, &shared, controller).await;
}

/// The scale target's API and its current `Scale`.
struct Scaled {
    api: Api<DynamicObject>,
    scale: Scale,
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let Some(scaler) = self.shared.informers.autoscalers.get_key(key) else {
            self.forget(key);
            return Ok(Next::Done);
        };
        if scaler.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let now = self.shared.clock.now();
        let mut status = scaler.status.clone().unwrap_or_default();
        let scaled = match self.find(&scaler, key).await {
            Ok(scaled) => scaled,
            Err(error) => {
                let why = error.api().map_or_else(|| error.to_string(), explain);
                let message = format!(
                    "the HPA controller was unable to get the target's current scale: {why}"
                );
                set(&mut status, ABLE, false, ("FailedGetScale", &message), now);
                self.warn(&scaler, "FailedGetScale", why);
                self.write_status(&scaler, status).await?;
                return Ok(Next::After(PERIOD));
            }
        };
        let current = scaled
            .scale
            .spec
            .as_ref()
            .and_then(|spec| spec.replicas)
            .unwrap_or_default();
        // Work on a copy, so that the lock is not held while metrics are fetched.
        let mut memory = self.memories.lock().get(key).cloned().unwrap_or_default();
        memory.begin(current, now);
        let decision = match plan::without_metrics(&scaler, current, now) {
            Some(decision) => decision,
            None => {
                self.by_metrics(&scaler, key, &scaled.scale, &mut memory, now)
                    .await
            }
        };
        let status = self
            .carry_out(&scaler, scaled, current, decision, &mut memory, now)
            .await?;
        self.memories.lock().insert(key.clone(), memory);
        self.write_status(&scaler, status).await?;
        Ok(Next::After(PERIOD))
    }
}

impl Controller {
    fn warn(&self, scaler: &HorizontalPodAutoscaler, reason: &str, message: String) {
        self.recorder
            .event(&reference(scaler), EventType::Warning, reason, message);
    }

    async fn find(
        &self,
        scaler: &HorizontalPodAutoscaler,
        key: &ObjectKey,
    ) -> Result<Scaled, Error> {
        let target = &scaler.spec.scale_target_ref;
        let (kind, name) = (&target.kind, &target.name);
        let client = &self.shared.client;
        let (group, version) = source::group_version(target.api_version.as_deref());
        let attempt = || format!("read the scale of {kind} {}/{name}", key.namespace);
        let (resource, _) = pinned_kind(client, &GroupVersionKind::gvk(group, version, kind))
            .await
            .attempting(attempt)?;
        let api: Api<DynamicObject> =
            Api::namespaced_with(client.clone(), &key.namespace, &resource);
        let scale = api.get_scale(name).await.attempting(attempt)?;
        Ok(Scaled { api, scale })
    }

    async fn by_metrics(
        &self,
        scaler: &HorizontalPodAutoscaler,
        key: &ObjectKey,
        scale: &Scale,
        memory: &mut Memory,
        now: Timestamp,
    ) -> Decision {
        let replicas = scale
            .spec
            .as_ref()
            .and_then(|spec| spec.replicas)
            .unwrap_or_default();
        let status = scale.status.as_ref();
        let text = status
            .and_then(|status| status.selector.as_deref())
            .unwrap_or_default();
        let selector = match LabelSelector::parse(text) {
            Ok(selector) if !selector.is_everything() => selector,
            Ok(_) => {
                return refused(
                    scaler,
                    replicas,
                    ("SelectorRequired", "selector is required"),
                    NO_SELECTOR,
                    now,
                );
            }
            Err(error) => {
                let why = format!(
                    "couldn't convert selector into a corresponding internal selector object: {error}"
                );
                return refused(scaler, replicas, ("InvalidSelector", &why), &why, now);
            }
        };
        let all = &self.shared.informers.pods;
        let pods = all.select(&key.namespace, selector.pairs(), |labels| {
            selector.matches(labels)
        });
        if let Some(rivals) = self.rivals(key, selector, &pods) {
            let why = format!("pods by selector {text} are controlled by multiple HPAs: {rivals}");
            return refused(scaler, replicas, ("AmbiguousSelector", &why), &why, now);
        }
        let target = Target {
            pods: &pods,
            replicas,
            observed: status.map_or(replicas, |status| status.replicas),
            tolerance: Behavior::of(&scaler.spec).tolerance,
            now,
        };
        let asked = MetricQuery {
            client: &self.shared.client,
            namespace: &key.namespace,
            selector: text,
            target,
        };
        let metrics = scaler.spec.metrics.iter().flatten();
        let wishes = futures::future::join_all(metrics.map(|metric| wish(metric, asked))).await;
        plan::by_metrics(scaler, replicas, wishes, memory, now)
    }

    /// Names the autoscalers that select any of these pods, if there are several. They would undo
    /// each other's changes.
    fn rivals(
        &self,
        key: &ObjectKey,
        selector: LabelSelector,
        pods: &[Arc<Pod>],
    ) -> Option<String> {
        let mut selectors = self.selectors.lock();
        let here = selectors.entry(key.namespace.clone()).or_default();
        here.insert(key.name.clone(), selector);
        // Replicas share their labels, so test each distinct label set once.
        let kinds: BTreeSet<_> = pods
            .iter()
            .filter_map(|p| p.metadata.labels.as_ref())
            .collect();
        let names: Vec<String> = here
            .iter()
            .filter(|(_, selector)| kinds.iter().any(|labels| selector.matches(labels)))
            .map(|(name, _)| format!("{}/{name}", key.namespace))
            .collect();
        (names.len() > 1).then(|| format!("[{}]", names.join(" ")))
    }

    /// Drops what is known about an autoscaler that no longer exists.
    fn forget(&self, key: &ObjectKey) {
        self.memories.lock().remove(key);
        let mut selectors = self.selectors.lock();
        if let Some(here) = selectors.get_mut(&key.namespace) {
            here.remove(&key.name);
            if here.is_empty() {
                selectors.remove(&key.namespace);
            }
        }
    }

    /// Scales the target, if that was decided, and returns the status to write.
    async fn carry_out(
        &self,
        scaler: &HorizontalPodAutoscaler,
        scaled: Scaled,
        current: i32,
        decision: Decision,
        memory: &mut Memory,
        now: Timestamp,
    ) -> Result<HorizontalPodAutoscalerStatus, Error> {
        let Decision {
            replicas,
            mut status,
            warning,
        } = decision;
        if let Some((reason, message)) = warning {
            self.warn(scaler, reason, message);
        }
        let Some((to, why)) = replicas else {
            return Ok(status);
        };
        let Scaled { api, mut scale } = scaled;
        scale.spec.get_or_insert_default().replicas = Some(to);
        let name = &scaler.spec.scale_target_ref.name;
        match api
            .replace_scale(name, &PostParams::default(), &scale)
            .await
        {
            Ok(_) => {
                memory.scaled(current, to, now);
                plan::scaled(&mut status, to, now);
                let (type_, reason, message) = plan::news(to, &why);
                self.recorder
                    .event(&reference(scaler), type_, reason, message);
                Ok(status)
            }
            // The target was changed concurrently. Retry immediately.
            Err(error) if errors::is_conflict(&error) => {
                Err(error).attempting(|| format!("scale {name} to {to}"))
            }
            Err(error) => {
                let error = explain(&error);
                self.warn(
                    scaler,
                    "FailedRescale",
                    format!("New size: {to}; reason: {why}; error: {error}"),
                );
                let message =
                    format!("the HPA controller was unable to update the target scale: {error}");
                set(
                    &mut status,
                    ABLE,
                    false,
                    ("FailedUpdateScale", &message),
                    now,
                );
                status.desired_replicas = current;
                Ok(status)
            }
        }
    }

    async fn write_status(
        &self,
        scaler: &HorizontalPodAutoscaler,
        status: HorizontalPodAutoscalerStatus,
    ) -> Result<(), Error> {
        if scaler.status.as_ref() == Some(&status) {
            return Ok(());
        }
        let mut wanted = scaler.clone();
        wanted.status = Some(status);
        write_status(&self.shared.client, &wanted).await?;
        Ok(())
    }
}

/// A decision not to scale, because the selector is missing, invalid or ambiguous.
fn refused(
    scaler: &HorizontalPodAutoscaler,
    current: i32,
    (reason, event): (&'static str, &str),
    message: &str,
    now: Timestamp,
) -> Decision {
    let mut status = plan::begun(scaler, current, now);
    let condition = if reason == "SelectorRequired" {
        "InvalidSelector"
    } else {
        reason
    };
    set(&mut status, ACTIVE, false, (condition, message), now);
    Decision {
        replicas: None,
        status,
        warning: Some((reason, event.to_owned())),
    }
}
