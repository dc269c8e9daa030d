//! Keeps the route table current with the Ingresses and routes that the gateway serves.

use super::gateway_api::{self, Gateways, View};
use super::ingresses;
use super::isolation::Isolation;
use super::secrets::{Claim, Needs, SecretSync};
use super::sockets::{self, SocketSync};
use crate::configs::Subscription;
use crate::informers::Informers;
use ahash::{AHashMap, AHashSet};
use euston_api::gateway::Reservations;
use euston_api::ingress::class_of;
use euston_client::{ChangeBatch, ObjectKey};
use euston_gateway::annotations::{self, Defaults};
use euston_gateway::api::{self, Route};
use euston_gateway::model::{Kind, Rules, Socket};
use euston_gateway::{class, ingress};
use euston_network::Routes;
use euston_network::internal::{RouteKey, update_routes};
use k8s_openapi::Metadata;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// How long the first certificates may delay all connections.
const CERTIFICATES_MAX: Duration = Duration::from_secs(2);
const ROUTES: [Kind; 2] = [Kind::HttpRoute, Kind::GrpcRoute];

/// What a translation depends on in its object: the UID, the generation, the annotations and the labels.
type Version = (
    Option<String>,
    Option<i64>,
    [Option<BTreeMap<String, String>>; 2],
);
type Translated = (Rules, BTreeMap<Socket, Claim>);

pub(super) struct GatewaySync {
    informers: Informers,
    routes: Arc<Routes>,
    secrets: SecretSync,
    sockets: SocketSync,
    gateways: Gateways,
    isolation: Isolation,
    /// The objects that have been translated. `None` if an object that they depend on has changed since.
    known: AHashMap<RouteKey, Option<Version>>,
}

fn version(meta: &ObjectMeta) -> Version {
    (
        meta.uid.clone(),
        meta.generation,
        [meta.annotations.clone(), meta.labels.clone()],
    )
}

fn keys(kind: Kind, keys: impl IntoIterator<Item = ObjectKey>) -> Vec<RouteKey> {
    keys.into_iter()
        .map(|key| (kind, key.namespace, key.name))
        .collect()
}

fn all_keys(kind: Kind, all: &[Arc<impl Metadata<Ty = ObjectMeta>>]) -> Vec<RouteKey> {
    keys(kind, all.iter().map(|one| ObjectKey::of(one.metadata())))
}

/// The routes that name one of these Gateways.
fn children<R: Route>(routes: Vec<Arc<R>>, gateways: &AHashSet<ObjectKey>) -> Vec<RouteKey> {
    let naming = routes.iter().filter_map(|route| {
        let key = ObjectKey::of(route.metadata());
        let mut parents = route
            .spec()
            .parent_refs
            .iter()
            .filter_map(|parent| parent.gateway(&key.namespace));
        let is_child =
            parents.any(|(namespace, name)| gateways.contains(&ObjectKey::new(namespace, name)));
        is_child.then(|| key.clone())
    });
    keys(R::OF, naming)
}

impl GatewaySync {
    pub(super) fn new(
        informers: Informers,
        routes: Arc<Routes>,
        secrets: SecretSync,
        sockets: SocketSync,
    ) -> Self {
        let (gateways, isolation, known) = Default::default();
        Self {
            informers,
            routes,
            secrets,
            sockets,
            gateways,
            isolation,
            known,
        }
    }

    /// Runs until the informers stop. Cancels `loaded` once the gateway has the first routes and certificates.
    pub(super) async fn follow(mut self, renewed: Arc<Subscription>, loaded: CancellationToken) {
        // Services too: some have the gateway's port, and every route leads to one.
        if self.informers.populated().await {
            self.run(&renewed, &loaded).await;
        }
    }

