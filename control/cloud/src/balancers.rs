//! Gives LoadBalancer Services a load balancer of the provider, and releases it before the Service goes.
//!
//! Follows <https://kubernetes.io/docs/concepts/architecture/cloud-controller/#service-controller>.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::exposure::{self, CLOUD_FINALIZER as FINALIZER};
use euston_client::{
    Api, EventRecorder, EventType, Informer, Next, ObjectKey, RateLimit, Selection, WorkQueue,
    reference, run_workers,
};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, Service};
use kube::Client;
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::api::{COMPONENT, Result, request};
use crate::nodes::{self, TAINT_DRAINING};
use crate::provider::{Backend, CloudProvider, LoadBalancer, Port, timed};
use crate::targets::{SharedTargets, Targets};

const EXCLUDE: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const WORKERS: usize = 4;
/// Clouds limit their request rates.
const RETRY: RateLimit = RateLimit {
    first: Duration::from_secs(1),
    most: Duration::from_secs(300),
};
/// For a load balancer that has no address yet.
const PROVISIONING_POLL: Duration = Duration::from_secs(5);
/// An unchanged load balancer is ensured again after this time, which repairs changes made in the cloud.
const RESYNC: Duration = Duration::from_secs(600);

/// What the provider was last given for a Service, when, and what it returned.
type Ensured = (LoadBalancer, Instant, Vec<LoadBalancerIngress>);

struct Balancers {
    client: Client,
    provider: Arc<dyn CloudProvider>,
    cluster: String,
    nodes: Informer<Node>,
    services: Informer<Service>,
    events: EventRecorder,
    ensured: Mutex<HashMap<ObjectKey, Ensured>>,
    targets: SharedTargets,
}

pub(crate) async fn run(
    client: Client,
    nodes: Informer<Node>,
    provider: Arc<dyn CloudProvider>,
    cluster: &str,
    targets: SharedTargets,
    stop: &CancellationToken,
) {
    if !provider.has_load_balancers() {
        *targets.lock() = Targets::default();
        return;
    }
    let services: Informer<Service> =
        Informer::start(client.clone(), Selection::all(), stop.clone());
    let queue = WorkQueue::new(RETRY);
    let keys = queue.clone();
    services.on_change(move |delta| {
        let mut both = delta.old.into_iter().chain(delta.new);
        if let Some(service) = both.find(|one| wants_balancer(one) || has_finalizer(one)) {
            keys.add(ObjectKey::of(&service.metadata));
        }
    });
    let (keys, all) = (queue.clone(), services.clone());
    nodes.on_change(move |delta| {
        if delta.old.and_then(|node| backend(node)) != delta.new.and_then(|node| backend(node)) {
            for service in all.list().iter().filter(|service| wants_balancer(service)) {
                keys.add(ObjectKey::of(&service.metadata));
            }
        }
    });
    if !services.synced().await {
        return;
    }
    let mut serving = services.list();
    serving.retain(|service| has_finalizer(service) && !addresses(service).is_empty());
    *targets.lock() = Targets::inherited(serving.iter().map(|one| ObjectKey::of(&one.metadata)));
    let events = EventRecorder::new(client.clone(), COMPONENT, None);
    let (cluster, ensured) = (cluster.to_owned(), Mutex::default());
    let balancers = Arc::new(Balancers {
        client,
        provider,
        cluster,
        nodes,
        services,
        events,
        ensured,
        targets,
    });
    let reconcile = move |key: ObjectKey| {
        let balancers = balancers.clone();
        async move { Box::pin(balancers.reconcile(&key)).await }
    };
    run_workers(
        "cloud-load-balancer",
        queue,
        WORKERS,
        stop.clone(),
        reconcile,
    )
    .await;
}

fn wants_balancer(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    service.metadata.deletion_timestamp.is_none()
        && spec.is_some_and(|spec| {
            spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
        })
}

/// A Service with a class belongs to another controller, which may use the same finalizer.
fn has_finalizer(service: &Service) -> bool {
    service
        .spec
        .as_ref()
        .is_some_and(|spec| spec.load_balancer_class.is_none())
        && service
            .metadata
            .finalizers
            .iter()
            .flatten()
            .any(|one| one == FINALIZER)
}

fn addresses(service: &Service) -> &[LoadBalancerIngress] {
    let status = service.status.as_ref();
    status
        .and_then(|status| status.load_balancer.as_ref()?.ingress.as_deref())
        .unwrap_or_default()
}

fn backend(node: &Node) -> Option<Backend> {
    let is_excluded = node
        .metadata
        .labels
        .as_ref()
        .is_some_and(|labels| labels.contains_key(EXCLUDE));
    if is_excluded || !nodes::is_usable(node) || nodes::has_taint(node, TAINT_DRAINING) {
        return None;
    }
    Some(Backend {
        name: node.metadata.name.clone()?,
        address: nodes::internal_ip(nodes::addresses(node))?.to_owned(),
        provider_id: nodes::provider_id(node).map(str::to_owned),
    })
}

/// Kubernetes' name for a Service's load balancer.
fn balancer_name(service: &Service) -> String {
    let uid = service.metadata.uid.as_deref().unwrap_or_default();
    std::iter::once('a')
        .chain(uid.chars().filter(|c| *c != '-'))
        .take(32)
        .collect()
}

