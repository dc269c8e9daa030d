//! The one set of informers that all controllers of the process share.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use euston_api::labels;
use euston_api::scaling::SCALED_BY;
use euston_api::standby::{GRANT, Grant};
use euston_api::volumes::{claim_class, free_class, local_path_node};
use euston_client::{Api, Informer, Selection, without_managed_fields};
use k8s_openapi::api::apps::v1::{
    ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet,
};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod,
    ReplicationController, Secret, Service, ServiceAccount,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{IPAddress, ServiceCIDR};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::core::PartialObjectMeta;
use tokio_util::sync::CancellationToken;

use crate::reload::{BY_CONFIG, config_values};

pub(crate) use euston_client::pods::{
    BY_CLAIM, BY_CONTROLLER, BY_NODE, POD_DELETION_COST, claim_value, controller_value, orphans_of,
};

/// Index of endpoint slices by the `namespace/name` of their service.
pub(crate) const BY_SERVICE: &str = "service";

/// Index of services by `namespace/key=value` of the first label that they select by; see [`services_for`].
const BY_LABEL: &str = "label";
/// Index of services by `namespace/workload` that they scale with.
const BY_SCALED: &str = "scaled";

/// Index of deployments by the `namespace/kind/name` of each ConfigMap and Secret in their standby grant.
pub(crate) const BY_STANDBY_CONFIG: &str = "standby-config";
/// Leases with the annotation [`SCHEDULE`], by the UID of their workload.
pub(crate) const SCHEDULES_OF: &str = "schedules";
/// The annotation of a Lease that holds the state of a schedule.
pub(crate) const SCHEDULE: &str = "euston.dev/schedule";

/// Index of unclaimed volumes by class.
pub(crate) const FREE_VOLUMES: &str = "free";
/// Index of volumes that are directories of a node, by that node.
pub(crate) const VOLUMES_ON_NODE: &str = "on-node";
/// Index of claims by the volume that they name.
pub(crate) const CLAIMS_OF_VOLUME: &str = "of-volume";
/// Index of claims that name no volume, by class.
pub(crate) const CLAIMS_WITHOUT_VOLUME: &str = "without-volume";

/// Name of the ConfigMap that carries the cluster's CA.
pub(crate) const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";

pub(crate) struct Informers {
    pub(crate) pods: Informer<Pod>,
    pub(crate) nodes: Informer<Node>,
    pub(crate) leases: Informer<Lease>,
    pub(crate) namespaces: Informer<Namespace>,
    pub(crate) services: Informer<Service>,
    pub(crate) endpoint_slices: Informer<EndpointSlice>,
    pub(crate) endpoints: Informer<Endpoints>,
    pub(crate) replica_sets: Informer<ReplicaSet>,
    pub(crate) deployments: Informer<Deployment>,
    pub(crate) stateful_sets: Informer<StatefulSet>,
    pub(crate) daemon_sets: Informer<DaemonSet>,
    pub(crate) replication_controllers: Informer<ReplicationController>,
    pub(crate) controller_revisions: Informer<ControllerRevision>,
    pub(crate) disruption_budgets: Informer<PodDisruptionBudget>,
    pub(crate) volume_claims: Informer<PersistentVolumeClaim>,
    /// Metadata only: changes matter, and the contents would waste memory.
    pub(crate) config_maps: Informer<PartialObjectMeta<ConfigMap>>,
    pub(crate) secrets: Informer<PartialObjectMeta<Secret>>,
    pub(crate) service_accounts: Informer<ServiceAccount>,
    pub(crate) root_ca: Informer<ConfigMap>,
    pub(crate) cluster_roles: Informer<ClusterRole>,
    /// Secrets that hold service account tokens.
    pub(crate) account_secrets: Informer<Secret>,
    pub(crate) certificate_requests: Informer<CertificateSigningRequest>,
    pub(crate) jobs: Informer<Job>,
    pub(crate) cron_jobs: Informer<CronJob>,
    pub(crate) autoscalers: Informer<HorizontalPodAutoscaler>,
    pub(crate) service_cidrs: Informer<ServiceCIDR>,
    /// Metadata only: the name is the address.
    pub(crate) ip_addresses: Informer<PartialObjectMeta<IPAddress>>,
    pub(crate) volumes: Informer<PersistentVolume>,
    pub(crate) storage_classes: Informer<StorageClass>,
}

