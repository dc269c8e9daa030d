//! The fields of API objects that the rules read. One type serves most kinds, and skips everything else in them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use euston_api::ingress;
use euston_apiserver::ApiServer;
use euston_gateway::annotations::{self, Defaults};
use euston_gateway::api::{GROUP, Gateway, GatewayClass, Objects as _, ReferenceGrant, resolve};
use euston_gateway::model::Kind;
use euston_gateway::passwords::Passwords;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, Secret};
use k8s_openapi::api::networking::v1::Ingress;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::certificates::{Cache, Parsed};
use crate::report::Subject;
use crate::routing::Routing;

pub(crate) const CLAIM: &str = "PersistentVolumeClaim";
/// The kinds whose pods should keep running.
pub(crate) const WORKLOADS: [&str; 3] = ["Deployment", "StatefulSet", "DaemonSet"];
pub(crate) const ROUTES: [&str; 2] = ["HTTPRoute", "GRPCRoute"];

/// Kind, group and resource.
pub(crate) const KINDS: [(&str, &str, &str); 15] = [
    ("Pod", "", "pods"),
    ("Service", "", "services"),
    (CLAIM, "", "persistentvolumeclaims"),
    ("Deployment", "apps", "deployments"),
    ("StatefulSet", "apps", "statefulsets"),
    ("DaemonSet", "apps", "daemonsets"),
    ("Job", "batch", "jobs"),
    ("SpinApp", "core.spinkube.dev", "spinapps"),
    ("Database", "data.euston.dev", "databases"),
    ("Broker", "eventing.knative.dev", "brokers"),
    ("Trigger", "eventing.knative.dev", "triggers"),
    ("PingSource", "sources.knative.dev", "pingsources"),
    ("Gateway", "gateway.networking.k8s.io", "gateways"),
    ("HTTPRoute", "gateway.networking.k8s.io", "httproutes"),
    ("GRPCRoute", "gateway.networking.k8s.io", "grpcroutes"),
];
pub(crate) const INGRESS: (&str, &str, &str) = ("Ingress", "networking.k8s.io", "ingresses");

#[derive(Default)]
pub(crate) struct Objects {
    /// Without those that are being deleted.
    pub(crate) by_kind: HashMap<&'static str, Vec<Object>>,
    /// Those that the built-in gateway serves.
    pub(crate) ingresses: Vec<Ingress>,
    pub(crate) routing: Routing,
    pub(crate) volumes: Vec<PersistentVolume>,
    /// The Secrets of `ingresses` that exist.
    pub(crate) certificates: HashMap<Subject, Parsed>,
}

/// All objects of a resource. A custom resource's status may have any form, so one that cannot be decoded is skipped.
pub(crate) fn list<T: DeserializeOwned>(api: &ApiServer, group: &str, resource: &str) -> Vec<T> {
    let decode = |json: Vec<u8>| {
        let skip = |error: &_| tracing::warn!(%error, resource, "the health check skips an object");
        euston_json::from_slice(&json).inspect_err(skip).ok()
    };
    api.cached(group, resource)
        .iter()
        .filter_map(decode)
        .collect()
}

fn routing(api: &ApiServer) -> Routing {
    let namespaces = list::<Object>(api, "", "namespaces").into_iter();
    let mut all = Routing {
        classes: list(api, INGRESS.1, "ingressclasses"),
        http: list(api, GROUP, "httproutes"),
        grpc: list(api, GROUP, "grpcroutes"),
        labels: namespaces
            .map(|one| (one.metadata.name, one.metadata.labels))
            .collect(),
        ..Routing::default()
    };
    for grant in list::<ReferenceGrant>(api, GROUP, "referencegrants") {
        let namespace = grant.metadata.namespace.clone().unwrap_or_default();
        all.grants
            .entry(namespace)
            .or_default()
            .push(Arc::new(grant));
    }
    let classes: Vec<GatewayClass> = list(api, GROUP, "gatewayclasses");
    for gateway in list::<Gateway>(api, GROUP, "gateways") {
        let class = classes
            .iter()
            .find(|one| one.metadata.name.as_ref() == Some(&gateway.spec.gateway_class_name));
        if let Some(resolved) =
            class.and_then(|class| resolve(&gateway, class, |there| all.grants(there)))
        {
            let of = &resolved.precedence;
            all.gateways.insert(
                Subject::new(&of.namespace, "Gateway", &of.name),
                Arc::new(resolved),
            );
        }
    }
    all
}