fn describe(service: &Service, nodes: &[Arc<Node>]) -> Result<LoadBalancer> {
    let spec = service.spec.clone().unwrap_or_default();
    let number = |port: Option<i32>| u16::try_from(port?).ok().filter(|port| *port > 0);
    let ports = spec.ports.into_iter().flatten().map(|port| {
        let protocol = port.protocol.unwrap_or_else(|| "TCP".to_owned());
        Some(Port {
            protocol,
            port: number(Some(port.port))?,
            node_port: number(port.node_port)?,
        })
    });
    let mut nodes: Vec<Backend> = nodes.iter().filter_map(|node| backend(node)).collect();
    nodes.sort();
    let mut annotations = service.metadata.annotations.clone().unwrap_or_default();
    annotations.remove(euston_api::labels::LAST_APPLIED);
    let ranges = exposure::source_ranges(service).into_iter();
    let restrictions = exposure::service_restrictions(service);
    Ok(LoadBalancer {
        name: balancer_name(service),
        service: ObjectKey::of(&service.metadata).to_string(),
        annotations,
        ip: spec.load_balancer_ip,
        source_ranges: ranges.map(str::to_owned).collect(),
        restrictions: restrictions.map(str::to_owned).collect(),
        health_check_node_port: number(spec.health_check_node_port),
        ports: ports
            .collect::<Option<_>>()
            .ok_or("every port needs a node port; set allocateLoadBalancerNodePorts")?,
        nodes,
    })
}

impl Balancers {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(service) = self.services.get_key(key) else {
            self.ensured.lock().remove(key);
            self.targets.lock().remove(key);
            return Ok(Next::Done);
        };
        let mut finalizers = service.metadata.finalizers.clone().unwrap_or_default();
        let api: Api<Service> = Api::namespaced(self.client.clone(), &key.namespace);
        let (params, mut version) = (
            PatchParams::default(),
            service.metadata.resource_version.clone(),
        );
        let (ingress, next) = match (wants_balancer(&service), has_finalizer(&service)) {
            (false, false) => {
                self.targets.lock().remove(key);
                return Ok(Next::Done);
            }
            // The finalizer is stored before anything is created. Its write queues the Service again.
            (true, false) => {
                finalizers.push(FINALIZER.to_owned());
                (None, Next::Done)
            }
            (true, true) => {
                let ingress = self.reported(&service, self.ensure(key, &service).await)?;
                let next = Next::After(if ingress.is_empty() {
                    PROVISIONING_POLL
                } else {
                    RESYNC
                });
                (Some(ingress), next)
            }
            (false, true) => {
                self.ensured.lock().remove(key);
                let name = balancer_name(&service);
                let deleted = timed(self.provider.delete_load_balancer(&self.cluster, &name)).await;
                self.reported(&service, deleted.map_err(|error| error.message))?;
                self.targets.lock().remove(key);
                self.events.event(
                    &reference(&*service),
                    EventType::Normal,
                    "DeletedLoadBalancer",
                    "Deleted the load balancer",
                );
                finalizers.retain(|one| one != FINALIZER);
                (Some(Vec::new()), Next::Done)
            }
        };
        if let Some(ingress) = ingress.filter(|wanted| wanted != addresses(&service)) {
            let patch = json!({"metadata": {"resourceVersion": version}, "status": {"loadBalancer": {"ingress": ingress}}});
            version = request(api.patch_status(&key.name, &params, &Patch::Merge(patch)))
                .await?
                .metadata
                .resource_version;
        }
        if finalizers != service.metadata.finalizers.as_deref().unwrap_or_default() {
            let patch = json!({"metadata": {"resourceVersion": version, "finalizers": finalizers}});
            request(api.patch(&key.name, &params, &Patch::Merge(patch))).await?;
        }
        Ok(next)
    }

    async fn ensure(&self, key: &ObjectKey, service: &Service) -> Result<Vec<LoadBalancerIngress>> {
        let wanted = describe(service, &self.nodes.list())?;
        if let Some((last, at, ingress)) = self.ensured.lock().get(key)
            && *last == wanted
            && at.elapsed() < RESYNC
            && !ingress.is_empty()
        {
            return Ok(ingress.clone());
        }
        // A call that fails may have changed part of the load balancer.
        self.ensured.lock().remove(key);
        self.targets.lock().ensuring(key, &wanted.nodes);
        let started = Instant::now();
        let addresses = timed(self.provider.ensure_load_balancer(&self.cluster, &wanted)).await;
        let ingress = addresses
            .map_err(|error| error.message)?
            .into_iter()
            .map(|address| LoadBalancerIngress {
                ip_mode: address.ip.is_some().then(|| "Proxy".to_owned()),
                ip: address.ip,
                hostname: address.hostname,
                ports: None,
            });
        let ingress: Vec<_> = ingress.collect();
        self.targets.lock().ensured(key, &wanted.nodes);
        let message = format!("The load balancer has {} node(s)", wanted.nodes.len());
        self.events.event(
            &reference(service),
            EventType::Normal,
            "EnsuredLoadBalancer",
            message,
        );
        self.ensured
            .lock()
            .insert(key.clone(), (wanted, started, ingress.clone()));
        Ok(ingress)
    }

    fn reported<T>(&self, service: &Service, result: Result<T>) -> Result<T> {
        result.inspect_err(|error| {
            self.events.event(
                &reference(service),
                EventType::Warning,
                "SyncLoadBalancerFailed",
                error,
            )
        })
    }
}
