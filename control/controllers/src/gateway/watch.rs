//! The informers of the Gateway API, and which objects each change affects.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use euston_client::{Api, Informer, InformerBuilder, ObjectKey, WorkQueue, without_managed_fields};
use euston_gateway::annotations::{self, Defaults};
use euston_gateway::api::{
    self, Gateway, GatewayClass, GrpcRoute, HttpRoute, Objects, ReferenceGrant, Resolved, Route,
};
use euston_gateway::class;
use euston_gateway::policy::Policy;
use k8s_openapi::api::networking::v1::IngressClass;
use kube::Resource;
use serde::de::DeserializeOwned;

use crate::Shared;

/// Index by `KIND/NAMESPACE/NAME` of the Gateways, Services and Secrets that an object names.
pub(crate) const BY_REFERENCE: &str = "reference";
/// Counting a Gateway's routes takes a pass over all of them, so their changes are batched for this long.
const GATHER: Duration = Duration::from_millis(100);

pub(crate) fn reference(kind: &str, namespace: &str, name: &str) -> String {
    format!("{kind}/{namespace}/{name}")
}

pub(super) trait Watched:
    Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static
{
}
impl<K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static>
    Watched for K
{
}

/// The objects of one kind, and those whose status may have to change.
#[derive(Clone)]
pub(super) struct Kind<K> {
    pub(super) all: Informer<K>,
    pub(super) queue: WorkQueue<ObjectKey>,
}

impl<K: Watched> Kind<K> {
    fn start(builder: InformerBuilder<K>, shared: &Shared) -> Self {
        let (all, queue) = (builder.start(shared.shutdown.clone()), WorkQueue::default());
        let changed = queue.clone();
        all.on_change(move |delta| {
            delta
                .latest()
                .into_iter()
                .for_each(|one| changed.add(ObjectKey::of(one.meta())))
        });
        Self { all, queue }
    }

    fn enqueue(&self, objects: Vec<Arc<K>>) {
        objects
            .iter()
            .for_each(|one| self.queue.add(ObjectKey::of(one.meta())));
    }

    pub(super) fn naming(&self, reference: &str) -> Vec<Arc<K>> {
        self.all.by_index(BY_REFERENCE, reference)
    }
}

#[derive(Clone)]
pub(super) struct Watches {
    pub(super) shared: Arc<Shared>,
    pub(super) classes: Kind<GatewayClass>,
    pub(super) gateways: Kind<Gateway>,
    pub(super) http: Kind<HttpRoute>,
    pub(super) grpc: Kind<GrpcRoute>,
    pub(super) grants: Informer<ReferenceGrant>,
    /// For their reserved hosts.
    pub(super) ingress_classes: Informer<IngressClass>,
}

fn parents(route: &impl Route) -> impl Iterator<Item = (&str, &str)> {
    let namespace = route.metadata().namespace.as_deref().unwrap_or_default();
    route
        .spec()
        .parent_refs
        .iter()
        .filter_map(move |parent| parent.gateway(namespace))
}

fn references<R: Route>(route: &R) -> Vec<String> {
    let own = route.metadata().namespace.as_deref().unwrap_or_default();
    let services = route.spec().backends().map(|one| {
        reference(
            "Service",
            one.namespace.as_deref().unwrap_or(own),
            one.name.as_deref().unwrap_or_default(),
        )
    });
    let policy = annotations::read(R::OF, route.metadata(), Defaults::Euston).policy;
    let parents = parents(route).map(|(namespace, name)| reference("Gateway", namespace, name));
    parents
        .chain(services)
        .chain(policy_references(&policy, own))
        .collect()
}

/// Those of an object's authentication.
pub(crate) fn policy_references(policy: &Policy, namespace: &str) -> Vec<String> {
    let secret = policy
        .basic_auth
        .as_ref()
        .map(|auth| reference("Secret", namespace, &auth.secret));
    let service = policy
        .auth_service(namespace)
        .map(|to| reference("Service", &to.namespace, &to.name));
    secret.into_iter().chain(service).collect()
}

fn builder<K: Watched>(shared: &Shared) -> InformerBuilder<K> {
    Informer::builder(Api::<K>::all(without_managed_fields(&shared.client))).optional()
}

impl Watches {
    /// `None` on shutdown.
    pub(super) async fn start(shared: Arc<Shared>) -> Option<Self> {
        let gateways = builder(&shared).index(BY_REFERENCE, |gateway: &Gateway| {
            gateway
                .secrets()
                .map(|((namespace, name), _)| reference("Secret", &namespace, &name))
                .collect()
        });
        let all = Self {
            classes: Kind::start(builder(&shared), &shared),
            gateways: Kind::start(gateways, &shared),
            http: Kind::start(builder(&shared).index(BY_REFERENCE, references), &shared),
            grpc: Kind::start(builder(&shared).index(BY_REFERENCE, references), &shared),
            grants: builder(&shared).start(shared.shutdown.clone()),
            ingress_classes: builder(&shared).start(shared.shutdown.clone()),
            shared,
        };
        all.connect();
        let is_synced = all.classes.all.synced().await
            && all.gateways.all.synced().await
            && all.http.all.synced().await
            && all.grpc.all.synced().await
            && all.grants.synced().await
            && all.ingress_classes.synced().await;
        is_synced.then_some(all)
    }

