//! Maintains the Endpoints of Services with selectors, for clients that predate EndpointSlices.

mod plan;

use std::sync::Arc;
use std::time::Duration;

use euston_api::labels::SERVICE_NAME;
use euston_client::{Api, Next, ObjectKey, WorkQueue, WriteFence, errors};
use k8s_openapi::api::core::v1::Endpoints;
use kube::api::{DeleteParams, PostParams, Preconditions};

use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::informers::{BY_SERVICE, service_value};
use crate::run::{Reconcile, run_controller};

/// Label of Endpoints that a controller writes.
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";

/// Services reconciled at once.
const WORKERS: usize = 2;

/// How long changes are batched. One object holds all addresses of a Service, and nothing in the
/// cluster reads it, so fewer writes matter more than latency.
const GATHER: Duration = Duration::from_millis(500);

struct Controller {
    shared: Arc<Shared>,
    fence: WriteFence<ObjectKey>,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.services.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(service) = delta.latest() {
                queue.add_after(ObjectKey::of(&service.metadata), GATHER);
            }
        }
    });
    shared.informers.endpoint_slices.on_change({
        let queue = queue.clone();
        move |delta| {
            let Some(slice) = delta.latest() else { return };
            let labels = slice.metadata.labels.as_ref();
            if let Some(service) = labels.and_then(|labels| labels.get(SERVICE_NAME)) {
                let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
                queue.add_after(ObjectKey::new(namespace, service), GATHER);
            }
        }
    });
    shared.informers.endpoints.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(endpoints) = delta.latest() {
                queue.add_after(ObjectKey::of(&endpoints.metadata), GATHER);
            }
        }
    });
    let controller = Controller {
        shared: shared.clone(),
        fence: WriteFence::default(),
    };
    run_controller("endpoints", queue, WORKERS, &shared, controller).await;
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let existing = informers.endpoints.get_key(key);
        let Some(service) = informers.services.get_key(key) else {
            self.fence.forget(key);
            if let Some(left) = existing.filter(|endpoints| plan::is_ours(endpoints)) {
                self.delete(key, &left).await?;
            }
            return Ok(Next::Done);
        };
        if let Some(wait) = self.fence.behind(key, informers.endpoints.revision()) {
            return Ok(Next::After(wait));
        }
        let slices = informers
            .endpoint_slices
            .by_index(BY_SERVICE, &service_value(&key.namespace, &key.name));
        let Some(wanted) = plan::plan(&service, &slices, existing.as_deref()) else {
            return Ok(Next::Done);
        };
        let api = self.api(key);
        let options = PostParams::default();
        let written = match existing {
            Some(_) => api.replace(&key.name, &options, &wanted).await,
            None => api.create(&options, &wanted).await,
        };
        match written {
            Ok(written) => self.fence.wrote(key.clone(), &written.metadata),
            // The watch will deliver the current state.
            Err(error)
                if errors::is_already_exists(&error)
                    || errors::is_not_found(&error)
                    || errors::is_namespace_terminating(&error) => {}
            Err(error) => return Err(error).attempting(|| format!("write the Endpoints {key}")),
        }
        Ok(Next::Done)
    }
}

impl Controller {
    fn api(&self, key: &ObjectKey) -> Api<Endpoints> {
        Api::namespaced(self.shared.client.clone(), &key.namespace)
    }

    async fn delete(&self, key: &ObjectKey, endpoints: &Endpoints) -> Result<(), Error> {
        let preconditions = Preconditions {
            uid: endpoints.metadata.uid.clone(),
            resource_version: endpoints.metadata.resource_version.clone(),
        };
        let options = DeleteParams::default().preconditions(preconditions);
        let deleted = self.api(key).delete(&key.name, &options).await;
        unless_gone(deleted)
            .map(drop)
            .attempting(|| format!("delete the Endpoints {key}, whose Service is gone"))
    }
}