    async fn run(&mut self, renewed: &Subscription, loaded: &CancellationToken) -> Option<()> {
        let all = &self.informers;
        let (mut ingresses, mut classes) = (all.ingresses.subscribe(), all.classes.subscribe());
        let (mut http, mut grpc) = (all.http_routes.subscribe(), all.grpc_routes.subscribe());
        let (mut gateways, mut grants) = (all.gateways.subscribe(), all.grants.subscribe());
        let (mut gateway_classes, mut namespaces) =
            (all.gateway_classes.subscribe(), all.namespaces.subscribe());
        self.take_classes().await;
        self.take_gateways(true).await;
        self.routes.set_loading(false);
        let (deadline, mut retry) = (
            Instant::now() + CERTIFICATES_MAX,
            Instant::now() + sockets::RETRY,
        );
        loop {
            if self.secrets.is_loaded() {
                loaded.cancel();
            }
            tokio::select! {
                batch = ingresses.next() => self.take_batch(Kind::Ingress, batch?).await,
                batch = http.next() => self.take_batch(Kind::HttpRoute, batch?).await,
                batch = grpc.next() => self.take_batch(Kind::GrpcRoute, batch?).await,
                // These rarely change, so all that may depend on them is translated again instead of keeping an index.
                batch = classes.next() => { batch?; self.take_classes().await }
                batch = gateway_classes.next() => { batch?; self.take_gateways(false).await }
                batch = gateways.next() => { batch?; self.take_gateways(false).await }
                batch = grants.next() => { batch?; self.take_grants().await }
                batch = namespaces.next() => self.take_namespaces(batch?).await,
                secrets = renewed.next() => {
                    for key in secrets {
                        self.secrets.load(&key);
                        consume_budget().await;
                    }
                }
                () = sleep_until(retry), if self.sockets.needs_updates() => {
                    self.sockets.update(&self.gateways, &mut self.secrets).await;
                    retry = Instant::now() + sockets::RETRY;
                }
                () = sleep_until(deadline), if !loaded.is_cancelled() => loaded.cancel(),
            }
        }
    }

    async fn take_classes(&mut self) {
        let classes = self.informers.classes.list();
        let classes = || classes.iter().map(|class| &**class);
        let reservations = Arc::new(Reservations::of(classes()));
        self.secrets.reserve(&reservations);
        self.routes.reserve(reservations);
        self.routes.trust(class::trusted_proxies(classes()));
        let was_on = std::mem::replace(&mut self.isolation.is_on, class::isolates_teams(classes()));
        let kinds: &[_] = match was_on == self.isolation.is_on {
            true => &[Kind::Ingress],
            false => &[Kind::Ingress, Kind::HttpRoute, Kind::GrpcRoute],
        };
        self.take_all(kinds, |_| true).await;
    }

    async fn take_grants(&mut self) {
        self.take_gateways(true).await;
        if self.isolation.is_on {
            let mut all = self.informers.ingresses.list();
            all.retain(|one| {
                annotations::read(Kind::Ingress, &one.metadata, Defaults::Euston)
                    .policy
                    .external_auth
                    .is_some()
            });
            let all = all_keys(Kind::Ingress, &all);
            self.known.extend(all.iter().map(|key| (key.clone(), None)));
            self.take(all).await;
        }
    }

    /// Each new route changes its Gateway's status, so a route is translated again only if its listeners change or there
    /// `are_new_grants`.
    async fn take_gateways(&mut self, are_new_grants: bool) {
        let new = gateway_api::resolve(&self.informers, self.sockets.ports);
        let old = std::mem::replace(&mut self.gateways, new);
        let all = old.keys().chain(self.gateways.keys());
        let changed = AHashSet::from_iter(
            all.filter(|key| old.get(key) != self.gateways.get(key))
                .cloned(),
        );
        if changed.is_empty() && !are_new_grants {
            return;
        }
        for key in &changed {
            let needs = self.gateways.get(key).map(|gateway| Needs {
                created: gateway.precedence.created,
                claims: gateway_api::gateway_claims(gateway),
                passwords: None,
            });
            self.secrets
                .replace(("Gateway", key.namespace.clone(), key.name.clone()), needs);
        }
        if are_new_grants {
            self.take_all(&ROUTES, |_| true).await;
        } else {
            let http = children(self.informers.http_routes.list(), &changed);
            let all = [http, children(self.informers.grpc_routes.list(), &changed)].concat();
            self.known.extend(all.iter().map(|key| (key.clone(), None)));
            self.take(all).await;
        }
        let listeners = self
            .gateways
            .values()
            .flat_map(|gateway| &gateway.listeners);
        self.secrets.keep(
            &listeners
                .flat_map(|one| one.sockets.iter().copied())
                .collect(),
        );
        self.sockets.update(&self.gateways, &mut self.secrets).await;
    }

    async fn take_namespaces(&mut self, batch: ChangeBatch) {
        let mut listeners = self
            .gateways
            .values()
            .flat_map(|gateway| &gateway.listeners);
        if listeners.any(api::Listener::selects_namespaces) {
            let has_changed = |namespace: &str| match &batch {
                ChangeBatch::Keys(keys) => keys.iter().any(|key| *key.name == *namespace),
                ChangeBatch::Relist => true,
            };
            self.take_all(&ROUTES, has_changed).await;
        }
    }

