//! Gives an application a Deployment for each worker that its pod template declares, once that template is rolled out. So a failed
//! release leaves the workers alone, and every rollback and restart includes them.

mod plan;

use std::sync::Arc;

use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, errors, reference};
use euston_release::application;
use euston_release::commands::{COMMAND, NAMED_WORKERS};
use k8s_openapi::api::apps::v1::Deployment;
use kube::ResourceExt;
use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicObject};
use serde_json::json;

use self::plan::Write;
use crate::Shared;
use crate::claim::{controller_key, controller_reference};
use crate::deployment::same_template;
use crate::error::{Attempt, Error};
use crate::informers::BY_CONTROLLER;
use crate::release::is_rolled_out;
use crate::run::{Reconcile, run_controller};

const CONCURRENCY: usize = 2;

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
}

/// Runs until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.deployments.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(meta) = delta.latest().map(|one| &one.metadata) {
                queue
                    .add(controller_key::<Deployment>(meta).unwrap_or_else(|| ObjectKey::of(meta)));
            }
        }
    });
    shared.informers.replica_sets.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(key) = delta
                .latest()
                .and_then(|one| controller_key::<Deployment>(&one.metadata))
            {
                queue.add(key);
            }
        }
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "workers-controller", None),
        shared: shared.clone(),
    };
    run_controller("workers", queue, CONCURRENCY, &shared, controller).await;
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let found = informers.deployments.get_key(key);
        let Some(app) = found.filter(|one| {
            application(&one.metadata).is_some() && one.metadata.deletion_timestamp.is_none()
        }) else {
            return Ok(Next::Done);
        };
        let (uid, template) = (
            app.metadata.uid.as_deref().unwrap_or_default(),
            &app.spec.template,
        );
        let mut live = informers.deployments.by_index(BY_CONTROLLER, uid);
        live.retain(|one| {
            one.metadata.namespace == app.metadata.namespace && one.labels().contains_key(COMMAND)
        });
        let mut annotations = template.metadata.iter().flat_map(|meta| &meta.annotations);
        if live.is_empty() && !annotations.any(|all| all.contains_key(NAMED_WORKERS)) {
            return Ok(Next::Done);
        }
        let sets = informers.replica_sets.by_index(BY_CONTROLLER, uid);
        let current = sets.iter().find(|set| same_template(template, set));
        let Some(set) = current.filter(|set| is_rolled_out(&app, set, &sets)) else {
            return Ok(Next::Done);
        };
        let warn = |message: String| {
            self.recorder.event(
                &reference(&*app),
                EventType::Warning,
                "FailedWorker",
                message,
            );
        };
        let live = live.iter().map(|one| json!(**one)).collect();
        let writes = plan::plan(&json!(controller_reference(&*app)), &json!(**set), live);
        let mut result = Ok(Next::Done);
        // One refusal does not hold up the other workers.
        for write in writes
            .map_err(|invalid| warn(invalid.to_string()))
            .unwrap_or_default()
        {
            let written = Box::pin(self.write(&key.namespace, write)).await;
            if let Err(error) = written.attempting(|| format!("write a worker of {key}")) {
                // The others usually mean that the cache is behind.
                if error
                    .api()
                    .and_then(errors::status)
                    .is_some_and(|status| !matches!(status.code, 404 | 409))
                {
                    warn(error.to_string());
                }
                result = Err(error);
            }
        }
        result
    }
}

impl Controller {
    async fn write(&self, namespace: &str, write: Write) -> Result<(), kube::Error> {
        let resource = ApiResource::erase::<Deployment>(&());
        let api: Api<DynamicObject> =
            Api::namespaced_with(self.shared.client.clone(), namespace, &resource);
        let (Write::Create(object) | Write::Replace(object) | Write::Delete(object)) = &write;
        let object: DynamicObject =
            serde_json::from_value(object.clone()).map_err(kube::Error::SerdeError)?;
        let (name, params) = (object.name_any(), PostParams::default());
        match write {
            Write::Create(_) => api.create(&params, &object).await.map(drop),
            Write::Replace(_) => api.replace(&name, &params, &object).await.map(drop),
            Write::Delete(_) => {
                let same = Preconditions {
                    uid: object.uid(),
                    resource_version: None,
                };
                api.delete(&name, &DeleteParams::background().preconditions(same))
                    .await
                    .map(drop)
            }
        }
    }
}
