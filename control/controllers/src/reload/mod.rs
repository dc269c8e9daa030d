//! Restarts a workload's pods when a ConfigMap or Secret that they use changes.
//!
//! A workload opts in with the annotation `euston.dev/restart-on-config-change: "true"`. On a
//! change its template gets a new annotation, as with `kubectl rollout restart`, and the workload's
//! own controller rolls it out.

mod kinds;
mod missed;
mod plan;
mod serving;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use euston_api::labels::{CONFIG_CHANGED_AT, CONFIG_SEEN};
use euston_api::time::whole_seconds;
use euston_client::{
    Api, Delta, EventRecorder, EventType, Informer, Next, ObjectKey, WorkQueue, reference,
};
use euston_release::OUTDATED_CONFIG;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use kube::core::PartialObjectMeta;
use serde_json::{Value, json};

use crate::Shared;
use crate::error::{Attempt, Error};
use crate::run::{Reconcile, run_controller};
use kinds::Workload;
use plan::{Fingerprints, changed, is_asked_for};
pub(crate) use plan::{Source, sources};
use serving::Rollout;

/// Workloads of one kind reconciled at once.
const WORKERS: usize = 2;

/// Changes are batched for this long, because several objects are often changed together.
const SETTLE: Duration = Duration::from_secs(1);

/// The index of opted-in workloads by the ConfigMaps and Secrets that they use.
pub(crate) const BY_CONFIG: &str = "config";

/// The [`BY_CONFIG`] values of a workload. Empty for one that has not opted in.
pub(crate) fn config_values(
    meta: &ObjectMeta,
    template: &k8s_openapi::api::core::v1::PodTemplateSpec,
) -> Vec<String> {
    // The record also has those of a release that serves in place of the template.
    let mut all = BTreeSet::from_iter(recorded(meta).into_keys());
    if is_asked_for(meta) {
        all.extend(sources(template));
    }
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    all.iter()
        .map(|source| format!("{namespace}/{source}"))
        .collect()
}

pub(crate) async fn run(shared: Arc<Shared>) {
    tokio::join!(
        run_kind::<Deployment>(shared.clone()),
        run_kind::<StatefulSet>(shared.clone()),
        run_kind::<DaemonSet>(shared.clone()),
    );
}

struct Controller<W> {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    kind: std::marker::PhantomData<fn() -> W>,
}

async fn run_kind<W: Workload>(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    let workloads = W::informer(&shared.informers);
    workloads.on_change({
        let queue = queue.clone();
        move |delta| {
            let concerns =
                |w: &Arc<W>| is_asked_for(w.meta()) || annotation(w.meta(), CONFIG_SEEN).is_some();
            if let Some(workload) = delta.new.filter(|w| concerns(w)) {
                queue.add(ObjectKey::of(workload.meta()));
            }
        }
    });
    follow(
        &shared.informers.config_maps,
        workloads,
        &queue,
        Source::ConfigMap,
    );
    follow(&shared.informers.secrets, workloads, &queue, Source::Secret);
    let controller = Controller::<W> {
        recorder: EventRecorder::new(shared.client.clone(), "config-controller", None),
        shared: shared.clone(),
        kind: std::marker::PhantomData,
    };
    run_controller("config", queue, WORKERS, &shared, controller).await;
}

/// Requeues the workloads that use a ConfigMap or Secret whenever it may have changed.
fn follow<W: Workload, K>(
    sources: &Informer<PartialObjectMeta<K>>,
    workloads: &Informer<W>,
    queue: &WorkQueue<ObjectKey>,
    source: fn(String) -> Source,
) where
    K: kube::Resource<DynamicType = ()> + Clone + std::fmt::Debug + Send + Sync + 'static,
{
    let (workloads, queue) = (workloads.clone(), queue.clone());
    sources.on_change(move |delta: &Delta<'_, PartialObjectMeta<K>>| {
        let Some(object) = delta.latest() else { return };
        let key = ObjectKey::of(&object.metadata);
        let value = format!("{}/{}", key.namespace, source(key.name.to_string()));
        for workload in workloads.by_index(BY_CONFIG, &value) {
            queue.add_after(ObjectKey::of(workload.meta()), SETTLE);
        }
    });
}

fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(name).map(String::as_str)
}

/// An invalid annotation counts as absent, so that it causes no restart.
fn recorded(meta: &ObjectMeta) -> Fingerprints {
    let noted = annotation(meta, CONFIG_SEEN);
    noted
        .and_then(|noted| serde_json::from_str(noted).ok())
        .unwrap_or_default()
}