    async fn take_batch(&mut self, kind: Kind, batch: ChangeBatch) {
        match batch {
            ChangeBatch::Keys(changed) => self.take(keys(kind, changed)).await,
            ChangeBatch::Relist => self.take_all(&[kind], |_| true).await,
        }
    }

    /// Translates the objects of these kinds again, in the namespaces that are `affected`.
    async fn take_all(&mut self, kinds: &[Kind], affected: impl Fn(&str) -> bool) {
        let (all, mut found) = (&self.informers, Vec::new());
        for &kind in kinds {
            found.extend(match kind {
                Kind::Ingress => all_keys(kind, &all.ingresses.list()),
                Kind::HttpRoute => all_keys(kind, &all.http_routes.list()),
                Kind::GrpcRoute => all_keys(kind, &all.grpc_routes.list()),
            });
        }
        found.retain(|(_, namespace, _)| affected(namespace));
        for (key, version) in &mut self.known {
            if kinds.contains(&key.0) && affected(&key.1) {
                *version = None;
                found.push(key.clone());
            }
        }
        self.take(found).await;
    }

    /// Passwords and certificates are requested before the rules that need them are served.
    async fn take(&mut self, mut keys: Vec<RouteKey>) {
        for namespace in AHashSet::from_iter(keys.iter().map(|key| key.1.clone())) {
            for key in self.isolation.recount(&namespace, &self.informers) {
                self.known.insert(key.clone(), None);
                keys.push(key);
            }
        }
        let mut changes = Vec::new();
        for key in keys {
            consume_budget().await;
            let Some(translated) = self.translate(&key) else {
                continue;
            };
            let (rules, claims) = translated.unzip();
            let set = rules.as_ref().map(|rules| &rules.set);
            let needs = set.zip(claims).map(|(set, claims)| Needs {
                created: set.origin.precedence.created,
                claims,
                passwords: set
                    .origin
                    .policy
                    .basic_auth
                    .as_ref()
                    .map(|auth| auth.secret.clone()),
            });
            self.secrets
                .replace((key.0.name(), key.1.clone(), key.2.clone()), needs);
            changes.push((key, rules));
        }
        if !changes.is_empty() {
            update_routes(&self.routes, changes);
        }
    }

    /// `None` if the object has not changed, and then `None` inside if it is not served.
    fn translate(&mut self, key: &RouteKey) -> Option<Option<Translated>> {
        let (kind, namespace, name) = key;
        match kind {
            Kind::HttpRoute => self.route(key, self.informers.http_routes.get(namespace, name)),
            Kind::GrpcRoute => self.route(key, self.informers.grpc_routes.get(namespace, name)),
            Kind::Ingress => {
                let found = self.informers.ingresses.get(namespace, name);
                self.note(key, found.as_ref().map(|one| &one.metadata))?;
                Some(found.and_then(|one| {
                    let class =
                        class_of(&one).and_then(|name| self.informers.classes.get("", name));
                    let view = View(&self.gateways, &self.informers, &self.isolation);
                    let rules = ingress::translate_in(&one, class.as_deref(), &view)?;
                    let claim = class.map(|_| (Socket::HTTPS, ingresses::claim(&one)));
                    Some((rules, claim.into_iter().collect()))
                }))
            }
        }
    }

    fn route(
        &mut self,
        key: &RouteKey,
        route: Option<Arc<impl Route>>,
    ) -> Option<Option<Translated>> {
        self.note(key, route.as_ref().map(|route| route.metadata()))?;
        let view = View(&self.gateways, &self.informers, &self.isolation);
        let translation = route
            .as_ref()
            .map(|route| api::translate(key.0, route.metadata(), route.spec(), &view));
        let served = translation
            .filter(|one| !one.rules.set.sockets.is_empty() || !one.rules.detached.is_empty());
        Some(served.map(|one| (one.rules, gateway_api::route_claims(&one.parents))))
    }

    /// Records an object's version; `None` if it is the known one.
    fn note(&mut self, key: &RouteKey, meta: Option<&ObjectMeta>) -> Option<()> {
        let Some(new) = meta.map(version) else {
            return self.known.remove(key).map(drop);
        };
        let old = self.known.insert(key.clone(), Some(new.clone()));
        (old.flatten() != Some(new)).then_some(())
    }
}
