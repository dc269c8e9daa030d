//! Custom domains: a DomainMapping routes a host name to an application through an Ingress.
//!
//! A ClusterDomainClaim assigns a domain to a namespace. Without one, the oldest mapping wins, as
//! with Knative's `autocreate-cluster-domain-claims` setting.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::ingress::CLASS;
use euston_api::owners::controller_of;
use euston_client::{Api, Informer, Next, ObjectKey, Selection, WorkQueue};
use euston_gateway::placement::inherited;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{Ingress, IngressSpec, IngressTLS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::{ClusterResourceScope, Metadata, Resource};
use serde::{Deserialize, Serialize};

use super::certificate;
use super::conditions::{Verdict, sum_up};
use super::kinds::{Address, Condition, GROUP, Object, Route, Spec, labels};
use super::{BY_TARGET, RETRY_REFUSED, WORKERS, World, route, write};
use crate::claim::controller_reference;
use crate::error::Error;
use crate::informers::BY_CONTROLLER;
use crate::run::{Reconcile, run_controller};

/// The group of claims.
pub(super) const CLAIMS_GROUP: &str = "networking.internal.knative.dev";
/// Index of mappings by their name, which is the domain.
const BY_DOMAIN: &str = "domain";

/// Maps a host name to an application.
type DomainMapping = Object<DomainSpec>;

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct DomainSpec {
    #[serde(rename = "ref")]
    target: Target,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<Certificate>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct Target {
    #[serde(skip_serializing_if = "String::is_empty")]
    api_version: String,
    kind: String,
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct Certificate {
    secret_name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DomainStatus {
    observed_generation: i64,
    conditions: Vec<Condition>,
    url: String,
    address: Address,
}

impl Spec for DomainSpec {
    const KIND: &'static str = "DomainMapping";
    const PLURAL: &'static str = "domainmappings";
    const VERSION: &'static str = "v1beta1";
    const API_VERSION: &'static str = "serving.knative.dev/v1beta1";
    type Status = DomainStatus;
}

/// Gives a domain to a namespace.
#[derive(Clone, Debug, Deserialize)]
struct Claim {
    metadata: ObjectMeta,
    spec: ClaimSpec,
}

#[derive(Clone, Debug, Deserialize)]
struct ClaimSpec {
    namespace: String,
}

impl Resource for Claim {
    const API_VERSION: &'static str = "networking.internal.knative.dev/v1alpha1";
    const GROUP: &'static str = CLAIMS_GROUP;
    const KIND: &'static str = "ClusterDomainClaim";
    const VERSION: &'static str = "v1alpha1";
    const URL_PATH_SEGMENT: &'static str = "clusterdomainclaims";
    type Scope = ClusterResourceScope;
}

impl Metadata for Claim {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

fn namespace(meta: &ObjectMeta) -> &str {
    meta.namespace.as_deref().unwrap_or_default()
}

/// The Kubernetes Service that a mapping routes to. For a Knative Service or a Route, it has the
/// target's name.
fn target(mapping: &DomainMapping) -> Result<ObjectKey, Verdict> {
    let target = &mapping.spec.target;
    let group = target.api_version.split_once('/');
    let group = group.map_or("", |(group, _)| group);
    let own = namespace(&mapping.metadata);
    let is_here = target.namespace.as_deref().is_none_or(|other| other == own);
    match (target.kind.as_str(), group) {
        ("Service" | "Route", GROUP) | ("Service", "") if is_here => {
            Ok(ObjectKey::new(own, &target.name))
        }
        _ if !is_here => {
            let why = "a domain can route only to applications in its own namespace";
            Err(Verdict::no("ResolveFailed", why))
        }
        (kind, group) => {
            let why = format!("a {kind} of the group {group:?} is not routable");
            Err(Verdict::no("ResolveFailed", why))
        }
    }
}

/// Whether a mapping owns its domain. `all` are the mappings for that domain.
fn claimed(mapping: &DomainMapping, claim: Option<&Claim>, all: &[Arc<DomainMapping>]) -> Verdict {
    let first = all.iter().min_by_key(|one| {
        let created = one.metadata.creation_timestamp.as_ref();
        (created.map(|at| at.0), one.metadata.namespace.clone())
    });
    let holder = match (claim, first) {
        (Some(claim), _) => claim.spec.namespace.as_str(),
        (None, Some(first)) => namespace(&first.metadata),
        (None, None) => return Verdict::Yes,
    };
    if holder == namespace(&mapping.metadata) {
        return Verdict::Yes;
    }
    let why = format!("the domain belongs to the namespace {holder:?}");
    Verdict::no("DomainAlreadyClaimed", why)
}

/// It has the protections of the mapping, and those of the Route that owns the Service.
fn ingress(mapping: &DomainMapping, service: String, owner: Option<&Route>) -> Ingress {
    let domain = mapping.name().to_owned();
    let tls = mapping.spec.tls.as_ref().map(|certificate| {
        vec![IngressTLS {
            hosts: Some(vec![domain.clone()]),
            secret_name: Some(certificate.secret_name.clone()),
        }]
    });
    let uid = mapping.metadata.uid.clone().unwrap_or_default();
    Ingress {
        metadata: ObjectMeta {
            name: Some(domain.clone()),
            namespace: mapping.metadata.namespace.clone(),
            labels: Some(BTreeMap::from([(labels::DOMAIN.to_owned(), uid)])),
            owner_references: Some(vec![controller_reference(mapping)]),
            annotations: inherited(
                owner
                    .map(|route| &route.metadata)
                    .into_iter()
                    .chain([&mapping.metadata]),
            ),
            ..ObjectMeta::default()
        },
        spec: Some(IngressSpec {
            ingress_class_name: Some(CLASS.to_owned()),
            rules: Some(vec![route::rule(domain, service)]),
            tls,
            ..IngressSpec::default()
        }),
        status: None,
    }
}

fn status(
    mapping: &DomainMapping,
    has_automatic_tls: bool,
    claimed: Verdict,
    resolved: Verdict,
    led: Verdict,
    now: &Time,
) -> DomainStatus {
    let before = mapping.status.as_ref().map(|status| &status.conditions[..]);
    let scheme = match has_automatic_tls || mapping.spec.tls.is_some() {
        true => "https",
        false => "http",
    };
    let url = format!("{scheme}://{}", mapping.name());
    DomainStatus {
        observed_generation: mapping.generation(),
        conditions: sum_up(
            before.unwrap_or_default(),
            &[
                ("DomainClaimed", claimed),
                ("ReferenceResolved", resolved),
                ("IngressReady", led),
            ],
            &[],
            now,
        ),
        address: Address { url: url.clone() },
        url,
    }
}

struct Domains {
    world: Arc<World>,
    mappings: Informer<DomainMapping>,
    claims: Informer<Claim>,
    ingresses: Informer<Ingress>,
}

/// Runs the controller until shutdown.
pub(super) async fn run(world: Arc<World>) {
    let shared = world.shared.clone();
    let (client, stop) = (&shared.client, || shared.shutdown.clone());
    let domains = Domains {
        mappings: Informer::builder(Api::<DomainMapping>::all(client.clone()))
            .index(BY_DOMAIN, |mapping| vec![mapping.name().to_owned()])
            .index(BY_TARGET, |mapping| {
                target(mapping).iter().map(ToString::to_string).collect()
            })
            .start(stop()),
        claims: Informer::start(client.clone(), Selection::all(), stop()),
        ingresses: Informer::start(client.clone(), Selection::labels(labels::DOMAIN), stop()),
        world,
    };
    let synced = domains.mappings.synced().await
        && domains.claims.synced().await
        && domains.ingresses.synced().await;
    if !synced {
        return;
    }
    let queue = WorkQueue::default();
    domains.wake(&queue);
    run_controller("knative-domain", queue, WORKERS, &shared, domains).await;
}

impl Domains {
    /// The Route that a Service belongs to. If that is gone, its protections are unknown.
    fn owner(&self, service: &Service) -> Result<Option<Arc<Route>>, Verdict> {
        let find = |key: ObjectKey| {
            self.world
                .routes
                .get_key(&key)
                .ok_or_else(|| Verdict::no("ResolveFailed", format!("there is no Route {key}")))
        };
        let owner = controller_of(&service.metadata)
            .filter(|one| one.kind == "Route" && one.api_version.starts_with(GROUP));
        owner
            .map(|one| find(ObjectKey::new(namespace(&service.metadata), &one.name)))
            .transpose()
    }

    fn wake(&self, queue: &WorkQueue<ObjectKey>) {
        let all_of = |index: &'static str| {
            let (mappings, queue) = (self.mappings.clone(), queue.clone());
            move |value: &str| {
                for mapping in mappings.by_index(index, value) {
                    queue.add(ObjectKey::of(&mapping.metadata));
                }
            }
        };
        // A change to one mapping may pass the domain to another.
        let rivals = all_of(BY_DOMAIN);
        self.mappings.on_change(move |delta| {
            if let Some(mapping) = delta.latest() {
                rivals(mapping.name());
            }
        });
        let rivals = all_of(BY_DOMAIN);
        self.claims.on_change(move |delta| {
            if let Some(claim) = delta.latest() {
                rivals(claim.metadata.name.as_deref().unwrap_or_default());
            }
        });
        let own = all_of(BY_DOMAIN);
        self.ingresses.on_change(move |delta| {
            if let Some(ingress) = delta.latest() {
                own(ingress.metadata.name.as_deref().unwrap_or_default());
            }
        });
        let (mappings, all) = (self.mappings.clone(), queue.clone());
        self.world.config.on_change(move |_| {
            for mapping in mappings.list() {
                all.add(ObjectKey::of(&mapping.metadata));
            }
        });
        let (leading, services) = (
            all_of(BY_TARGET),
            self.world.shared.informers.services.clone(),
        );
        self.world.routes.on_change(move |delta| {
            let [old, new] =
                [delta.old, delta.new].map(|route| route.map(|one| &one.metadata.annotations));
            if old != new
                && let Some(uid) = delta.latest().and_then(|route| route.metadata.uid.as_ref())
            {
                for service in services.by_index(BY_CONTROLLER, uid) {
                    leading(&ObjectKey::of(&service.metadata).to_string());
                }
            }
        });
        let leading = all_of(BY_TARGET);
        let services = &self.world.shared.informers.services;
        services.on_change(move |delta| {
            // Only the Service's existence affects a mapping.
            if delta.old.is_some() != delta.new.is_some()
                && let Some(service) = delta.latest()
            {
                leading(&ObjectKey::of(&service.metadata).to_string());
            }
        });
    }
}

impl Reconcile for Domains {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let world = &self.world;
        let Some(mapping) = self.mappings.get_key(key) else {
            return Ok(Next::Done);
        };
        if mapping.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let claim = self.claims.get("", &key.name);
        let all = self.mappings.by_index(BY_DOMAIN, &key.name);
        let claimed = claimed(&mapping, claim.as_deref(), &all);
        let service = target(&mapping).and_then(|service| {
            let found = world.shared.informers.services.get_key(&service);
            let found = found.ok_or_else(|| {
                Verdict::no("ResolveFailed", format!("there is no Service {service}"))
            })?;
            Ok((service.name.to_string(), self.owner(&found)?))
        });
        let is_automatic = mapping.spec.tls.is_none()
            && world.settings().external_domain_tls
            && !certificate::is_exempt(&mapping.metadata);
        let current = self.ingresses.get_key(key);
        let mut next = Next::Done;
        let led = match (&service, current) {
            (Ok((service, owner)), current) if claimed == Verdict::Yes => {
                let mut wanted = ingress(&mapping, service.clone(), owner.as_deref());
                if is_automatic {
                    certificate::request(&mut wanted, mapping.name().to_owned());
                }
                match world.keep(&*mapping, current, wanted).await? {
                    Ok(_) => Verdict::Yes,
                    Err(refused) => {
                        next = Next::After(RETRY_REFUSED);
                        refused
                    }
                }
            }
            (_, current) => {
                if let Some(current) = current {
                    write::delete(&world.shared.client, &*mapping, &*current).await?;
                }
                Verdict::not_yet("NotConfigured", "")
            }
        };
        let resolved = service.err().unwrap_or(Verdict::Yes);
        let status = status(&mapping, is_automatic, claimed, resolved, led, &world.now());
        world.tell(&mapping, status).await?;
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;
    use serde_json::{Value, json};

    fn mapping(namespace: &str, created: &str, target: Value) -> Arc<DomainMapping> {
        let object = json!({
            "metadata": {"name": "shop.example", "namespace": namespace, "uid": "m", "creationTimestamp": created},
            "spec": {"ref": target, "tls": {"secretName": "shop"}},
        });
        Arc::new(serde_json::from_value(object).unwrap())
    }

    fn app() -> Value {
        json!({"apiVersion": "serving.knative.dev/v1", "kind": "Service", "name": "shop"})
    }

    #[test]
    fn a_domain_leads_to_what_takes_requests() {
        let given = mapping("a", "2026-01-01T00:00:00Z", app());
        let service = target(&given).unwrap();
        assert_eq!(service, ObjectKey::new("a", "shop"));
        let ingress =
            serde_json::to_value(ingress(&given, service.name.to_string(), None)).unwrap();
        let spec = &ingress["spec"];
        assert_eq!(spec["rules"][0]["host"], "shop.example");
        assert_eq!(
            spec["tls"],
            json!([{"hosts": ["shop.example"], "secretName": "shop"}])
        );
        for (target_given, expect) in [
            (
                json!({"apiVersion": "v1", "kind": "Service", "name": "b"}),
                true,
            ),
            (
                json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "b"}),
                false,
            ),
            (
                json!({"apiVersion": "v1", "kind": "Service", "name": "b", "namespace": "b"}),
                false,
            ),
        ] {
            let given = mapping("a", "2026-01-01T00:00:00Z", target_given.clone());
            assert_eq!(target(&given).is_ok(), expect, "{target_given}");
        }
    }

    #[test]
    fn a_domain_belongs_to_one_namespace() {
        let first = mapping("b", "2026-01-01T00:00:00Z", app());
        let second = mapping("a", "2026-01-02T00:00:00Z", app());
        let all = [second.clone(), first.clone()];
        assert_eq!(claimed(&first, None, &all), Verdict::Yes);
        let refused = claimed(&second, None, &all);
        let now = Time(Timestamp::UNIX_EPOCH);
        let told = status(&second, false, refused, Verdict::Yes, Verdict::Yes, &now);
        let told = serde_json::to_value(told).unwrap();
        assert_eq!(told["url"], "https://shop.example");
        let ready = told["conditions"].as_array().unwrap().iter();
        let ready: Vec<_> = ready.filter(|one| one["type"] == "Ready").collect();
        assert_eq!(ready[0]["reason"], "DomainAlreadyClaimed");
        let claim = json!({"metadata": {"name": "shop.example"}, "spec": {"namespace": "a"}});
        let claim: Claim = serde_json::from_value(claim).unwrap();
        assert_eq!(claimed(&second, Some(&claim), &all), Verdict::Yes);
        assert_ne!(claimed(&first, Some(&claim), &all), Verdict::Yes);
    }
}
