//! Gives a Deployment the Triggers and PingSources that its pod template declares, so that every rollback restores them.

mod order;
mod plan;
#[cfg(test)]
mod tests;
mod withheld;

use std::sync::Arc;

use euston_api::release::{APPLICATION, Declaration, EVENTS, Kind};
use euston_client::{
    Api, EventRecorder, EventType, Informer, Next, ObjectKey, Selection, WorkQueue, errors,
    reference,
};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PostParams;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::{Value, json};

pub(crate) use self::order::WAITING;
use self::plan::{Live, Rollout};
pub(crate) use self::withheld::withheld_filters;
use crate::deployment::{is_restored, same_template};
use crate::error::{Attempt, Error};
use crate::informers::BY_CONTROLLER;
use crate::run::{Reconcile, run_controller};
use crate::{Shared, canary};

const WORKERS: usize = 2;
const BY_APPLICATION: &str = "application";

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    objects: [(Kind, Informer<DynamicObject>); 2],
}

fn resource(kind: Kind) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(kind.group(), "v1", kind.name()))
}

fn application_of(meta: &ObjectMeta) -> Option<ObjectKey> {
    Some(ObjectKey::new(
        meta.namespace.as_deref()?,
        meta.labels.as_ref()?.get(APPLICATION)?,
    ))
}

/// Runs until shutdown. The kinds must be installed.
pub(crate) async fn run(shared: Arc<Shared>) {
    let queue = WorkQueue::default();
    let enqueuer = || {
        let queue = queue.clone();
        move |meta: Option<&ObjectMeta>| {
            if let Some(key) = meta.and_then(application_of) {
                queue.add(key);
            }
        }
    };
    let objects = Kind::ALL.map(|kind| {
        let api: Api<DynamicObject> = Api::all_with(shared.client.clone(), &resource(kind));
        let index = |one: &DynamicObject| {
            Vec::from_iter(application_of(&one.metadata).map(|key| key.to_string()))
        };
        let informer = Informer::<DynamicObject>::builder_dynamic(api, kind.name().to_owned())
            .select(Selection::labels(APPLICATION))
            .index(BY_APPLICATION, index)
            .start(shared.shutdown.clone());
        (kind, informer)
    });
    for (_, informer) in &objects {
        if !informer.synced().await {
            return;
        }
        let add = enqueuer();
        informer.on_change(move |delta| add(delta.latest().map(|one| &one.metadata)));
    }
    let (informers, add) = (&shared.informers, enqueuer());
    informers
        .deployments
        .on_change(move |delta| add(delta.latest().map(|one| &one.metadata)));
    let add = enqueuer();
    informers
        .replica_sets
        .on_change(move |delta| add(delta.latest().map(|one| &one.metadata)));
    let add = enqueuer();
    informers
        .services
        .on_change(move |delta| add(delta.latest().map(|one| &one.metadata)));
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "eventing-controller", None),
        shared: shared.clone(),
        objects,
    };
    run_controller("eventing-release", queue, WORKERS, &shared, controller).await;
}

fn declarations(meta: &ObjectMeta) -> Option<&String> {
    meta.annotations.as_ref()?.get(EVENTS)
}

pub(crate) fn is_rolled_out(
    deployment: &Deployment,
    current: &ReplicaSet,
    all: &[Arc<ReplicaSet>],
) -> bool {
    let is_empty = |rs: &ReplicaSet| {
        rs.spec.replicas == Some(0) && rs.status.as_ref().is_none_or(|status| status.replicas == 0)
    };
    let available = current
        .status
        .as_ref()
        .and_then(|status| status.available_replicas);
    all.iter()
        .all(|rs| rs.metadata.uid == current.metadata.uid || is_empty(rs))
        && canary::state(current).is_none_or(|state| state.reason.is_accepted())
        && (available > Some(0) || deployment.spec.replicas == Some(0))
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(deployment) = informers.deployments.get_key(key) else {
            return Ok(Next::Done);
        };
        let (template, uid) = (
            &deployment.spec.template,
            deployment.metadata.uid.as_deref(),
        );
        let sets = informers
            .replica_sets
            .by_index(BY_CONTROLLER, uid.unwrap_or_default());
        let current = sets.iter().find(|rs| same_template(template, rs));
        let declared = template.metadata.as_ref().and_then(declarations);
        let declared = declared.or_else(|| declarations(&current?.metadata));
        let warn = |message: String| {
            self.recorder.event(
                &reference(&*deployment),
                EventType::Warning,
                "FailedSubscribe",
                message,
            );
        };
        let Some(Ok(wanted)) = declared.map(|text| Declaration::parse_all(text).map_err(warn))
        else {
            return Ok(Next::Done);
        };
        let mut live = Vec::new();
        for (kind, informer) in &self.objects {
            let objects = informer.by_index(BY_APPLICATION, &key.to_string());
            live.extend(objects.iter().map(|one| Live::new(*kind, json!(**one))));
        }
        let rollout = Rollout {
            is_complete: current.is_some_and(|rs| is_rolled_out(&deployment, rs, &sets)),
            is_rollback: current.is_some_and(|rs| is_restored(rs, &sets)),
        };
        for (kind, object) in plan::plan(&key.name, &wanted, rollout, &live) {
            let written = Box::pin(self.write(key, kind, object)).await;
            written.inspect_err(|error| {
                // The others only mean that the cache is behind.
                if error
                    .api()
                    .and_then(errors::status)
                    .is_some_and(|status| !matches!(status.code, 404 | 409))
                {
                    warn(error.to_string());
                }
            })?;
        }
        Ok(Next::Done)
    }
}

impl Controller {
    async fn write(&self, key: &ObjectKey, kind: Kind, object: Value) -> Result<(), Error> {
        let object: DynamicObject =
            serde_json::from_value(object).map_err(|error| Error::NotYet(error.to_string()))?;
        let (client, params) = (&self.shared.client, PostParams::default());
        let api: Api<DynamicObject> =
            Api::namespaced_with(client.clone(), &key.namespace, &resource(kind));
        let name = object.metadata.name.as_deref().unwrap_or_default();
        let attempt = || format!("write {} {}/{name}", kind.name(), key.namespace);
        if object.metadata.uid.is_some() {
            return api
                .replace(name, &params, &object)
                .await
                .map(drop)
                .attempting(attempt);
        }
        // `euston app delete` removes the Service first, and the Deployment last.
        let services: Api<Service> = Api::namespaced(client.clone(), &key.namespace);
        if services
            .get_opt(&key.name)
            .await
            .attempting(attempt)?
            .is_some()
        {
            match api.create(&params, &object).await {
                Err(error) if errors::is_already_exists(&error) => {}
                created => drop(created.attempting(attempt)?),
            }
        }
        Ok(())
    }
}