    /// Whether some definition may have been deleted.
    pub(super) fn is_interrupted(&self, longer_than: Duration) -> bool {
        let all = [
            self.classes.all.interrupted_since(),
            self.gateways.all.interrupted_since(),
            self.http.all.interrupted_since(),
            self.grpc.all.interrupted_since(),
            self.grants.interrupted_since(),
        ];
        all.into_iter()
            .flatten()
            .any(|since| since.elapsed() > longer_than)
    }

    /// Calls `affected` with each version of an object whose `input` has changed.
    fn on<K: Watched, T: PartialEq + 'static>(
        &self,
        informer: &Informer<K>,
        input: fn(&K) -> T,
        affected: fn(&Self, &K),
    ) {
        let all = self.clone();
        informer.on_change(move |delta| {
            if delta.old.map(|old| input(old)) != delta.new.map(|new| input(new)) {
                delta
                    .old
                    .into_iter()
                    .chain(delta.new)
                    .for_each(|one| affected(&all, one));
            }
        });
    }

    fn connect(&self) {
        fn spec<K: Watched>(object: &K) -> (Option<String>, Option<i64>) {
            (object.meta().uid.clone(), object.meta().generation)
        }
        let others = &self.shared.informers;
        self.on(
            &self.classes.all,
            |class| (spec(class), class.metadata.annotations.clone()),
            |all, _| all.everything(),
        );
        self.on(
            &self.ingress_classes,
            |class| class.metadata.annotations.clone(),
            |all, _| all.everything(),
        );
        self.on(
            &self.gateways.all,
            |one| (spec(one), one.metadata.annotations.clone()),
            |all, gateway| all.those_naming("Gateway", gateway),
        );
        self.on(&self.http.all, spec, Self::parents_of);
        self.on(&self.grpc.all, spec, Self::parents_of);
        self.on(
            &others.services,
            |service| service.spec.as_ref().map(|spec| spec.ports.clone()),
            |all, service| all.those_naming("Service", service),
        );
        self.on(
            &others.secrets,
            |secret| secret.metadata.resource_version.clone(),
            |all, secret| all.those_naming("Secret", secret),
        );
        self.on(&others.nodes, super::serving, |all, _| all.every_gateway());
        self.on(
            &others.namespaces,
            |namespace| namespace.metadata.labels.clone(),
            |all, namespace| {
                all.routes_in(namespace.metadata.name.as_deref().unwrap_or_default());
            },
        );
        self.on(&self.grants, spec, |all, grant| {
            grant
                .spec
                .from
                .iter()
                .flat_map(|from| &from.namespace)
                .for_each(|namespace| all.routes_in(namespace));
            all.every_gateway();
        });
    }

    fn every_gateway(&self) {
        for gateway in self.gateways.all.list() {
            self.gateways
                .queue
                .add_after(ObjectKey::of(&gateway.metadata), GATHER);
        }
    }

    fn everything(&self) {
        self.every_gateway();
        self.http.enqueue(self.http.all.list());
        self.grpc.enqueue(self.grpc.all.list());
    }

    fn routes_in(&self, namespace: &str) {
        let (http, grpc) = (
            self.http.all.list_namespace(namespace),
            self.grpc.all.list_namespace(namespace),
        );
        http.iter().for_each(|route| self.parents_of(&**route));
        grpc.iter().for_each(|route| self.parents_of(&**route));
        self.http.enqueue(http);
        self.grpc.enqueue(grpc);
    }

    fn parents_of<R: Route>(&self, route: &R) {
        for (namespace, name) in parents(route) {
            self.gateways
                .queue
                .add_after(ObjectKey::new(namespace, name), GATHER);
        }
    }

    fn those_naming(&self, kind: &str, object: &impl Resource) {
        let key = ObjectKey::of(object.meta());
        let named = reference(kind, &key.namespace, &key.name);
        self.gateways.enqueue(self.gateways.naming(&named));
        self.http.enqueue(self.http.naming(&named));
        self.grpc.enqueue(self.grpc.naming(&named));
    }

    pub(super) fn resolve(&self, gateway: &Gateway) -> Option<Resolved> {
        let class = self.classes.all.get("", &gateway.spec.gateway_class_name)?;
        api::resolve(gateway, &class, |namespace| {
            self.grants.list_namespace(namespace)
        })
    }
}

/// The cached objects, or of the Gateways only one that is already resolved.
pub(super) struct View<'a>(pub(super) &'a Watches, pub(super) Option<&'a Arc<Resolved>>);

impl Objects for View<'_> {
    fn gateway(&self, namespace: &str, name: &str) -> Option<Arc<Resolved>> {
        match self.1 {
            Some(only) => (*only.precedence.namespace == *namespace
                && *only.precedence.name == *name)
                .then(|| only.clone()),
            None => self
                .0
                .resolve(&*self.0.gateways.all.get(namespace, name)?)
                .map(Arc::new),
        }
    }

    fn grants(&self, namespace: &str) -> Vec<Arc<ReferenceGrant>> {
        self.0.grants.list_namespace(namespace)
    }

    fn is_isolated(&self) -> bool {
        class::isolates_teams(self.0.ingress_classes.list().iter().map(|one| &**one))
    }

    fn labels(&self, namespace: &str) -> BTreeMap<String, String> {
        let found = self.0.shared.informers.namespaces.get("", namespace);
        found
            .and_then(|one| one.metadata.labels.clone())
            .unwrap_or_default()
    }
}
