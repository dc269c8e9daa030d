//! Maintains the EndpointSlices of every Service, from its selected pods or from user-managed
//! Endpoints.

mod canaries;
mod mirror;
mod plan;
#[cfg(test)]
mod plan_tests;
mod private;
mod slices;
mod topology;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::labels::{SERVICE_NAME, TOPOLOGY_ZONE};
use euston_client::{
    Api, Delta, EventRecorder, EventType, Informer, Next, ObjectKey, WorkQueue, WriteFence, errors,
    reference,
};
use euston_release::application;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{DeleteParams, PostParams, Preconditions};

use crate::Shared;
use crate::error::{Attempt, Error};
use crate::informers::{BY_NODE, BY_SERVICE, Informers, service_value, services_for};
use crate::pods;
use crate::run::{Reconcile, run_controller};
use crate::writes;

use canaries::Canaries;
pub(crate) use plan::{HEADLESS, MANAGER, families, is_headless};
pub(crate) use slices::{PortKey, port_keys};

/// Services reconciled at once.
const WORKERS: usize = 8;

/// How long newly ready pods are batched, to save writes. A pod that stops serving is handled
/// immediately, because it is still receiving requests.
const GATHER: Duration = Duration::from_millis(3);

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    /// Waits for the cache to show written slices. Otherwise an endpoint could be added twice.
    fence: WriteFence<ObjectKey>,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.services.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(service) = delta.latest() {
                queue.add(ObjectKey::of(&service.metadata));
            }
        }
    });
    shared.informers.endpoint_slices.on_change({
        let queue = queue.clone();
        move |delta| {
            for slice in delta.old.into_iter().chain(delta.new) {
                let labels = slice.metadata.labels.as_ref();
                if let Some(service) = labels.and_then(|labels| labels.get(SERVICE_NAME)) {
                    queue.add(ObjectKey::new(
                        slice.metadata.namespace.as_deref().unwrap_or_default(),
                        service,
                    ));
                }
            }
        }
    });
    // Endpoints have the name of their Service.
    shared.informers.endpoints.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(endpoints) = delta.latest() {
                queue.add(ObjectKey::of(&endpoints.metadata));
            }
        }
    });
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let services = shared.informers.services.clone();
        move |delta| {
            let Some(urgent) = urgency(delta) else { return };
            // The queue deduplicates keys.
            for pod in delta.old.into_iter().chain(delta.new) {
                for key in services_of(&services, pod) {
                    if urgent {
                        queue.add(key)
                    } else {
                        queue.add_after(key, GATHER)
                    }
                }
            }
        }
    });
    shared.informers.replica_sets.on_change({
        let queue = queue.clone();
        let services = shared.informers.services.clone();
        move |delta| {
            if let (Some(old), Some(new)) = (delta.old, delta.new)
                && canaries::inputs(old) != canaries::inputs(new)
                && let Some(labels) = &new.metadata.labels
            {
                let namespace = new.metadata.namespace.as_deref().unwrap_or_default();
                for service in services_for(&services, namespace, labels) {
                    queue.add(ObjectKey::of(&service.metadata));
                }
            }
        }
    });
    // Endpoints include the zone of their node.
    shared.informers.nodes.on_change({
        let queue = queue.clone();
        let pods = shared.informers.pods.clone();
        let services = shared.informers.services.clone();
        move |delta| {
            let zones = [delta.old, delta.new].map(|node| node.and_then(|node| zone(node)));
            let name = delta.latest().and_then(|node| node.metadata.name.as_ref());
            let Some(name) = name.filter(|_| zones[0] != zones[1]) else {
                return;
            };
            // Automatic topology hints depend on all zones.
            for service in services.list() {
                if topology::is_auto(&service) {
                    queue.add(ObjectKey::of(&service.metadata));
                }
            }
            for pod in pods.by_index(BY_NODE, name) {
                for key in services_of(&services, &pod) {
                    queue.add(key);
                }
            }
        }
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "endpoint-slice-controller", None),
        fence: WriteFence::default(),
        shared: shared.clone(),
    };
    run_controller("endpointslice", queue, WORKERS, &shared, controller).await;
}

/// The Services that select a pod.
fn services_of(services: &Informer<Service>, pod: &Pod) -> Vec<ObjectKey> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let none = BTreeMap::new();
    let labels = pod.metadata.labels.as_ref().unwrap_or(&none);
    let candidates = services_for(services, namespace, labels);
    let selecting = candidates.iter().filter(|one| plan::selects(one, labels));
    selecting.map(|one| ObjectKey::of(&one.metadata)).collect()
}

fn zone(node: &Node) -> Option<&String> {
    node.metadata.labels.as_ref()?.get(TOPOLOGY_ZONE)
}

/// `None` if a pod change does not affect endpoints. Otherwise, whether it removes traffic from the
/// pod.
fn urgency(delta: &Delta<'_, Pod>) -> Option<bool> {
    let serves = |pod: &Arc<Pod>| {
        pods::is_ready(pod) && !pods::is_terminating(pod) && !pods::is_finished(pod)
    };
    let (Some(old), Some(new)) = (delta.old, delta.new) else {
        return Some(delta.new.is_none());
    };
    let face = |pod: &Arc<Pod>| {
        let ip = pod.status.as_ref().and_then(|status| status.pod_ip.clone());
        (
            pods::is_ready(pod),
            pods::is_terminating(pod),
            pods::is_finished(pod),
            ip,
            pod.metadata.uid.clone(),
        )
    };
    let same = face(old) == face(new)
        && old.metadata.labels == new.metadata.labels
        && pods::node_name(old) == pods::node_name(new);
    (!same).then(|| serves(old) && !serves(new))
}

