//! Writes the addresses of Ingresses and LoadBalancer Services. Every node is a gateway, so these
//! are node addresses. Also reports conflicts between Ingresses, and their problems.

mod conflicts;
mod events;
mod plan;
mod problems;

use std::sync::Arc;
use std::time::Duration;

use euston_api::ingress::{class_of, is_ours};
use euston_client::{Api, EventRecorder, Informer, Next, ObjectKey, Selection, WorkQueue, errors};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::Shared;
use crate::error::{Attempt, Error};
use crate::gateway::watch::BY_REFERENCE;
use crate::run::{Reconcile, run_controller};

/// Objects written at once. A node change updates all of them, but that is not urgent.
const WORKERS: usize = 4;
/// Node changes tend to come in bursts, so they are batched for this long.
const GATHER: Duration = Duration::from_millis(100);

struct Ingresses {
    shared: Arc<Shared>,
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
}

struct Services {
    shared: Arc<Shared>,
    enabled: bool,
}

/// Services are left to a cloud controller unless `with_services`.
pub(crate) async fn run(shared: Arc<Shared>, with_services: bool) {
    let start = || shared.client.clone();
    let ingresses = Informer::builder(Api::<Ingress>::all(start()))
        .index(BY_REFERENCE, problems::references)
        .start(shared.shutdown.clone());
    let classes: Informer<IngressClass> =
        Informer::start(start(), Selection::all(), shared.shutdown.clone());
    if !(ingresses.synced().await && classes.synced().await) {
        return;
    }
    let of_ingresses: WorkQueue<ObjectKey> = WorkQueue::default();
    let of_services: WorkQueue<ObjectKey> = WorkQueue::default();
    ingresses.on_change({
        let queue = of_ingresses.clone();
        move |delta| {
            if let Some(ingress) = delta.new {
                queue.add(ObjectKey::of(&ingress.metadata));
            }
        }
    });
    shared.informers.services.on_change({
        let queue = of_services.clone();
        move |delta| {
            if let Some(service) = delta.new {
                queue.add(ObjectKey::of(&service.metadata));
            }
        }
    });
    let all_ingresses = {
        let (queue, ingresses) = (of_ingresses.clone(), ingresses.clone());
        move || {
            for ingress in ingresses.list() {
                queue.add_after(ObjectKey::of(&ingress.metadata), GATHER);
            }
        }
    };
    classes.on_change({
        let all_ingresses = all_ingresses.clone();
        move |_| all_ingresses()
    });
    shared.informers.nodes.on_change({
        let (queue, services) = (of_services.clone(), shared.informers.services.clone());
        move |delta| {
            if delta.old.and_then(plan::point) == delta.new.and_then(plan::point) {
                return;
            }
            all_ingresses();
            for service in services
                .list()
                .iter()
                .filter(|service| plan::is_balanced(service))
            {
                queue.add_after(ObjectKey::of(&service.metadata), GATHER);
            }
        }
    });
    let recorder = EventRecorder::new(shared.client.clone(), "ingress-controller", None);
    let problems = problems::report(
        shared.clone(),
        recorder.clone(),
        ingresses.clone(),
        classes.clone(),
    );
    let conflicts = events::report(recorder, ingresses.clone(), classes.clone());
    let controller = Ingresses {
        shared: shared.clone(),
        ingresses,
        classes,
    };
    let services = Services {
        shared: shared.clone(),
        enabled: with_services,
    };
    tokio::join!(
        conflicts,
        problems,
        run_controller("ingress-status", of_ingresses, WORKERS, &shared, controller),
        run_controller(
            "load-balancer-status",
            of_services,
            WORKERS,
            &shared,
            services
        ),
    );
}

impl Reconcile for Ingresses {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let Some(ingress) = self.ingresses.get_key(key) else {
            return Ok(Next::Done);
        };
        let class = class_of(&ingress).and_then(|class| self.classes.get("", class));
        if !class.is_some_and(|class| is_ours(&class)) {
            // Another ingress controller owns it and writes its status.
            return Ok(Next::Done);
        }
        let points = plan::points(&self.shared.informers.nodes.list());
        let wanted = plan::of_ingress(&ingress, &points);
        let status = ingress.status.as_ref();
        let now = status.and_then(|status| status.load_balancer.as_ref());
        if now
            .and_then(|now| now.ingress.as_deref())
            .unwrap_or_default()
            == wanted
        {
            return Ok(Next::Done);
        }
        let api: Api<Ingress> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let patch = json!({"status": {"loadBalancer": {"ingress": wanted}}});
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        let written = api.patch_status(&key.name, &params, &patch).await;
        done(written, || format!("write the addresses of Ingress {key}"))
    }
}

impl Reconcile for Services {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let Some(service) = self.shared.informers.services.get_key(key) else {
            return Ok(Next::Done);
        };
        let spec = service.spec.as_ref();
        if !self.enabled || spec.is_some_and(|spec| spec.load_balancer_class.is_some()) {
            return Ok(Next::Done);
        }
        let mut wanted = Vec::new();
        if plan::is_balanced(&service) {
            let points = plan::points(&self.shared.informers.nodes.list());
            wanted = plan::of_service(&service, &points);
        }
        let status = service.status.as_ref();
        let now = status.and_then(|status| status.load_balancer.as_ref());
        if now
            .and_then(|now| now.ingress.as_deref())
            .unwrap_or_default()
            == wanted
        {
            return Ok(Next::Done);
        }
        let api: Api<Service> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let patch = json!({"status": {"loadBalancer": {"ingress": wanted}}});
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        let written = api.patch_status(&key.name, &params, &patch).await;
        done(written, || format!("write the addresses of Service {key}"))
    }
}

fn done<T>(written: kube::Result<T>, what: impl Fn() -> String) -> Result<Next, Error> {
    match written {
        Err(error) if errors::is_not_found(&error) => Ok(Next::Done),
        written => written.map(|_| Next::Done).attempting(what),
    }
}