impl Objects {
    /// Blocks for a time that grows with the number of objects.
    pub(crate) fn read(api: &ApiServer, certificates: &mut Cache) -> Self {
        let mut all = Self {
            ingresses: list(api, INGRESS.1, INGRESS.2),
            routing: routing(api),
            volumes: list(api, "", "persistentvolumes"),
            ..Self::default()
        };
        for (kind, group, resource) in KINDS {
            let mut objects: Vec<Object> = list(api, group, resource);
            objects.retain(|one| one.metadata.deletion_timestamp.is_none());
            all.by_kind.insert(kind, objects);
        }
        (all.ingresses, all.routing.other_ingresses) = std::mem::take(&mut all.ingresses)
            .into_iter()
            .partition(|one| {
                let mut ours = all
                    .routing
                    .classes
                    .iter()
                    .filter(|class| ingress::is_ours(class));
                ours.any(|class| class.metadata.name.as_deref() == ingress::class_of(one))
            });
        let secrets = api.cached("", "secrets");
        for one in &all.ingresses {
            let namespace = one.metadata.namespace.as_deref().unwrap_or_default();
            if let Some(auth) = annotations::read(Kind::Ingress, &one.metadata, Defaults::Euston)
                .policy
                .basic_auth
                && let Some(Ok(secret)) = secrets
                    .get(namespace, &auth.secret)
                    .map(|json| euston_json::from_slice::<Secret>(&json))
            {
                let entries = secret
                    .data
                    .iter()
                    .flatten()
                    .map(|(key, value)| (&**key, &*value.0));
                let subject = Subject::new(
                    namespace,
                    INGRESS.0,
                    one.metadata.name.as_deref().unwrap_or_default(),
                );
                all.routing
                    .passwords
                    .insert(subject, Passwords::read(entries, auth.is_map).problem());
            }
            for name in ingress::secrets_of(one) {
                if let Some(secret) = secrets.get(namespace, name) {
                    let subject = Subject::new(namespace, "Secret", name);
                    all.certificates
                        .insert(subject, certificates.parse(&secret));
                }
            }
        }
        certificates.end_survey();
        all
    }

    pub(crate) fn of(&self, kind: &str) -> &[Object] {
        self.by_kind.get(kind).map_or(&[], |objects| objects)
    }