/// Whether the slices of an application's Service tell the nodes the authentication of each of its present pods.
pub(crate) fn lists_private_pods(informers: &Informers, key: &ObjectKey) -> bool {
    let service = informers.services.get_key(key);
    let Some(service) = service.filter(|one| application(&one.metadata).is_some()) else {
        return true;
    };
    let (selected, slices) = pods_and_slices(informers, key, &service);
    private::is_current(&selected, &slices)
}

fn pods_and_slices(
    informers: &Informers,
    key: &ObjectKey,
    service: &Service,
) -> (Vec<Arc<Pod>>, Vec<Arc<EndpointSlice>>) {
    let slices = informers
        .endpoint_slices
        .by_index(BY_SERVICE, &service_value(&key.namespace, &key.name));
    let selected = informers
        .pods
        .select(&key.namespace, plan::selector(service), |labels| {
            plan::selects(service, labels)
        });
    (selected, slices)
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(service) = informers.services.get_key(key) else {
            // The garbage collector deletes its slices.
            self.fence.forget(key);
            return Ok(Next::Done);
        };
        if let Some(wait) = self.fence.behind(key, informers.endpoint_slices.revision()) {
            return Ok(Next::After(wait));
        }
        let (selected, slices) = pods_and_slices(informers, key, &service);
        let by_hand = informers.endpoints.get_key(key);
        let mirrored = mirror::plan(&service, by_hand.as_deref(), &slices);
        let zones = |name: &str| {
            let node = informers.nodes.get("", name);
            node.and_then(|node| zone(&node).cloned())
        };
        let wanted = match topology::is_auto(&service) {
            true => Cow::Owned(topology::decided(
                &service,
                &selected,
                &informers.nodes.list(),
            )),
            false => Cow::Borrowed(&*service),
        };
        let canaries = Canaries::among(&selected, |name| {
            informers.replica_sets.get(&key.namespace, name)
        });
        let plan = plan::plan(&wanted, &selected, &zones, &canaries, &slices).and(mirrored);
        match self.carry_out(key, plan).await {
            Ok(()) => Ok(Next::Done),
            Err(error) if error.api().is_some_and(errors::is_namespace_terminating) => {
                Ok(Next::Done)
            }
            Err(error) => {
                if error
                    .api()
                    .is_some_and(|answer| !errors::is_conflict(answer))
                {
                    self.report(&service, &error);
                }
                Err(error)
            }
        }
    }
}

impl Controller {
    fn report(&self, service: &Service, error: &Error) {
        let message = format!("Error updating Endpoint Slices: {error}");
        self.recorder.event(
            &reference(service),
            EventType::Warning,
            "FailedToUpdateEndpointSlices",
            message,
        );
    }

    async fn carry_out(&self, key: &ObjectKey, plan: slices::Plan) -> Result<(), Error> {
        let api: Api<EndpointSlice> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let api = &api;
        // Update first, because updates remove traffic. Then create slices, and delete empty ones
        // last.
        let updated = writes::all(plan.update, |slice| async move {
            let name = slice.metadata.name.as_deref().unwrap_or_default();
            match api.replace(name, &PostParams::default(), &slice).await {
                Ok(written) => {
                    self.fence.wrote(key.clone(), &written.metadata);
                    Ok(())
                }
                // Just deleted. Its endpoints move to another slice once the cache shows the
                // deletion.
                Err(error) if errors::is_not_found(&error) => Err(Error::NotYet(format!(
                    "EndpointSlice {}/{name} is gone already",
                    key.namespace
                ))),
                Err(error) => Err(error)
                    .attempting(|| format!("update EndpointSlice {}/{name}", key.namespace)),
            }
        })
        .await;
        let created = writes::all(plan.create, |slice| async move {
            let written = api
                .create(&PostParams::default(), &slice)
                .await
                .attempting(|| format!("create an EndpointSlice of Service {key}"))?;
            self.fence.wrote(key.clone(), &written.metadata);
            Ok(())
        })
        .await;
        if let Some(error) = updated.failed.into_iter().chain(created.failed).next() {
            return Err(error);
        }
        let deleted = writes::all(plan.delete, |slice| async move {
            let name = slice.metadata.name.as_deref().unwrap_or_default();
            let preconditions = Preconditions {
                uid: slice.metadata.uid.clone(),
                resource_version: slice.metadata.resource_version.clone(),
            };
            match api
                .delete(name, &DeleteParams::default().preconditions(preconditions))
                .await
            {
                Err(error) if errors::is_not_found(&error) => Ok(()),
                result => result
                    .map(drop)
                    .attempting(|| format!("delete EndpointSlice {}/{name}", key.namespace)),
            }
        })
        .await;
        deleted.failed.into_iter().next().map_or(Ok(()), Err)
    }
}