impl<W: Workload> Reconcile for Controller<W> {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let Some(workload) = W::informer(&self.shared.informers).get_key(key) else {
            return Ok(Next::Done);
        };
        let meta = workload.meta();
        if meta.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let noted = annotation(meta, CONFIG_SEEN);
        let rollout = Rollout::of(&self.shared.informers, meta, workload.template());
        let rollout = rollout.filter(|one| is_asked_for(&one.serving.metadata));
        if !is_asked_for(meta) && rollout.is_none() {
            if noted.is_some() {
                // Otherwise changes made while opted out would cause a restart after opting in
                // again.
                self.patch(
                    key,
                    meta,
                    json!({ CONFIG_SEEN: null, OUTDATED_CONFIG: null }),
                    None,
                )
                .await?;
            }
            return Ok(Next::Done);
        }
        let of_serving = rollout
            .as_ref()
            .and_then(|one| one.serving.spec.template.as_ref());
        let of_serving = of_serving.map(sources).unwrap_or_default();
        let now = self
            .look(key, &(&sources(workload.template()) | &of_serving))
            .await?;
        let before = recorded(meta);
        let changed = changed(&before, &now);
        if before == now && noted.is_some() {
            if let Some(outdated) = annotation(meta, OUTDATED_CONFIG) {
                let rollout = rollout.filter(|one| one.serving.name_any() == outdated);
                return Box::pin(self.replace_outdated(key, meta, rollout)).await;
            }
            if let Some(time) = missed::restart(&self.shared.informers, meta, workload.template()) {
                self.patch(
                    key,
                    meta,
                    json!({}),
                    Some(json!({ CONFIG_CHANGED_AT: time })),
                )
                .await?;
                let message =
                    "Restarting pods, since a ConfigMap or Secret changed before the rollback";
                self.recorder.event(
                    &reference(&*workload),
                    EventType::Normal,
                    "ConfigChanged",
                    message.to_owned(),
                );
            }
            return Ok(Next::Done);
        }
        let mut seen = json!({ CONFIG_SEEN: json!(now).to_string() });
        if let Some(rollout) =
            rollout.filter(|_| changed.iter().any(|one| of_serving.contains(one)))
        {
            seen[OUTDATED_CONFIG] = json!(rollout.serving.metadata.name);
        }
        let restart = (!changed.is_empty()).then(|| {
            let time = whole_seconds(self.shared.clock.now());
            json!({ CONFIG_CHANGED_AT: time })
        });
        self.patch(key, meta, seen, restart).await?;
        if !changed.is_empty() {
            let names: Vec<String> = changed.iter().map(|source| source.to_string()).collect();
            self.recorder.event(
                &reference(&*workload),
                EventType::Normal,
                "ConfigChanged",
                format!("Restarting pods, since {} changed", names.join(", ")),
            );
        }
        Ok(Next::Done)
    }
}

impl<W: Workload> Controller<W> {
    /// Waits until the latest release starts, or returns to the serving one. Without a `rollout`, the outdated pods are being replaced.
    async fn replace_outdated(
        &self,
        key: &ObjectKey,
        meta: &ObjectMeta,
        rollout: Option<Rollout>,
    ) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some((rollout, deployment)) = rollout.zip(informers.deployments.get_key(key)) else {
            self.patch(key, meta, json!({ OUTDATED_CONFIG: null }), None)
                .await?;
            return Ok(Next::Done);
        };
        let has_failed = rollout.has_failed(informers, &deployment);
        let Some(patch) = rollout.restore(meta).filter(|_| has_failed) else {
            return Ok(Next::After(SETTLE));
        };
        let api: Api<Deployment> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        api.patch(&key.name, &PatchParams::default(), &Patch::Strategic(patch))
            .await
            .attempting(|| format!("restore the serving release of Deployment {key}"))?;
        let message = "Returning to the serving release, so that it gets the changed Secret or ConfigMap; the latest release does not start";
        self.recorder.event(
            &reference(&*deployment),
            EventType::Warning,
            "ReleaseAbandoned",
            message.to_owned(),
        );
        Ok(Next::Done)
    }

    /// Reads the sources from the API, because the caches hold only their metadata.
    async fn look(
        &self,
        key: &ObjectKey,
        sources: &BTreeSet<Source>,
    ) -> Result<Fingerprints, Error> {
        let maps: Api<ConfigMap> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let secrets: Api<Secret> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let mut seen = Fingerprints::new();
        for source in sources {
            let found = match source {
                Source::ConfigMap(name) => maps
                    .get_opt(name)
                    .await
                    .map(|map| map.as_ref().map(plan::of_config_map)),
                Source::Secret(name) => secrets
                    .get_opt(name)
                    .await
                    .map(|secret| secret.as_ref().map(plan::of_secret)),
            };
            let found =
                found.attempting(|| format!("read {source}, which {} {key} uses", W::kind(&())))?;
            seen.insert(source.clone(), found.unwrap_or_default());
        }
        Ok(seen)
    }

    /// Records the fingerprints and triggers the restart in one atomic write.
    async fn patch(
        &self,
        key: &ObjectKey,
        meta: &ObjectMeta,
        annotations: Value,
        template: Option<Value>,
    ) -> Result<(), Error> {
        let mut patch = json!({"metadata": {
            "resourceVersion": meta.resource_version,
            "annotations": annotations,
        }});
        if let Some(annotations) = template {
            patch["spec"] = json!({"template": {"metadata": {"annotations": annotations}}});
        }
        let api: Api<W> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        api.patch(&key.name, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .attempting(|| format!("record the configuration that {} {key} uses", W::kind(&())))?;
        Ok(())
    }
}