/// The index value of a service's slices.
pub(crate) fn service_value(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

fn label_value(namespace: &str, (key, value): (&String, &String)) -> String {
    format!("{namespace}/{key}={value}")
}

fn first_label(service: &Service) -> Vec<String> {
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
    let selector = service
        .spec
        .as_ref()
        .and_then(|spec| spec.selector.as_ref());
    let first = selector.and_then(|selector| selector.iter().next());
    first
        .map(|label| label_value(namespace, label))
        .into_iter()
        .collect()
}

fn scaled_value(service: &Service) -> Vec<String> {
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
    let annotations = service.metadata.annotations.as_ref();
    let by = annotations.and_then(|all| all.get(SCALED_BY));
    by.map(|by| format!("{namespace}/{by}"))
        .into_iter()
        .collect()
}

fn standby_config(deployment: &Deployment) -> Vec<String> {
    let meta = &deployment.metadata;
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    let grant = meta.annotations.as_ref().and_then(|all| all.get(GRANT));
    let sources = grant
        .into_iter()
        .flat_map(|text| Grant::parse(text).config.into_keys());
    sources
        .map(|source| format!("{namespace}/{source}"))
        .collect()
}

/// The Services that may select these labels. The index avoids scanning the thousands of Services
/// that a namespace can have.
pub(crate) fn services_for(
    services: &Informer<Service>,
    namespace: &str,
    labels: &BTreeMap<String, String>,
) -> Vec<Arc<Service>> {
    let labels = labels.iter();
    labels
        .flat_map(|label| services.by_index(BY_LABEL, &label_value(namespace, label)))
        .collect()
}

/// The services that are marked as scaling with a workload, as in `deployment/web`.
pub(crate) fn services_scaled_by(
    services: &Informer<Service>,
    namespace: &str,
    workload: &str,
) -> Vec<Arc<Service>> {
    services.by_index(BY_SCALED, &format!("{namespace}/{workload}"))
}

/// The names of nodes that are Ready.
pub(crate) fn ready_nodes(nodes: &Informer<Node>) -> HashSet<String> {
    let is_ready = |node: &Arc<Node>| {
        let status = node.status.iter();
        let mut conditions = status.flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|one| one.type_ == "Ready" && one.status == "True")
    };
    let all = nodes.list().into_iter().filter(is_ready);
    all.filter_map(|node| node.metadata.name.clone()).collect()
}

/// Keeps an object's identity and version.
fn trim_meta(meta: &mut ObjectMeta) {
    meta.annotations = None;
    meta.labels = None;
    meta.owner_references = None;
}

fn claim_of_volume(volume: &PersistentVolume) -> Vec<String> {
    let claim = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
    let part = |text: &Option<String>| text.clone().unwrap_or_default();
    claim
        .map(|claim| claim_value(&part(&claim.namespace), &part(&claim.name)))
        .into_iter()
        .collect()
}

/// The volume that a claim names; `None` if it names none.
fn volume_of_claim(claim: &PersistentVolumeClaim) -> Option<String> {
    let name = claim.spec.as_ref()?.volume_name.clone();
    name.filter(|name| !name.is_empty())
}