    /// The pods that have not ended, by their top-level controller.
    pub(crate) fn pods_by_workload(&self) -> HashMap<Subject, Vec<&Object>> {
        let mut all = HashMap::<_, Vec<_>>::new();
        for pod in self.of("Pod") {
            if !matches!(pod.status.phase.as_str(), "Succeeded" | "Failed") {
                all.entry(pod.workload()).or_default().push(pod);
            }
        }
        all
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Object {
    pub(crate) metadata: Metadata,
    pub(crate) spec: Spec,
    pub(crate) status: Status,
}

impl Object {
    pub(crate) fn subject(&self, kind: &str) -> Subject {
        Subject::new(&self.metadata.namespace, kind, &self.metadata.name)
    }

    pub(crate) fn condition(&self, name: &str, status: &str) -> Option<&Condition> {
        let mut all = self.status.conditions.iter();
        all.find(|one| one.r#type == name && one.status == status)
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.condition("Ready", "True").is_some()
    }

    pub(crate) fn controller(&self) -> Option<&Reference> {
        self.metadata.controller()
    }

    /// A pod's top-level controller, as nodes name it in their request counts.
    fn workload(&self) -> Subject {
        let Some(owner) = self.controller() else {
            return self.subject("Pod");
        };
        let hash = self.metadata.labels.get("pod-template-hash");
        let deployment = hash.and_then(|hash| owner.name.strip_suffix(hash)?.strip_suffix('-'));
        let (kind, name) = match deployment.filter(|_| owner.kind == "ReplicaSet") {
            Some(name) => ("Deployment", name),
            None => (owner.kind.as_str(), owner.name.as_str()),
        };
        // An owner reference may contain any text, and remedies are commands.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
        match kind.bytes().chain(name.bytes()).all(is_plain) {
            true => Subject::new(&self.metadata.namespace, kind, name),
            false => self.subject("Pod"),
        }
    }

    /// The names of a pod's claims.
    pub(crate) fn claims(&self) -> impl Iterator<Item = &str> {
        let volumes = self.spec.volumes.iter();
        volumes.filter_map(|one| Some(one.persistent_volume_claim.as_ref()?.claim_name.as_str()))
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Metadata {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) generation: i64,
    pub(crate) creation_timestamp: Option<Timestamp>,
    pub(crate) uid: String,
    pub(crate) finalizers: Vec<String>,
    pub(crate) deletion_timestamp: Option<Timestamp>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
    owner_references: Vec<Reference>,
}

impl Metadata {
    pub(crate) fn controller(&self) -> Option<&Reference> {
        self.owner_references.iter().find(|one| one.controller)
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Reference {
    pub(crate) api_version: String,
    pub(crate) uid: String,
    pub(crate) kind: String,
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
    controller: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    pub(crate) replicas: usize,
    /// Of a Service.
    pub(crate) r#type: String,
    pub(crate) template: Option<Box<Object>>,
    /// Its form differs between Services and workloads.
    pub(crate) selector: BTreeMap<String, serde_json::Value>,
    pub(crate) node_name: String,
    volumes: Vec<Volume>,
    pub(crate) broker: String,
    #[serde(alias = "sink")]
    pub(crate) subscriber: Destination,
    pub(crate) parent_refs: Vec<Reference>,
    pub(crate) rules: Vec<Rule>,
}

/// Of a route.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Rule {
    pub(crate) backend_refs: Vec<Reference>,
}

#[derive(Default, Deserialize)]
pub(crate) struct Destination {
    pub(crate) r#ref: Option<Reference>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    persistent_volume_claim: Option<k8s_openapi::api::core::v1::PersistentVolumeClaimVolumeSource>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Status {
    pub(crate) phase: String,
    pub(crate) observed_generation: i64,
    pub(crate) desired_number_scheduled: usize,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) listeners: Vec<Part>,
    pub(crate) parents: Vec<Part>,
    pub(crate) init_container_statuses: Vec<Container>,
    pub(crate) container_statuses: Vec<Container>,
    pub(crate) queue: Option<Queue>,
}

/// The status of a Gateway's listener, or of a route for one Gateway.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Part {
    pub(crate) conditions: Vec<Condition>,
}

/// Also the state of a waiting container.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Condition {
    pub(crate) r#type: String,
    pub(crate) status: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) last_transition_time: Option<Timestamp>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) ready: bool,
    pub(crate) last_state: ContainerState,
    pub(crate) state: ContainerState,
}

#[derive(Default, Deserialize)]
pub(crate) struct ContainerState {
    pub(crate) waiting: Option<Condition>,
    pub(crate) running: Option<IgnoredAny>,
    pub(crate) terminated: Option<Termination>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Termination {
    pub(crate) exit_code: i32,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) finished_at: Option<Timestamp>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Queue {
    pub(crate) state: String,
    pub(crate) backlog: u64,
    pub(crate) queued: Option<u64>,
    pub(crate) bytes: u64,
    pub(crate) oldest_time: Option<Timestamp>,
    pub(crate) dead_letters: u64,
    pub(crate) last_error: Option<String>,
}