impl Informers {
    pub(crate) fn start(
        client: &Client,
        pods: Informer<Pod>,
        shutdown: &CancellationToken,
    ) -> Self {
        let client = &without_managed_fields(client);
        let stop = || shutdown.clone();
        Self {
            pods,
            volumes: Informer::builder(Api::<PersistentVolume>::all(client.clone()))
                .index(BY_CLAIM, claim_of_volume)
                .index(FREE_VOLUMES, |volume| {
                    free_class(volume).map(str::to_owned).into_iter().collect()
                })
                .index(VOLUMES_ON_NODE, |volume| {
                    let node = local_path_node(volume);
                    node.map(str::to_owned).into_iter().collect()
                })
                .start(stop()),
            volume_claims: Informer::builder(Api::<PersistentVolumeClaim>::all(client.clone()))
                .index(CLAIMS_OF_VOLUME, |claim| {
                    volume_of_claim(claim).into_iter().collect()
                })
                .index(CLAIMS_WITHOUT_VOLUME, |claim| {
                    let class = volume_of_claim(claim).is_none().then(|| claim_class(claim));
                    class.map(str::to_owned).into_iter().collect()
                })
                .start(stop()),
            storage_classes: Informer::start(client.clone(), Selection::all(), stop()),
            replica_sets: Informer::builder(Api::<ReplicaSet>::all(client.clone()))
                .index(BY_CONTROLLER, |rs| controller_value(&rs.metadata))
                .start(stop()),
            endpoint_slices: Informer::builder(Api::<EndpointSlice>::all(client.clone()))
                .index(BY_SERVICE, |slice| {
                    let service = slice
                        .metadata
                        .labels
                        .as_ref()
                        .and_then(|l| l.get(labels::SERVICE_NAME));
                    let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
                    service
                        .map(|service| service_value(namespace, service))
                        .into_iter()
                        .collect()
                })
                .start(stop()),
            endpoints: Informer::start(client.clone(), Selection::all(), stop()),
            nodes: Informer::start(client.clone(), Selection::all(), stop()),
            leases: Informer::builder(Api::<Lease>::all(client.clone()))
                .index(SCHEDULES_OF, |lease| match &lease.metadata.annotations {
                    Some(all) if all.contains_key(SCHEDULE) => controller_value(&lease.metadata),
                    _ => Vec::new(),
                })
                .start(stop()),
            namespaces: Informer::start(client.clone(), Selection::all(), stop()),
            services: Informer::builder(Api::<Service>::all(client.clone()))
                .index(BY_CONTROLLER, |service| controller_value(&service.metadata))
                .index(BY_LABEL, first_label)
                .index(BY_SCALED, scaled_value)
                .start(stop()),
            deployments: Informer::builder(Api::<Deployment>::all(client.clone()))
                .index(BY_CONFIG, |d| config_values(&d.metadata, &d.spec.template))
                .index(BY_STANDBY_CONFIG, standby_config)
                .index(BY_CONTROLLER, |d| controller_value(&d.metadata))
                .start(stop()),
            stateful_sets: Informer::builder(Api::<StatefulSet>::all(client.clone()))
                .index(BY_CONFIG, |s| config_values(&s.metadata, &s.spec.template))
                .start(stop()),
            daemon_sets: Informer::builder(Api::<DaemonSet>::all(client.clone()))
                .index(BY_CONFIG, |d| config_values(&d.metadata, &d.spec.template))
                .start(stop()),
            replication_controllers: Informer::start(client.clone(), Selection::all(), stop()),
            controller_revisions: Informer::builder(Api::<ControllerRevision>::all(client.clone()))
                .index(BY_CONTROLLER, |revision| {
                    controller_value(&revision.metadata)
                })
                .start(stop()),
            disruption_budgets: Informer::start(client.clone(), Selection::all(), stop()),
            config_maps: Informer::builder(Api::<PartialObjectMeta<ConfigMap>>::all(
                client.clone(),
            ))
            .trim(|object| trim_meta(&mut object.metadata))
            .start(stop()),
            secrets: Informer::builder(Api::<PartialObjectMeta<Secret>>::all(client.clone()))
                .trim(|object| trim_meta(&mut object.metadata))
                .start(stop()),
            service_accounts: Informer::start(client.clone(), Selection::all(), stop()),
            cluster_roles: Informer::start(client.clone(), Selection::all(), stop()),
            account_secrets: Informer::start(
                client.clone(),
                Selection::fields("type=kubernetes.io/service-account-token"),
                stop(),
            ),
            certificate_requests: Informer::start(client.clone(), Selection::all(), stop()),
            service_cidrs: Informer::start(client.clone(), Selection::all(), stop()),
            ip_addresses: Informer::builder(Api::<PartialObjectMeta<IPAddress>>::all(
                client.clone(),
            ))
            .trim(|object| trim_meta(&mut object.metadata))
            .start(stop()),
            jobs: Informer::builder(Api::<Job>::all(client.clone()))
                .index(BY_CONTROLLER, |job| controller_value(&job.metadata))
                .start(stop()),
            cron_jobs: Informer::start(client.clone(), Selection::all(), stop()),
            autoscalers: Informer::start(client.clone(), Selection::all(), stop()),
            root_ca: Informer::start(
                client.clone(),
                Selection::fields(format!("metadata.name={ROOT_CA_CONFIG_MAP}")),
                stop(),
            ),
        }
    }

    /// Waits for every first list; `false` if a shutdown came first.
    pub(crate) async fn synced(&self) -> bool {
        self.pods.synced().await
            && self.nodes.synced().await
            && self.leases.synced().await
            && self.namespaces.synced().await
            && self.services.synced().await
            && self.endpoint_slices.synced().await
            && self.endpoints.synced().await
            && self.replica_sets.synced().await
            && self.deployments.synced().await
            && self.stateful_sets.synced().await
            && self.daemon_sets.synced().await
            && self.replication_controllers.synced().await
            && self.controller_revisions.synced().await
            && self.disruption_budgets.synced().await
            && self.volume_claims.synced().await
            && self.config_maps.synced().await
            && self.secrets.synced().await
            && self.service_accounts.synced().await
            && self.root_ca.synced().await
            && self.cluster_roles.synced().await
            && self.account_secrets.synced().await
            && self.certificate_requests.synced().await
            && self.service_cidrs.synced().await
            && self.ip_addresses.synced().await
            && self.jobs.synced().await
            && self.cron_jobs.synced().await
            && self.autoscalers.synced().await
            && self.volumes.synced().await
            && self.storage_classes.synced().await
    }
}
